"""The crash states that a log of block writes and flushes allows.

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
"""The content of blocks, by their numbers."""


@dataclass(frozen=True, slots=True)
class Write:
    """Bytes that were written to the device."""

    offset: int
    data: bytes


@dataclass(frozen=True, slots=True)
class Flush:
    """A flush that the device has completed."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A note in the log that `done` steps of the program have returned."""

    done: int


Entry = Write | Flush | Mark


@dataclass(frozen=True, slots=True)
class Piece:
    """The part of a write that falls into one block."""

    write: int
    """The index of the write in its window."""
    block: int
    start: int
    data: bytes


@dataclass(frozen=True, slots=True)
class Window:
    """The writes between two flushes."""

    durable: int
    """The number of writes in the log before this window."""
    writes: tuple[Write, ...]
    done: tuple[int, ...]
    """The number of steps that had returned at the start of the window, and at each write."""
    last: int
    """The number of steps that had returned at the end of the window."""

    def moments(self, kept: Sequence[Piece]) -> range:
        """Return the numbers of steps after which a crash can leave an image with these pieces.

        `done[0]` counts the steps at the start of the window, and `done[N + 1]` those at write N.
        """
        newest = max((piece.write for piece in kept), default=-1)
        return range(self.done[newest + 1], self.last + 1)


@dataclass(frozen=True, slots=True)
class WriteBounds:
    """Limits on the subsets of a window that are tried."""

    exhaustive_max: int = 6
    """The number of writes in a window up to which every subset is tried."""
    sample: int = 12
    """The number of random subsets of a larger window. It also sets the number of torn writes."""
    seed: int = 1


def pieces(write: Write, place: int = 0) -> Iterator[Piece]:
    """Split a write at the boundaries of blocks. `place` is the write's index in its window."""
    position = 0
    while position < len(write.data):
        block, start = divmod(write.offset + position, BLOCK_BYTES)
        length = min(BLOCK_BYTES - start, len(write.data) - position)
        yield Piece(place, block, start, write.data[position : position + length])
        position += length


def windows(log: Iterable[Entry]) -> list[Window]:
    """Split a log of block writes at its flushes, and return one window for each part.

    A `Mark` in the log says how many steps of the program had returned. Windows that end before the
    first mark are left out, because the program had not begun.
    """
    found: list[Window] = []
    has_begun = False
    steps_done = 0
    flushed_writes = 0

    # The open window has its writes, and the value of `steps_done` at its start and at each write.
    writes: list[Write] = []
    moments = [0]

    for entry in [*log, Flush()]:  # The extra flush closes the last window.
        if isinstance(entry, Write):
            writes.append(entry)
            moments.append(steps_done)
        elif isinstance(entry, Mark):
            assert entry.done >= steps_done, "steps return in order"
            has_begun = True
            steps_done = entry.done
        else:
            if has_begun:
                found.append(Window(flushed_writes, tuple(writes), tuple(moments), steps_done))
            flushed_writes += len(writes)
            writes = []
            moments = [steps_done]
    return found


def rounds(window: Window, bounds: WriteBounds) -> Iterator[list[tuple[Piece, ...]]]:
    """Yield the subsets of a window's writes that a crash may keep, in five rounds.

    The most revealing round comes first: all or nothing, then prefixes, single writes kept or
    lost, other subsets, and torn writes.
    """
    count = len(window.writes)
    indexes = range(count)
    split = [list(pieces(write, index)) for index, write in enumerate(window.writes)]

    def keep(chosen: Iterable[int]) -> tuple[Piece, ...]:
        return tuple(piece for index in sorted(chosen) for piece in split[index])

    def lost_and_kept(size: int) -> list[tuple[Piece, ...]]:
        """Return two choices for each set of `size` writes: lose only them, and keep only them."""
        choices = []
        for chosen in combinations(indexes, size):
            choices.append(keep(set(indexes) - set(chosen)))
            choices.append(keep(chosen))
        return choices

    yield [keep(indexes), keep(())]
    yield [keep(range(end)) for end in range(1, count)]
    yield lost_and_kept(1)

    # The number of subsets doubles with each write, so a large window gets only a sample.
    rng = random.Random(f"{bounds.seed} {window.durable} {count}")
    others = []
    if count <= bounds.exhaustive_max:
        for size in range(2, count - 1):
            others += [keep(subset) for subset in combinations(indexes, size)]
    else:
        pairs = lost_and_kept(2)
        others += rng.sample(pairs, min(len(pairs), bounds.sample))
        others += [keep(_random_subset(indexes, rng)) for _ in range(bounds.sample)]
    yield others

    yield _torn_writes(list(keep(indexes)), count, bounds, rng)


def _torn_writes(
    all_pieces: list[Piece], write_count: int, bounds: WriteBounds, rng: random.Random
) -> list[tuple[Piece, ...]]:
    """Return choices that tear long writes: prefixes and random subsets of their blocks."""
    if len(all_pieces) == write_count:
        return []  # Each write lies within one block, and a block is written atomically.

    ends = range(1, len(all_pieces))
    ends_tried = sorted(rng.sample(ends, min(len(ends), bounds.sample)))
    choices = [tuple(all_pieces[:end]) for end in ends_tried]

    for _ in range(bounds.sample):
        kept = _random_subset(range(len(all_pieces)), rng)
        choices.append(tuple(all_pieces[index] for index in kept))
    return choices


def _random_subset(indexes: Sequence[int], rng: random.Random) -> list[int]:
    """Return some of the indexes, in order. Every size of subset is equally likely."""
    bias = rng.random()
    return [index for index in indexes if rng.random() < bias]


def overlay(kept: Iterable[Piece], under: Blocks, beneath: Callable[[int], bytes]) -> Blocks:
    """Return `under` with the pieces written over it. `beneath` supplies the blocks it lacks."""
    blocks = dict(under)
    put(kept, blocks, beneath)
    return blocks


def put(kept: Iterable[Piece], blocks: Blocks, beneath: Callable[[int], bytes]) -> None:
    """Write pieces over blocks, in place. `beneath` supplies a block that `blocks` lacks."""
    for piece in kept:
        data = piece.data
        if len(data) < BLOCK_BYTES:  # The rest of the block keeps its content.
            block = blocks.get(piece.block) or beneath(piece.block)
            data = block[: piece.start] + data + block[piece.start + len(data) :]
        blocks[piece.block] = data


def durable_blocks(
    log: Iterable[Entry], beneath: Callable[[int], bytes]
) -> Iterator[tuple[int, Blocks]]:
    """Yield at each flush the number of writes so far, and the blocks that they leave.

    `beneath` returns a block as it was before the log began.
    """
    blocks: Blocks = {}
    count = 0
    for entry in log:
        if isinstance(entry, Write):
            blocks = overlay(pieces(entry), blocks, beneath)
            count += 1
        elif isinstance(entry, Flush):
            yield count, blocks
