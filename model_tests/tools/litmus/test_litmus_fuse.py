"""Test the FUSE server of the block file by sending it the kernel's requests directly (F1)."""

from __future__ import annotations

import errno
import struct

import pytest

from lychgate_dev.real_disks.blocklog import BLOCK_BYTES, Flush, Mark, Write
from lychgate_dev.real_disks.fuse import OLD, BlockServer

pytestmark = [pytest.mark.slow, pytest.mark.weekly]

READ, WRITE, FSYNC, INIT, OPEN, GETATTR, FORGET, LOOKUP = 15, 16, 20, 26, 14, 3, 2, 1
SIZE = 16 * BLOCK_BYTES


def ask(server: BlockServer, number: int, body: bytes = b"") -> tuple[int, bytes]:
    """Send a request, and return the error code and the body of the reply."""
    header = struct.pack("<IIQQIIIHH", 40 + len(body), number, 77, 1, 0, 0, 0, 0, 0)
    answer = server.answer(header + body)
    assert answer is not None
    length, error, unique = struct.unpack_from("<IiQ", answer)
    assert length == len(answer) and unique == 77
    return error, answer[16:]


def at(offset: int, size: int, data: bytes = b"") -> bytes:
    return struct.pack("<QQIIQII", 1, offset, size, 0, 0, 0, 0) + data


def test_the_kernel_gets_what_it_needs_to_mount_a_file() -> None:
    """The server reports its version and a regular file, and opens that file without a cache.

    See requirement F1.
    """
    server = BlockServer(SIZE)
    error, init = ask(server, INIT, struct.pack("<IIII", 7, 45, 0, 0))
    assert error == 0 and len(init) == 64 and struct.unpack_from("<II", init) == (7, 31)
    _, older = ask(server, INIT, struct.pack("<IIII", 7, 28, 0, 0))
    assert struct.unpack_from("<II", older) == (7, 28)
    error, attributes = ask(server, GETATTR, bytes(16))
    assert error == 0 and len(attributes) == 104
    assert struct.unpack_from("<QQ", attributes, 16) == (1, SIZE)
    assert struct.unpack_from("<I", attributes, 76) == (0o100600,)
    assert ask(server, OPEN, bytes(8)) == (0, struct.pack("<QII", 1, 1, 0))


def test_an_unknown_request_is_refused_and_forget_gets_no_reply() -> None:
    """The server refuses a request of a newer kernel, and does not misread it (F1)."""
    server = BlockServer(SIZE)
    assert ask(server, LOOKUP)[0] == ask(server, 9999)[0] == -errno.ENOSYS
    header = struct.pack("<IIQQIIIHH", 48, FORGET, 1, 1, 0, 0, 0, 0, 0)
    assert server.answer(header + bytes(8)) is None


def test_an_unwritten_disk_has_stale_bytes_and_sectors_are_independent() -> None:
    """Unwritten blocks contain stale bytes, and a short write leaves its neighbours unchanged.

    See requirement F1.
    """
    server = BlockServer(SIZE)
    assert ask(server, READ, at(100, 8)) == (0, OLD[:8])
    assert ask(server, WRITE, at(BLOCK_BYTES - 2, 4, b"abcd")) == (0, struct.pack("<II", 4, 0))
    assert ask(server, READ, at(BLOCK_BYTES - 3, 6)) == (0, b"zabcdz")
    assert ask(server, READ, at(SIZE - 4, 100)) == (0, b"zzzz")


def test_the_log_has_writes_flushes_and_marks_in_order() -> None:
    """The log contains only the requests that arrived during a recording (F1)."""
    server = BlockServer(SIZE)
    ask(server, WRITE, at(0, 1, b"x"))
    server.record()
    ask(server, WRITE, at(5, 1, b"y"))
    server.mark(0)
    ask(server, FSYNC, bytes(16))
    assert server.end_log() == [Write(5, b"y"), Mark(0), Flush()]
    ask(server, FSYNC, bytes(16))
    server.record()
    assert server.end_log() == []


def test_states_are_kept_and_put_back() -> None:
    """`use` discards later writes, `load` puts blocks on top, and `under` puts blocks beneath.

    See requirement F1.
    """
    server = BlockServer(SIZE)
    one, two = b"1" * BLOCK_BYTES, b"2" * BLOCK_BYTES
    ask(server, WRITE, at(0, BLOCK_BYTES, one))
    server.keep("start")
    ask(server, WRITE, at(0, BLOCK_BYTES, two))
    server.use("start")
    assert server.read(0, 1) == b"1" and server.block(0) == one
    server.under({3: two}, frozenset())
    server.load({0: two})
    assert (server.read(0, 1), server.read(3 * BLOCK_BYTES, 1)) == (b"2", b"2")
    server.load({})
    assert server.read(0, 1) == b"1"
    server.use("start")
    assert server.read(3 * BLOCK_BYTES, 1) == b"z"


def test_reads_of_watched_blocks_are_noticed_unless_they_were_written_over_first() -> None:
    """What a mounted image shows depends only on the blocks that were read (F1)."""
    server = BlockServer(SIZE)
    server.under({}, frozenset({1, 2, 3, 4}))
    server.load({1: OLD})
    server.read(0, 2 * BLOCK_BYTES)
    server.write(2 * BLOCK_BYTES, OLD)
    server.read(2 * BLOCK_BYTES, 1)
    server.write(3 * BLOCK_BYTES, b"short")  # The rest of the block still comes from the image.
    server.read(3 * BLOCK_BYTES, BLOCK_BYTES)
    assert server.reads() == {1, 3}
    server.load({})
    assert server.reads() == frozenset()
