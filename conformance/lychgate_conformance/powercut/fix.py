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

from lychgate_conformance.powercut.cuts import Cut, Replayer
from lychgate_conformance.powercut.listing import Cuts
from lychgate_conformance.powercut.models import FILE_SYSTEMS
from lychgate_conformance.powercut.timeline import MissingSync, SyncTarget, Timeline, sync_target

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
    first_bad = _first_bad_moment(timeline, cut, is_bad)
    cut = _least_lost(timeline, within(timeline, cut, moments[first_bad]), is_bad)

    # A sync before the last call can save only what was changed before that call.
    before_call = moments[max(0, first_bad - 1)]
    first_losses = _first_losses(timeline, cut)
    candidates = [target for target, index in first_losses.items() if index < before_call]
    if not candidates:
        return Blame(cut, None)

    # A target is a file or a directory. Shrinking has left only the losses that this state needs,
    # so a sync of any candidate rules it out. We choose the one that is nearest to the call.
    latest = max(candidates, key=lambda target: first_losses[target])
    return Blame(cut, MissingSync(before_call, latest.scope, latest.inode))


def _first_bad_moment(timeline: Timeline, cut: Cut, is_bad: IsBad) -> int:
    """Bisect for the earliest moment at which the losses of a cut are bad, and return its index."""
    moments = timeline.replay.moments
    bad = bisect_left(moments, cut.at)

    # The search begins where the first lost change had not been made yet.
    first_losses = _first_losses(timeline, cut)
    good = -1  # If nothing is lost, even the first moment may be bad.
    if first_losses:
        good = bisect_right(moments, min(first_losses.values())) - 1

    while bad - good > 1:
        middle = (good + bad) // 2
        if is_bad(within(timeline, cut, moments[middle])):
            bad = middle
        else:
            good = middle
    return bad


def _lost_by_sync(timeline: Timeline, cut: Cut) -> dict[SyncTarget, set[int]]:
    """Group the changes that a crash loses, wholly or in part, by the sync that covers them.

    Leave out those that a failed sync has already discarded, because no later sync saves them.
    """
    groups: defaultdict[SyncTarget, set[int]] = defaultdict(set)
    for number in sorted({*cut.lost, *_torn(timeline, cut)}):
        is_discarded = number in timeline.discarded and timeline.discarded[number] <= cut.at
        if not is_discarded:
            target = sync_target(timeline.replay.changes[number])
            groups[target].add(number)
    return groups


def _first_losses(timeline: Timeline, cut: Cut) -> dict[SyncTarget, int]:
    """Map each file or directory that loses changes to the log position of the first of them."""
    changes = timeline.replay.changes
    groups = _lost_by_sync(timeline, cut)
    return {target: changes[min(numbers)].index for target, numbers in groups.items()}


def _torn(timeline: Timeline, cut: Cut) -> list[int]:
    """Return the first change of the torn write, if there is one."""
    if cut.tear is None:
        return []
    return [timeline.replay.first_change_of(cut.tear)]


def within(timeline: Timeline, cut: Cut, at: int) -> Cut:
    """Return what remains of a crash on another timeline, or at an earlier moment."""
    on_timeline = [number for number in cut.lost if number in timeline.settled_at]
    remaining = timeline.losing(at, on_timeline)
    if cut.tear is None:
        return remaining

    # A write can be torn while it is under way, and afterwards until it is durable.
    torn = timeline.replay.first_change_of(cut.tear)
    written_at = timeline.replay.end_of(torn)
    if at == written_at or written_at < at < timeline.settled_at[torn]:
        return remaining._replace(tear=cut.tear)
    return remaining


def _least_lost(timeline: Timeline, cut: Cut, is_bad: IsBad) -> Cut:
    """Give files and directories back what they have lost, as long as the state stays bad.

    Whole halves are tried first, so that a thousand files need only a few calls of `is_bad`.
    """
    # A group holds the lost changes of one file or directory. The first attempt restores all.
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
            half = len(groups) // 2
            todo += [groups[:half], groups[half:]]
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
        # Each new sync saves some of what the crash has lost. Add syncs until the rest is harmless.
        remaining = within(fixed, cut, cut.at)
        while is_bad(remaining):
            cause = blame(fixed, remaining, is_bad)
            if cause.sync is None:
                return Fix(tuple(syncs), left=cause.cut)
            if len(syncs) == syncs_max:
                return Fix(tuple(syncs), left=cause.cut, is_cut_short=True)

            syncs.append(cause.sync)
            fixed = fixed.with_syncs([cause.sync])
            remaining = within(fixed, remaining, cut.at)

    syncs.sort(key=lambda sync: sync.at)
    return Fix(tuple(syncs), left=None)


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
        if fix.left is not None:  # A known state stays bad even with these syncs.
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
