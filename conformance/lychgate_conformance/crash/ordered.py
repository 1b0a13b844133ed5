"""Says which changes need which others, in the file-system models that order changes.

A crash may keep a set of micro-ops if it contains all that completed syncs have made durable, and
with each metadata op also the metadata ops that this op needs. Bytes are unordered, with three
exceptions:

  * With `data_before_size`, a larger size needs the bytes of its write. Otherwise the new tail of a
    file may read as zeros.
  * Where the model says so, a truncation needs the zeroed tail of the last unit that stays. The
    units that it frees come back only if the truncation is lost.
  * The size of a growing file floats: it enters the journal at any time after its write. So later
    metadata may be durable without that size, but the size never without earlier metadata.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from lychgate_conformance.crash.micro_ops import (
    BLOCK_BYTES,
    EntryAdd,
    EntryDrop,
    EntryOp,
    Growth,
    Meta,
    MicroOp,
    Recorder,
    Rename,
    Scope,
    SizeSet,
    Sync,
    SyncFailed,
    UnitWrite,
    entries_of,
    entry_of,
    touched,
)
from lychgate_conformance.crash.models import Model, Order

UnitKey = tuple[int, int]
"""Identifies a unit by its inode and its number."""

Counts = dict[UnitKey, int]
"""Maps each unit to a number of versions."""


@dataclass(slots=True)
class OrderedState:
    """Holds what is pending and what is durable after a prefix of the log."""

    meta: list[Meta] = field(default_factory=list)
    needs: list[frozenset[int]] = field(default_factory=list)  # These are positions in `meta`.
    forced: set[int] = field(default_factory=set)  # These are positions in `meta`.
    writes: dict[UnitKey, list[UnitWrite]] = field(default_factory=dict)
    # Each value is the forced index in `writes[...]`, plus 1.
    floor: Counts = field(default_factory=dict)
    floating: set[int] = field(default_factory=set)  # These are positions in `meta`.
    lost: set[int] = field(default_factory=set)  # A failed sync has lost these positions in `meta`.
    durable_blocks: dict[int, int] = field(default_factory=dict)


def split_renames(log: list[MicroOp], model: Model) -> Iterator[MicroOp]:
    """Yield the log, with each rename between directories as two steps if the model says so."""
    for op in log:
        if isinstance(op, Rename) and op.parent != op.to_parent and model.split_cross_rename:
            yield EntryAdd(op.index, op.call, op.to_parent, op.to_name, op.inode)
            yield EntryDrop(op.index, op.call, op.parent, op.name, op.inode)
        else:
            yield op


def read_log(disk: Recorder, upto: int, model: Model) -> OrderedState:
    """Return what is pending and what is durable after the first `upto` micro-ops."""
    state = OrderedState()
    for node in disk.nodes.values():
        state.durable_blocks[node.number] = -(-node.base_size // BLOCK_BYTES)
    log = disk.log[:upto]
    for op in split_renames(log, model):
        if isinstance(op, UnitWrite):
            state.writes.setdefault((op.inode, op.unit), []).append(op)
        elif isinstance(op, Sync):
            if model.forces(op, log):
                _force(state, op, model)
        elif isinstance(op, SyncFailed):
            # After a kill the cache still has the change.
            if op.reverted or model.order is not Order.ALL:
                _lose(state, op)
        elif isinstance(op, Meta):
            state.needs.append(frozenset(_needs(state, op, model)))
            if _floats(state, op, model):
                state.floating.add(len(state.meta))
            state.meta.append(op)
    return state


# --- what needs what --------------------------------------------------------------------------


def _floats(state: OrderedState, op: Meta, model: Model) -> bool:
    """Return True if an op enters the journal only after writeback."""
    if not isinstance(op, SizeSet) or op.growth in (Growth.CUT, Growth.STRETCH):
        return False
    if op.growth is Growth.IN and op.before <= state.durable_blocks.get(op.inode, 0) * BLOCK_BYTES:
        return model.growth_in_floats
    return True


def _needs(state: OrderedState, op: Meta, model: Model) -> Iterator[int]:
    if model.order in (Order.FREE, Order.ALL):
        return
    for position, earlier in enumerate(state.meta):
        if position in state.lost:
            continue
        if position in state.floating:
            if earlier.inode != op.inode:
                continue
            grows = isinstance(op, SizeSet) and op.growth is not Growth.CUT
            waits = model.replace_flushes or model.replace_allocates
            replaces = isinstance(op, Rename) and op.replaced is not None
            if grows or (replaces and waits):
                yield position
        elif model.order is Order.JOURNAL or _related(earlier, op, model):
            yield position


def _related(earlier: Meta, op: Meta, model: Model) -> bool:
    """Return True if a metadata op needs an earlier one.

    A change to a directory entry needs the changes to its inode, but not the other way round.
    """
    if isinstance(op, SizeSet):
        return isinstance(earlier, SizeSet) and earlier.inode == op.inode
    parents = {parent for parent, _ in entries_of(op)}
    if touched(earlier) & (touched(op) | parents):
        return True
    if model.order is Order.OBJECT:
        return bool(entries_of(earlier) & entries_of(op))
    return bool({parent for parent, _ in entries_of(earlier)} & parents)


# --- what a sync forces -----------------------------------------------------------------------


def _force(state: OrderedState, sync: Sync, model: Model) -> None:
    everything = sync.scope is Scope.ALL
    roots: set[int] = set()
    for position, op in enumerate(state.meta):
        if everything or _asks_for(state, sync, op, model):
            roots.add(position)
    if model.order is Order.JOURNAL:
        last = max(roots - state.floating, default=0)
        roots |= set(range(last)) - state.floating
    state.forced |= closure(roots - state.lost, state.needs.__getitem__)
    for (inode, number), versions in state.writes.items():
        if everything or inode == sync.inode:
            state.floor[inode, number] = len(versions)
    for op in state.meta:
        if isinstance(op, SizeSet) and (everything or op.inode == sync.inode):
            state.durable_blocks[op.inode] = -(-op.size // BLOCK_BYTES)


def _asks_for(state: OrderedState, sync: Sync, op: Meta, model: Model) -> bool:
    inode = sync.inode
    if sync.scope is Scope.DIR:
        if isinstance(op, SizeSet):
            return False
        own_name = op.inode == inode and model.order is not Order.FREE
        return inode in {parent for parent, _ in entries_of(op)} or own_name
    if isinstance(op, SizeSet):
        return op.inode == inode
    if sync.scope is Scope.DATA:
        last = max(
            (m.index for m in state.meta if isinstance(m, SizeSet) and m.inode == inode), default=-1
        )
        return inode in touched(op) and op.index < last
    if model.order is Order.FREE:
        return False
    if model.order is Order.OBJECT:
        return op.inode == inode or op.inode in _ancestors(state, inode)
    return inode in touched(op)


def _ancestors(state: OrderedState, inode: int) -> set[int]:
    """Return an inode and the directories above it, as far as the log has named them."""
    ops = [op for op in state.meta if isinstance(op, EntryOp)]
    return closure([inode], lambda child: (entry_of(op)[0] for op in ops if op.inode == child))


def closure(roots: Iterable[int], following: Callable[[int], Iterable[int]]) -> set[int]:
    """Return the roots and all that can be reached from them."""
    found: set[int] = set()
    todo = list(roots)
    while todo:
        one = todo.pop()
        if one not in found:
            found.add(one)
            todo.extend(following(one))
    return found


def _lose(state: OrderedState, failed: SyncFailed) -> None:
    """Discard the bytes, sizes and names that a failed sync has lost, so no crash keeps them."""
    for key in [key for key in state.writes if key[0] == failed.inode]:
        if failed.reverted or key[1] in failed.lost_units:
            kept = state.floor.get(key, 0)
            del state.writes[key][kept:]
    for position, op in enumerate(state.meta):
        if position in state.forced:
            continue
        gone = failed.reverted and isinstance(op, SizeSet) and op.inode == failed.inode
        names = {name for parent, name in entries_of(op) if parent == failed.inode}
        if gone or names & failed.lost_names:
            state.lost.add(position)
    state.needs = [needs - state.lost for needs in state.needs]


# --- which bytes the metadata needs -----------------------------------------------------------


def version_bounds(state: OrderedState, chosen: set[int], model: Model) -> tuple[Counts, Counts]:
    """Return the fewest and the most versions of each unit that fit the chosen metadata ops."""
    low = dict(state.floor)
    high = {key: len(versions) for key, versions in state.writes.items()}
    for position, op in enumerate(state.meta):
        included = position in chosen
        if isinstance(op, SizeSet):
            if op.growth is Growth.CUT:
                _bound_cut(state, op, included, model, low, high)
            elif included and model.data_before_size and op.growth is not Growth.STRETCH:
                _bound_growth(state, op, low)
        elif included and isinstance(op, Rename) and op.replaced is not None:
            if model.replace_flushes:
                for key, versions in state.writes.items():
                    if key[0] == op.inode:
                        _raise(low, key, sum(write.index < op.index for write in versions))
    return low, high


def _raise(low: Counts, key: UnitKey, count: int) -> None:
    low[key] = max(low.get(key, 0), count)


def _bound_cut(
    state: OrderedState, cut: SizeSet, included: bool, model: Model, low: Counts, high: Counts
) -> None:
    for key, versions in state.writes.items():
        if key[0] != cut.inode:
            continue
        for count, write in enumerate(versions, 1):
            if write.call != cut.call or model.order is Order.FREE:
                continue
            if included and (write.freed or model.zero_before_cut):
                _raise(low, key, count)
            if not included and (write.freed or model.cut_is_whole):
                high[key] = min(high[key], count - 1)


def _bound_growth(state: OrderedState, grown: SizeSet, low: Counts) -> None:
    for key, versions in state.writes.items():
        if key[0] == grown.inode:
            of_this_call = [n for n, write in enumerate(versions, 1) if write.call == grown.call]
            _raise(low, key, max(of_this_call, default=0))
