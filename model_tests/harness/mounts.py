"""A file system in memory, for tests that need a real mount with options of their own."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def mounted_tmpfs(place: Path, options: str) -> Iterator[None]:
    """Mount a tmpfs on a directory for the block, or skip the test if that is not allowed."""
    command = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(place)]
    mount = subprocess.run(command, capture_output=True, text=True)
    if mount.returncode:
        problem = mount.stderr.replace(f"{place}: ", "")  # Equal reasons share a line in ./test.
        pytest.skip(f"needs the right to mount a small file system: {problem}")

    try:
        yield
    finally:
        subprocess.run(["umount", str(place)], check=True)
