"""The crash states of a whole run, listed with the most revealing ones first.

A run has far more crash states than anybody can try, but almost every bug shows in a simple one.
So the states come in stages, and each stage goes through the whole run before the next begins.
Inside a stage the order is random with a fixed seed, so a budget that ends there is spread evenly.
"""

from __future__ import annotations

import enum
import hashlib
import random
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from typing import NamedTuple, TypeVar

from lychgate_conformance.powercut.cuts import Cut, Image, Replayer, Tear
from lychgate_conformance.powercut.micro_ops import SizeSet, UnitWrite, WriteCall
from lychgate_conformance.powercut.models import Order
from lychgate_conformance.powercut.state import CrashState
from lychgate_conformance.powercut.timeline import Timeline

_T = TypeVar("_T")

EXHAUSTIVE_MAX = 16
"""With more pending changes than this, the combinations of a moment are drawn at random."""
_REPEATS_MAX = 10
"""A listing gives up when it has tried this many cuts for each state of its budget."""
_LAST_MOMENT = -1
"""As a position in a window of moments, this selects the last one."""


class Stage(enum.Enum):
    """The kinds of crash states, in the order in which they are tried."""

    PREFIX = "prefixes of the calls"
    DURABLE = "states with only what is durable"
    ONE = "states that lack one call or page"
    SEVERAL = "states that lack several changes or have a torn write"


EVERY_MOMENT = (Stage.PREFIX, Stage.DURABLE)
"""The stages with at most one state for each moment, which are cheap enough to try completely."""


@dataclass(slots=True)
class Coverage:
    """The stages that were only sampled. Its text is empty if all were tried completely."""

    sampled: set[Stage] = field(default_factory=set)

    def stop_in(self, stage: Stage) -> None:
        """Note that the budget has ended in a stage."""
        stages = list(Stage)
        self.sampled.update(stages[stages.index(stage) :])

    @property
    def every_moment(self) -> bool:
        return self.sampled.isdisjoint(EVERY_MOMENT)

    def __str__(self) -> str:
        return ", and of the ".join(stage.value for stage in Stage if stage in self.sampled)


class Listing:
    """The distinct crash states of a run, as an iterable of pairs of a cut and its files.

    It gives at most `limit` states. With `every_moment`, the first two stages are complete in any
    case, and `limit` caps only the others. Equal files count as two states if the program had
    reported more in one of them. `moments` are the log lengths to look at; by default all are.
    A cut that `is_possible` rejects is passed over, and does not count as a state.

    With `for_second_cut`, files also differ if they hide different bytes beyond their ends. A
    caller who mounts a state and cuts the power again needs those, because they may come back.
    """

    def __init__(
        self,
        timeline: Timeline,
        limit: int,
        moments: Sequence[int] | None = None,
        seed: int = 0,
        every_moment: bool = False,
        is_possible: Callable[[Cut], bool] = lambda _cut: True,
        for_second_cut: bool = False,
    ) -> None:
        self._replay = timeline.replay
        if moments is None:
            moments = timeline.replay.moments
        self._cuts = Cuts(timeline, moments, seed)
        self._limit = limit
        self._is_possible = is_possible
        self._unlimited_stages = EVERY_MOMENT if every_moment else ()
        self.coverage = Coverage()
        self.identities = Identities(self._replay, for_second_cut)
        self.stage = Stage.PREFIX
        """The stage of the state that was yielded last."""

    def __iter__(self) -> Iterator[tuple[Cut, CrashState]]:
        return ((cut, self._replay.files_of(tree)) for cut, _, tree in self.trees())

    def trees(self) -> Iterator[tuple[Cut, tuple[int, bytes], dict[str, Image]]]:
        """Yield the cut, the identity and the tree of paths of each new state, within the budget.

        The identity is the number of reports before the crash, and the digest of the files.
        """
        seen: set[tuple[int, bytes]] = set()
        counted = repeats = 0
        for stage, cut in self._cuts:
            self.stage = stage
            tree = self._replay.tree(cut)
            identity = self._replay.reported(cut.at), self.identities.of(tree)
            is_new = identity not in seen and self._is_possible(cut)

            # Repeats have a budget too, because the later stages may draw known states for ever.
            if is_new and stage not in self._unlimited_stages:
                counted += 1
            if not is_new and stage not in EVERY_MOMENT:
                repeats += 1
            if counted > self._limit or repeats > _REPEATS_MAX * self._limit:
                self.coverage.stop_in(stage)
                return

            if is_new:
                seen.add(identity)
                yield cut, identity, tree


def moments_of(timeline: Timeline) -> list[int]:
    """Return the moments at which the crash states of a timeline change.

    These are the moments at which one of its changes is made or becomes durable, and the first
    report after each of them.
    """
    replay = timeline.replay
    end = replay.moments[-1]
    made = {replay.end_of(number) for number in timeline.numbers}
    durable = {at for at in timeline.settled_at.values() if at < end}
    moments = {0, end} | made | durable

    for at in list(moments):
        next_report = replay.reported(at)  # The count of earlier reports is the index of the next.
        if next_report < len(replay.reports):
            moments.add(replay.reports[next_report])

    # A moment in the middle of a system call moves to the end of that call.
    between_calls = {replay.moments[bisect_left(replay.moments, at)] for at in moments}
    return sorted(between_calls)


class Identities:
    """Digests that identify crash states, so that nobody has to keep their bytes."""

    def __init__(self, replay: Replayer, with_hidden: bool = False) -> None:
        self._replay = replay
        self._with_hidden = with_hidden
        self._digests: dict[Image, bytes] = {}

    def of(self, tree: dict[str, Image]) -> bytes:
        """Return the digest of names, contents, permissions and hard links."""
        # Equal states may have different inode numbers, so an inode goes by its first path.
        first_paths: dict[int, str] = {}
        parts = []
        for path, image in tree.items():
            first_path = first_paths.setdefault(image.inode, path)
            parts.append((path, first_path, image.mode, self._digest(image)))
        return hashlib.sha256(repr(parts).encode()).digest()

    def _digest(self, image: Image) -> bytes:
        """Return the cached digest of one inode's content after a crash."""
        if image in self._digests:
            return self._digests[image]

        # The first byte tells a file from a link or a directory that has the same text.
        content = self._replay.content(image)
        if isinstance(content, bytes):
            digest = b"\1" + _short_hash(content)
        else:
            digest = b"\0" + _short_hash(repr(content).encode())
        if self._with_hidden:  # The bytes beyond the end of the file count too.
            digest += _short_hash(self._replay.hidden(image))

        self._digests[image] = digest
        return digest


def _short_hash(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()[:16]


class _Loss(NamedTuple):
    """Changes that a crash loses together, and the indexes of the moments at which it can."""

    numbers: list[int]
    window: range


class _Tearable(NamedTuple):
    """A write, its changes of pages, and the indexes of the moments at which it may be torn."""

    write: WriteCall
    pages: list[int]
    window: range


class Cuts:
    """Every power cut at the given moments, as an iterable that goes stage by stage.

    Cuts may repeat, and the last stage of a large run never ends, so the caller needs a budget.
    """

    def __init__(self, timeline: Timeline, moments: Sequence[int], seed: int = 0) -> None:
        self._timeline = timeline
        self._replay = timeline.replay
        self._moments = sorted(moments)
        self._random = random.Random(seed)
        changes = self._replay.changes
        by_call = groupby(timeline.numbers, lambda number: changes[number].call)
        self._calls = [list(numbers) for _, numbers in by_call]
        """For each system call, the numbers of its changes."""

    def __iter__(self) -> Iterator[tuple[Stage, Cut]]:
        stages = self._prefixes, self._durable, self._one_lost, self._several_lost
        for stage, cuts in zip(Stage, stages, strict=True):
            for cut in cuts():
                yield stage, cut

    def _shuffled(self, items: Iterable[_T]) -> list[_T]:
        shuffled = list(items)
        self._random.shuffle(shuffled)
        return shuffled

    def _window(self, numbers: Sequence[int]) -> range:
        """Return the indexes of the moments at which any of these changes of a call is pending."""
        settled = max(self._timeline.settled_at[number] for number in numbers)
        first = bisect_left(self._moments, self._replay.end_of(numbers[0]))
        return range(first, bisect_left(self._moments, settled))

    def _prefixes(self) -> Iterator[Cut]:
        """Yield for each moment the cut that keeps every pending change."""
        return (self._timeline.losing(at, ()) for at in self._shuffled(self._moments))

    def _durable(self) -> Iterator[Cut]:
        """Yield the cuts that keep only what is durable.

        That stays the same until the next sync, so one moment of each such stretch is enough. One
        pass finds the pending changes of all these moments, without a search for each.
        """
        timeline = self._timeline
        stretch_ends = set(self._before_syncs_and_reports())
        pending: list[int] = []
        made_before = 0
        for at in self._moments:
            if at not in stretch_ends:
                continue

            # Add the changes of this stretch, and drop all that have become durable.
            made = bisect_left(timeline.numbers, self._replay.issued(at))
            pending += timeline.numbers[made_before:made]
            made_before = made
            pending = [number for number in pending if timeline.settled_at[number] > at]

            if pending:
                yield timeline.losing(at, pending)

    def _before_syncs_and_reports(self) -> list[int]:
        """Return the last moment before each sync and each report, and the last one of all.

        These have all crash states of the moments since the sync or report before them.
        """
        sync_moments = sorted(set(self._timeline.settled_at.values()))
        moments = []
        for at, following in pairwise(self._moments):
            sync_follows = bisect_right(sync_moments, at) < bisect_right(sync_moments, following)
            report_follows = self._replay.reported(at) < self._replay.reported(following)
            if sync_follows or report_follows:
                moments.append(at)
        return moments + self._moments[-1:]

    def _one_lost(self) -> Iterator[Cut]:
        """Leave out each call, and then each page.

        A loss shows most often at the last moment at which it is possible, but a later call may
        hide it. So it is also tried 0, 1, 2, 4, … moments after the call.
        """
        parts = self._calls_and_their_halves()
        call_losses = [_Loss(part, self._window(part)) for part in self._shuffled(parts)]

        already_alone = {part[0] for part in parts if len(part) == 1}
        singles = [[number] for number in self._timeline.numbers if number not in already_alone]
        single_losses = [_Loss(part, self._window(part)) for part in self._shuffled(singles)]

        # The caller's budget may end anywhere, so the most revealing losses come first.
        yield from self._lost_at(call_losses, delay=_LAST_MOMENT)
        yield from self._lost_at(call_losses, delay=1)
        yield from self._lost_at(single_losses, delay=_LAST_MOMENT)
        for write, pages, window in self._shuffled(self._tearable()):
            just_after = self._moments[window[0]]
            yield from self._torn(just_after, write, pages, length=len(write.data) // 2)

        yield from self._lost_at(call_losses + single_losses, delay=0)
        yield from self._lost_at(single_losses, delay=1)
        for power in range(1, len(self._moments).bit_length()):
            yield from self._lost_at(call_losses + single_losses, delay=2**power)

    def _calls_and_their_halves(self) -> list[list[int]]:
        """Return the changes of each call, and then its pages and sizes apart if it has both."""
        changes = self._replay.changes
        parts = list(self._calls)
        for numbers in self._calls:
            pages = [number for number in numbers if isinstance(changes[number], UnitWrite)]
            sizes = numbers[len(pages) :]  # A call logs its pages first.
            if pages and sizes:
                parts += [pages, sizes]
        return parts

    def _lost_at(self, losses: list[_Loss], delay: int) -> Iterator[Cut]:
        """Yield a cut for each loss, `delay` moments into the window in which it is possible.

        Only `_LAST_MOMENT` selects the end of a window, so that this cut is not tried twice.
        """
        for numbers, window in losses:
            if window and delay < len(window) - 1:
                at = self._moments[window[delay]]
                yield self._timeline.losing(at, numbers)

    def _tearable(self) -> Iterator[_Tearable]:
        """Yield each write of which a crash may leave only the first bytes."""
        changes = self._replay.changes
        for numbers in self._calls:
            call = changes[numbers[0]].call
            write = self._replay.disk.writes.get(call)
            if write is None or len(write.data) < 2:
                continue

            window = self._tear_window(write, numbers)
            if window:
                pages = [number for number in numbers if not isinstance(changes[number], SizeSet)]
                yield _Tearable(write, pages, window)

    def _tear_window(self, write: WriteCall, numbers: list[int]) -> range:
        """Return the indexes of the moments at which a write with these changes may be torn."""
        replay = self._replay
        model = self._timeline.model
        unsynced = self._window(numbers)
        if model.order is Order.ALL:  # A kill cuts only the write that is under way.
            stop = bisect_right(self._moments, replay.end_of(numbers[0]))
        elif model.torn_prefixes:
            stop = unsynced.stop
        else:
            return range(0)

        # Only the last write of a file can be torn, so the file's next change ends the window.
        file_changes = replay.of_file[write.inode]
        following = bisect_right(file_changes, numbers[-1])
        if following < len(file_changes):
            changed_again_at = replay.end_of(file_changes[following])
            stop = min(stop, bisect_left(self._moments, changed_again_at))
        return range(unsynced.start, stop)

    def _torn(self, at: int, write: WriteCall, pages: list[int], length: int) -> Iterator[Cut]:
        """Yield a prefix of a write, and for an append also NULs of the same length."""
        tear = Tear(write.call, length)
        yield self._timeline.losing(at, ())._replace(tear=tear)
        if not write.old:
            yield self._timeline.losing(at, pages)._replace(tear=tear)

    def _several_lost(self) -> Iterator[Cut]:
        """Yield the cuts that lose any set of changes, or tear a write at any length.

        The moments and the writes take turns, because one alone may have cuts without end.
        """
        moments = self._before_syncs_and_reports()
        tearable = list(self._tearable())
        sources = [self._combinations(at) for at in moments]
        sources += [self._lengths(write, pages, window) for write, pages, window in tearable]
        yield from _round_robin(self._shuffled(sources))

        # Cuts that do both at once are the most numerous, so they come last.
        sources = [self._torn_combinations(write, window) for write, _, window in tearable]
        yield from _round_robin(self._shuffled(sources))

    def _combinations(self, at: int) -> Iterator[Cut]:
        """Yield a cut for each set of pending changes that a crash at a moment may lose.

        If there are too many sets, yield random ones without end.
        """
        pending = self._timeline.pending(at)
        if len(pending) <= EXHAUSTIVE_MAX:
            yield from self._all_combinations(at, pending)
        else:
            yield from self._random_combinations(at, pending)

    def _all_combinations(self, at: int, pending: list[int]) -> Iterator[Cut]:
        """Yield every cut of a moment, breadth first: each step loses one more pending change."""
        timeline = self._timeline
        todo = deque([timeline.losing(at, ())])
        seen = set(todo)
        while todo:
            cut = todo.popleft()
            yield cut

            lost = cut.lost.intersection(pending)  # This leaves out what a failed sync has lost.
            successors = {timeline.losing(at, lost | {number}) for number in pending} - seen
            seen |= successors
            todo += sorted(successors, key=lambda successor: sorted(successor.lost))

    def _random_combinations(self, at: int, pending: list[int]) -> Iterator[Cut]:
        """Yield random cuts without end. Most of them keep only a few changes, or lose a few."""
        while True:
            for count in (1, 2, self._random.randrange(len(pending))):
                kept = self._random.sample(pending, count)
                yield self._timeline.keeping(at, pending, kept)
                lost = self._random.sample(pending, count + 1)  # Single losses had their stage.
                yield self._timeline.losing(at, lost)

    def _each_length(self, write: WriteCall) -> Iterator[int]:
        """Yield every length of a torn write once: the ends first, then ever finer steps."""
        size = len(write.data)
        yield from sorted({1, size - 1})

        # Each length is an odd multiple of exactly one power of two: 8, then 4 and 12, and so on.
        for power in reversed(range(size.bit_length())):
            step = 2**power
            for length in range(step, size - 1, 2 * step):
                if length > 1:
                    yield length

    def _lengths(self, write: WriteCall, pages: list[int], window: range) -> Iterator[Cut]:
        """Yield each length of a torn write, at the first and the last moment of its window."""
        for length in self._each_length(write):
            for index in sorted({window[0], window[-1]}):
                yield from self._torn(self._moments[index], write, pages, length)

    def _torn_combinations(self, write: WriteCall, window: range) -> Iterator[Cut]:
        """Yield each length of a torn write together with each loss in the other files."""
        file_changes = set(self._replay.of_file[write.inode])
        for index in reversed(window):
            for cut in self._combinations(self._moments[index]):
                if write.old and not file_changes.isdisjoint(cut.lost):
                    yield cut  # A torn overwrite needs the bytes that it replaces.
                    continue
                for length in self._each_length(write):
                    yield cut._replace(tear=Tear(write.call, length))


def _round_robin(sources: Iterable[Iterator[_T]]) -> Iterator[_T]:
    """Yield one item of each source in turn, until all are exhausted."""
    waiting = deque(sources)
    while waiting:
        source = waiting.popleft()
        try:
            item = next(source)
        except StopIteration:
            continue
        yield item
        waiting.append(source)
