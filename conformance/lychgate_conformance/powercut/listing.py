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
from itertools import chain, groupby, pairwise
from typing import TypeVar

from lychgate_conformance.powercut.micro_ops import SizeSet, UnitWrite, WriteCall
from lychgate_conformance.powercut.models import Order
from lychgate_conformance.powercut.replay import Cut, Image, Replayer, Tear
from lychgate_conformance.powercut.state import CrashState
from lychgate_conformance.powercut.timeline import Timeline

_T = TypeVar("_T")

EXHAUSTIVE_MAX = 16
"""With more pending changes than this, the combinations of a moment are drawn at random."""
_REPEATS_MAX = 10
"""A listing gives up when it has tried this many cuts for each state of its budget."""


class Stage(enum.Enum):
    """The kinds of crash states, in the order in which they are tried."""

    PREFIX = "prefixes of the calls"
    DURABLE = "states with only what is durable"
    ONE = "states that lack one call or page"
    SEVERAL = "states that lack several changes or have a torn write"


EVERY_MOMENT = (Stage.PREFIX, Stage.DURABLE)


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
        self._cuts = Cuts(timeline, timeline.replay.moments if moments is None else moments, seed)
        self._limit, self._is_possible = limit, is_possible
        self._unlimited_stages = EVERY_MOMENT if every_moment else ()
        self.coverage = Coverage()
        self.identities = Identities(self._replay, for_second_cut)
        self.stage = Stage.PREFIX
        """The stage of the state that was yielded last."""

    def __iter__(self) -> Iterator[tuple[Cut, CrashState]]:
        return ((cut, self._replay.files_of(tree)) for cut, _, tree in self.trees())

    def trees(self) -> Iterator[tuple[Cut, tuple[int, bytes], dict[str, Image]]]:
        """Yield each state with its number of reports and its digest, before it is built."""
        seen: set[tuple[int, bytes]] = set()
        counted = repeats = 0
        for stage, cut in self._cuts:
            self.stage = stage
            tree = self._replay.tree(cut)
            identity = self._replay.reported(cut.at), self.identities.of(tree)
            is_new = identity not in seen and self._is_possible(cut)
            if stage not in self._unlimited_stages:
                counted += is_new
                repeats += not is_new and stage not in EVERY_MOMENT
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
    replay, last = timeline.replay, timeline.replay.moments[-1]
    moments = {0, last, *map(replay.end_of, timeline.numbers)}
    moments |= {at for at in timeline.settled_at.values() if at < last}
    report_counts = {replay.reported(at) for at in moments}
    moments |= {replay.reports[count] for count in report_counts if count < len(replay.reports)}
    return sorted({replay.moments[bisect_left(replay.moments, at)] for at in moments})


class Identities:
    """Digests that identify crash states, so that nobody has to keep their bytes."""

    def __init__(self, replay: Replayer, with_hidden: bool = False) -> None:
        self._replay, self._with_hidden = replay, with_hidden
        self._digests: dict[Image, bytes] = {}

    def of(self, tree: dict[str, Image]) -> bytes:
        """Return the digest of names, contents, permissions and hard links."""
        first_names: dict[int, str] = {}
        parts = [
            (path, first_names.setdefault(image.inode, path), image.mode, self._digest(image))
            for path, image in tree.items()
        ]
        return hashlib.sha256(repr(parts).encode()).digest()

    def _digest(self, image: Image) -> bytes:
        """Return the cached digest of one inode's content after a crash."""
        if image not in self._digests:
            content = self._replay.content(image)
            is_file = isinstance(content, bytes)
            data = content if isinstance(content, bytes) else repr(content).encode()
            self._digests[image] = bytes([is_file]) + hashlib.sha256(data).digest()[:16]
            if self._with_hidden:
                self._digests[image] += hashlib.sha256(self._replay.hidden(image)).digest()[:16]
        return self._digests[image]


class Cuts:
    """Every power cut at the given moments, as an iterable that goes stage by stage.

    Cuts may repeat, and the last stage of a large run never ends, so the caller needs a budget.
    """

    def __init__(self, timeline: Timeline, moments: Sequence[int], seed: int = 0) -> None:
        self._timeline, self._replay = timeline, timeline.replay
        self._moments = sorted(moments)
        self._random = random.Random(seed)
        changes = self._replay.changes
        by_call = groupby(timeline.numbers, lambda number: changes[number].call)
        self._calls = [list(numbers) for _, numbers in by_call]

    def __iter__(self) -> Iterator[tuple[Stage, Cut]]:
        stages = self._prefixes, self._durable, self._one_lost, self._several_lost
        for stage, cuts in zip(Stage, stages, strict=True):
            yield from ((stage, cut) for cut in cuts())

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
        done = 0
        for at in self._moments:
            if at in stretch_ends:
                issued = bisect_left(timeline.numbers, self._replay.issued(at))
                pending += timeline.numbers[done:issued]
                pending, done = (
                    [number for number in pending if timeline.settled_at[number] > at],
                    issued,
                )
                if pending:
                    yield timeline.losing(at, pending)

    def _before_syncs_and_reports(self) -> list[int]:
        """Return the last moment before each sync and each report, and the last one of all.

        These have all crash states of the moments since the sync or report before them.
        """
        sync_moments = sorted({*self._timeline.settled_at.values()})
        moments = [
            at
            for at, following in pairwise(self._moments)
            if bisect_right(sync_moments, at) < bisect_right(sync_moments, following)
            or self._replay.reported(at) < self._replay.reported(following)
        ]
        return moments + self._moments[-1:]

    def _one_lost(self) -> Iterator[Cut]:
        """Leave out each call, and then each page.

        A loss shows most often at the last moment at which it is possible, but a later call may
        hide it. So it is also tried 0, 1, 2, 4, … moments after the call.
        """
        changes = self._replay.changes
        parts = list(self._calls)
        for numbers in self._calls:
            pages = [number for number in numbers if isinstance(changes[number], UnitWrite)]
            if 0 < len(pages) < len(numbers):
                parts += [pages, numbers[len(pages) :]]
        call_losses = [(part, self._window(part)) for part in self._shuffled(parts)]
        known = {part[0] for part in parts if len(part) == 1}
        singles = [[number] for number in self._timeline.numbers if number not in known]
        single_losses = [(part, self._window(part)) for part in self._shuffled(singles)]
        yield from self._lost_at(call_losses, -1)
        yield from self._lost_at(call_losses, 1)
        yield from self._lost_at(single_losses, -1)
        for write, pages, window in self._shuffled(self._tearable()):
            yield from self._torn(self._moments[window[0]], write, pages, len(write.data) // 2)
        yield from self._lost_at(call_losses + single_losses, 0)
        yield from self._lost_at(single_losses, 1)
        for power in range(1, len(self._moments).bit_length()):
            yield from self._lost_at(call_losses + single_losses, 2**power)

    def _lost_at(self, parts: list[tuple[list[int], range]], index: int) -> Iterator[Cut]:
        """Yield a cut that loses each group of changes, at the moment `index` of its window.

        The window holds the moments at which the group is pending. Only -1 selects the last one.
        """
        for numbers, window in parts:
            if window and index < len(window) - 1:
                yield self._timeline.losing(self._moments[window[index]], numbers)

    def _tearable(self) -> Iterator[tuple[WriteCall, list[int], range]]:
        """Yield each write, its pages, and the indexes of the moments at which it may be torn."""
        replay, model = self._replay, self._timeline.model
        for numbers in self._calls:
            write = replay.disk.writes.get(replay.changes[numbers[0]].call)
            if write is None or len(write.data) < 2:
                continue
            window = self._window(numbers)
            if model.order is Order.ALL:  # A kill cuts only the write that is under way.
                end = replay.end_of(numbers[0])
                window = range(window.start, bisect_right(self._moments, end))
            elif not model.torn_prefixes:
                continue
            file_changes = replay.of_file[write.inode]
            if (following := bisect_right(file_changes, numbers[-1])) < len(file_changes):
                stop = bisect_left(self._moments, replay.end_of(file_changes[following]))
                window = range(window.start, min(window.stop, stop))
            if window:
                pages = [
                    number for number in numbers if not isinstance(replay.changes[number], SizeSet)
                ]
                yield write, pages, window

    def _torn(self, at: int, write: WriteCall, pages: list[int], length: int) -> Iterator[Cut]:
        """Yield a prefix of a write, and for an append also NULs of the same length."""
        tear = Tear(write.call, length)
        yield self._timeline.losing(at, ())._replace(tear=tear)
        if not write.old:
            yield self._timeline.losing(at, pages)._replace(tear=tear)

    def _several_lost(self) -> Iterator[Cut]:
        """Take turns between the combinations of each moment and the lengths of each write."""
        moments = self._before_syncs_and_reports()
        tearable = list(self._tearable())
        sources = [self._combinations(at) for at in moments]
        sources += [self._lengths(write, pages, window) for write, pages, window in tearable]
        yield from _round_robin(self._shuffled(sources))
        sources = [self._torn_combinations(write, window) for write, _, window in tearable]
        yield from _round_robin(self._shuffled(sources))

    def _combinations(self, at: int) -> Iterator[Cut]:
        """Yield a cut for each set of pending changes that a crash at a moment may lose.

        If there are too many sets, yield random ones without end.
        """
        timeline = self._timeline
        pending = timeline.pending(at)
        if len(pending) <= EXHAUSTIVE_MAX:
            cuts = [timeline.losing(at, ())]
            seen = set(cuts)
            for cut in cuts:  # The states that lose least come first.
                yield cut
                lost = cut.lost.intersection(pending)  # Without what a failed sync has lost.
                successors = {timeline.losing(at, lost | {number}) for number in pending} - seen
                seen |= successors
                cuts += sorted(successors, key=lambda successor: sorted(successor.lost))
            return
        while True:
            for count in (1, 2, self._random.randrange(len(pending))):
                yield timeline.keeping(at, pending, self._random.sample(pending, count))
                yield timeline.losing(at, self._random.sample(pending, count + 1))

    def _each_length(self, write: WriteCall) -> Iterator[int]:
        """Yield every length of a torn write once: the ends first, then ever finer steps."""
        size = len(write.data)
        steps = (2**power for power in reversed(range(size.bit_length())))
        inner = (
            length for step in steps for length in range(step, size - 1, 2 * step) if length > 1
        )
        return chain(sorted({1, size - 1}), inner)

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
        for item in source:
            yield item
            waiting.append(source)
            break
