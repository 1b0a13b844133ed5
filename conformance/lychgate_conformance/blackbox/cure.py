"""The smallest set of missing syncs after which no power cut breaks a store, proven by trying it.

    the recording  ──>  a sync after the call whose effect was lost  ──>  every crash state again

Rules of this file
  * What a failing crash state has lost names the next sync. Each set of them is put into the
    recording, its crash states are built anew, and the same store opens them.
  * In the end each sync is left out once: one that is not needed goes.
  * No sync helps a file that is emptied and written anew. A temporary file with a rename leaves the
    old or the new content, so these calls are tried as one durable step. A temporary file that a
    crash leaves behind is not part of the proof.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from lychgate_conformance.blackbox.crash_states import Partial
from lychgate_conformance.blackbox.distinct import by_loss
from lychgate_conformance.blackbox.explain import lost_ops
from lychgate_conformance.blackbox.explorer import CrashFailure, Explorer, Recorded
from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.blackbox.script import ScriptHistory
from lychgate_conformance.crash.micro_ops import (
    Ack,
    DataOp,
    EntryAdd,
    EntryOp,
    MicroOp,
    Rename,
    Scope,
    SizeSet,
    entry_of,
)
from lychgate_conformance.crash.rewrite import Missing, with_syncs
from lychgate_conformance.verdict import Inconclusive, NotMeasured

_SYNCS_MAX = 8
_LIMIT_S = 15.0
"""No further set of syncs is tried after so long."""
_BOUNDS = {"states_max": 600, "family_max": 100, "complete_max": 2000, "further_max": 1}


@dataclass(frozen=True, slots=True)
class StoreCure:
    """Syncs that a store does not make, and the crash states that are good with them."""

    missing: tuple[Missing, ...]
    states: int
    is_sample: bool


def advice(explorer: Explorer, failure: CrashFailure) -> str:
    """A further line for the message of a failure: a proven cure, a hint, or nothing."""
    if not failure.bad or failure.depth > 1:
        return ""
    if failure.host_crash and (cure := cure_of(explorer, failure)):
        return f"\ncure: {cure_text(cure, failure.recording)}"
    atomic, names = _with_temporary_files(failure)
    if names and (cure := cure_of(explorer, atomic)):
        how = "written to a temporary file, then fsync, rename and fsync of the directory"
        return f"\ncure: {cure_text(cure, atomic.recording, [f'{it} {how}' for it in names])}"
    log = failure.recording.disk.log
    for before, it in pairwise(failure.history.answered[: failure.acked]):
        adds = it.word.kind in ("task", "dead", "put") and it.reply is not None
        if adds and not any(isinstance(op, DataOp) for op in log[before.at : it.at]):
            return f"\nhint: {it.word} wrote nothing. Flush your buffer before the call returns"
    return ""


def _with_temporary_files(failure: CrashFailure) -> tuple[CrashFailure, list[str]]:
    """The same run, had it replaced the files that it overwrites; and their names."""
    disk = failure.recording.disk
    renamed = {op.inode for op in disk.log if isinstance(op, Rename)}
    spans, names = [], []
    missing: list[Missing] = []
    for step in failure.recording.steps:
        op = disk.log[step.end - 1]
        empties = isinstance(op, SizeSet) and op.size == 0
        creates = isinstance(op, EntryAdd) and "O_TRUNC" in step.text and op.inode not in renamed
        if isinstance(op, (SizeSet, EntryAdd)) and (empties or creates):
            end = _end_of_writes(disk.log, step.end, op.inode)
            syncs = [Missing(end, Scope.FILE, op.inode)]
            syncs += [Missing(end, Scope.DIR, op.parent)] if isinstance(op, EntryAdd) else []
            spans.append(range(step.begin + len(missing) + 1, end + len(missing) + len(syncs)))
            missing += syncs
            names.append(step.text.partition("(")[2].partition(",")[0])
    recording, history = _with(failure, missing)
    for span in spans:  # crashes happen between steps, so none happens within a span
        recording.steps = [
            replace(it, end=span.stop) if it.end in span else it
            for it in recording.steps
            if it.begin not in span
        ]
    return replace(failure, recording=recording, history=history, bad=()), names


def cure_of(explorer: Explorer, failure: CrashFailure) -> StoreCure | None:
    """The syncs that its recording lacks; None where no set of them was found."""
    missing: list[Missing] = []
    end = time.monotonic() + _LIMIT_S
    explorer.bounds = replace(explorer.bounds, **_BOUNDS)
    try:
        found = failure if failure.bad else _judged(explorer, failure, ())
        while found is not None:
            new = _next(found, missing, failure.recording)
            if new is None or len(missing) == _SYNCS_MAX or time.monotonic() > end:
                return None
            missing.append(new)
            found = _judged(explorer, failure, missing)
        for one in list(missing):
            rest = [it for it in missing if it != one]
            if rest and time.monotonic() < end and _judged(explorer, failure, rest) is None:
                missing = rest
        before, explorer.tally.partial = explorer.tally.met, Partial()
        assert _judged(explorer, failure, missing) is None, "it was good a moment ago"
    except (Inconclusive, NotMeasured):  # the failure stands without its cure
        return None
    count = explorer.tally.met - before
    return StoreCure(tuple(missing), count, bool(str(explorer.tally.partial)))


def _judged(
    explorer: Explorer, failure: CrashFailure, missing: Sequence[Missing]
) -> CrashFailure | None:
    """The first failure of the same run with more syncs."""
    recorded = Recorded(*_with(failure, missing))
    return explorer.judge(failure.script, recorded, boot=failure.host_crash)


def _with(failure: CrashFailure, missing: Sequence[Missing]) -> tuple[Recording, ScriptHistory]:
    recording, history = failure.recording, failure.history

    def behind(at: int, inclusive: bool = True) -> int:
        """The place of a micro-op that stood at `at`."""
        return at + sum(it.at < at or (inclusive and it.at == at) for it in missing)

    steps = [
        replace(it, begin=behind(it.begin), end=behind(it.end, inclusive=False))
        for it in recording.steps
    ]
    disk = with_syncs(recording.disk, missing)
    answered = [replace(it, at=behind(it.at)) for it in history.answered]
    return Recording(disk, steps, rebuilt=recording.rebuilt), replace(history, answered=answered)


def _next(found: CrashFailure, missing: Sequence[Missing], source: Recording) -> Missing | None:
    """A sync for the first loss that has none yet, in places of the source's log."""
    for op in lost_ops(by_loss(found)[0], hidden=True):
        at = next(it.index for it in source.disk.log if it.call == op.call and _same(it, op))
        new = _sync_for(source.disk.log, at)
        if new not in missing:
            return new
    return None


def _same(one: MicroOp, other: MicroOp) -> bool:
    return replace(one, index=0) == replace(other, index=0)


def _sync_for(log: Sequence[MicroOp], place: int) -> Missing:
    """The sync that makes a micro-op durable: of a file after its last write in a row, of a
    directory after the call."""
    op = log[place]
    end = place + 1
    if isinstance(op, DataOp):
        return Missing(_end_of_writes(log, end, op.inode), Scope.FILE, op.inode)
    while end < len(log) and log[end].call == op.call and not isinstance(log[end], Ack):
        end += 1
    assert isinstance(op, EntryOp), op
    return Missing(end, Scope.DIR, entry_of(op)[0])


def _end_of_writes(log: Sequence[MicroOp], end: int, inode: int) -> int:
    while end < len(log) and isinstance(op := log[end], DataOp) and op.inode == inode:
        end += 1
    return end


def cure_text(cure: StoreCure, recording: Recording, other_changes: Sequence[str] = ()) -> str:
    """One sentence with the proof."""
    texts = dict.fromkeys(other_changes)
    for it in sorted(cure.missing, key=lambda it: it.at):
        name = recording.disk.nodes[it.inode].first_name or "/"
        what = f"fsync of the directory {name}" if it.scope is Scope.DIR else f"fsync({name})"
        step = recording.step_of(it.at - 1)
        texts[f"{what} after {step.text}" if step is not None else what] = None
    which = f"all {cure.states:,} crash states" + (" that were tried" if cure.is_sample else "")
    return f"with {', and '.join(texts)}, {which} are good"
