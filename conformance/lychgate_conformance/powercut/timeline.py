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
from typing import NamedTuple

from lychgate_conformance.powercut.cuts import Cut, Replayer, entries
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
    round_up,
    touched,
)
from lychgate_conformance.powercut.models import Model, Order

NEVER = sys.maxsize
"""The moment at which a change becomes durable if no sync covers it."""


@dataclass(frozen=True, slots=True)
class MissingSync:
    """A sync that a run lacks. It belongs after the first `at` micro-ops of the log."""

    at: int
    scope: Scope
    inode: int


class SyncTarget(NamedTuple):
    """A file or a directory that can be synced."""

    scope: Scope
    inode: int


def sync_target(op: Change) -> SyncTarget:
    """Return what must be synced to make a change durable on every file system."""
    if isinstance(op, DataOp):
        return SyncTarget(Scope.FILE, op.inode)
    directory, _ = entry_of(op)
    return SyncTarget(Scope.DIR, directory)


def sync_for(op: Change, at: int) -> MissingSync:
    """Return the sync at a moment that makes a change durable on every file system."""
    target = sync_target(op)
    return MissingSync(at, target.scope, target.inode)


class Timeline:
    """The persistence order of a run's changes under one file-system model.

    A change is identified by its number, which is its index in `Replayer.changes`.
    """

    def __init__(self, replay: Replayer, model: Model) -> None:
        """Work out which changes need which others, and then what each sync makes durable."""
        self.replay = replay
        self.model = model
        self._floating = set(_floating(replay, model))
        """The changes of size that enter the journal only after the writeback of their bytes."""
        self._order(range(len(replay.changes)))

        syncs = _Syncs(self)
        self.settled_at = {number: syncs.settled_at.get(number, NEVER) for number in self.numbers}
        """The moment at which each change became durable, or a failed sync lost it."""
        self.discarded = syncs.discarded
        """The changes that a failed sync has lost for good, each with the moment of its loss."""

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
        sync_moments: defaultdict[SyncTarget, list[int]] = defaultdict(list)
        for sync in sorted(syncs, key=lambda sync: sync.at):
            sync_moments[SyncTarget(sync.scope, sync.inode)].append(sync.at)

        fixed = copy.copy(self)
        fixed.settled_at = dict(self.settled_at)
        fixed._all_settled_at = []  # `pending` rebuilds this cache.

        # A change becomes durable with the first new sync of its file or directory that follows it.
        for number in self.numbers:
            op = self.replay.changes[number]
            moments = sync_moments.get(sync_target(op), [])
            first = bisect_right(moments, op.index)
            if first < len(moments):
                _settle(self.needs, fixed.settled_at, number, moments[first] + 1)
        return fixed

    def pending(self, at: int) -> list[int]:
        """Return the changes that a crash at a moment may keep or lose: made, but not durable."""
        # A running maximum is sorted, so bisection can skip the changes that settled long ago.
        if not self._all_settled_at:
            moments = (self.settled_at[number] for number in self.numbers)
            self._all_settled_at = list(accumulate(moments, max))

        first_unsettled = bisect_right(self._all_settled_at, at)
        first_unmade = bisect_left(self.numbers, self.replay.issued(at))
        candidates = self.numbers[first_unsettled:first_unmade]
        return [number for number in candidates if self.settled_at[number] > at]

    def losing(self, at: int, numbers: Iterable[int]) -> Cut:
        """Return the crash at a moment that loses these changes, and all changes that need them.

        It cannot lose a change that is already durable, or that has not been made yet.
        """
        first_unmade = self.replay.issued(at)
        lost: set[int] = set()
        todo = [number for number in numbers if self.settled_at[number] > at]
        while todo:
            number = todo.pop()
            if number < first_unmade and number not in lost:
                lost.add(number)
                todo += self.needed_by.get(number, ())

        # What a failed sync has discarded is missing after every later crash.
        lost.update(number for number, since in self.discarded.items() if since <= at)
        return Cut(at, frozenset(lost))

    def keeping(self, at: int, pending: Iterable[int], numbers: Iterable[int]) -> Cut:
        """Return the crash that keeps only these of the pending changes, and all that they need."""
        # A cut also lists what failed syncs have discarded, even outside this timeline.
        lost = {number for number in pending if number in self.settled_at}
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
    """Yield the changes of size that enter the journal only after the writeback of their bytes.

    Growth by a write waits if it needs a new block, because blocks are allocated at writeback. On
    some file systems it waits even inside a block that an earlier sync has allocated.
    """
    sizes = {inode: node.base_size for inode, node in replay.disk.nodes.items()}
    synced_sizes = dict(sizes)
    for op in replay.disk.log:
        if isinstance(op, Sync) and op.scope is Scope.ALL:
            synced_sizes = dict(sizes)
        elif isinstance(op, Sync):
            synced_sizes[op.inode] = sizes[op.inode]
        elif isinstance(op, SizeSet):
            sizes[op.inode] = op.size
            allocated = round_up(synced_sizes[op.inode], BLOCK_BYTES)
            is_by_write = op.growth in (Growth.IN, Growth.NEW)
            has_block = op.growth is Growth.IN and op.before <= allocated
            if is_by_write and (model.logs_size_after_writeback or not has_block):
                yield replay.issued(op.index)  # The count of earlier changes is this one's number.


def _page_rules(timeline: Timeline) -> Iterator[tuple[int, int]]:
    """Yield pairs (a, b) of changes, where a survives only with b, and one of them is a page."""
    model = timeline.model
    # For each inode and each of its pages, this holds the change that wrote the page last.
    last_writes: defaultdict[int, dict[int, int]] = defaultdict(dict)
    call = None
    pages_of_call: dict[int, UnitWrite] = {}

    for number in timeline.numbers:
        op = timeline.replay.changes[number]
        if op.call != call:
            call = op.call
            pages_of_call = {}

        if isinstance(op, UnitWrite):
            # A version of a page includes the version before it.
            if op.unit in last_writes[op.inode]:
                yield number, last_writes[op.inode][op.unit]
            last_writes[op.inode][op.unit] = number
            pages_of_call[number] = op
        elif isinstance(op, SizeSet):
            yield from _size_rules(number, op, pages_of_call, model)
        elif _replaces(op) and model.replace_flushes:
            # A rename over an existing name waits for all bytes of the file that it moves.
            for page in last_writes[op.inode].values():
                yield number, page


def _size_rules(
    number: int, op: SizeSet, pages: dict[int, UnitWrite], model: Model
) -> Iterator[tuple[int, int]]:
    """Order a new size, which is the change `number`, and the pages of the same system call.

    Each pair (a, b) means that change a survives a crash only with change b.
    """
    is_ordered = model.order not in (Order.FREE, Order.ALL)
    if op.growth is Growth.CUT and is_ordered:
        # A truncation frees whole pages atomically with the size, so each needs the other.
        # The file systems differ only about the last page that stays, whose tail is zeroed.
        for page, write in pages.items():
            if write.freed or model.zero_before_cut:
                yield number, page
            if write.freed or model.atomic_truncate:
                yield page, number
    elif model.data_before_size:
        for page in pages:
            yield number, page


def _metadata_rules(timeline: Timeline, floating: set[int]) -> Iterator[tuple[int, int]]:
    """Yield each pair of a size or a name and an earlier one that it needs.

    Changes that are ordered among each other form a chain, so a change needs only the last one.
    """
    changes = timeline.replay.changes
    model = timeline.model
    last_of_chain: dict[object, int] = {}
    included = set(timeline.numbers)
    for number in timeline.numbers:
        op = changes[number]
        if isinstance(op, UnitWrite) and model.order is not Order.PREFIX:
            continue  # Only the model that orders everything puts pages into a chain.

        follows, joins = _chains(op, number in floating, model)
        needed = {last_of_chain[chain] for chain in follows if chain in last_of_chain}
        for earlier in needed:
            yield number, earlier
        for chain in joins:
            last_of_chain[chain] = number

        # A rename between directories is two adjacent changes with one index in the log. Where it
        # is atomic, each half needs the other.
        is_first_half = number + 1 in included and changes[number + 1].index == op.index
        if is_first_half and not model.split_cross_rename:
            yield number, number + 1
            yield number + 1, number


def _chains(op: Change, floats: bool, model: Model) -> tuple[list[object], list[object]]:
    """Return the chains whose last change this one needs, and those whose last one it becomes.

    A chain is a sequence of changes that reach the disk in order, and is named by a key. `floats`
    means that the change is a new size that enters the journal only after writeback.
    """
    own_size: list[object] = [("size", op.inode)] if isinstance(op, SizeSet) else []
    if model.order in (Order.FREE, Order.ALL):  # Only the sizes of one file are ordered.
        return own_size, own_size
    if model.order is Order.PREFIX:  # Everything is ordered.
        return ["journal"], ["journal"]

    follows: list[object]
    joins: list[object]
    if model.order is Order.JOURNAL:  # ext4 has one chain for all metadata.
        follows = joins = ["journal"]
    elif isinstance(op, SizeSet):
        follows = joins = own_size
    else:
        follows, joins = _chains_of_name(op, model)

    # The floating sizes of a file have a chain of their own, so that other files do not wait for
    # them. Only further growth does, and on some file systems a rename over an existing name.
    floating_sizes = ("floating", op.inode)
    grows = isinstance(op, SizeSet) and op.growth is not Growth.CUT
    is_waiting_rename = _replaces(op) and (model.replace_flushes or model.replace_allocates)
    if grows or is_waiting_rename:
        follows = [*follows, floating_sizes]
    if floats:
        joins = [floating_sizes]
    return follows, joins


def _chains_of_name(op: Change, model: Model) -> tuple[list[object], list[object]]:
    """Return the chains that a link, unlink or rename waits for, and those that it extends.

    A chain is a sequence of changes that reach the disk in order, and is named by a key.
    """
    # Btrfs orders the changes of one directory entry, and XFS those of a whole directory.
    directories = {directory for directory, _ in entries(op)}
    places = entries(op) if model.order is Order.OBJECT else directories

    # The change also waits for the earlier names and sizes of every inode that it involves.
    follows: list[object] = [*places]
    for inode in touched(op) | directories:
        follows += [("names", inode), ("size", inode)]

    joins: list[object] = [*places]
    for inode in touched(op):
        joins.append(("names", inode))
    return follows, joins


def _replaces(op: Change) -> bool:
    """Return True if a change is a rename over an existing name."""
    return isinstance(op, Rename) and op.replaced is not None and not op.exchanges


# --- what a sync forces ---------------------------------------------------------------------------


class _Syncs:
    """The moment at which a sync makes each change of a log durable, or fails and discards it."""

    def __init__(self, timeline: Timeline) -> None:
        self._replay = timeline.replay
        self._changes = timeline.replay.changes
        self._disk = timeline.replay.disk
        self._model = timeline.model
        self._needs = timeline.needs

        # These are the results. They map the number of a change to a moment.
        self.settled_at: dict[int, int] = {}
        self.discarded: dict[int, int] = {}

        # These list, by inode, the changes that its sync may force: those of its pages and size,
        # those of its own names, and those of the entries in it if it is a directory.
        self._data: defaultdict[int, list[int]] = defaultdict(list)
        self._names: defaultdict[int, list[int]] = defaultdict(list)
        self._inside: defaultdict[int, list[int]] = defaultdict(list)

        self._parents: defaultdict[int, set[int]] = defaultdict(set)
        """The directories in which each inode has had a name."""
        self._last_size: dict[int, int] = {}
        """The latest change of each file's size."""
        self._all_synced = 0
        """The number of changes that syncs of the whole disk have covered."""
        self._now = 0
        """The position in the log of the sync that is being applied."""
        self._apply_log()

    def _apply_log(self) -> None:
        """Go through the syncs, and note from which moment each change is durable or discarded."""
        noted = 0
        for op in self._disk.log:
            if not isinstance(op, (Sync, SyncFailed)):
                continue

            # Catch up with the changes that the program has made since the previous sync.
            issued = self._replay.issued(op.index)
            for number in range(noted, issued):
                self._note(number)
            noted = issued

            self._now = op.index
            if isinstance(op, SyncFailed):
                self._discard(op)
            else:
                self._make_durable(op)

        if self._model.order is Order.ALL:  # Only the process dies, so a finished call is safe.
            for number in range(len(self._changes)):
                self.settled_at[number] = self._replay.end_of(number)
        self.settled_at |= self.discarded

    def _make_durable(self, sync: Sync) -> None:
        """Note that the changes which a sync forces are durable, with all that they need."""
        moment = self._model.durable_from(sync, self._disk.log)
        if moment is None:  # This sync has no effect on this file system.
            return

        # Changes are numbered in order, and a sync covers only those made before it began.
        began = sync.index if sync.began is None else sync.began
        covered = self._replay.issued(began)
        forced: Iterable[int]
        if sync.scope is Scope.ALL:
            forced = range(self._all_synced, covered)  # Earlier such syncs have done the rest.
            self._all_synced = max(self._all_synced, covered)
        else:
            forced = [number for number in self._forced_by(sync) if number < covered]

        for number in forced:
            _settle(self._needs, self.settled_at, number, moment)

    def _note(self, number: int) -> None:
        """Index a change under each file and directory whose sync may make it durable."""
        op = self._changes[number]
        if isinstance(op, SizeSet):
            self._last_size[op.inode] = number
        if not isinstance(op, EntryOp):
            self._data[op.inode].append(number)
            return

        # A link, unlink or rename may be forced through its file, or through its directory.
        for inode in touched(op):
            self._names[inode].append(number)
        for directory, _ in entries(op):
            self._inside[directory].append(number)
        parent, _ = entry_of(op)
        self._parents[op.inode].add(parent)

    def _unsettled(self, by_inode: dict[int, list[int]], inode: int) -> list[int]:
        """Return the changes of an inode that are not durable when the present sync begins."""
        by_inode[inode] = [
            number for number in by_inode[inode] if self.settled_at.get(number, NEVER) > self._now
        ]
        return by_inode[inode]

    def _forced_by(self, sync: Sync) -> list[int]:
        """Return the changes that the sync of one file or directory forces directly."""
        promised = self._promised_by(sync)
        if self._model.order in (Order.FREE, Order.ALL):
            return promised
        return promised + self._names_forced_by(sync)

    def _promised_by(self, sync: Sync) -> list[int]:
        """Return what POSIX says that a sync forces: a directory's entries, or a file's data."""
        if sync.scope is Scope.DIR:
            return self._unsettled(self._inside, sync.inode)

        forced = []
        for number in self._unsettled(self._data, sync.inode):
            op = self._changes[number]
            if isinstance(op, DataOp) and sync.covers(op, self._disk.unit):
                forced.append(number)
        return forced

    def _names_forced_by(self, sync: Sync) -> list[int]:
        """Return the changes of names that a real file system forces beyond what POSIX promises."""
        names = self._unsettled(self._names, sync.inode)
        if sync.scope is Scope.DATA:
            # fdatasync commits metadata only for a new size, which takes the earlier names along.
            last_size = self._last_size.get(sync.inode, 0)
            return [number for number in names if number < last_size]
        if sync.scope is Scope.DIR:
            return self._own_names(sync.inode)
        if self._model.order is not Order.OBJECT:
            return names

        # On Btrfs, the fsync of a file also forces the names of the directories above it.
        forced = []
        ancestors = [sync.inode]
        for inode in ancestors:  # The list grows until it reaches the root.
            forced += self._own_names(inode)
            ancestors += self._parents[inode].difference(ancestors)
        return forced

    def _own_names(self, inode: int) -> list[int]:
        """Return the pending changes of an inode's names, without the renames that replace it."""
        names = self._unsettled(self._names, inode)
        return [number for number in names if self._changes[number].inode == inode]

    def _discard(self, failed: SyncFailed) -> None:
        """Note the pending changes that a failed sync has lost for good."""
        if self._model.order is Order.ALL and not failed.reverted:
            return  # The cache still has the bytes, and it outlives a process.

        # A cache that has reverted loses all unsynced data. Otherwise the failure lists its losses.
        lost = []
        for number in self._unsettled(self._data, failed.inode):
            op = self._changes[number]
            if failed.reverted or (isinstance(op, UnitWrite) and op.unit in failed.lost_units):
                lost.append(number)
        for number in self._unsettled(self._inside, failed.inode):
            if any(name in failed.lost_names for _, name in entries(self._changes[number])):
                lost.append(number)

        after_failure = failed.index + 1
        for number in lost:
            self.discarded.setdefault(number, after_failure)
