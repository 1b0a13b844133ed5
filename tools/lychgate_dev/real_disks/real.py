"""Litmus programs in a mounted directory, with forced write-back between their steps.

A crash leaves whatever the kernel happened to write back. Each program therefore runs in several
variants, which push different things to the disk after each step. A variant is not part of the
program, because the kernel may do the same by itself at any time, and a model must allow that.

    plain         does nothing
    other-fsync   appends a byte to an unrelated file and fsyncs it, which commits the journal
    write-back    calls sync_file_range on every open file, which writes data without metadata
    commit        commits the transaction of btrfs, which writes metadata without data
    closing       closes every descriptor
    mixed-N       makes a seeded choice among these, or writes back only some of the files
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from pathlib import Path

from lychgate_conformance.powercut.state import DIRECTORY, Content, CrashState, Symlink, groups_of
from lychgate_dev.real_disks import kernel
from lychgate_dev.real_disks.filesystems import FileSystem
from lychgate_tools.litmus.on_disk import RealDirectory, on_directory

OTHER = ".other"
_NOT_OURS = {OTHER, "lost+found"}


def variants(system: FileSystem) -> list[str]:
    """Return the names of the variants that apply to a file system."""
    commit = ["commit"] if system.commits_apart else []
    return ["plain", "other-fsync", "write-back", *commit, "closing", "mixed-1", "mixed-2"]


class MountedDirectory(RealDirectory):
    """The root of a file system under test, parts of which can be forced to the disk."""

    def sync_all(self) -> None:
        """Make everything on this one file system durable."""
        on_directory(self.root, kernel.sync_filesystem)

    # --- between steps ------------------------------------------------------------------------

    def other_fsync(self) -> None:
        """Force a commit of the journal, with an fsync of an unrelated file."""
        with open(self.root / OTHER, "ab", buffering=0) as file:
            file.write(b"o")  # A change of size always goes through the journal.
            os.fsync(file)

    def write_back(self, is_chosen: Callable[[], bool] = lambda: True) -> None:
        """Write the dirty pages of the chosen open files to the disk, without their metadata."""
        for fd in self._open.values():
            if is_chosen():
                kernel.write_back(fd)

    def commit(self) -> None:
        on_directory(self.root, kernel.btrfs_commit)


def between(variant: str, system: FileSystem, seed: str) -> Callable[[MountedDirectory], None]:
    """Return the function that forces a variant's kind of write-back after each step."""
    actions: dict[str, Callable[[MountedDirectory], None]] = {
        "plain": lambda directory: None,
        "other-fsync": MountedDirectory.other_fsync,
        "write-back": MountedDirectory.write_back,
        "closing": MountedDirectory.close,
    }
    if system.commits_apart:
        actions["commit"] = MountedDirectory.commit
    if variant in actions:
        return actions[variant]

    # The remaining variants, "mixed-1" and "mixed-2", choose anew after each step.
    rng = random.Random(f"{seed} {variant}")

    def write_back_some_files(directory: MountedDirectory) -> None:
        directory.write_back(lambda: rng.random() < 0.5)

    def take_random_action(directory: MountedDirectory) -> None:
        action = rng.choice([*actions.values(), write_back_some_files])
        action(directory)

    return take_random_action


def set_up(directory: MountedDirectory, start: CrashState) -> None:
    """Put a program's first files and the unrelated file on a new file system, durably."""
    for name in _NOT_OURS & set(os.listdir(directory.root)):
        os.rmdir(directory.root / name)  # This removes lost+found.
    start.write_to(directory.root)
    directory.other_fsync()
    directory.sync_all()


def read(root: Path) -> CrashState:
    """Return all files below `root`. Raise OSError if the file system cannot read them."""
    contents: dict[str, Content] = {}
    inodes: dict[str, int] = {}
    todo = [""]  # These directories are still to be read, and "" is the root.
    while todo:
        prefix = todo.pop()
        with os.scandir(root / prefix) as entries:
            for entry in entries:
                path = prefix + entry.name
                if path in _NOT_OURS:
                    continue
                contents[path] = _content(entry)
                inodes[path] = entry.inode()
                if entry.is_dir(follow_symlinks=False):
                    todo.append(f"{path}/")

    paths = tuple(sorted(contents))
    hard_links = groups_of(inodes[path] for path in paths)
    return CrashState(paths, tuple(contents[path] for path in paths), hard_links)


def _content(entry: os.DirEntry[str]) -> Content:
    if entry.is_symlink():
        return Symlink(os.readlink(entry.path))
    return DIRECTORY if entry.is_dir() else Path(entry.path).read_bytes()
