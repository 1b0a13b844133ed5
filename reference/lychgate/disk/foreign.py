"""Recognises files that have names like ours, and that another program or version has written.

Rage uses our directory, our prefix and our checksums, with other contents. It also adopts every
file whose name begins like a log. So we reject a directory of Rage, and that of a delivery queue.
Other foreign files harm nobody, and are only reported. Nothing in this file writes or locks.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress

from lychgate.disk.format import WalAdd, parse_wal, record_id
from lychgate.errors import ConfigError
from lychgate_core.fs import Fs, OpenMode, closing
from lychgate_core.lines import TAIL_BYTES, body_of, chunks, complete_lines, is_valid
from lychgate_core.lock import FLAG_BYTES

RAGE_LOG = r"0-[0-9]{8}-[0-9]+-[0-9a-z]{1,7}"
"""What follows the prefix in the name of a log of Rage. Its random part is shorter than ours."""

TASK_FILE = r"(.*)(?:dead_tasks(?:\.lock|-[0-9]+)|[0-9]-[0-9]{8}-[0-9]+-[0-9a-z]+)"
"""Matches the name of a file of any task store, ours or not. The group is its prefix."""

OTHER_VERSION = r"(?:[0-9]*[1-9]-[0-9]{8}-[0-9]+-[0-9a-z]+|dead_tasks-[1-9][0-9]*)"
"""What follows the prefix in other versions. `10-…` may be ours, with a longer prefix."""

DELIVERY_FILE = r"queue\.format|queue\.manifest|(?:generation-[0-9]+-)?segment-[0-9]+\.log"

_RUBY_OBJECT = b'"\\x04\\b'  # A task of Rage begins with this, which is not valid in JSON.
_TORN_LINE = re.compile(rb"[0-9a-f]{0,8}|[0-9a-f]{8}:[^\n]*")


def check_names(fs: Fs, directory: str, prefix: str) -> list[str]:
    """Return the paths of the files of other versions. Raise ConfigError for a foreign store."""
    names = fs.list_dir(directory)
    for name in names:
        if re.fullmatch(DELIVERY_FILE, name):
            raise ConfigError(
                f"{directory} belongs to a delivery queue, because it contains {name}. Nothing was "
                "changed. Give the task store a directory of its own"
            )
        if re.fullmatch(re.escape(prefix) + RAGE_LOG, name):
            raise ConfigError(
                f"{directory}/{name} is a log of Rage, whose tasks lychgate cannot read. Nothing "
                "was changed. Use another path or prefix, or let Rage finish and then move its "
                "files away"
            )

    other_version = re.compile(re.escape(prefix) + OTHER_VERSION)
    return [f"{directory}/{name}" for name in names if other_version.fullmatch(name)]


def not_understood(path: str) -> str:
    """Return the message about a foreign file that does not stop the store."""
    return (
        f"this version of lychgate does not understand {path!r}, and leaves it alone. Let the "
        "program or version that wrote it finish its tasks, or read it with `lychgate inspect` "
        "and move it away"
    )


def is_task_of_rage(record: object) -> bool:
    return isinstance(record, WalAdd) and record.payload.startswith(_RUBY_OBJECT)


def is_foreign_log(fs: Fs, fd: int) -> bool:
    """Return True if a log contains something, and no line of it is ours.

    A power cut can leave stale bytes that look the same. Keeping those costs only a message.
    """
    for line in _valid_lines(fs, fd):
        record = parse_wal(body_of(line))
        if record is not None:
            return is_task_of_rage(record)  # Rage's lines differ from ours only in the payload.
    return not _is_blank_or_torn(fs, fd)


def check_dead_file(fs: Fs, live_path: str, lock_path: str) -> None:
    """Raise ConfigError if the dead-letter file is foreign, and FileNotFoundError if it is missing.

    We create the lock file first. So if that is missing, no crash of ours explains unreadable data.
    """
    with closing(fs, fs.open(live_path, OpenMode.READ)) as fd:
        is_foreign = False
        for body in map(body_of, _valid_lines(fs, fd)):
            if record_id(body) is not None:
                return  # One dead task of ours proves that the file is ours.
            # A power cut may leave stale lines of our own log here, which are not foreign.
            if parse_wal(body) is None:
                is_foreign = True

        if not is_foreign and _flag(fs, lock_path) is None:  # There is no lock file.
            is_foreign = not _is_blank_or_torn(fs, fd)

        if is_foreign:
            raise ConfigError(
                f"{live_path} contains no dead task that lychgate understands, so Rage or another "
                "program has written it. Nothing was changed. Use another path or prefix, or move "
                "the file away"
            )


def had_dead_file(fs: Fs, lock_path: str) -> bool:
    """Return True if the flag, of any boot, proves that a dead-letter file has been durable."""
    return (_flag(fs, lock_path) or b"").startswith(b"clean ")


def deleted(live_path: str) -> str:
    """Return the message about a dead-letter file that has disappeared."""
    return (
        f"somebody has deleted {live_path!r} with its dead tasks. Restore it from a copy, and keep "
        "clean-up jobs out of the directory. The next dead task begins a new file"
    )


def _flag(fs: Fs, lock_path: str) -> bytes | None:
    """Return the clean or dirty flag in the lock file, or None if that file is missing."""
    with suppress(FileNotFoundError), closing(fs, fs.open(lock_path, OpenMode.READ)) as fd:
        return fs.read(fd, 0, FLAG_BYTES)
    return None


def _valid_lines(fs: Fs, fd: int) -> Iterator[bytes]:
    """Yield the valid lines. The first usually decides, so the start is read on its own."""
    size = fs.status(fd).size
    for end in (min(size, TAIL_BYTES), size):
        for lines in complete_lines(fs, fd, end):
            yield from filter(is_valid, lines)


def _is_blank_or_torn(fs: Fs, fd: int) -> bool:
    """Return True if a file holds only NULs and the beginning of one line, or nothing."""
    start = b""
    for chunk in chunks(fs, fd, fs.status(fd).size):
        if b"\n" in chunk:
            return False
        if not start:  # The first chunk that has data shows whether it begins like a checksum.
            start = chunk.strip(b"\0")
    return _TORN_LINE.fullmatch(start) is not None
