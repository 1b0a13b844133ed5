"""Says for each change of a run when it is durable, and which other changes it needs.

A crash may lose any change that is not durable yet, together with all changes that need it. These
are the rules of docs/crash-handbook.md, and each takes one pass through the log:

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
    """Describes a sync that a run lacks. It belongs after the first `at` micro-ops of the log."""

    at: int
    scope: Scope
    inode: int


def sync_for(op: Change, at: int) -> MissingSync:
    """Return the sync that makes a change durable on every file system."""
    if isinstance(op, DataOp):
        return MissingSync(at, Scope.FILE, op.inode)
    return MissingSync(at, Scope.DIR, entry_of(op)[0])


class Timeline:
    """Orders the changes of a run under one file-system model. A change is its replay position."""

    def __init__(self, replay: Replayer, model: Model) -> None:
        self.replay = replay
        self.model = model
        self._floating = set(_floating(replay, model))
        self._order(range(len(replay.changes)))
        syncs = _Syncs(self)
        self.settled_at = {it: syncs.settled_at.get(it, NEVER) for it in self.numbers}
        """This maps each change to the moment at which it became durable or a failed
        sync lost it.
        """
        self.discarded = syncs.discarded

    def _order(self, numbers: Iterable[int]) -> None:
        self.numbers = sorted(numbers)
        """These are the changes that a crash may lose."""
        self._all_settled_at: list[int] = []
        """For each change, this has the moment at which it and all earlier ones are settled."""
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
        part.settled_at = {it: self.settled_at[it] for it in part.numbers}
        return part

    def with_syncs(self, syncs: Iterable[MissingSync]) -> Timeline:
        """Return the timeline of the same run with more syncs. No position in the log shifts."""
        fixed = copy.copy(self)
        fixed.settled_at, fixed._all_settled_at = dict(self.settled_at), []
        places: defaultdict[MissingSync, list[int]] = defaultdict(list)
        for sync in sorted(syncs, key=lambda it: it.at):
            places[MissingSync(0, sync.scope, sync.inode)].append(sync.at)
        for number in self.numbers:
            op = self.replay.changes[number]
            ats = places.get(sync_for(op, 0), [])
            first = bisect_left(ats, op.index + 1)
            if first < len(ats):
                _settle(self.needs, fixed.settled_at, number, ats[first] + 1)
        return fixed

    def pending(self, at: int) -> list[int]:
        """Return the changes that a crash at a moment may keep or lose."""
        if not self._all_settled_at:
            moments = (self.settled_at[it] for it in self.numbers)
            self._all_settled_at = list(accumulate(moments, max))
        first = bisect_right(self._all_settled_at, at)
        issued = self.numbers[first : bisect_left(self.numbers, self.replay.issued(at))]
        return [it for it in issued if self.settled_at[it] > at]

    def losing(self, at: int, numbers: Iterable[int]) -> Cut:
        """Return the crash that loses these changes, if it can, and all changes that need them."""
        issued = self.replay.issued(at)
        lost: set[int] = set()
        todo = [it for it in numbers if self.settled_at[it] > at]
        while todo:
            number = todo.pop()
            if number < issued and number not in lost:
                lost.add(number)
                todo += self.needed_by.get(number, ())
        lost.update(it for it, since in self.discarded.items() if since <= at)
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
    """Yield the sizes that enter the journal only after the writeback of their bytes."""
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
        yield from ((number, earlier) for earlier in {last[it] for it in follows if it in last})
        last.update(dict.fromkeys(joins, number))
        is_half = number + 1 in included and changes[number + 1].index == op.index
        if is_half and not model.split_cross_rename:
            yield from ((number, number + 1), (number + 1, number))


def _chains(op: Change, floats: bool, model: Model) -> tuple[list[object], list[object]]:
    """Return the chains whose last change this one needs, and those whose last one it becomes."""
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
        joins = [*shared, *(("names", it) for it in touched(op))]
        related = touched(op) | directories
        follows = [*shared, *((kind, it) for it in related for kind in ("names", "size"))]
    grows = isinstance(op, SizeSet) and op.growth is not Growth.CUT
    if grows or (_replaces(op) and (model.replace_flushes or model.replace_allocates)):
        follows = [*follows, ("floating", op.inode)]
    return follows, [("floating", op.inode)] if floats else joins


def _replaces(op: Change) -> bool:
    return isinstance(op, Rename) and op.replaced is not None and not op.exchanges


# --- what a sync forces ---------------------------------------------------------------------------


class _Syncs:
    """Goes through a log, and notes which sync settles each change."""

    def __init__(self, timeline: Timeline) -> None:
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
                asked: Iterable[int]
                covered = issued if op.began is None else timeline.replay.issued(op.began)
                if op.scope is Scope.ALL:
                    asked, all_synced = range(all_synced, covered), max(all_synced, covered)
                else:
                    asked = [it for it in self._asked_for(op) if it < covered]
                for number in asked:
                    _settle(timeline.needs, self.settled_at, number, moment)
        if self._model.order is Order.ALL:
            self.settled_at = {it: timeline.replay.end_of(it) for it in timeline.numbers}
        self.settled_at |= self.discarded

    def _note(self, number: int) -> None:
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

    def _unsettled(self, lists: dict[int, list[int]], inode: int) -> list[int]:
        """Return the changes of an inode that are not durable when the present sync begins."""
        lists[inode] = [
            number for number in lists[inode] if self.settled_at.get(number, NEVER) > self._now
        ]
        return lists[inode]

    def _asked_for(self, sync: Sync) -> list[int]:
        """Return the changes that the sync of one file or directory forces directly."""
        changes, inode = self._changes, sync.inode
        if sync.scope is Scope.DIR:
            found = self._unsettled(self._inside, inode)
        else:
            data = ((it, changes[it]) for it in self._unsettled(self._data, inode))
            unit = self._disk.unit
            found = [it for it, op in data if isinstance(op, DataOp) and sync.covers(op, unit)]
        if self._model.order in (Order.FREE, Order.ALL):
            return found
        names = self._unsettled(self._names, inode)
        if sync.scope is Scope.DATA:
            return [*found, *(it for it in names if it < self._last_size.get(inode, -1))]
        if sync.scope is Scope.FILE and self._model.order is not Order.OBJECT:
            return [*found, *names]
        way = [inode]
        for child in way if sync.scope is Scope.FILE else ():
            way += self._parents[child].difference(way)
        for one in way:
            found = found + [
                it for it in self._unsettled(self._names, one) if changes[it].inode == one
            ]
        return found

    def _discard(self, failed: SyncFailed) -> None:
        if self._model.order is Order.ALL and not failed.reverted:
            return  # The cache still has the bytes, and it outlives a process.
        found = []
        for number in self._unsettled(self._data, failed.inode):
            op = self._changes[number]
            if failed.reverted or (isinstance(op, UnitWrite) and op.unit in failed.lost_units):
                found.append(number)
        for number in self._unsettled(self._inside, failed.inode):
            if any(name in failed.lost_names for _, name in entries(self._changes[number])):
                found.append(number)
        for number in found:
            self.discarded.setdefault(number, failed.index + 1)
