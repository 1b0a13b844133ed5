"""Level 4: each call fails with each error that it can have, once or from then on, and writes are
cut short.

A script is worked through once for each fault, by an adapter one of whose calls is made to fail. It
may raise; it may not die, lose or invent anything, say that nothing happened when something did, or
stay broken when the fault is over. Which errors there are stands in `blackbox/errnos`. Where the
store lies behind a connection, the calls on it fail, and the connection is lost with them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from lychgate_conformance.blackbox.calls import MUTATING
from lychgate_conformance.blackbox.faults import Fault, Site, failing, short_writes, used_up
from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.cases.support.faults import faults
from lychgate_conformance.harness.case import BATCH_S, CaseGroup

FAULTS = CaseGroup("stores, caller_ids, survives_restart, survives_process_kill", limit_s=240.0)
FILES = FAULTS.needing("uses_path")
CRASH = FILES.needing("survives_host_crash")
TASKS_CRASH = CRASH.needing("not fsync_policy=never")
TWO = FAULTS.needing("multi_process")


def opening(sites: Sequence[Site], recording: Recording) -> Iterable[Fault]:
    return failing(it for it in sites if it.word == 0)


def working(sites: Sequence[Site], recording: Recording) -> Iterable[Fault]:
    return failing(it for it in sites if it.word > 0)


def _changing(sites: Sequence[Site], recording: Recording) -> Iterable[Fault]:
    found = failing(it for it in sites if it.word > 0 and it.call.name in MUTATING)
    return (it for it in found if not it.syncs)


def _staying(sites: Sequence[Site], recording: Recording) -> Iterable[Fault]:
    return failing(sites, stays=True)


def _syncing(sites: Sequence[Site], recording: Recording) -> Iterable[Fault]:
    return (it for it in failing(sites) if it.syncs)


# fmt: off
FAULTS.add("L4-OPEN-001", "a call fails while a store is made", "D9, D22, F2", faults,
           "open dead:a task:a", opening)
FAULTS.add("L4-OPEN-002", "a call fails while a process takes over what another left",
           "W2, W5, W14, F2", faults, "open pending list task:c", opening,
           before="open task:a dead:a task:b done:a exit")
FAULTS.add("L4-DEAD-001", "a call fails while dead tasks are added", "D10, D17, F2", faults,
           "open dead:a dead:b dead:c", working)
FAULTS.add("L4-DEAD-002", "a call fails while dead tasks are removed", "D12, D17, D19, F2", faults,
           "open drop:a+c drop:missing dead:d drop:b", working,
           before="open dead:a dead:b dead:c exit")
FAULTS.add("L4-DEAD-003", "a call fails while dead tasks are listed", "D13, D16, F2", faults,
           "open list list", working, before="open dead:a dead:b exit")
FAULTS.add("L4-TASK-001", "a call fails while tasks are added and removed one by one",
           "W1, W8, W9, F2", faults, "open task:a task:b pending done:a task:c", working)
FAULTS.add("L4-TASK-002", "a call fails while tasks are batched, synced and closed",
           "D2, W3, W9, F2", faults, "open task:a task:b sync done:a close open pending", working,
           BATCH_S)
FAULTS.add("L4-MOVE-001", "a call fails while a task is dead-lettered", "U3, F2", faults,
           "open dead:a done:a", working, before="open task:a task:b exit")
FAULTS.add("L4-STAY-001", "a call fails from one moment on while dead tasks come and go",
           "D10, D19, F2", faults, "open dead:a dead:b drop:a dead:c", _staying)
FAULTS.add("L4-STAY-002", "a call fails from one moment on while tasks come and go", "W8, W9, F2",
           faults, "open task:a task:b done:a task:c", _staying)
FILES.add("L4-FULL-001", "nothing can be written, or nothing opened, and then it can again",
          "D10, W6, F2", faults, "open dead:a task:a drop:a done:a dead:b task:b",
          lambda sites, recording: used_up(sites))
FILES.add("L4-SHORT-001", "a write of dead tasks is cut short", "D10, D11, D12, F2", faults,
          "open dead:a dead:b*5000 drop:a dead:c", short_writes)
FILES.add("L4-SHORT-002", "a write of tasks is cut short", "W1, W6, W8, F2", faults,
          "open task:a task:b*5000 done:a task:c", short_writes)
FILES.add("L4-SHORT-003", "a write is cut short, and the next one writes the rest",
          "D10, W1, W8, F2", faults, "open dead:a task:a dead:b*5000 drop:a task:b",
          lambda sites, recording: short_writes(sites, recording, resumes=True))
CRASH.add("L4-SYNC-001", "a sync of dead tasks fails, and then the host crashes",
          "D19, D29, D32, W9, F2", faults, "open dead:a dead:b drop:a dead:c", _syncing,
          host_crash=True)
TASKS_CRASH.add("L4-SYNC-002", "a sync of tasks fails, and then the host crashes", "W3, W5, W9, F2",
                faults, "open task:a task:b done:a task:c", _syncing, host_crash=True)
TASKS_CRASH.add("L4-SYNC-003", "a sync of a batch fails, and then the host crashes",
                "D2, W3, W9, F2", faults, "open task:a sync task:b sync task:c close", _syncing,
                BATCH_S, host_crash=True)
TASKS_CRASH.add("L4-CRASH-001", "a call fails, and then the host crashes", "D17, D18, U3, F2",
                faults, "open dead:a task:a dead:b drop:a done:a", _changing, host_crash=True)
TWO.add("L4-LOCK-001", "a call fails, and another process goes on at once", "D10, D13, D24, F2",
        faults, "open dead:a list drop:a", working, other=True)
