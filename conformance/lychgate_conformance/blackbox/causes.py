"""Names the causes of a recording's bad crash states, and the fsyncs that the store lacks.

Each cause rests on one bad state, which `crash.fix.blame` has made as small as possible. An fsync
is blamed only if that same state is good once it has the changes that the fsync would force. If no
fsync helps, the cause describes the smallest bad state, and no fix is suggested for it.

The same search with the file-system models of ext4, XFS and Btrfs says where each cause does harm.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from itertools import islice

from lychgate_conformance.blackbox.examination import CrashCounts, CrashFailure, Examination
from lychgate_conformance.blackbox.explain import effect
from lychgate_conformance.blackbox.scope import role_of
from lychgate_conformance.powercut.fix import Blame, blame, within
from lychgate_conformance.powercut.micro_ops import (
    ROOT,
    Ack,
    Change,
    DataOp,
    EntryAdd,
    EntryDrop,
    Rename,
    Scope,
    entry_of,
)
from lychgate_conformance.powercut.models import FILE_SYSTEMS, PORTABLE
from lychgate_conformance.powercut.replay import Cut
from lychgate_conformance.powercut.timeline import Missing, Timeline, sync_for
from lychgate_conformance.verdict import UNREPAIRED, cause_at, same_cause

NO_FLUSH = "a missing flush before the acknowledgement"

_AFTER = {EntryAdd: "a new entry", EntryDrop: "an unlink", Rename: "a rename"}
_FATAL = ("hangs", "cannot be opened afterwards", "dies")
_ROUNDS_MAX = 3
_FILE_SYSTEM_STATES_MAX = 240


@dataclass(slots=True)
class Diagnosis:
    """Says what is wrong with one recording under one file-system model."""

    examples: dict[str, CrashFailure] = field(default_factory=dict)
    """This maps each cause to its smallest bad state."""
    syncs: list[Missing] = field(default_factory=list)
    """These fsyncs are missing."""
    has_other_causes: bool = False
    proof: CrashCounts | None = None
    """This counts the states that were tried with all these syncs, if none needed another sync."""


def diagnose(
    examination: Examination, tally: CrashCounts, known: Collection[str] = ()
) -> tuple[dict[str, CrashFailure], str]:
    """Return an example for each cause that is not `known`, and the suggested fix if there is one.

    Both are empty if every crash state that was tried is good.
    """
    found = _search(examination, examination.timeline, examination.bounds.states_max, tally)
    examples = {cause: it for cause, it in found.examples.items() if not _among(cause, known)}
    if not examples:
        return {}, ""
    if examination.boot:
        seen = {examination.bounds.model.name: found}
        most = min(_FILE_SYSTEM_STATES_MAX, examination.bounds.states_max)
        for name, model in FILE_SYSTEMS.items() if examination.bounds.model == PORTABLE else ():
            timeline = Timeline(examination.replay, model)
            seen[name] = _search(examination, timeline, most, CrashCounts())
        for cause, failure in examples.items():
            names = tuple(name for name, it in seen.items() if _among(cause, it.examples))
            examples[cause] = replace(failure, file_systems=names)
    return examples, _suggestion(examination, found)


def _among(cause: str, others: Iterable[str]) -> bool:
    return any(same_cause(cause, it) for it in others)


def _search(
    examination: Examination, timeline: Timeline, most: int, tally: CrashCounts
) -> Diagnosis:
    """Blame each kind of bad state, and list the states again with the syncs that were blamed."""
    found = Diagnosis()
    for _ in range(_ROUNDS_MAX):
        before = timeline
        enough = examination.bounds.failures_max
        failures = list(islice(examination.failures(timeline, most, tally), enough))
        for cut in _one_of_each_kind(examination, failures):
            timeline = _blame(examination, timeline, cut, found)
        if timeline is before:
            found.proof = tally if len(failures) < enough else None
            break
        tally = CrashCounts()
    return found


def _one_of_each_kind(examination: Examination, failures: Iterable[CrashFailure]) -> list[Cut]:
    """Return the earliest cut for each effect and each set of files that lose something."""
    changes = examination.replay.changes
    cuts: dict[object, Cut] = {}
    for it in sorted(failures, key=lambda it: (it.cut.at, bool(it.cut.tear), len(it.cut.lost))):
        losers = frozenset(sync_for(changes[number], 0) for number in it.cut.lost)
        cuts.setdefault((it.acked, effect(it), losers, it.cut.tear is None), it.cut)
    return list(cuts.values())


def _blame(examination: Examination, timeline: Timeline, cut: Cut, found: Diagnosis) -> Timeline:
    """Note the causes of one bad state. Return the timeline with the syncs that it lacked.

    One state may lack several syncs. So each sync that is blamed is added to the timeline, and the
    same crash is judged again, until it is harmless or no sync helps.
    """
    while True:
        cut = within(timeline, cut, cut.at)  # The crash no longer loses what the new syncs force.
        if not examination.is_bad(cut):
            return timeline
        blamed = _shrunk(examination, timeline, cut)
        if blamed.sync is None:
            cause, example = _without_sync(examination, timeline, blamed.cut)
            _note(examination, cause, example, found)
            found.has_other_causes = True
            return timeline
        example = _without_harmless_losses(examination, timeline, blamed.cut, blamed.sync)
        change = _first_loss(examination, example, blamed.sync)
        _note(examination, _missing_sync(examination, change, blamed.sync), example, found)
        found.syncs.append(blamed.sync)
        timeline = timeline.with_syncs([blamed.sync])


def _shrunk(examination: Examination, timeline: Timeline, cut: Cut) -> Blame:
    """Return a bad state that loses as little as possible, and the sync that rules it out."""
    nothing_lost = timeline.losing(cut.at, ())
    if examination.is_bad(nothing_lost):  # A sync only prevents losses, so it cannot help here.
        return Blame(nothing_lost, sync=None)
    return blame(timeline, cut, examination.is_bad)


def _note(examination: Examination, cause: str, example: Cut, found: Diagnosis) -> None:
    """Keep a bad state as the example of its cause, unless that cause has one already."""
    failure = examination.failure_of(example)
    assert failure is not None, "a state is shrunk only while it stays bad"
    if not _among(cause, found.examples):
        found.examples[cause] = failure


def _lost_without(examination: Examination, cut: Cut, sync: Missing) -> list[int]:
    """Return the numbers of the changes that a crash has lost, and that the sync would force."""
    changes = examination.replay.changes
    earlier = (number for number in sorted(cut.lost) if changes[number].index < sync.at)
    return [number for number in earlier if sync_for(changes[number], sync.at) == sync]


def _without_harmless_losses(
    examination: Examination, timeline: Timeline, cut: Cut, sync: Missing
) -> Cut:
    """Restore each lost change of a directory, unless that would make the state good.

    One fsync of a directory forces the names of many files. The cause must name the file whose
    loss does the harm, and not another one that was lost with it.
    """
    if sync.scope is not Scope.DIR:
        return cut
    for number in _lost_without(examination, cut, sync):
        smaller = timeline.keeping(cut.at, cut.lost, [number])._replace(tear=cut.tear)
        if _lost_without(examination, smaller, sync) and examination.is_bad(smaller):
            cut = smaller
    return cut


def _first_loss(examination: Examination, cut: Cut, sync: Missing) -> Change:
    """Return the first change that the sync would have saved from a crash."""
    changes = examination.replay.changes
    if lost := _lost_without(examination, cut, sync):
        return changes[lost[0]]
    assert cut.tear is not None, "a sync is blamed only for a lost change or a torn write"
    return next(it for it in changes if it.call == cut.tear.call)


def _missing_sync(examination: Examination, change: Change, sync: Missing) -> str:
    """Name a missing sync by the method that made the change, so that all cases use one name."""
    history = examination.history
    maker = history.answered[min(history.acked(change.index), len(history.answered) - 1)]
    method, waiter = maker.method, _method_at(examination, sync.at)
    if maker.reply is None:
        method = f"{method} that was killed"
    if not isinstance(change, DataOp):
        directory, name = entry_of(change)
        what = f"a missing fsync of {_directory(examination, directory)}"
        return cause_at(f"{what} after {_AFTER[type(change)]}", method, role_of(name))
    if waiter in ("sync", "close") and examination.script.frequency:
        method = waiter  # Tasks are batched, so it is this method that promises durability.
    return cause_at("a missing fsync of a file", method, _name(examination, change.inode))


def _name(examination: Examination, inode: int) -> str:
    return role_of(examination.recording.disk.nodes[inode].first_name)


def _directory(examination: Examination, inode: int) -> str:
    if inode != ROOT:
        return f"the directory {_name(examination, inode)}"
    return (
        "the parent directory"
        if examination.history.capabilities.uses_path
        else "the data directory"
    )


def _without_sync(examination: Examination, timeline: Timeline, cut: Cut) -> tuple[str, Cut]:
    """Describe a bad state that no sync rules out. Return the cause and its smallest state."""
    moments, log = examination.replay.moments, examination.recording.disk.log
    place = moments.index(cut.at)
    while place and examination.is_bad(earlier := timeline.losing(moments[place - 1], ())):
        cut, place = earlier, place - 1
    last = log[cut.at - 1] if cut.at else None
    if isinstance(last, DataOp) and cut != timeline.losing(cut.at, ()):
        failure = examination.failure_of(cut)
        is_fatal = failure is not None and effect(failure) in _FATAL
        what = "an unfinished write that it cannot read" if is_fatal else UNREPAIRED
        return cause_at(what, _method_at(examination, cut.at), _name(examination, last.inode)), cut
    if isinstance(last, Ack):
        return NO_FLUSH, cut
    return f"calls of {_method_at(examination, cut.at)} that are not atomic together", cut


def _method_at(examination: Examination, at: int) -> str:
    answered = examination.history.answered
    return answered[min(examination.history.acked(at), len(answered) - 1)].method


def _suggestion(examination: Examination, found: Diagnosis) -> str:
    """Return the suggested fix, or "" unless a new search with its syncs has confirmed it."""
    if not found.syncs or found.proof is None:
        return ""
    places: dict[tuple[str, ...], list[str]] = {}
    for sync in found.syncs:
        what = f"fsync({_name(examination, sync.inode)})"
        if sync.scope is Scope.DIR:
            what = f"fsync of {_directory(examination, sync.inode)}"
        method, step = _method_at(examination, sync.at), examination.recording.step_of(sync.at)
        where = f"before {step.text} in {method}" if step else f"before {method} returns"
        kind = what, method, step.call.name if step else ""
        places.setdefault(kind, []).append(f"{what} {where}")
    texts = [
        f"{first} (one of {len(others) + 1} such places)" if others else first
        for first, *others in places.values()
    ]
    states = f"{found.proof.states:,} crash states"
    states += " that were tried" if found.proof.left_out else ""
    rest = ", apart from the other bugs" if found.has_other_causes else ""
    return f"suggested fix: with {', and '.join(texts)}, all {states} are good{rest}"
