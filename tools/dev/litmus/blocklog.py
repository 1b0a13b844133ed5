"""Builds the crash states that a log of block writes and flushes allows.

    write write flush write write write flush write
    \\___ window ___/   \\_____ window ______/

A flush makes every earlier write durable. The writes between two flushes form a window, and a crash
keeps any subset of them, so a later write may survive without an earlier one. A device writes each
block of 4096 bytes atomically, but a longer write may be torn between its blocks.

A window also knows how many steps of the program had returned when each of its writes was made. A
crash at any moment from write n to the end of the window can leave an image whose last write is n.
The files in that image must therefore be allowed at all of these moments.

If a window has more writes than `WriteBounds` allows, only these subsets are tried: every prefix,
all writes but one or two, only one or two writes, and a seeded sample. Long writes are then torn.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations

BLOCK_BYTES = 4096

Blocks = dict[int, bytes]
"""Maps the number of a block to its content."""


@dataclass(frozen=True, slots=True)
class Write:
    """Holds bytes that were written to the device."""

    offset: int
    data: bytes


@dataclass(frozen=True, slots=True)
class Flush:
    """Says that the device has completed a flush."""


@dataclass(frozen=True, slots=True)
class Mark:
    """Says that `done` steps of the program have returned."""

    done: int


Entry = Write | Flush | Mark


@dataclass(frozen=True, slots=True)
class Piece:
    """Holds the part of a write that falls into one block."""

    write: int
    """This is the write's place in its window."""
    block: int
    start: int
    data: bytes


@dataclass(frozen=True, slots=True)
class Window:
    """Holds the writes between two flushes."""

    durable: int
    """This is the number of writes in the log before this window."""
    writes: tuple[Write, ...]
    done: tuple[int, ...]
    """This is the number of steps that had returned at the start of the window, and at
    each write.
    """
    last: int
    """This is the number of steps that had returned at the end of the window."""

    def moments(self, kept: Sequence[Piece]) -> range:
        """Return the numbers of steps after which a crash can leave an image with these pieces."""
        newest = max((piece.write for piece in kept), default=-1)
        return range(self.done[newest + 1], self.last + 1)


@dataclass(frozen=True, slots=True)
class WriteBounds:
    """Limits the subsets of a window that are tried."""

    exhaustive_max: int = 6
    """If a window has at most this many writes, every subset is tried."""
    sample: int = 12
    """A larger window gets this many random subsets. It also sets the number of torn writes."""
    seed: int = 1


def pieces(write: Write, place: int = 0) -> Iterator[Piece]:
    """Split a write into its blocks."""
    position = 0
    while position < len(write.data):
        block, start = divmod(write.offset + position, BLOCK_BYTES)
        length = min(BLOCK_BYTES - start, len(write.data) - position)
        yield Piece(place, block, start, write.data[position : position + length])
        position += length


def windows(log: Iterable[Entry]) -> list[Window]:
    """Return the windows from the first `Mark` on, including the one that contains it."""
    found: list[Window] = []
    durable, done, marked = 0, 0, False
    writes: list[Write] = []
    moments = [0]
    for entry in [*log, Flush()]:
        if isinstance(entry, Write):
            writes.append(entry)
            moments.append(done)
        elif isinstance(entry, Mark):
            assert entry.done >= done, "steps return in order"
            marked, done = True, entry.done
        else:
            if marked:
                found.append(Window(durable, tuple(writes), tuple(moments), done))
            durable += len(writes)
            writes, moments = [], [done]
    return found


def rounds(window: Window, bounds: WriteBounds) -> Iterator[list[tuple[Piece, ...]]]:
    """Yield five lists of choices of what a crash keeps, with the most revealing list first."""
    count = len(window.writes)
    places = range(count)
    split = [list(pieces(write, place)) for place, write in enumerate(window.writes)]

    def keep(chosen: Iterable[int]) -> tuple[Piece, ...]:
        return tuple(piece for place in sorted(chosen) for piece in split[place])

    everything = set(places)
    yield [keep(places), keep(())]
    yield [keep(range(end)) for end in range(1, count)]
    yield [keep(some) for one in places for some in (everything - {one}, {one})]
    chance = random.Random(f"{bounds.seed} {window.durable} {count}")
    if count <= bounds.exhaustive_max:
        yield [keep(some) for size in range(2, count - 1) for some in combinations(places, size)]
    else:
        pairs = [
            keep(some) for pair in combinations(places, 2) for some in (everything - {*pair}, pair)
        ]
        pairs = chance.sample(pairs, min(len(pairs), bounds.sample))
        yield pairs + [keep(_some(places, chance)) for _ in range(bounds.sample)]
    yield _cuts([piece for parts in split for piece in parts], count, bounds, chance)


def _cuts(
    every: list[Piece], count: int, bounds: WriteBounds, chance: random.Random
) -> list[tuple[Piece, ...]]:
    """Return choices that tear long writes: prefixes and random subsets of their blocks."""
    if len(every) == count:
        return []
    ends = range(1, len(every))
    ends_tried = sorted(chance.sample(ends, min(len(ends), bounds.sample)))
    found = [tuple(every[:end]) for end in ends_tried]
    for _ in range(bounds.sample):
        found.append(tuple(every[place] for place in sorted(_some(range(len(every)), chance))))
    return found


def _some(places: Sequence[int], chance: random.Random) -> list[int]:
    bias = chance.random()
    return [place for place in places if chance.random() < bias]


def overlay(kept: Iterable[Piece], under: Blocks, beneath: Callable[[int], bytes]) -> Blocks:
    """Return `under` with the pieces written over it. `beneath` supplies the blocks it lacks."""
    found = dict(under)
    put(kept, found, beneath)
    return found


def put(kept: Iterable[Piece], blocks: Blocks, beneath: Callable[[int], bytes]) -> None:
    """Write pieces over blocks, in place."""
    for piece in kept:
        data = piece.data
        if len(data) < BLOCK_BYTES:
            block = blocks.get(piece.block) or beneath(piece.block)
            data = block[: piece.start] + data + block[piece.start + len(data) :]
        blocks[piece.block] = data


def durable_blocks(
    log: Iterable[Entry], beneath: Callable[[int], bytes]
) -> Iterator[tuple[int, Blocks]]:
    """Yield at each flush the number of writes so far, and the blocks that they leave."""
    found: Blocks = {}
    count = 0
    for entry in log:
        if isinstance(entry, Write):
            found = overlay(pieces(entry), found, beneath)
            count += 1
        elif isinstance(entry, Flush):
            yield count, found
