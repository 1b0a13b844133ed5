"""Test how the core and the operator's tools read checksummed lines (D11, D16, D28, F3)."""

from __future__ import annotations

import tracemalloc
from io import BytesIO
from pathlib import Path
from unittest import mock

from hypothesis import given
from hypothesis import strategies as st

from lychgate.disk.os_fs import OsFs
from lychgate_core import lines
from lychgate_core.fs import Fs, OpenMode
from lychgate_core.lines import body_of, complete_lines, end_of_last_line, is_valid, seal
from lychgate_tools.operate import lines as located

BODIES = st.binary(max_size=40).map(lambda body: body.replace(b"\n", b" "))
PIECES = BODIES.map(seal) | st.binary(max_size=30) | st.sampled_from([b"\n", bytes(50)])
FILES = st.lists(PIECES, max_size=8).map(b"".join)


def file_with(data: bytes, most: int) -> Fs:
    """Return a port with one file that contains `data`. A read returns at most `most` bytes."""
    return mock.Mock(read=lambda fd, offset, size: data[offset : offset + min(size, most)])


def valid_lines(data: bytes) -> list[bytes]:
    return [line for line in BytesIO(data) if line.endswith(b"\n") and is_valid(line)]


@given(FILES, st.integers(1, 100), st.integers(1, 100))
def test_neither_chunks_nor_short_reads_change_the_lines(data: bytes, size: int, most: int) -> None:
    with mock.patch.object(lines, "CHUNK_BYTES", size):
        found = [it for some in complete_lines(file_with(data, most), 0, len(data)) for it in some]
    assert len(found) == data.count(b"\n")
    assert list(filter(is_valid, found)) == valid_lines(data)


@given(FILES, st.integers(1, 100), st.integers(1, 100))
def test_a_short_read_is_never_mistaken_for_a_torn_tail(data: bytes, size: int, most: int) -> None:
    with mock.patch.object(lines, "TAIL_BYTES", size):
        assert end_of_last_line(file_with(data, most), 0, len(data)) == data.rfind(b"\n") + 1


@given(FILES, st.integers(9, 100))
def test_the_tools_find_the_same_lines_and_their_places(data: bytes, size: int) -> None:
    with mock.patch.object(located, "CHUNK_BYTES", size):
        found = list(located.lines_of(BytesIO(data)))
    texts = [data[line.offset : line.offset + line.length] for line in found]
    assert texts == BytesIO(data).readlines()
    assert [line.is_torn for line in found] == [not text.endswith(b"\n") for text in texts]
    assert [seal(line.body) for line in found if line.body is not None] == valid_lines(data)


@given(BODIES)
def test_a_sealed_body_comes_back(body: bytes) -> None:
    assert is_valid(seal(body)) and body_of(seal(body)) == body


@given(BODIES, st.data())
def test_any_change_of_one_byte_is_noticed(body: bytes, data: st.DataObject) -> None:
    line = bytearray(seal(body))
    line[data.draw(st.integers(0, len(line) - 2))] ^= data.draw(st.integers(1, 255))
    assert not is_valid(bytes(line))


def test_200_megabytes_of_zeros_need_little_memory(tmp_path: Path) -> None:
    with open(tmp_path / "file", "wb") as file:
        file.seek(200_000_000)
        file.write(b"\n" + seal(b"after"))
    fs = OsFs()
    fd = fs.open(str(tmp_path / "file"), OpenMode.READ)
    tracemalloc.start()
    try:
        found = [line for some in complete_lines(fs, fd, fs.status(fd).size) for line in some]
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        fs.close(fd)
    assert [is_valid(line) for line in found] == [False, True] and peak < 10 * lines.CHUNK_BYTES
