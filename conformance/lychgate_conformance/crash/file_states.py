"""Tracks what is durable and pending for one inode, and lists the states that a crash may leave.

This module serves the file-system models that order nothing (`portable`, `posix-min`). Each unit
may have any version that was written since its last sync, and the size may have any value that was
set since then. A directory may have any subset of its pending changes. `ordered.py` restricts
these states for the models that order changes.

    raw     is the content of a file's blocks, including what lies beyond its end
    shown   is `raw`, cut off at the size or filled up to it
    hidden  is the part of `raw` beyond the size, which a larger size would expose
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import product
from math import prod

from lychgate_conformance.crash.micro_ops import (
    EntryAdd,
    EntryDrop,
    EntryOp,
    Growth,
    Rename,
    SizeSet,
    Sync,
    UnitWrite,
    WriteCall,
)
from lychgate_conformance.crash.models import NUL, Model
from lychgate_conformance.crash.state import Content


@dataclass(slots=True)
class FileState:
    """Holds what is durable in one file (`units` over `base`, and `size`), and what is pending."""

    base: bytes
    size: int
    units: dict[int, bytes] = field(default_factory=dict)
    pending: list[UnitWrite | SizeSet] = field(default_factory=list)
    last_write: WriteCall | None = None

    def force(self) -> None:
        """Make everything durable that is pending."""
        for op in self.pending:
            if isinstance(op, UnitWrite):
                self.units[op.unit] = op.data
            else:
                self.size = op.size
        self.pending = []
        self.last_write = None

    def force_span(self, sync: Sync, unit: int) -> None:
        """Make durable what a sync of some bytes covers, and all sizes that came before."""
        covered = [op for op in self.pending if sync.covers(op, unit)]
        last = max((op.index for op in covered if isinstance(op, SizeSet)), default=-1)
        forced = {op.index for op in covered}
        forced |= {op.index for op in self.pending if isinstance(op, SizeSet) and op.index < last}
        rest = [op for op in self.pending if op.index not in forced]
        self.pending = [op for op in self.pending if op.index in forced]
        self.force()
        self.pending = rest

    def lose(self, units: frozenset[int]) -> None:
        """Discard the pending versions of these units, as a failed sync does."""
        self.pending = [
            op for op in self.pending if isinstance(op, SizeSet) or op.unit not in units
        ]
        if self.last_write is not None and units:
            self.last_write = None

    def revert(self) -> None:
        """Discard everything that is pending."""
        self.pending = []
        self.last_write = None

    def key(self) -> tuple[object, ...]:
        """Return a key that is equal, in any run, for files that have the same crash states."""
        write = self.last_write
        return (
            self.base,
            self.size,
            tuple(self.units.items()),
            tuple(
                (op.unit, op.data) if isinstance(op, UnitWrite) else (op.before, op.size, op.growth)
                for op in self.pending
            ),
            None if write is None else (write.offset, write.data, write.old, write.before),
        )

    def floor(self, number: int, unit: int) -> bytes:
        """Return the durable content of a unit."""
        found = self.units.get(number)
        return self.base[number * unit : (number + 1) * unit] if found is None else found


@dataclass(slots=True)
class Variants:
    """Maps each state of one file to the bytes that it hides beyond its end.

    `torn` holds the states that only a torn last write gives, and `whole` all others. `choices`
    counts the choices that led to them, and `partial` says what was left out.
    """

    whole: dict[Content, bytes]
    torn: dict[Content, bytes]
    choices: int = 0
    partial: str = ""

    def add(self, raw: bytes, sizes: Iterable[int], fill: bytes, torn: bool) -> None:
        """Add `raw` at each size. If equal states hide different bytes, keep the last of them."""
        whole, length = self.whole, len(raw)
        into = self.torn if torn else whole
        for size in sizes:
            self.choices += 1
            if size <= length:
                visible, hidden = raw[:size], raw[size:].rstrip(NUL)
            else:
                visible, hidden = raw + filling(fill, length, size), b""
            if torn and visible in whole:
                continue
            if hidden or visible not in into:
                into[visible] = hidden


def filling(fill: bytes, start: int, end: int) -> bytes:
    """Return the bytes of a fill pattern between two offsets."""
    if len(fill) == 1:
        return fill * (end - start)
    return (fill * (end // len(fill) + 1))[start:end]


def assemble(state: FileState, chosen: dict[int, bytes], unit: int, fill: bytes = NUL) -> bytes:
    """Return `raw`, built from the chosen units over the durable ones."""
    if len(state.base) <= unit and set(chosen) | set(state.units) <= {0}:
        return chosen[0] if 0 in chosen else state.floor(0, unit)
    return joined(state.base, state.units | chosen, len(state.base), unit, fill)


def joined(base: bytes, units: dict[int, bytes], size: int, unit: int, fill: bytes) -> bytes:
    """Lay these units over `base`, for at least `size` bytes, and fill the gaps."""
    last = max([-(-size // unit) - 1, *units])
    parts = []
    for number in range(last + 1):
        start, end = number * unit, (number + 1) * unit
        part = units[number] if number in units else base[start:end]
        is_short = number < last and len(part) < unit
        parts.append(part + filling(fill, start + len(part), end) if is_short else part)
    return b"".join(parts)


def free_variants(state: FileState, unit: int, model: Model, torn_max: int) -> Variants:
    """Return every state of a file when nothing orders its micro-ops."""
    found = Variants({}, {})

    def add_all(versions: dict[int, list[bytes]], sizes: list[int], torn: bool) -> None:
        for fill in model.fills:
            for contents in product(*versions.values()):
                chosen = dict(zip(versions, contents, strict=True))
                found.add(assemble(state, chosen, unit, fill), sizes, fill, torn)

    versions, sizes = _versions_and_sizes(state, unit)
    ordered = sorted(sizes)
    add_all(versions, ordered, False)
    write = state.last_write
    if model.torn_prefixes and write is not None:
        growth = range(len(write.old) + 1, len(write.data))
        lengths = set(_sample(growth, torn_max, found, write)) - sizes
        add_all(versions, sorted(lengths), True)
        for choices in _torn_overwrites(write, versions, unit, torn_max, found):
            add_all(choices, ordered, True)
    return found


def count_free(state: FileState, unit: int, model: Model) -> int:
    """Estimate how many states `free_variants` would build, without building any."""
    versions, sizes = _versions_and_sizes(state, unit)
    total = len(sizes)
    if model.torn_prefixes and state.last_write is not None:
        total += len(state.last_write.data)
    return total * prod(map(len, versions.values())) * len(model.fills)


def _versions_and_sizes(state: FileState, unit: int) -> tuple[dict[int, list[bytes]], set[int]]:
    versions: dict[int, dict[bytes, None]] = {}
    sizes = {state.size}
    for op in state.pending:
        if isinstance(op, UnitWrite):
            if op.unit not in versions:
                versions[op.unit] = _floor_choices(state, op.unit, unit)
            versions[op.unit][op.data] = None
        else:
            sizes.add(op.size)
            if op.growth is Growth.CUT:
                sizes.update(_slices(op, unit))
    if max(sizes) > state.size:  # Growth may expose what the last unit hides, or zeros.
        number = state.size // unit
        if number not in versions and len(state.floor(number, unit)) > state.size % unit:
            versions[number] = _floor_choices(state, number, unit)
    return {number: list(found) for number, found in versions.items()}, sizes


def _floor_choices(state: FileState, number: int, unit: int) -> dict[bytes, None]:
    """Return the durable content of a unit, with and without what it hides beyond the size."""
    content = state.floor(number, unit)
    kept = max(0, min(len(content), state.size - number * unit))
    return dict.fromkeys((content, content[:kept]))


def _slices(op: SizeSet, unit: int) -> Iterator[int]:
    """Yield the sizes at which a truncation may stop: its thirds, and the edges of units."""
    span = op.before - op.size
    yield op.before - span // 3
    yield op.before - 2 * span // 3
    if unit >= 512:
        yield from range(-(-op.size // unit) * unit, op.before, unit)


def _sample(lengths: range, limit: int, found: Variants, write: WriteCall) -> list[int]:
    """Return the sizes of a torn append. Of more than `limit`, take an even sample and say so."""
    if len(lengths) > limit:
        found.partial = f"{limit} of {len(lengths)} torn lengths"
        step = len(lengths) / limit
        lengths_kept = {lengths[int(number * step)] for number in range(limit)}
        return [write.offset + length for length in sorted(lengths_kept | {lengths[-1]})]
    return [write.offset + length for length in lengths]


def _torn_overwrites(
    write: WriteCall, versions: dict[int, list[bytes]], unit: int, limit: int, found: Variants
) -> Iterator[dict[int, list[bytes]]]:
    """Yield the versions that each unit may have, for each point at which an overwrite is torn.

    The units before that point are new, the unit that contains it is torn, and the later units may
    have any version.
    """
    lengths: Iterable[int] = range(1, min(len(write.old) + 1, len(write.data)))
    count = min(len(write.old) + 1, len(write.data)) - 1
    if count > limit:
        found.partial = f"{limit} of {count} torn lengths"
        lengths = sorted({1 + int(number * count / limit) for number in range(limit)})
    for length in lengths:
        end = write.offset + length
        number = (end - 1) // unit
        if number not in versions:
            continue  # A failed sync has discarded this unit.
        choices = dict(versions)
        for whole in range(write.offset // unit, number):
            choices[whole] = [versions[whole][-1]]
        torn = bytearray(versions[number][-1])
        start = end - number * unit
        rest = write.old[length : length + unit - start]
        torn[start : start + len(rest)] = rest
        if write.offset + len(write.data) > write.before:  # The torn write has not grown the file.
            del torn[max(0, write.before - number * unit) :]
        choices[number] = [bytes(torn)]
        yield choices


# --- names ------------------------------------------------------------------------------------


@dataclass(slots=True)
class DirState:
    """Holds the durable entries of one directory, and the pending changes to them."""

    entries: dict[str, int]
    pending: list[EntryOp] = field(default_factory=list)

    def force(self, parent: int, model: Model) -> None:
        """Make everything durable that is pending."""
        for op in self.pending:
            for step in entry_steps(op, parent, model):
                apply_entry(step, parent, self.entries)
        self.pending = []

    def lose(self, names: frozenset[str]) -> None:
        """Discard the pending changes to these names, as a failed sync does."""
        self.pending = [op for op in self.pending if not names_of(op) & names]


def names_of(op: EntryOp) -> frozenset[str]:
    """Return the names that an op adds or removes."""
    return frozenset((op.name, op.to_name)) if isinstance(op, Rename) else frozenset((op.name,))


def apply_entry(op: EntryOp, parent: int, entries: dict[str, int]) -> None:
    """Do one directory op, or that part of it which falls into `parent`."""
    if isinstance(op, EntryAdd):
        entries[op.name] = op.inode
    elif isinstance(op, EntryDrop):
        if entries.get(op.name) == op.inode:
            del entries[op.name]
    else:
        if op.parent == parent and entries.get(op.name) == op.inode:
            del entries[op.name]
        if op.parent == parent and op.exchanges and op.replaced is not None:
            entries[op.name] = op.replaced
        if op.to_parent == parent:
            entries[op.to_name] = op.inode


def entry_steps(op: EntryOp, parent: int, model: Model) -> list[EntryOp]:
    """Split an op into the steps that a crash may keep or lose separately in one directory."""
    if not isinstance(op, Rename) or op.exchanges:
        return [op]
    if op.parent == op.to_parent and model.atomic_rename:
        return [op]
    if op.parent != op.to_parent and not model.split_cross_rename:
        return [op]
    steps: list[EntryOp] = []
    if op.to_parent == parent:
        if op.replaced is not None:
            steps.append(EntryDrop(op.index, op.call, parent, op.to_name, op.replaced))
        steps.append(EntryAdd(op.index, op.call, parent, op.to_name, op.inode))
    if op.parent == parent:
        steps.append(EntryDrop(op.index, op.call, parent, op.name, op.inode))
    return steps


def free_bindings(state: DirState, parent: int, model: Model) -> tuple[list[dict[str, int]], int]:
    """Return the entries that each subset of the pending ops leaves, and the number of subsets."""
    outcomes = {frozenset(state.entries.items()): dict(state.entries)}
    subsets = 1
    for op in state.pending:
        for step in entry_steps(op, parent, model):
            subsets *= 2
            for entries in list(outcomes.values()):
                after = dict(entries)
                apply_entry(step, parent, after)
                outcomes.setdefault(frozenset(after.items()), after)
    return list(outcomes.values()), subsets
