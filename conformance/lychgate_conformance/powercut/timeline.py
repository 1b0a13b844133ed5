"""The persistence order of a run: when each change is durable, and which other changes it needs.

A crash may lose any change that is not durable yet, together with all changes that need it. These
are the rules of docs/explanation/crash-handbook.md, and each takes one pass through the log:

  * On every file system, a version of a page needs the version before it.
  * Under `portable` nothing else is ordered, and a sync forces only its own file or directory.
  * A journal (ext4) orders all names and sizes. XFS orders those that share a directory or an
    inode, and Btrfs those that share a name or an inode.
  * The size of a growing file floats: it enters the journal only after writeback, so later changes
    of other files do not need it.
"""

from __future__ import annotations

import copy
import sys
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import accumulate

from lychgate_conformance.powercut.micro_ops import (
    BLOCK_BYTES,
    Change,
    DataOp,
    EntryOp,
    Growth,
    Rename,
    Scope,
    SizeSet,
    Sync,
    SyncFailed,
    UnitWrite,
    entry_of,
    touched,
)
from lychgate_conformance.powercut.models import Model, Order
from lychgate_conformance.powercut.replay import Cut, Replayer, entries

NEVER = sys.maxsize


@dataclass(frozen=True, slots=True)
class MissingSync:
    """A sync that a run lacks. It belongs after the first `at` micro-ops of the log."""

    at: int
    scope: Scope
    inode: int


def sync_for(op: Change, at: int) -> MissingSync:
    """Return the sync that makes a change durable on every file system."""
    if isinstance(op, DataOp):
        return MissingSync(at, Scope.FILE, op.inode)
    return MissingSync(at, Scope.DIR, entry_of(op)[0])


class Timeline:
    """The persistence order of a run's changes under one file-system model.

    A change is identified by its number, which is its index in `Replayer.changes`.
    """

    def __init__(self, replay: Replayer, model: Model) -> None:
        self.replay = replay
        self.model = model
        self._floating = set(_floating(replay, model))
        self._order(range(len(replay.changes)))
        syncs = _Syncs(self)
        self.settled_at = {number: syncs.settled_at.get(number, NEVER) for number in self.numbers}
        """The moment at which each change became durable, or a failed sync lost it."""
        self.discarded = syncs.discarded

    def _order(self, numbers: Iterable[int]) -> None:
        """Build the graph that says which of these changes can survive only with which others."""
        self.numbers = sorted(numbers)
        """The changes that a crash may lose."""
        self._all_settled_at: list[int] = []
        """For each change, the moment at which it and all earlier ones are settled."""
        self.needs: defaultdict[int, list[int]] = defaultdict(list)
        self.needed_by: defaultdict[int, list[int]] = defaultdict(list)
        pairs = [*_page_rules(self), *_metadata_rules(self, self._floating)]
        for later, earlier in pairs:
            self.needs[later].append(earlier)
            self.needed_by[earlier].append(later)

    def only(self, numbers: Iterable[int]) -> Timeline:
        """Return the timeline of some changes. Its crashes lose no other change."""
        part = copy.copy(self)
        part._order(numbers)
        part.settled_at = {number: self.settled_at[number] for number in part.numbers}
        return part

    def with_syncs(self, syncs: Iterable[MissingSync]) -> Timeline:
        """Return the timeline of the same run with more syncs. No position in the log shifts.

        A sync at moment N covers the micro-ops before `log[N]`, which are durable from N + 1 on.
        """
        fixed = copy.copy(self)
        fixed.settled_at, fixed._all_settled_at = dict(self.settled_at), []
        sync_moments: defaultdict[MissingSync, list[int]] = defaultdict(list)
        for sync in sorted(syncs, key=lambda sync: sync.at):
            sync_moments[MissingSync(0, sync.scope, sync.inode)].append(sync.at)
        for number in self.numbers:
            op = self.replay.changes[number]
            moments = sync_moments.get(sync_for(op, 0), [])
            first = bisect_left(moments, op.index + 1)
            if first < len(moments):
                _settle(self.needs, fixed.settled_at, number, moments[first] + 1)
        return fixed

    def pending(self, at: int) -> list[int]:
        """Return the changes that a crash at a moment may keep or lose."""
        if not self._all_settled_at:
            moments = (self.settled_at[number] for number in self.numbers)
            self._all_settled_at = list(accumulate(moments, max))
        first = bisect_right(self._all_settled_at, at)
        issued = self.numbers[first : bisect_left(self.numbers, self.replay.issued(at))]
        return [number for number in issued if self.settled_at[number] > at]

    def losing(self, at: int, numbers: Iterable[int]) -> Cut:
        """Return the crash that loses these changes, if it can, and all changes that need them."""
        issued = self.replay.issued(at)
        lost: set[int] = set()
        todo = [number for number in numbers if self.settled_at[number] > at]
        while todo:
            number = todo.pop()
            if number < issued and number not in lost:
                lost.add(number)
                todo += self.needed_by.get(number, ())
        lost.update(number for number, since in self.discarded.items() if since <= at)
        return Cut(at, frozenset(lost))

    def keeping(self, at: int, pending: Iterable[int], numbers: Iterable[int]) -> Cut:
        """Return the crash that keeps only these of the pending changes, and all that they need."""
        lost = set(pending)
        todo = list(numbers)
        while todo:
            number = todo.pop()
            if number in lost:
                lost.remove(number)
                todo += self.needs.get(number, ())
        return self.losing(at, lost)


def _settle(needs: dict[int, list[int]], settled_at: dict[int, int], number: int, at: int) -> None:
    """Note that a change and all that it needs are durable from a moment on."""
    todo = [number]
    while todo:
        number = todo.pop()
        if settled_at.get(number, NEVER) > at:
            settled_at[number] = at
            todo += needs.get(number, ())


# --- what needs what ------------------------------------------------------------------------------


def _floating(replay: Replayer, model: Model) -> Iterator[int]:
    """Yield the changes of size that enter the journal only after the writeback of their bytes."""
    sizes = {number: node.base_size for number, node in replay.disk.nodes.items()}
    synced = dict(sizes)
    for op in replay.disk.log:
        if isinstance(op, Sync) and op.scope is Scope.ALL:
            synced = dict(sizes)
        elif isinstance(op, Sync):
            synced[op.inode] = sizes[op.inode]
        elif isinstance(op, SizeSet):
            sizes[op.inode] = op.size
            allocated = -(-synced[op.inode] // BLOCK_BYTES) * BLOCK_BYTES
            is_inside = op.growth is Growth.IN and op.before <= allocated
            if op.growth in (Growth.IN, Growth.NEW) and (model.growth_in_floats or not is_inside):
                yield replay.issued(op.index)


def _page_rules(timeline: Timeline) -> Iterator[tuple[int, int]]:
    """Yield each pair of a change and one that it needs, where one of the two is a page."""
    changes, model = timeline.replay.changes, timeline.model
    is_ordered = model.order not in (Order.FREE, Order.ALL)
    newest: defaultdict[int, dict[int, int]] = defaultdict(dict)
    of_call: list[tuple[int, UnitWrite]] = []
    for number in timeline.numbers:
        op = changes[number]
        if of_call and of_call[0][1].call != op.call:
            of_call = []
        if isinstance(op, UnitWrite):
            if op.unit in newest[op.inode]:
                yield number, newest[op.inode][op.unit]
            newest[op.inode][op.unit] = number
            of_call.append((number, op))
        elif isinstance(op, SizeSet) and op.growth is Growth.CUT and is_ordered:
            for page, write in of_call:
                if write.freed or model.zero_before_cut:
                    yield number, page
                if write.freed or model.cut_is_whole:
                    yield page, number
        elif isinstance(op, SizeSet) and model.data_before_size:
            yield from ((number, page) for page, _ in of_call)
        elif _replaces(op) and model.replace_flushes:
            yield from ((number, page) for page in newest[op.inode].values())


def _metadata_rules(timeline: Timeline, floating: set[int]) -> Iterator[tuple[int, int]]:
    """Yield each pair of a size or a name and an earlier one that it needs.

    Changes that are ordered among each other form a chain, so a change needs only the last one.
    """
    changes, model = timeline.replay.changes, timeline.model
    last: dict[object, int] = {}
    included = set(timeline.numbers)
    for number in timeline.numbers:
        op = changes[number]
        if isinstance(op, UnitWrite) and model.order is not Order.PREFIX:
            continue
        follows, joins = _chains(op, number in floating, model)
        yield from (
            (number, earlier) for earlier in {last[chain] for chain in follows if chain in last}
        )
        last.update(dict.fromkeys(joins, number))
        # A rename between directories is two adjacent changes with one index in the log.
        is_half = number + 1 in included and changes[number + 1].index == op.index
        if is_half and not model.split_cross_rename:
            yield from ((number, number + 1), (number + 1, number))


def _chains(op: Change, floats: bool, model: Model) -> tuple[list[object], list[object]]:
    """Return the chains whose last change this one needs, and those whose last one it becomes.

    A chain is a sequence of changes that reach the disk in order, and is named by a key. `floats`
    means that the change is a new size that enters the journal only after writeback.
    """
    own_size: list[object] = [("size", op.inode)] if isinstance(op, SizeSet) else []
    if model.order in (Order.FREE, Order.ALL):
        return own_size, own_size
    if model.order is Order.PREFIX:
        return ["journal"], ["journal"]
    follows: list[object]
    joins: list[object]
    if model.order is Order.JOURNAL:
        follows, joins = ["journal"], ["journal"]
    elif own_size:
        follows, joins = own_size, own_size
    else:
        directories = {directory for directory, _ in entries(op)}
        shared = entries(op) if model.order is Order.OBJECT else directories
        joins = [*shared, *(("names", inode) for inode in touched(op))]
        related = touched(op) | directories
        follows = [*shared, *((kind, inode) for inode in related for kind in ("names", "size"))]
    grows = isinstance(op, SizeSet) and op.growth is not Growth.CUT
    if grows or (_replaces(op) and (model.replace_flushes or model.replace_allocates)):
        follows = [*follows, ("floating", op.inode)]
    return follows, [("floating", op.inode)] if floats else joins


def _replaces(op: Change) -> bool:
    """Return True if a change is a rename over an existing name."""
    return isinstance(op, Rename) and op.replaced is not None and not op.exchanges


# --- what a sync forces ---------------------------------------------------------------------------


class _Syncs:
    """The moment at which a sync makes each change of a log durable, or fails and discards it."""

    def __init__(self, timeline: Timeline) -> None:
        """Go through the syncs, and note from which moment each change is durable or discarded.

        `seen`, `issued`, `covered` and `all_synced` count changes, and not positions in the log.
        """
        self._changes, self._model = timeline.replay.changes, timeline.model
        self._disk = timeline.replay.disk
        self.settled_at: dict[int, int] = {}
        self.discarded: dict[int, int] = {}
        self._data: defaultdict[int, list[int]] = defaultdict(list)
        self._names: defaultdict[int, list[int]] = defaultdict(list)
        self._inside: defaultdict[int, list[int]] = defaultdict(list)
        self._parents: defaultdict[int, set[int]] = defaultdict(set)
        self._last_size: dict[int, int] = {}
        self._now = seen = all_synced = 0
        for op in self._disk.log:
            if not isinstance(op, (Sync, SyncFailed)):
                continue
            issued = timeline.replay.issued(op.index)
            for number in range(seen, issued):
                self._note(number)
            seen, self._now = issued, op.index
            if isinstance(op, SyncFailed):
                self._discard(op)
            elif (moment := self._model.durable_from(op, self._disk.log)) is not None:
                forced: Iterable[int]
                covered = issued if op.began is None else timeline.replay.issued(op.began)
                if op.scope is Scope.ALL:
                    forced, all_synced = range(all_synced, covered), max(all_synced, covered)
                else:
                    forced = [number for number in self._forced_by(op) if number < covered]
                for number in forced:
                    _settle(timeline.needs, self.settled_at, number, moment)
        if self._model.order is Order.ALL:
            self.settled_at = {
                number: timeline.replay.end_of(number) for number in timeline.numbers
            }
        self.settled_at |= self.discarded

    def _note(self, number: int) -> None:
        """Index a change under each file and directory whose sync may make it durable."""
        op = self._changes[number]
        if isinstance(op, SizeSet):
            self._last_size[op.inode] = number
        if not isinstance(op, EntryOp):
            self._data[op.inode].append(number)
            return
        for inode in touched(op):
            self._names[inode].append(number)
        for directory, _ in entries(op):
            self._inside[directory].append(number)
        self._parents[op.inode].add(entry_of(op)[0])

    def _unsettled(self, by_inode: dict[int, list[int]], inode: int) -> list[int]:
        """Return the changes of an inode that are not durable when the present sync begins."""
        by_inode[inode] = [
            number for number in by_inode[inode] if self.settled_at.get(number, NEVER) > self._now
        ]
        return by_inode[inode]

    def _forced_by(self, sync: Sync) -> list[int]:
        """Return the changes that the sync of one file or directory forces directly."""
        changes, inode = self._changes, sync.inode
        if sync.scope is Scope.DIR:
            forced = self._unsettled(self._inside, inode)
        else:
            data = ((number, changes[number]) for number in self._unsettled(self._data, inode))
            unit = self._disk.unit
            forced = [
                number for number, op in data if isinstance(op, DataOp) and sync.covers(op, unit)
            ]
        if self._model.order in (Order.FREE, Order.ALL):
            return forced
        names = self._unsettled(self._names, inode)
        if sync.scope is Scope.DATA:
            return [
                *forced,
                *(number for number in names if number < self._last_size.get(inode, -1)),
            ]
        if sync.scope is Scope.FILE and self._model.order is not Order.OBJECT:
            return [*forced, *names]
        # On Btrfs, the fsync of a file also forces the names of the directories above it.
        ancestors = [inode]
        for child in ancestors if sync.scope is Scope.FILE else ():
            ancestors += self._parents[child].difference(ancestors)
        for ancestor in ancestors:
            forced = forced + [
                number
                for number in self._unsettled(self._names, ancestor)
                if changes[number].inode == ancestor
            ]
        return forced

    def _discard(self, failed: SyncFailed) -> None:
        """Note the pending changes that a failed sync has lost for good."""
        if self._model.order is Order.ALL and not failed.reverted:
            return  # The cache still has the bytes, and it outlives a process.
        lost = []
        for number in self._unsettled(self._data, failed.inode):
            op = self._changes[number]
            if failed.reverted or (isinstance(op, UnitWrite) and op.unit in failed.lost_units):
                lost.append(number)
        for number in self._unsettled(self._inside, failed.inode):
            if any(name in failed.lost_names for _, name in entries(self._changes[number])):
                lost.append(number)
        for number in lost:
            self.discarded.setdefault(number, failed.index + 1)
