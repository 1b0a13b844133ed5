"""Crash states, which are the files on a disk after a crash, in a canonical form.

A crash state consists of names, types, bytes, and the names that share an inode. States with the
same content are equal and have the same digest, whatever history led to them. A state can be
mounted as a new simulated disk, or written to a real directory.

`hidden` holds the bytes beyond the end of a file. They are invisible, so they are not part of the
state's identity. Mounting keeps them, because a later append may expose them if a second crash
tears it.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from lychgate_conformance.powercut.micro_ops import BLOCK_BYTES, ROOT, Node, OpKind, Recorder


@dataclass(frozen=True, slots=True)
class Symlink:
    """The content of a symbolic link."""

    target: str


@dataclass(frozen=True, slots=True)
class Directory:
    """A placeholder for the content of a directory."""


DIRECTORY = Directory()

Content = bytes | Symlink | Directory


@dataclass(frozen=True, slots=True)
class CrashState:
    """The files after a crash: sorted relative paths, and the content of each."""

    paths: tuple[str, ...]
    contents: tuple[Content, ...]
    groups: tuple[tuple[int, ...], ...] = ()
    """For each inode with several hard links, the positions of its paths."""
    hidden: Mapping[str, bytes] = field(default_factory=dict, compare=False, hash=False)
    modes: Mapping[str, int] = field(default_factory=dict, compare=False, hash=False)
    """The permissions of paths, where they are known."""
    special: tuple[str, ...] = field(default=(), compare=False, hash=False)
    """The sockets and FIFOs of a real directory, which are not among `paths`."""

    def __post_init__(self) -> None:
        assert len(self.paths) == len(self.contents), "one content per path"
        assert list(self.paths) == sorted(self.paths), "canonical order"

    def get(self, path: str) -> Content | None:
        """Return the content of a path, or None if it does not exist."""
        return self.contents[self.paths.index(path)] if path in self.paths else None

    def by_path(self) -> dict[str, Content]:
        return dict(zip(self.paths, self.contents, strict=True))

    def files(self) -> dict[str, bytes]:
        """Return the regular files by path."""
        return {
            path: content
            for path, content in zip(self.paths, self.contents, strict=True)
            if type(content) is bytes
        }

    def digest(self) -> str:
        """Return the SHA-256 of the canonical form, in hexadecimal."""
        tree = hashlib.sha256()
        for path, content in zip(self.paths, self.contents, strict=True):
            if isinstance(content, bytes):
                kind, body = "file", content
            elif isinstance(content, Symlink):
                kind, body = "link", os.fsencode(content.target)
            else:
                kind, body = "dir", b""

            # The lengths come first, so that no two states give the same stream of bytes.
            name = path.encode("utf-8", "surrogateescape")
            tree.update(f"{kind} {len(name)} {len(body)}\n".encode("ascii"))
            tree.update(name)
            tree.update(body)

        tree.update(repr(self.groups).encode("ascii"))  # These are the hard links.
        return tree.hexdigest()

    def mount(self, unit: int = BLOCK_BYTES) -> Recorder:
        """Return a simulated disk that has exactly this crash state, and nothing in its cache."""
        disk = Recorder(unit)
        inodes: dict[str, int] = {"": ROOT}
        hard_links = self._hard_links()

        # The paths are sorted, so a directory comes before everything in it.
        for path, content in self.by_path().items():
            parent, _, name = path.rpartition("/")
            if path in hard_links:
                node = disk.nodes[inodes[hard_links[path]]]
            elif type(content) is bytes:
                node = disk.new_node(OpKind.FILE, name)
                disk.fill(node, content, self.hidden.get(path, b""))
            elif isinstance(content, Symlink):
                node = disk.new_node(OpKind.LINK, name)
                node.target = content.target
            else:
                node = disk.new_node(OpKind.DIR, name)

            if path in self.modes and path not in hard_links:
                disk.set_mode(node.number, self.modes[path])
            disk.place(inodes[parent], name, node)
            inodes[path] = node.number
        return disk

    def write_to(self, directory: Path) -> None:
        """Write the crash state into a new or empty directory, without the hidden bytes."""
        try:
            os.mkdir(directory, 0o700)
        except FileExistsError:
            assert not os.listdir(directory), "only into an empty directory"

        hard_links = self._hard_links()
        for path, content in self.by_path().items():
            target = f"{directory}/{path}"
            if path in hard_links:
                os.link(f"{directory}/{hard_links[path]}", target)
            elif isinstance(content, Symlink):
                os.symlink(content.target, target)
            elif isinstance(content, Directory):
                os.mkdir(target, 0o700)
            else:
                _create_file(target, content)

            if path in self.modes and not isinstance(content, Symlink):
                # We must be able to fill a directory and to remove it again. A recorded program
                # must not be able to make us create a file that runs with our user id.
                owner_bits = 0o700 if isinstance(content, Directory) else 0
                os.chmod(target, self.modes[path] & 0o777 | owner_bits)

    def _hard_links(self) -> dict[str, str]:
        """Map each further path of a file with several hard links to its first path."""
        first_paths = {}
        for first, *others in self.groups:
            for other in others:
                first_paths[self.paths[other]] = self.paths[first]
        return first_paths


def _create_file(path: str, content: bytes) -> None:
    """Write a new file that only its owner can read."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        rest = memoryview(content)
        while rest:
            written = os.write(fd, rest)
            rest = rest[written:]
    finally:
        os.close(fd)


def crash_state_of(
    files: Mapping[str, Content], hidden: Mapping[str, bytes] | None = None
) -> CrashState:
    """Build a crash state from a mapping of paths, and add the directories above them."""
    full: dict[str, Content] = dict(files)
    for path in files:
        while path := path.rpartition("/")[0]:
            full.setdefault(path, DIRECTORY)

    paths = tuple(sorted(full))
    contents = tuple(full[path] for path in paths)
    return CrashState(paths, contents, hidden=dict(hidden or {}))


def inodes_of(disk: Recorder) -> dict[str, int]:
    """Map every path that exists at this moment to its inode."""
    inodes: dict[str, int] = {}
    todo: list[tuple[str, int]] = [("", ROOT)]
    while todo:
        prefix, number = todo.pop()
        for name, inode in disk.nodes[number].entries.items():
            inodes[prefix + name] = inode
            if disk.nodes[inode].kind is OpKind.DIR:
                todo.append((f"{prefix}{name}/", inode))
    return inodes


def cached_state(disk: Recorder) -> CrashState:
    """Return what every process sees now, which is the state of a crash that loses nothing."""
    inodes = inodes_of(disk)
    paths = tuple(sorted(inodes))
    contents = tuple(content_of(disk.nodes[inodes[path]]) for path in paths)
    return CrashState(paths, contents, groups_of(inodes[path] for path in paths))


def groups_of(inodes: Iterable[object]) -> tuple[tuple[int, ...], ...]:
    """Return the groups of positions that hold the same inode."""
    positions: dict[object, list[int]] = {}
    for position, inode in enumerate(inodes):
        positions.setdefault(inode, []).append(position)
    return tuple(tuple(group) for group in positions.values() if len(group) > 1)


def content_of(node: Node) -> Content:
    if node.kind is OpKind.FILE:
        return bytes(node.data)
    return Symlink(node.target) if node.kind is OpKind.LINK else DIRECTORY
