"""Temporary directories for stores and crash states."""

from __future__ import annotations

import atexit
import os
import re
import secrets
import shutil
import stat
import tempfile
from pathlib import Path

_MEMORY = "/dev/shm"
_MEMORY_BYTES_MIN = 1 << 30


def server_tempdir() -> str:
    """Return the directory for temporary files, or /tmp if it does not suit a server.

    The whole path of a Unix socket may have only about 100 bytes, and it appears unquoted in URLs
    and in configuration files. Root runs a server as another user, who must be able to reach it.
    """
    path = Path(tempfile.gettempdir()).resolve()
    is_short_and_plain = re.fullmatch(r"[\w./-]{1,50}", str(path), re.ASCII)
    is_public = all(part.stat().st_mode & stat.S_IXOTH for part in (path, *path.parents))
    is_reachable = is_public or os.geteuid() != 0
    return str(path) if is_short_and_plain and is_reachable else "/tmp"


def memory_directory(prefix: str, fallback: str | None = None) -> Path:
    """Create a directory, in memory if there is room, because real syncs would only cost time.

    Without room, it is created in `fallback`, or else in the directory for temporary files.

    It is removed when this process exits at the latest, because an interrupt may arrive before the
    caller has taken charge of it.
    """
    has_room = os.access(_MEMORY, os.W_OK) and shutil.disk_usage(_MEMORY).free > _MEMORY_BYTES_MIN
    parent = _MEMORY if has_room else fallback or tempfile.gettempdir()
    path = Path(parent, prefix + secrets.token_hex(8))

    atexit.register(shutil.rmtree, path, ignore_errors=True)
    path.mkdir(0o700)
    return path.resolve()
