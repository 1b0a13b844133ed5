"""The files outside the recorded directory, which the program may copy or move in.

What the program has written there is known from its calls. Any other file is read from the real
disk after the run. That is right only if nobody has changed the file since. `OutsideFiles.finish`
and the comparison at the end of a recording check this.
"""

from __future__ import annotations

import os
import stat
from dataclasses import dataclass

from lychgate_conformance.linux.strace import RecordingError
from lychgate_conformance.powercut.micro_ops import (
    DataOp,
    EntryOp,
    Node,
    OpKind,
    Recorder,
    Scope,
    entry_of,
)
from lychgate_conformance.powercut.state import inodes_of
from lychgate_conformance.recorder.reserved import read_whole

_BYTES_MAX = 256 << 20
"""The bytes of a larger outside file are not kept, since it is most likely sparse."""


@dataclass(slots=True, eq=False)
class KnownFile:
    """The file that a descriptor or an outside path leads to."""

    inode: int | None = None
    """The file's number on the recorded disk. If it is set, no other field counts."""
    kind: OpKind = OpKind.FILE
    data: bytearray | None = None
    """The bytes of a file or the target of a link, if the program has made all of it."""
    durable: int = 0
    """The number of bytes at the beginning that are synced."""
    mode: int = 0o600
    is_changed: bool = False
    is_dirty: bool = False
    """Whether it has changed since its last sync."""

    def write(self, offset: int, data: bytes) -> None:
        """Note an unsynced write. Keep its bytes only if the whole content is known and small."""
        if offset + len(data) > _BYTES_MAX:
            self.data = None
        if self.data is not None:
            hole = max(0, offset - len(self.data))
            self.data.extend(bytes(hole))
            self.data[offset : offset + len(data)] = data

        self.durable = min(self.durable, offset)  # Only the bytes before this write stay synced.
        self.is_changed = self.is_dirty = True

    def truncate(self, size: int) -> None:
        """Note an unsynced change of the file's size."""
        if size == 0:  # From now on we know the whole content, whatever the file held before.
            self.data = bytearray()
        self.write(size, b"")  # This pads a shorter file, and marks the file as changed.
        if self.data is not None:
            del self.data[size:]

    def sync(self) -> None:
        self.durable = len(self.data or b"")
        self.is_dirty = False


class OutsideFiles:
    """The outside paths that the program has created or opened for writing."""

    def __init__(self, disk: Recorder) -> None:
        self._disk = disk
        self.files: dict[str, KnownFile] = {}
        # These map the inodes whose content only the real disk knows to the paths they came from.
        self._read_later: dict[int, str] = {}
        self._read_already: dict[int, str] = {}

    def add(self, path: str, file: KnownFile) -> KnownFile:
        """Track a file at a path, note that its directory is unsynced, and return the file."""
        self.files[path] = file
        if (directory := self.files.get(os.path.dirname(path))) is not None:
            directory.is_dirty = True
        return file

    def rename(self, old: str, new: str) -> None:
        """Move a tracked path and everything below it."""
        moved = {path: self.files.pop(path) for path in self._at_or_below(old)}
        self.files |= {new + path[len(old) :]: file for path, file in moved.items()}
        self.add(new, moved.get(old, KnownFile())).is_changed = True

    def forget(self, path: str) -> None:
        for tracked in self._at_or_below(path):
            del self.files[tracked]

    def _at_or_below(self, path: str) -> list[str]:
        """Return the tracked paths that are this path, or lie below it."""
        known = self.files.get(path)
        if known is not None and known.kind is not OpKind.DIR:
            return [path]
        return [
            tracked for tracked in self.files if tracked == path or tracked.startswith(f"{path}/")
        ]

    def changed(self) -> list[str]:
        """Return the files that the program has changed and left behind on a real disk."""
        paths = []
        for path, file in self.files.items():
            is_recorded = file.inode is not None
            if not file.is_changed or is_recorded or file.kind is not OpKind.FILE:
                continue
            is_virtual = path.startswith(("/dev/", "/proc/", "/sys/"))
            if not is_virtual and os.path.isfile(path):
                paths.append(path)
        return paths

    def read(self, file: KnownFile, path: str, start: int, count: int | None) -> bytes:
        """Return bytes that the kernel has copied from a file. Raise OSError if they are gone."""
        known = file.data if file.inode is None else self._disk.nodes[file.inode].data
        if known is not None:
            end = None if count is None else start + count
            return bytes(known[start:end])

        # The recorded calls do not tell us the content, so we read the real file.
        if not os.path.isfile(path):
            raise FileNotFoundError(path)
        with open(path, "rb") as real:
            real.seek(start)
            return real.read(count)

    # --- moving in --------------------------------------------------------------------------------

    def bring_in(self, file: KnownFile | None, path: str, target: str) -> int:
        """Put a file or a tree on the recorded disk, without a name yet, and return its inode.

        It comes from `path` and goes to `target`. What was not synced outside is pending inside.
        """
        if file is not None and file.inode is not None:  # It is on the recorded disk already.
            return file.inode

        if file is not None and file.data is not None:  # We have seen the program make all of it.
            inode = self._from_calls(file, path)
        else:
            if any(self.files[tracked].is_dirty for tracked in self._at_or_below(path)):
                raise RecordingError(
                    f"{path} was changed and then moved in, so its earlier content is unknown"
                )
            # The run is over, so a linked file is still at `path`, and a moved one at `target`.
            real = path if os.path.lexists(path) else target
            inode = self._from_real_disk(real, path)

        if file is not None:
            file.inode = inode
        return inode

    def _from_calls(self, file: KnownFile, path: str) -> int:
        """Copy a file or a tree that the program has made to the disk, and return its inode."""
        disk = self._disk
        data = bytes(file.data or b"")
        node = self._new_node(file.kind, path, file.mode)

        if file.kind is OpKind.LINK:
            node.target = os.fsdecode(data)
        elif file.kind is OpKind.FILE:
            # The synced bytes are there from the start. The rest is a write that a crash can lose.
            _fill(node, data[: file.durable])
            disk.write(node.number, file.durable, data[file.durable :])
        else:
            children = [tracked for tracked in self.files if os.path.dirname(tracked) == path]
            for child in children:
                inode = self.bring_in(self.files[child], child, child)
                disk.link(node.number, os.path.basename(child), inode)
            if not file.is_dirty:
                disk.sync(Scope.DIR, node.number)
        return node.number

    def _from_real_disk(self, real: str, path: str) -> int:
        """Copy the file or the tree at `real` to the disk as durable, and return its inode.

        `path` is where it came from. If `real` no longer exists, `finish` reads the file later.
        """
        if not os.path.lexists(real):
            node = self._new_node(OpKind.FILE, path, 0o600)
            self._read_later[node.number] = path
            return node.number

        mode = os.lstat(real).st_mode
        kinds = {stat.S_IFDIR: OpKind.DIR, stat.S_IFLNK: OpKind.LINK, stat.S_IFREG: OpKind.FILE}
        if stat.S_IFMT(mode) not in kinds:
            raise RecordingError(f"{path} was moved in, and is not a regular file")
        node = self._new_node(kinds[stat.S_IFMT(mode)], path, stat.S_IMODE(mode))
        self._read_already[node.number] = path  # `finish` checks that it has not changed since.

        if node.kind is OpKind.LINK:
            node.target = os.readlink(real)
        elif node.kind is OpKind.FILE:
            with open(real, "rb") as file:
                _fill(node, read_whole(file, real))
        else:
            for name in os.listdir(real):
                inode = self._from_real_disk(f"{real}/{name}", f"{path}/{name}")
                node.entries[name] = node.base_entries[name] = inode
        return node.number

    def _new_node(self, kind: OpKind, path: str, mode: int) -> Node:
        node = self._disk.new_node(kind, os.path.basename(path))
        self._disk.set_mode(node.number, mode)
        return node

    def finish(self, root: str) -> None:
        """Read the files that were renamed again after they were moved in.

        Raise RecordingError if the program has changed or removed a file whose content we could
        only have learnt from the real disk.
        """
        sources = self._read_later | self._read_already
        if not sources:
            return

        changed = set()
        for op in self._disk.log:
            if isinstance(op, DataOp):
                changed.add(op.inode)
            elif isinstance(op, EntryOp):
                directory, _ = entry_of(op)
                changed.add(directory)

        final_paths = {inode: path for path, inode in inodes_of(self._disk).items()}
        for inode, source in sources.items():
            real = f"{root}/{final_paths.get(inode, '')}"
            is_unread = inode in self._read_later
            if inode in changed or (is_unread and not os.path.isfile(real)):
                raise RecordingError(
                    f"{source} was moved in and then changed, so its earlier content is unknown"
                )
            if is_unread:
                with open(real, "rb") as file:
                    _fill(self._disk.nodes[inode], read_whole(file, real))


def _fill(node: Node, data: bytes) -> None:
    """Give an inode content that is durable from the start."""
    node.data[:] = node.base_raw = data
    node.base_size = len(data)
