"""Test how a log of block writes is turned into disk images after a crash, without a disk (F1)."""

from __future__ import annotations

import math
from itertools import combinations
from unittest.mock import Mock

import pytest

from lychgate_dev.real_disks.blocklog import (
    BLOCK_BYTES,
    Entry,
    Flush,
    Mark,
    Window,
    Write,
    WriteBounds,
    durable_blocks,
    overlay,
    pieces,
    rounds,
    windows,
)
from lychgate_dev.real_disks.explore import Exploration
from lychgate_dev.real_disks.fuse import BlockServer

pytestmark = [pytest.mark.slow, pytest.mark.weekly]


def block(number: int, letter: str) -> Write:
    return Write(number * BLOCK_BYTES, letter.encode() * BLOCK_BYTES)


def window(count: int, blocks_each: int = 1) -> Window:
    writes = tuple(
        Write(place * 100 * BLOCK_BYTES, b"b" * BLOCK_BYTES * blocks_each) for place in range(count)
    )
    return Window(0, writes, (0,) * (count + 1), 0)


def zeros(number: int) -> bytes:
    return bytes(BLOCK_BYTES)


LOG: list[Entry] = [
    block(0, "a"),
    Flush(),
    block(1, "a"),
    Mark(0),
    block(2, "b"),
    Mark(1),
    block(3, "c"),
    Flush(),
    Mark(2),
    block(4, "d"),
]


def test_windows_end_at_flushes_and_begin_at_the_first_mark() -> None:
    """A write is durable only if a flush follows it, even if it was made before the program began.

    See requirement F1.
    """
    first, second = windows(LOG)
    assert (first.durable, [w.offset // BLOCK_BYTES for w in first.writes]) == (1, [1, 2, 3])
    assert (second.durable, [w.offset // BLOCK_BYTES for w in second.writes]) == (4, [4])
    assert (first.done, first.last) == ((0, 0, 0, 1), 1)
    assert (second.done, second.last) == ((1, 2), 2)


def test_an_image_belongs_to_every_moment_from_its_newest_write_to_the_flush() -> None:
    """A step that returned without a flush makes its promise about all of these images (F1)."""
    first, second = windows(LOG)
    of_first = [list(pieces(write, place)) for place, write in enumerate(first.writes)]
    assert list(first.moments([])) == [0, 1]
    assert list(first.moments(of_first[1])) == [0, 1]
    assert list(first.moments(of_first[2])) == [1]
    assert list(second.moments([])) == [1, 2]
    assert list(second.moments(list(pieces(second.writes[0])))) == [2]


def test_a_small_window_is_tried_completely() -> None:
    """Every subset of the writes is tried (F1)."""
    for count in range(WriteBounds().exhaustive_max + 1):
        tried = {kept for of_one in rounds(window(count), WriteBounds()) for kept in of_one}
        wanted = {
            tuple(piece for place in some for piece in pieces(window(count).writes[place], place))
            for size in range(count + 1)
            for some in combinations(range(count), size)
        }
        assert tried == wanted


def test_a_large_window_is_bounded_and_the_bound_is_seeded() -> None:
    """The sample has all prefixes, each write alone and left out, and seeded random subsets.

    See requirement F1.
    """
    large = window(20)
    tried = [[{p.write for p in kept} for kept in it] for it in rounds(large, WriteBounds(seed=3))]
    assert tried == [
        [{p.write for p in kept} for kept in it] for it in rounds(large, WriteBounds(seed=3))
    ]
    flat = [kept for one in tried for kept in one]
    every = set(range(20))
    assert all(set(range(end)) in flat for end in range(21))
    assert all(every - {one} in flat and {one} in flat for one in every)
    assert len(flat) < 150
    other = [[{p.write for p in kept} for kept in it] for it in rounds(large, WriteBounds(seed=4))]
    assert other[:3] == tried[:3] and other[3] != tried[3]


def test_long_writes_are_cut_between_blocks() -> None:
    """A device writes each block atomically, but not each request (F1)."""
    *_, cuts = rounds(window(2, blocks_each=3), WriteBounds())
    assert any({p.write for p in kept} == {0} and len(kept) == 2 for kept in cuts)
    assert all(len(piece.data) == BLOCK_BYTES for kept in cuts for piece in kept)


def test_pieces_and_overlays_keep_what_is_beside_a_short_write() -> None:
    """A write of single sectors leaves the rest of its block unchanged (F1)."""
    write = Write(BLOCK_BYTES - 512, b"x" * 1024)
    parts = list(pieces(write, 5))
    assert [(p.write, p.block, p.start, len(p.data)) for p in parts] == [
        (5, 0, BLOCK_BYTES - 512, 512),
        (5, 1, 0, 512),
    ]
    found = overlay(parts[1:], {1: b"u" * BLOCK_BYTES}, zeros)
    assert found == {1: b"x" * 512 + b"u" * (BLOCK_BYTES - 512)}
    assert overlay(parts[:1], {}, zeros) == {0: bytes(BLOCK_BYTES - 512) + b"x" * 512}


def test_durable_blocks_grow_at_flushes() -> None:
    """Of two writes to the same block, the later one wins (F1)."""
    log: list[Entry] = [block(0, "a"), Flush(), block(0, "b"), block(1, "c"), Flush()]
    found = dict(durable_blocks(log, zeros))
    assert {count: {n: b[:1] for n, b in blocks.items()} for count, blocks in found.items()} == {
        1: {0: b"a"},
        3: {0: b"b", 1: b"c"},
    }


def test_every_image_has_what_was_flushed_before_the_program() -> None:
    server = BlockServer(8 * BLOCK_BYTES)

    def mount(blocks: dict[int, bytes]) -> str:
        server.load(blocks)
        return (server.read(0, 1) + server.read(BLOCK_BYTES, 1)).decode()

    disk = Mock(state=mount)
    disk.device.ask = lambda method, *arguments: method(server, *arguments)
    exploration = Exploration(disk, [block(0, "a"), Flush(), Mark(0), block(1, "b")], WriteBounds())
    exploration.go(math.inf)
    assert {seen.files for seen in exploration.stop("", "").states} == {"ab", "az"}
