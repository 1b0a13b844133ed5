"""This module describes the files of the disk backend, for cases that read or damage them.

Such cases need the capability `disk_layout`. The module follows the requirements (D6, D7, D8, W1)
and imports nothing of the engine, so that it cannot share the engine's mistakes.

    {prefix}dead_tasks-0           dead tasks, one line each
    {prefix}dead_tasks-0.tmp       temporary file of a compaction
    {prefix}dead_tasks.lock        lock
    {prefix}0-{date}-{pid}-{random}    tasks, one file per process

    line = crc32 of the body as 8 hex digits, ':', body, newline
"""

from __future__ import annotations

import re
import zlib
from pathlib import Path

from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import PREFIX
from lychgate_conformance.verdict import Failed

_WAL = r"0-\d{8}-\d+-[0-9a-z]+"


def data_file(context: Context, prefix: str = PREFIX) -> Path:
    return context.path / f"{prefix}dead_tasks-0"


def temporary_file(context: Context) -> Path:
    return context.path / f"{PREFIX}dead_tasks-0.tmp"


def lock_file(context: Context) -> Path:
    return context.path / f"{PREFIX}dead_tasks.lock"


def is_wal(name: str, prefix: str = PREFIX) -> bool:
    """Tell whether a name is that of a WAL file with exactly this prefix."""
    return name.startswith(prefix) and bool(re.fullmatch(_WAL, name[len(prefix) :], re.ASCII))


def wal_files(context: Context, prefix: str = PREFIX) -> list[Path]:
    return sorted(it for it in context.path.iterdir() if is_wal(it.name, prefix))


def the_wal_file(context: Context) -> Path:
    """Return the only WAL file. Raise Failed if there are more or none."""
    files = wal_files(context)
    if len(files) != 1:
        raise Failed(f"one process has {len(files)} WAL files, expected one")
    return files[0]


def seal(body: bytes) -> bytes:
    """Return the line for a body, with its CRC and its newline."""
    return b"%08x:%b\n" % (zlib.crc32(body), body)


def body_of_line(line: bytes) -> bytes | None:
    """Return the body of a line that has no newline, or None if its CRC is wrong."""
    crc, colon, body = line.partition(b":")
    return body if colon and crc == b"%08x" % zlib.crc32(body) else None


def lines(path: Path) -> list[bytes]:
    """Return the lines of a file with their newlines. The last line may lack one."""
    return path.read_bytes().splitlines(keepends=True) if path.exists() else []


def flip(data: bytes, at: int) -> bytes:
    """Flip one bit of one byte, but never so that the byte becomes a newline."""
    changed = data[at] ^ 1
    return data[:at] + bytes([changed if changed != 10 else data[at] ^ 2]) + data[at + 1 :]
