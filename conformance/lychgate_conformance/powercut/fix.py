"""The diagnosis of a bad crash state: its cause, the missing syncs, and where it can happen.

The caller decides what is bad. A sync is blamed only on the evidence of one crash state: that
state is bad, it is good once it has the changes that the sync would force, and the sync rules it
out. States of different samples are never compared.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice

from lychgate_conformance.powercut.listing import Cuts
from lychgate_conformance.powercut.models import FILE_SYSTEMS
from lychgate_conformance.powercut.replay import Cut, Replayer
from lychgate_conformance.powercut.timeline import MissingSync, Timeline, sync_for

IsBad = Callable[[Cut], bool]

SYNCS_MAX = 250
"""The search for a fix ends after this many syncs."""
_ROUNDS_MAX = 4


@dataclass(frozen=True, slots=True)
class Blame:
    """A shrunk bad state: it loses as little as possible, at a moment just after a good one.

    `sync` rules it out. It is None if no sync helps, because the state loses nothing or only a
    part of the call that is under way.
    """

    cut: Cut
    sync: MissingSync | None


@dataclass(frozen=True, slots=True)
class Fix:
    """The syncs that a run lacks. `left` is a bad state that remains with all of them."""

    syncs: tuple[MissingSync, ...]
    left: Cut | None
    is_cut_short: bool = False
    """Whether more syncs would help, and the search has only reached its limit."""

    @property
    def helps(self) -> bool:
        return self.left is None or self.is_cut_short


def blame(timeline: Timeline, cut: Cut, is_bad: IsBad) -> Blame:
    """Shrink a bad crash state, and name the sync that rules it out.

    Shrinking restores as many lost changes as it can, and bisects for the earliest bad moment. The
    sync belongs just before the call that ends at that moment.
    """
    moments = timeline.replay.moments
    cut = _least_lost(timeline, cut, is_bad)
    first_loss = min(
        (at for positions in _losses(timeline, cut).values() for at in positions), default=0
    )
    # Both are indices into `moments`, and -1 means that even the first moment may be bad.
    good, bad = bisect_right(moments, first_loss) - 1, bisect_left(moments, cut.at)
    if not _losses(timeline, cut):
        good = -1
    while bad - good > 1:
        middle = (good + bad) // 2
        if is_bad(within(timeline, cut, moments[middle])):
            bad = middle
        else:
            good = middle
    cut = _least_lost(timeline, within(timeline, cut, moments[bad]), is_bad)
    before = moments[max(0, bad - 1)]
    earlier_losses = [
        (min(positions), sync)
        for sync, positions in _losses(timeline, cut).items()
        if min(positions) < before
    ]
    if not earlier_losses:
        return Blame(cut, None)
    _, target = max(earlier_losses, key=lambda loss: loss[0])
    return Blame(cut, MissingSync(before, target.scope, target.inode))


def _lost_by_sync(timeline: Timeline, cut: Cut) -> dict[MissingSync, set[int]]:
    """Group the changes that a crash loses, wholly or in part, by the sync that covers them.

    Leave out those that a failed sync has already discarded, because no later sync saves them.
    """
    groups: defaultdict[MissingSync, set[int]] = defaultdict(set)
    for number in sorted({*cut.lost, *_torn(timeline, cut)}):
        if timeline.discarded.get(number, cut.at + 1) > cut.at:
            groups[sync_for(timeline.replay.changes[number], 0)].add(number)
    return groups


def _losses(timeline: Timeline, cut: Cut) -> dict[MissingSync, list[int]]:
    """Map each sync that would prevent a loss to the log positions of the changes that it saves."""
    changes = timeline.replay.changes
    groups = _lost_by_sync(timeline, cut)
    return {sync: [changes[number].index for number in numbers] for sync, numbers in groups.items()}


def _torn(timeline: Timeline, cut: Cut) -> list[int]:
    """Return the first change of the torn write, if there is one."""
    if cut.tear is None:
        return []
    replay = timeline.replay
    file_changes = replay.of_file[replay.disk.writes[cut.tear.call].inode]
    return [
        file_changes[
            bisect_left(file_changes, cut.tear.call, key=lambda number: replay.changes[number].call)
        ]
    ]


def within(timeline: Timeline, cut: Cut, at: int) -> Cut:
    """Return what remains of a crash on another timeline, or at an earlier moment."""
    remaining = timeline.losing(
        at, (number for number in cut.lost if number in timeline.settled_at)
    )
    for number in _torn(timeline, cut):
        end = timeline.replay.end_of(number)
        if at == end or end < at < timeline.settled_at[number]:
            return remaining._replace(tear=cut.tear)
    return remaining


def _least_lost(timeline: Timeline, cut: Cut, is_bad: IsBad) -> Cut:
    """Give files and directories back what they have lost, as long as the state stays bad.

    Whole halves are tried first, so that a thousand files need only a few calls of `is_bad`.
    """
    todo = [list(_lost_by_sync(timeline, cut).values())]
    while todo:
        groups = todo.pop()
        restored = set().union(*groups)
        smaller = timeline.keeping(cut.at, cut.lost, restored)
        if restored.isdisjoint(_torn(timeline, cut)):
            smaller = smaller._replace(tear=cut.tear)
        if smaller == cut or is_bad(smaller):
            cut = smaller
        elif len(groups) > 1:
            todo += [groups[: len(groups) // 2], groups[len(groups) // 2 :]]
    return cut


def suggest(
    timeline: Timeline, bad: Iterable[Cut], is_bad: IsBad, syncs_max: int = SYNCS_MAX
) -> Fix:
    """Return syncs with which none of these bad states, nor what remains of them, is bad.

    Other states may still be bad. `prove` searches for those.
    """
    syncs: list[MissingSync] = []
    fixed = timeline
    for cut in sorted(bad, key=lambda cut: (cut.at, len(cut.lost))):
        while is_bad(cut := within(fixed, cut, cut.at)):
            cause = blame(fixed, cut, is_bad)
            if cause.sync is None or len(syncs) == syncs_max:
                return Fix(tuple(syncs), cause.cut, cause.sync is not None)
            syncs.append(cause.sync)
            fixed = fixed.with_syncs([cause.sync])
    return Fix(tuple(sorted(syncs, key=lambda sync: sync.at)), None)


def prove(
    timeline: Timeline,
    bad: Iterable[Cut],
    is_bad: IsBad,
    search: Callable[[Timeline], tuple[list[Cut], int]],
    syncs_max: int = SYNCS_MAX,
) -> tuple[Fix, int]:
    """Suggest syncs until a new search finds no bad state with them.

    `search` returns the bad states of a timeline, and the number of states that it has judged.
    That number is returned with the fix. It is 0 if the fix is not proven.
    """
    known_bad = list(bad)
    for _ in range(_ROUNDS_MAX):
        fix = suggest(timeline, known_bad, is_bad, syncs_max)
        if fix.left is not None:
            return fix, 0
        still_bad, state_count = search(timeline.with_syncs(fix.syncs))
        if not still_bad:
            return fix, state_count
        known_bad += still_bad
    return Fix(fix.syncs, known_bad[-1], is_cut_short=True), 0


def file_systems(
    replay: Replayer, moments: Sequence[int], is_bad: IsBad, limit: int = 200
) -> list[str]:
    """Return the real file systems on which one of `limit` states at these moments is bad."""
    return [
        name
        for name, model in FILE_SYSTEMS.items()
        if can_happen(Timeline(replay, model), moments, is_bad, limit)
    ]


def can_happen(timeline: Timeline, moments: Sequence[int], is_bad: IsBad, limit: int) -> bool:
    """Return True if one of the first `limit` cuts at these moments is bad."""
    return any(is_bad(cut) for _, cut in islice(Cuts(timeline, moments), limit))
