"""How much the search tries, and why. A backend that passes has passed this much and no more.

A number that is marked *scaled* is multiplied by `Options.samples`. Each is a trade between the
time of a run and the bugs that it finds, so run the mutants after you have changed one.

The scenarios themselves are in `contract/`, and so is the number of those with awkward values.
"""

from __future__ import annotations

# --- the order of a run ---------------------------------------------------------------------------

WORK_OF = {"call": 1, "system call": 1 / 4, "kilobyte": 1 / 10, "new process": 50}
"""The work that each thing in a run counts as. Its unit is the time of one small call."""
HEAD_START = 1500
"""The work that each group of cheap steps does first. It takes about a second."""
PREVIEW_BYTES = 5_000_000
"""A workload's preview ends at this size unless it has met a rare call, such as a compaction."""
URGENT_SHARES = 3
"""An urgent step's work is divided by this number, so that its group gets more turns.

The search for a first compaction is urgent, because all faults in compactions wait for it. So are
the first errors in a compaction, because each must grow the store again, and few fit a minute.
"""

# --- the swarm ------------------------------------------------------------------------------------

SWARM_HISTORIES = 150
"""Scaled. Most of the rare bugs that we have planted show in one history of 10 to 40."""
FIRST_SWARM_HISTORIES = 20
"""Scaled. These come early, and run again with a kill in place of each normal exit."""
SWARM_HISTORIES_FOR_ONE_WITH_EXITS = 3
"""An adapter's command starts far more slowly than a fork, so its other histories only close."""

# --- the faults of one scenario -------------------------------------------------------------------

KILLS = 40
"""Scaled. A kill matters only before or within a change, and most scenarios make few changes."""
ERRORS = 80
"""Scaled. A system call can fail in about twice as many ways as it can be killed."""
PAUSES = 160
"""Scaled. Even a read can be paused, and the other workers have several things to do meanwhile."""
PAUSES_WITH_LOCKED_CLAIMS = 80
"""Scaled. This replaces `PAUSES` for claims under a file lock, where others mostly just wait."""
PAIRS_OF_PAUSES = 20
"""Scaled. Pairs grow with the square of the system calls, so no sample could cover them."""
PAUSES_FOR_READS = 12
"""Scaled. A reader can see something new only after a change, and most calls make few."""
PAUSES_AT_TORN_WRITES = 6
"""Scaled. Only a write can be torn, and most calls make one or two."""
PAUSES_AROUND_A_LOCK = 12
"""Scaled. These pairs are not drawn at random, but lie nearest to where an intruder does harm."""
FAULTS_BEFORE_POWER_CUT = 16
"""Scaled. These are the slowest faults, as each needs a recording and many recoveries."""

SAMPLE_GROWTH_MAX = 3
"""The factor by which a sample may grow, so that each call site gets each kind of fault.

It needs a limit, because a store may use any number of files.
"""
SYSTEM_CALLS_MAX = 250_000
"""Scaled. Each fault runs its scenario again, so the sample of a long one shrinks to fit this."""
FIRST_FAULTS = 3
"""Each scenario gets this many faults before any gets the rest, so that a finding comes soon."""

# --- faults during a recovery ---------------------------------------------------------------------

PROBES = 10
"""Scaled. The runs in which `kill` or `pause` looks for a recovery. `error` gets twice as many."""
SECOND_FAULTS = 12
"""Scaled. The faults of `kill` or `pause` in those recoveries. `error` gets twice as many."""

# --- faults of a second victim --------------------------------------------------------------------

KILLS_FOR_SECOND_VICTIM = 10
"""Scaled. The kills of worker 1 that may leave a stale lock or a temporary file."""
PAUSES_FOR_SECOND_VICTIM = 16
"""Scaled. The places in one run at which the search looks whether another worker can get in."""
FAULTS_OF_SECOND_VICTIM = 8
"""Scaled. The faults of that worker at each such place, nearest to where an intruder does harm."""

# --- the crash states of one run ------------------------------------------------------------------

CRASH_STATES = 30
"""Scaled. The states on top of those that lose all or nothing. Each needs a recovery."""
CRASH_STATES_OF_ONE_CALL = 500
"""Scaled. A scenario that ends with its one interrupted call gets enough for every torn write."""
CRASH_STATES_AGAIN = 6
"""Scaled. A run with a fault, or a recovery, mostly repeats the states of the run before it."""
SECOND_POWER_CUTS = 1
"""Scaled. The recoveries during which the power fails again. Each needs a recording of its own."""
SERVER_MOMENTS = 6
"""A server starts slowly, so it is crashed after this many replies, and as often within calls."""
MOMENTS_BETWEEN_WRITES = 8
"""A compaction has hundreds of moments between two writes to its copy, and they are much alike."""

# --- the search for compactions -------------------------------------------------------------------

# The *cost* of growing a store estimates seconds from counts. We do not measure it, so that a slow
# machine tests as much as a fast one.
COST_OF_CALL = 200e-6
COST_OF_SYSTEM_CALL = 30e-6
COST_OF_STORED_BYTE = 12e-9
COST_OF_MOVED_BYTE = 1.5e-9
RECORDING_FACTOR = 8
"""A recorded run and its crash states cost about as much as this many plain runs."""

WORKLOAD_COST_MAX = 1.3
"""Scaled. A plain log stores about 70 MB for this cost, or takes about 4,000 small calls."""
SWEEP_COST_MAX = 8.0
"""Scaled. Each fault grows the store again, so a late compaction gets fewer faults."""
RECOVERY_COST_MAX = 1.0
"""Scaled. The same limit for the probes of a sweep, and again for its second faults."""
CHEAP_COST = 0.25
"""Scaled. Up to this cost, the suite also interrupts a compaction that looks like the first."""
NEXT_COMPACTION_COST_MAX = 0.35
"""An interrupted compaction may spoil the next one, so a scenario goes on if that is this near."""

USUAL_CALLS = 9
"""The first calls of a workload show what is usual. The short scenarios interrupt such calls."""
SHAPES_MAX = 6
"""Scaled. The shapes of rare call that get a scenario. Each adds a sweep for each kind of test."""
GROWTH_SCENARIOS_MIN = 4
"""Scaled. A store with fewer shapes leaves time to give some of them a second scenario."""
CALLS_BEFORE_RESTART = 2
"""The calls after an interrupted compaction, which meet what it has left in the worker's memory."""
CALLS_OF_GOING_ON = 12
"""The calls with which a queue's worker goes on beyond a failed compaction, or the next one."""

# --- races and fixed tests ------------------------------------------------------------------------

RACE_RUNS = 5
"""Scaled. Other work lies between the runs of a race, so they meet different loads."""
RACE_ROUNDS = 15
"""The tasks for which workers compete in one run. Only luck makes their statements overlap."""
CONCURRENT_RUNS = 70
"""Scaled. The runs with threads, and those with a fork. Only luck makes their calls overlap."""
FIRST_CONCURRENT_RUNS = 7
"""These come early, and call every method. The others wait, as they would crowd out the faults."""
RECHECK_FACTOR = 10
"""The check of a fix takes this many times the samples with which luck has met the bug."""
CONCURRENT_SLOWDOWN = 3
"""Calls that run at once may take this many times as long as they take one after the other."""
SPACE_ROUNDS = 720
"""The repetitions of `Scenarios.churn`. They store about 72 MB, as a store may compact late."""
SPACE_PARTS = 10
"""A first run of `space` is measured after each of these parts, and ends as soon as it passes."""
FLIPS = 40
"""Scaled. The flipped bits in each file, besides those in the header of one record."""
HOLES = 10
"""Scaled. The stretches of zeros in each file. Each covers most of a header, so few suffice."""
CUTS = 10
"""Scaled. Each file is cut to 0, at this many offsets, and between this many records."""

# --- the diagnosis of one finding -----------------------------------------------------------------

SHRINKS = 200
"""The shorter scenarios that the shrinker tries. Each is only a plain run."""
SHRINK_OPERATIONS = 60_000
"""For a history of the swarm, this limits the operations of all those runs instead."""
SHRINKS_WITH_CRASHES = 12
"""The same for a power cut, where each attempt searches the crash states again."""
SHRINKS_WITH_STALL = 4
"""The same for a stall, where each attempt takes seconds. They single out one of four waiters."""
SHRINK_S = 30
"""One attempt on a long history takes seconds, so the shrinking of a finding also ends by time."""
DIAGNOSIS_S = 30
"""With a time limit, all findings together get this long for their fixes and their shrinking."""
PROOF_STATES = 100
"""Scaled. A fix is tried on this many further states, in case it suits only the first ones."""
PROOF_RECOVERIES = 3
"""Scaled. The recoveries that get a second power cut, to tell whether a file system is affected."""
