"""The smallest set of missing syncs after which no power cut breaks a store, proven by trying it.

    the recording  ──>  a sync after the call whose effect was lost  ──>  every crash state again

Rules of this file
  * What a failing crash state has lost names the next sync. Each set of them is put into the
    recording, its crash states are built anew, and the same store opens them.
  * In the end each sync is left out once: one that is not needed goes.
  * No sync helps a file that is changed in place. Then nothing is said.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from lychgate_conformance.blackbox.crash_states import Partial
from lychgate_conformance.blackbox.explain import lost_ops
from lychgate_conformance.blackbox.explorer import Explorer, Failure, Recorded
from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.blackbox.script import ScriptHistory
from lychgate_conformance.crash.micro_ops import Ack, DataOp, EntryOp, MicroOp, Scope, entry_of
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


def cure_of(explorer: Explorer, failure: Failure) -> StoreCure | None:
    """The cure of a failure after a power cut; None where no set of syncs was found."""
    if not failure.host_crash or failure.depth > 1 or failure.start is not None:
        return None
    missing: list[Missing] = []
    found: Failure | None = failure
    end = time.monotonic() + _LIMIT_S
    explorer.bounds = replace(explorer.bounds, **_BOUNDS)
    try:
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


def _judged(explorer: Explorer, failure: Failure, missing: Sequence[Missing]) -> Failure | None:
    """The first failure of the same run with more syncs."""
    recorded = Recorded(*_with(failure, missing))
    return explorer.judge(failure.script, recorded, boot=1)


def _with(failure: Failure, missing: Sequence[Missing]) -> tuple[Recording, ScriptHistory]:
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
    return Recording(disk, steps), replace(history, answered=answered)


def _next(found: Failure, missing: Sequence[Missing], source: Recording) -> Missing | None:
    """A sync for the first loss that has none yet, in places of the source's log."""
    for op in lost_ops(found, hidden=True):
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
        while end < len(log) and isinstance(it := log[end], DataOp):
            if it.inode != op.inode:
                break
            end += 1
        return Missing(end, Scope.FILE, op.inode)
    while end < len(log) and log[end].call == op.call and not isinstance(log[end], Ack):
        end += 1
    assert isinstance(op, EntryOp), op
    return Missing(end, Scope.DIR, entry_of(op)[0])


def cure_text(cure: StoreCure, recording: Recording) -> str:
    """One sentence with the proof."""
    texts: dict[str, None] = {}
    for it in sorted(cure.missing, key=lambda it: it.at):
        name = recording.disk.nodes[it.inode].first_name or "/"
        what = f"fsync of the directory {name}" if it.scope is Scope.DIR else f"fsync({name})"
        step = recording.step_of(it.at - 1)
        texts[f"{what} after {step.text}" if step is not None else what] = None
    which = f"all {cure.states:,} crash states" + (" that were tried" if cure.is_sample else "")
    return f"with {', and '.join(texts)}, {which} are good"
