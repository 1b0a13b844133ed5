"""The check of a recorded run's crash states. The recovery from each is one more history.

`powercut.listing` gives the states. Each is a `Cut`: a *moment*, which is an index into the log of
disk operations, and the changes that are lost. The backend runs the model's recovery on each, and
the linearizability check starts from the states of the model that the crash may have left.

An fsync is blamed only on the evidence of one crash state: it is bad, and it is good once it has
the change that the fsync would force. The search then assumes that fsync wherever the store makes
the same kind of change, so that one bug neither hides the next nor is found again in every run.
"""

from __future__ import annotations

import json
from bisect import bisect_right
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from random import Random
from typing import NamedTuple

from lychgate_conformance.contract.linearizability import (
    Call,
    Effect,
    States,
    Violation,
    after_kill,
    after_power_cut,
    judge,
)
from lychgate_conformance.contract.scenario import FILL, Scenario
from lychgate_conformance.errors import NotTested
from lychgate_conformance.execution.runner import Run, run_scenario
from lychgate_conformance.execution.target import BackendUnderTest
from lychgate_conformance.powercut.fix import blame, within
from lychgate_conformance.powercut.listing import Identities, Listing
from lychgate_conformance.powercut.micro_ops import (
    ROOT,
    Change,
    DataOp,
    EntryAdd,
    EntryDrop,
    Scope,
    Sync,
    entry_of,
)
from lychgate_conformance.powercut.models import Model as FileSystem
from lychgate_conformance.powercut.models import Order
from lychgate_conformance.powercut.replay import Cut, Replayer
from lychgate_conformance.powercut.timeline import MissingSync, Timeline, sync_for
from lychgate_conformance.recorder.recording import Step, without_rebuilt
from lychgate_conformance.search.finding import Cause, Event, Trigger
from lychgate_conformance.search.history_text import call_text, events_of, fault_text

_SERVER_MOMENTS = 6
"""A server is crashed after this many replies, and at as many moments within calls."""

_MOMENTS_BETWEEN_WRITES = 8
_LOSSES_MAX = 6
_CALLS_AFTER_FAILED_SYNC = 3
_LOST_ENTRY: dict[type, Trigger] = {EntryAdd: Trigger.LOST_NAME, EntryDrop: Trigger.LOST_UNLINK}


class MissingSyncPattern(NamedTuple):
    """A kind of change that an operation makes to a kind of file, and that no fsync covers."""

    trigger: Trigger
    operation: str
    file: str


@dataclass(frozen=True)
class BadState:
    """A crash state that loses as little as possible, and from which recovery fails."""

    crashes: Crashes
    cut: Cut
    violation: Violation
    operation: str
    cause: Cause
    pattern: MissingSyncPattern | None = None
    """The missing fsync that would rule the state out, if there is one."""


def violation_of(backend: BackendUnderTest, run: Run, start: States) -> Violation | None:
    """Return what is wrong with a run on a store that began in one of these states, if anything."""
    try:
        judge(backend.model, run.history, start)
    except Violation as violation:
        return violation
    return run.stopped


class Crashes:
    """The crash states of one run that passed, and the search for those whose recovery fails."""

    def __init__(
        self,
        backend: BackendUnderTest,
        run: Run,
        start: States,
        file_system: FileSystem,
        earlier: tuple[Crashes, Cut] | None = None,
    ) -> None:
        """Prepare the search. `earlier` is the crash from which this run recovers, if any."""
        assert run.recording is not None, "only a recorded run has crash states"
        self.run, self.recording, self.earlier = run, run.recording, earlier
        if earlier is not None:
            run.roles.inherit(earlier[0].run.roles)
        self.replay = Replayer(self.recording.disk)
        self.timeline = Timeline(self.replay, file_system)
        self.is_kill = file_system.order is Order.ALL
        """Whether only the process dies, so that the kernel loses nothing."""
        self.has_server = backend.server is not None
        self.tried = 0
        """The number of crash states that the search has tried."""
        self.good: list[Cut] = []
        self._backend, self._start = backend, start
        self._boot = 0 if self.is_kill else 1 if earlier is None else 2
        self._recovery = Scenario(backend.model.recovery, options=run.scenario.options)
        self._recoveries: dict[bytes, Run] = {}  # The key is a digest, as files may be large.
        self._identities = Identities(self.replay)
        self._violations: dict[tuple[int, States], Violation | None] = {}
        self._allowed: dict[tuple[int, bool], States] = {}
        indices = {call.request.get("id"): index for index, call in enumerate(run.history)}
        self._replies = [
            indices[json.loads(reply.line)["id"]] for reply in self.recording.output_lines
        ]

    # --- one crash state --------------------------------------------------------------------------

    def _finished_calls(self, moment: int) -> int:
        """Return the number of calls before the one whose reply is next at this moment."""
        return (*self._replies, len(self.run.history))[self.replay.reported(moment)]

    def allowed(self, moment: int, may_lose: bool = True) -> States:
        """Return the states of the model that a crash at this moment may leave."""
        count, history, model = self._finished_calls(moment), self.run.history, self._backend.model
        if (key := (count, may_lose)) not in self._allowed:
            past = [*history[:count], *(replace(call, reply=None) for call in history[count:][:1])]
            if self.is_kill or not may_lose:
                self._allowed[key] = after_kill(model, past, self._start)
            else:
                options = self.run.scenario.options
                self._allowed[key] = after_power_cut(model, past, options, self._start)
        return self._allowed[key]

    def recover(self, cut: Cut, records: bool = False) -> Run:
        """Run the recovery on a crash state, unless it was run on the same files before."""

        def recovery() -> Run:
            files = without_rebuilt(self.replay.files(cut), self.recording.rebuilt)
            calls = self.run.earlier_calls + len(self.run.history)
            return run_scenario(self._backend, self._recovery, files, self._boot, records, calls)

        if records:
            return recovery()
        tree, rebuilt = self.replay.tree(cut), self.recording.rebuilt
        key = self._identities.of({path: tree[path] for path in tree if not path.endswith(rebuilt)})
        if key not in self._recoveries:
            self._recoveries[key] = recovery()
        return self._recoveries[key]

    def violation(self, cut: Cut) -> Violation | None:
        """Return what is wrong with the recovery from a crash state, if anything."""
        recovery = self.recover(cut)
        # Most recoveries show no loss, and the states with a loss are far slower to compute.
        for may_lose in (False, True):
            allowed = self.allowed(cut.at, may_lose)
            if (key := (id(recovery), allowed)) not in self._violations:
                self._violations[key] = violation_of(self._backend, recovery, allowed)
            if self._violations[key] is None:
                break
        return self._violations[key]

    def is_bad(self, cut: Cut) -> bool:
        """Tell whether the recovery from a crash state violates the model."""
        return self.violation(cut) is not None

    # --- all crash states -------------------------------------------------------------------------

    def cuts(
        self, timeline: Timeline, states_max: int, seed: int, near: Cut | None = None
    ) -> Iterator[Cut]:
        """Yield the crash states from the middle part on, the simple ones first.

        Every moment is tried with nothing lost and with all lost, and `states_max` more states are
        tried on top. A run with a fault adds only what is new in it, which is what later replies
        promise. A server starts for each state, so it gets only a sample of the moments. With
        `near`, only the moments of the same call as that crash, and of the next call, are
        tried.
        """
        moments = self.replay.moments
        if self.run.scenario.faults:
            moments = sorted({*self.replay.reports, *self._after_failed_sync()})
        start = 0 if self.earlier else self.run.during_start  # A recovery has no middle part.
        moments = [moment for moment in moments if self._finished_calls(moment) >= start]
        if any(operation.verb == FILL for operation in self.run.scenario.before):
            moments = self._thinned(moments, Random(seed))
        if not self._backend.capabilities.passive_reads:
            moments = [moment for moment in moments if not self._is_within_a_read(moment)]
        if near is not None:
            moments = [
                moment
                for moment in moments
                if 0 <= self._finished_calls(moment) - self._finished_calls(near.at) <= 1
            ]
        if self.has_server:
            moments = self._sample_of(moments, Random(seed))
        listing = Listing(timeline, states_max, moments, seed, True, self._is_possible)
        listing.identities = self._identities  # Each file is then hashed only once.
        return (cut for cut, _, _ in listing.trees())

    def _sample_of(self, moments: list[int], rng: Random) -> list[int]:
        """Return the last moment, a few right after a reply, and a few within a call.

        Within a call, the moments right before an fsync come first, because most can be lost then.
        """
        replies, log = self.replay.reports, self.recording.disk.log
        shuffled = rng.sample(moments, len(moments))
        after = [moment for moment in shuffled if moment in replies]
        inside = [
            moment
            for moment in shuffled
            if moment not in replies and moment < max(replies, default=0)
        ]
        inside.sort(key=lambda moment: not isinstance(log[moment], Sync))
        return sorted({*moments[-1:], *after[:_SERVER_MOMENTS], *inside[:_SERVER_MOMENTS]})

    def _after_failed_sync(self) -> list[int]:
        """Return the moments of the few calls after a failed fsync, whose data is lost."""
        if not self.timeline.discarded:
            return []
        failed_at = min(self.timeline.discarded.values())
        last = self._finished_calls(failed_at) + _CALLS_AFTER_FAILED_SYNC
        return [
            moment
            for moment in self.replay.moments
            if moment >= failed_at and self._finished_calls(moment) <= last
        ]

    def _thinned(self, moments: list[int], rng: Random) -> list[int]:
        """Keep only a few moments between two writes to one file, as a large copy has hundreds.

        Moment N lies between the micro-ops `log[N - 1]` and `log[N]`.
        """

        def is_between_writes(moment: int) -> bool:
            around = self.recording.disk.log[max(0, moment - 1) : moment + 1]
            files = [op.inode for op in around if isinstance(op, DataOp)]
            return len(files) == 2 and files[0] == files[1]

        between = list(filter(is_between_writes, moments))
        rng.shuffle(between)
        return sorted(set(moments).difference(between[_MOMENTS_BETWEEN_WRITES:]))

    def _is_within_a_read(self, moment: int) -> bool:
        """Tell whether a call that only reads is under way at this moment."""
        under_way = self.run.history[self._finished_calls(moment) :][:1]
        is_read = any(call.method in self._backend.model.reads for call in under_way)
        return is_read and moment not in self.replay.reports

    def _is_possible(self, cut: Cut) -> bool:
        """Tell whether the crash can tear a write where this state does.

        Linux looks for a kill only between two pages. An append may cross a page anywhere.
        """
        if not self.is_kill or cut.tear is None:
            return True
        write = self.recording.disk.writes[cut.tear.call]
        end = write.offset + cut.tear.length
        return 0 < write.before <= write.offset or end % self.recording.disk.unit == 0

    def assuming(self, timeline: Timeline, patterns: Collection[MissingSyncPattern]) -> Timeline:
        """Return a timeline with an fsync right after each change that matches a pattern."""
        changes = enumerate(self.replay.changes)
        syncs = [
            sync_for(change, self.replay.end_of(number))
            for number, change in changes
            if self.pattern_of(change) in patterns
        ]
        return timeline.with_syncs(syncs) if syncs else timeline

    def repeating(self, patterns: Collection[MissingSyncPattern]) -> set[MissingSyncPattern]:
        """Return the patterns with which this recovery repeats those of the run before it.

        A recovery calls other methods, which often omit the same fsync for the same path. That bug
        needs only one power cut, so it must not be reported again with two.
        """
        assert self.earlier is not None, "only a recovery has a run before it"
        first, _ = self.earlier
        known = set()
        for change in first.replay.changes:
            pattern = first.pattern_of(change)
            if pattern in patterns:
                known.add((pattern.trigger, first.call_text(change.index)))

        repeated = set()
        for change in self.replay.changes:
            pattern = self.pattern_of(change)
            if (pattern.trigger, self.call_text(change.index)) in known:
                repeated.add(pattern)
        return repeated

    def search(
        self, timeline: Timeline, states_max: int, seed: int, near: Cut | None = None
    ) -> Iterator[BadState]:
        """Yield a bad state for each missing fsync, and for each other way to fail."""
        seen: set[object] = set()
        for listed in self.cuts(timeline, states_max, seed, near):
            self.tried += 1
            if not self.is_bad(within(timeline, listed, listed.at)):
                self.good.append(within(timeline, listed, listed.at))
            # One state may lack several fsyncs, so it is judged again after each.
            while (
                violation := self.violation(cut := within(timeline, listed, listed.at))
            ) is not None:
                missing_syncs = frozenset(
                    sync_for(self.replay.changes[number], 0) for number in cut.lost
                )
                failure_key = (
                    self._finished_calls(cut.at),
                    violation.effect,
                    missing_syncs,
                    cut.tear is None,
                )
                if failure_key in seen:
                    break
                bad, sync = self._blamed(timeline, cut)
                yield bad
                if sync is None or bad.pattern is None:
                    seen.add(failure_key)
                    break
                timeline = self.assuming(timeline.with_syncs([sync]), [bad.pattern])

    # --- causes -----------------------------------------------------------------------------------

    def _blamed(self, timeline: Timeline, cut: Cut) -> tuple[BadState, MissingSync | None]:
        """Make a bad state as small as possible, and name its cause and the fsync that it lacks."""
        nothing_lost = timeline.losing(cut.at, ())
        if self.is_bad(nothing_lost):  # An fsync only prevents losses, so none can help here.
            return self._unfinished(self._earliest(timeline, nothing_lost)), None
        blamed = blame(timeline, cut, self.is_bad)
        if (
            blamed.sync is None
        ):  # The state may also be that of a moment earlier, with nothing lost.
            return self._unfinished(self._earliest(timeline, blamed.cut)), None
        cut = self._without_harmless_losses(timeline, blamed.cut, blamed.sync)
        change = self._first_loss(cut, blamed.sync)
        since = self.recording.disk.log[change.index : cut.at]
        if any(
            isinstance(op, Sync) and op.failed and op.inode == blamed.sync.inode for op in since
        ):
            return self._failed_sync(cut), None  # The store has this fsync, and ignores its error.
        pattern = self.pattern_of(change)
        how = "was interrupted after" if self.enclosing_call(change.index).is_uncertain else "made"
        file = self.file_text(replace(blamed.sync, at=change.index))
        text = (
            f"{pattern.operation} {how} the call {self.call_text(change.index)}, and the power cut "
            f"undid that call, which no fsync of {file} covered."
        )
        cause = Cause(pattern.trigger, text, pattern.file)
        return self._bad_state(cut, pattern.operation, cause, pattern), blamed.sync

    def _bad_state(
        self, cut: Cut, operation: str, cause: Cause, pattern: MissingSyncPattern | None = None
    ) -> BadState:
        violation = self.violation(cut)
        assert violation is not None, "a state is made smaller only while it stays bad"
        return BadState(self, cut, violation, operation, cause, pattern)

    def _symptom(self, cut: Cut) -> tuple[Effect, list[bool]] | None:
        """Return the effect of a bad state, and which call of the recovery shows it."""
        if (violation := self.violation(cut)) is None:
            return None
        return violation.effect, [call is violation.call for call in self.recover(cut).history]

    def _earliest(self, timeline: Timeline, cut: Cut) -> Cut:
        """Go back from a bad state, for as long as a crash that loses nothing is bad too."""
        for moment in reversed(
            [candidate for candidate in self.replay.moments if candidate < cut.at]
        ):
            if not self.is_bad(earlier := timeline.losing(moment, ())):
                break
            if timeline.discarded and self._symptom(earlier) != self._symptom(cut):
                break  # A failed fsync also leaves a torn write, which may show another bug.
            cut = earlier
        return cut

    def _lost_without(self, cut: Cut, sync: MissingSync) -> list[int]:
        """Return the changes that a crash has lost, and that the fsync would force."""
        changes = self.replay.changes
        earlier = (number for number in sorted(cut.lost) if changes[number].index < sync.at)
        return [number for number in earlier if sync_for(changes[number], sync.at) == sync]

    def _without_harmless_losses(self, timeline: Timeline, cut: Cut, sync: MissingSync) -> Cut:
        """Restore each lost name whose loss does no harm, so that the cause names the right one."""
        for number in self._lost_without(cut, sync) if sync.scope is Scope.DIR else ():
            smaller = timeline.keeping(cut.at, cut.lost, [number])._replace(tear=cut.tear)
            if self._lost_without(smaller, sync) and self.is_bad(smaller):
                cut = smaller
        return cut

    def _first_loss(self, cut: Cut, sync: MissingSync) -> Change:
        """Return the first change that the fsync would have saved."""
        if lost := self._lost_without(cut, sync):
            return self.replay.changes[lost[0]]
        return self._torn(cut)

    def _torn(self, cut: Cut) -> Change:
        """Return the write of which a crash has kept only a part."""
        assert cut.tear is not None, "only a torn write is lost without being listed as lost"
        return next(change for change in self.replay.changes if change.call == cut.tear.call)

    def _unfinished(self, cut: Cut) -> BadState:
        """Name the cause of a bad state that no fsync rules out.

        `last` is the micro-op just before the crash. `discarded` has each change that a failed
        fsync has dropped, with the moment just after that fsync.
        """
        last = self.recording.disk.log[cut.at - 1] if cut.at else None
        losses = (self.replay.changes[number] for number in cut.lost)
        is_torn = cut.tear is not None or any(isinstance(change, DataOp) for change in losses)
        discarded = {
            number: moment for number, moment in self.timeline.discarded.items() if moment <= cut.at
        }
        if discarded and not self.is_bad(cut._replace(lost=cut.lost.difference(discarded))):
            # The failed fsync is not the cause if the same loss does the same harm right before it.
            before = within(self.timeline, cut, min(discarded.values()) - 1)
            if self._symptom(before) != self._symptom(cut):
                return self._failed_sync(cut)
            cut, last = before, self.replay.changes[min(discarded)]
        if not isinstance(last, Change):
            operation = self.run.history[max(0, self._finished_calls(cut.at) - 1)].method
            text = (
                f"Right after {operation} has replied, even a crash that loses no write does harm."
            )
            return self._bad_state(cut, operation, Cause(Trigger.KILL_BETWEEN_CALLS, text))
        operation = self.enclosing_call(last.index).method
        if is_torn and isinstance(last, DataOp):
            trigger, text = Trigger.UNFINISHED_WRITE, "left only a part of"
        else:
            trigger, text = Trigger.UNFINISHED_CALL, "came right after"
        call = self.call_text(last.index)
        text = f"In {operation}, the crash {text} {call}. No fsync prevents that."
        return self._bad_state(cut, operation, Cause(trigger, text, self.pattern_of(last).file))

    def _failed_sync(self, cut: Cut) -> BadState:
        """Name the cause of a bad state that has lost what a failed fsync should have saved."""
        injected = next(
            (injected for injected in self.run.injected if "sync" in injected.system_call.name),
            None,
        )
        if injected is None:
            raise NotTested(
                "an fsync has failed by itself. Check the disk, or give --path another."
            )
        operation = injected.call.method
        text = f"In {operation}, {fault_text(injected)}, so its data never reaches the disk."
        role = self.run.roles.of(injected.system_call.path, operation)
        return self._bad_state(cut, operation, Cause(Trigger.FAILED_SYNC, text, role))

    def pattern_of(self, change: Change) -> MissingSyncPattern:
        """Describe a change by its kind, its operation, and the role that its file has then."""
        if isinstance(change, DataOp):
            trigger = Trigger.LOST_WRITE
        elif entry_of(change)[0] == ROOT and not self.has_server:
            trigger = Trigger.LOST_DIRECTORY
        else:
            trigger = _LOST_ENTRY.get(type(change), Trigger.LOST_RENAME)
        operation, path = (
            self.enclosing_call(change.index).method,
            self._step(change.index).paths[-1],
        )
        return MissingSyncPattern(trigger, operation, self.run.roles.of(path, operation))

    def enclosing_call(self, index: int) -> Call:
        """Return the call of the history during which a micro-op was made."""
        step = self.recording.step_of(index)
        if step is None:  # The micro-op is the acknowledgement of that call.
            return self.run.history[min(self._finished_calls(index), len(self.run.history) - 1)]
        return self.run.history[max(0, bisect_right(self.run.begun_ns, step.call.entered) - 1)]

    # --- text -------------------------------------------------------------------------------------

    def _step(self, index: int) -> Step:
        """Return the recorded system call that made the micro-op at this index of the log."""
        step = self.recording.step_of(index)
        assert step is not None, "every change and every sync comes from a system call"
        return step

    def call_text(self, index: int) -> str:
        """Name the system call that made a micro-op."""
        step = self._step(index)
        return f"{step.call.name}({', '.join(step.paths)})"

    def file_text(self, sync: MissingSync) -> str:
        """Name the file or directory of an fsync, by the path that it has at that moment."""
        if sync.inode == ROOT:
            return "the data directory" if self.has_server else "the store's parent directory"
        kind = "directory" if sync.scope is Scope.DIR else "file"
        return f"the {kind} {self.replay.path_of(sync.inode, sync.at)}"

    def describe(self, cut: Cut) -> list[Event]:
        """Return the events up to a crash, beginning before the previous crash if there is one."""
        events = []
        if self.earlier is not None:
            first, first_cut = self.earlier
            events += first.describe(first_cut)

        finished = self._finished_calls(cut.at)
        events += events_of(self.run, self.run.history[:finished])
        # Right after a reply, the next call has done nothing, and would only distract.
        if finished < len(self.run.history) and cut.at not in self.replay.reports:
            call = self.run.history[finished]
            worker = call.operation.worker
            events.append(Event(worker, call_text(call), "in progress", is_fault=True))

        crash = "the server is killed" if self.is_kill else "power cut"
        damage = self._damage_text(cut)
        if damage:
            crash += f": {damage}"
        return [*events, Event(None, crash, is_fault=True)]

    def _damage_text(self, cut: Cut) -> str:
        """Say which system calls a crash has undone or torn."""
        changes = self.replay.changes
        issued = range(self.replay.issued(cut.at))
        # One system call may consist of several changes, such as the pages of a long write.
        surviving_calls = {changes[number].call for number in issued if number not in cut.lost}

        losses = []
        for number in sorted(cut.lost):
            change = changes[number]
            extent = "partly undone" if change.call in surviving_calls else "undone"
            loss = f"{self.call_text(change.index)} is {extent}"
            is_torn = cut.tear is not None and cut.tear.call == change.call
            if loss not in losses and not is_torn:
                losses.append(loss)

        if len(losses) > _LOSSES_MAX:
            losses[_LOSSES_MAX:] = [f"{len(losses) - _LOSSES_MAX} more"]
        if cut.tear is not None:
            write = self.call_text(self._torn(cut).index)
            losses.append(f"{write} is torn after byte {cut.tear.length:,}")
        return "; ".join(losses)
