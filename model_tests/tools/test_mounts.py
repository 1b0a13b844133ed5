"""Measurements name the file system on which they were made."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from dev.mounts import Mount, mount_of, parse_mountinfo

pytestmark = pytest.mark.slow


def test_mountinfo() -> None:
    """The parser handles both lists of options, escaped spaces, optional fields and other lines."""
    lines = [
        "36 35 98:0 /mnt1 /a\\040b rw,noatime master:1 - ext3 /dev/root rw,errors=continue\n",
        "37 35 0:5 / /c rw - tmpfs tmpfs rw\n",
        "nonsense\n",
    ]
    first, second = parse_mountinfo(lines)
    assert first == Mount("/a b", "ext3", "/dev/root", "rw,noatime,errors=continue", "98:0")
    assert (second.point, second.kind) == ("/c", "tmpfs")


@pytest.mark.skipif(not os.path.exists("/proc/self/mountinfo"), reason="only Linux has this file")
def test_mount_of_this_directory(tmp_path: Path) -> None:
    """The mount that is found contains the directory."""
    mount = mount_of(str(tmp_path))
    assert mount is not None and str(tmp_path.resolve()).startswith(mount.point)
