"""The tested file systems: how each is created and mounted, and which model describes it."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from dataclasses import dataclass

MIB = 1 << 20
SYSTEM_PATH = os.pathsep.join((os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"))
"""The search path for mkfs. The PATH of a daemon lacks sbin."""


@dataclass(frozen=True, slots=True)
class FileSystem:
    """A file system and its options. The sizes are the smallest that mkfs accepts."""

    name: str
    """The file-system model of this name, and `portable`, must allow every state that is found."""
    size: int
    mkfs: tuple[str, ...]
    package: str
    options: str = ""
    commits_apart: bool = False
    """Whether it takes a special call to commit metadata without the data, as on btrfs."""


_EXT4 = (
    "mkfs.ext4",
    "-q",
    "-F",
    "-b",
    "4096",
    "-J",
    "size=4",
    "-E",
    "nodiscard,lazy_itable_init=0,lazy_journal_init=0",
)

FILE_SYSTEMS: dict[str, FileSystem] = {
    system.name: system
    for system in (
        FileSystem("ext4", 16 * MIB, _EXT4, "e2fsprogs"),
        FileSystem("xfs", 304 * MIB, ("mkfs.xfs", "-q", "-f", "-K"), "xfsprogs"),
        FileSystem(
            "btrfs",
            112 * MIB,
            ("mkfs.btrfs", "-q", "-f", "-K", "-m", "single", "-d", "single"),
            "btrfs-progs",
            commits_apart=True,
        ),
    )
}


def mkfs_of(system: FileSystem) -> str | None:
    """Return the path of the file system's mkfs, or None if that is not installed."""
    return shutil.which(system.mkfs[0], path=SYSTEM_PATH)


def run_mkfs(system: FileSystem, *arguments: str) -> subprocess.CompletedProcess[str]:
    mkfs = mkfs_of(system)
    assert mkfs is not None, "asked only where it is installed"
    return subprocess.run([mkfs, *arguments], input="", capture_output=True, errors="replace")


def mkfs_version(system: FileSystem) -> str:
    """Return the name of the package that provides mkfs, and its version."""
    process = run_mkfs(system, "-V")
    first = (process.stdout + process.stderr).strip().partition("\n")[0]
    version = re.search(r"v?\d+\.\d[\w.]*", first)
    return f"{system.package} {version[0] if version else '?'}"
