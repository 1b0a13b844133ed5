"""Lists the crash states of an ordered model: each legal set of metadata ops, with its bytes."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from math import prod

from lychgate_conformance.crash.file_states import Variants, apply_entry, joined
from lychgate_conformance.crash.micro_ops import (
    BLOCK_BYTES,
    Growth,
    OpKind,
    Recorder,
    SizeSet,
    entry_of,
)
from lychgate_conformance.crash.models import GARBAGE, Model, Order
from lychgate_conformance.crash.ordered import OrderedState, version_bounds
from lychgate_conformance.crash.state_sets import (
    CrashStates,
    Family,
    SetLimits,
    Slot,
    family_of,
    fixed_slot,
    trees,
)


def ordered_set(
    disk: Recorder, state: OrderedState, model: Model, limits: SetLimits
) -> CrashStates | None:
    """Return all crash states under an ordered model, or None if there are too many."""
    families: dict[object, Family] = {}
    choices = total = 0
    unnamed = _unnamed(disk, state) if model.frees_early else set()
    for chosen in legal_sets(state, model):
        low, high = version_bounds(state, chosen, model)
        if any(low[key] > high.get(key, 0) for key in low):
            continue
        entries, sizes = settle(disk, state, chosen)
        reused = _reused(state, chosen, unnamed) if model.frees_early else {}
        slots: dict[int, Slot] = {}
        count = 1
        for tree in trees({n: [found] for n, found in entries.items()}, disk.nodes):
            for inode in {inode for _, inode in tree}:
                fixed = fixed_slot(disk.nodes[inode])
                if fixed is None:
                    bounds = {it[1]: (low.get(it, 0), high[it]) for it in high if it[0] == inode}
                    if prod(top - least + 1 for least, top in bounds.values()) > limits.states_max:
                        return None
                    variants = _variants(disk, state, inode, sizes[inode], bounds, model)
                    if inode in reused:
                        _overwrite(variants, reused[inode])
                    count *= variants.choices
                    fixed = Slot(tuple(variants.whole), variants.whole)
                slots[inode] = fixed
            family = family_of(tree, slots)
            if families.setdefault(family.key, family) is family:
                total += family.size
        choices += count
        if total > limits.states_max or choices > 4 * limits.states_max:
            return None
    return CrashStates(list(families.values()), choices)


def legal_sets(state: OrderedState, model: Model) -> Iterator[set[int]]:
    """Yield every set of metadata ops that contains the durable ones, and all that it needs."""
    count = len(state.meta)
    if model.order is Order.PREFIX:
        for end in range(max(state.forced, default=-1) + 1, count + 1):
            yield set(range(end)) - state.lost
        return

    def extend(position: int, chosen: set[int]) -> Iterator[set[int]]:
        if position == count:
            yield chosen
            return
        if position not in state.forced:
            yield from extend(position + 1, chosen)
        if position not in state.lost and state.needs[position] <= chosen:
            yield from extend(position + 1, chosen | {position})

    yield from extend(0, set())


def settle(
    disk: Recorder, state: OrderedState, chosen: set[int]
) -> tuple[dict[int, dict[str, int]], dict[int, int]]:
    """Return the directories and sizes that a set of metadata ops leaves."""
    entries = {
        number: dict(node.base_entries)
        for number, node in disk.nodes.items()
        if node.kind is OpKind.DIR
    }
    sizes = {
        number: node.base_size for number, node in disk.nodes.items() if node.kind is OpKind.FILE
    }
    for position in sorted(chosen):
        op = state.meta[position]
        if isinstance(op, SizeSet):
            sizes[op.inode] = op.size
        else:
            for parent in {op.parent, entry_of(op)[0]}:
                apply_entry(op, parent, entries[parent])
    return entries, sizes


Bounds = dict[int, tuple[int, int]]
"""Maps each unit of one file to the fewest and the most versions that it may have."""


def _variants(
    disk: Recorder, state: OrderedState, inode: int, size: int, bounds: Bounds, model: Model
) -> Variants:
    found = Variants({}, {})
    numbers = list(bounds)
    for counts in product(*(range(low, high + 1) for low, high in bounds.values())):
        for fill in model.fills:
            for raw in raws(disk, state, inode, dict(zip(numbers, counts, strict=True)), fill):
                found.add(raw, (size,), fill, False)
    return found


# --- blocks that other files reuse --------------------------------------------------------------


def _unnamed(disk: Recorder, state: OrderedState) -> set[int]:
    """Return the files that have lost their last name, so that their blocks are free."""
    entries, _ = settle(disk, state, set(range(len(state.meta))) - state.lost)
    named = {inode for names in entries.values() for inode in names.values()}
    return {number for number, node in disk.nodes.items() if node.kind is OpKind.FILE} - named


def _reused(state: OrderedState, chosen: set[int], unnamed: set[int]) -> dict[int, int]:
    """Find the files whose removal or truncation a crash may undo.

    Map each to the offset from which other files may have reused its blocks meanwhile.
    """
    found: dict[int, int] = dict.fromkeys(unnamed, 0)
    for position, op in enumerate(state.meta):
        if position not in chosen and isinstance(op, SizeSet) and op.growth is Growth.CUT:
            start = -(-op.size // BLOCK_BYTES) * BLOCK_BYTES
            found[op.inode] = min(start, found.get(op.inode, start))
    return found


def _overwrite(variants: Variants, start: int) -> None:
    """Add the states in which other files have overwritten the blocks from `start` on."""
    for content in list(variants.whole):
        if isinstance(content, bytes) and len(content) > start:
            variants.add(content[:start], (len(content),), GARBAGE, False)


def raws(
    disk: Recorder, state: OrderedState, inode: int, counts: dict[int, int], fill: bytes
) -> Iterator[bytes]:
    """Yield the content of a file's blocks, with `counts` versions of each unit written.

    If the file hid bytes beyond its end when it was mounted, yield it with and without them.
    """
    raw, size = disk.nodes[inode].base_raw, disk.nodes[inode].base_size
    units = {n: state.writes[inode, n][count - 1].data for n, count in counts.items() if count}
    for base in (raw, raw[:size]) if len(raw) > size else (raw,):
        yield joined(base, units, len(raw), disk.unit, fill)
