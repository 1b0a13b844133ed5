"""Temporary directories for stores and crash states."""

from __future__ import annotations

import atexit
import os
import secrets
import shutil
import tempfile
from pathlib import Path

_MEMORY = "/dev/shm"
_MEMORY_BYTES_MIN = 1 << 30


def memory_directory(prefix: str) -> Path:
    """Create a directory, in memory if there is room, because real syncs would only cost time.

    It is removed when this process exits at the latest, because an interrupt may arrive before the
    caller has taken charge of it.
    """
    has_room = os.access(_MEMORY, os.W_OK) and shutil.disk_usage(_MEMORY).free > _MEMORY_BYTES_MIN
    parent = _MEMORY if has_room else tempfile.gettempdir()
    path = Path(parent, prefix + secrets.token_hex(8))

    atexit.register(shutil.rmtree, path, ignore_errors=True)
    path.mkdir(0o700)
    return path.resolve()
