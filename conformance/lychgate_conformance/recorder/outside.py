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

    def write(self, offset: int, data: bytes) -> None:
        """Note an unsynced write. Keep its bytes only if the whole content is known and small."""
        if offset + len(data) > _BYTES_MAX:
            self.data = None
        if self.data is not None:
            self.data.extend(bytes(max(0, offset - len(self.data))))
            self.data[offset : offset + len(data)] = data
        self.durable = min(self.durable, offset)
        self.is_changed = self.is_dirty = True

    def truncate(self, size: int) -> None:
        if size == 0:
            self.data = bytearray()
        self.write(size, b"")
        if self.data is not None:
            del self.data[size:]

    def sync(self) -> None:
        self.durable, self.is_dirty = len(self.data or b""), False


class OutsideFiles:
    """The outside paths that the program has created or opened for writing."""

    def __init__(self, disk: Recorder) -> None:
        self._disk = disk
        self.files: dict[str, KnownFile] = {}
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
        known = self.files.get(path)
        if known is not None and known.kind is not OpKind.DIR:
            return [path]
        return [
            tracked for tracked in self.files if tracked == path or tracked.startswith(f"{path}/")
        ]

    def changed(self) -> list[str]:
        """Return the files that the program has changed and left behind on a real disk."""
        return [
            path
            for path, file in self.files.items()
            if file.is_changed and file.kind is OpKind.FILE and file.inode is None
            if not path.startswith(("/dev/", "/proc/", "/sys/")) and os.path.isfile(path)
        ]

    def read(self, file: KnownFile, path: str, start: int, count: int | None) -> bytes:
        """Return bytes that the kernel has copied from a file. Raise OSError if they are gone."""
        known = file.data if file.inode is None else self._disk.nodes[file.inode].data
        if known is not None:
            return bytes(known[start : None if count is None else start + count])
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
        if file is not None and file.inode is not None:
            return file.inode
        if file is None or file.data is None:
            if any(self.files[tracked].is_dirty for tracked in self._at_or_below(path)):
                raise RecordingError(
                    f"{path} was changed and then moved in, so its earlier content is unknown"
                )
            inode = self._from_real_disk(path if os.path.lexists(path) else target, path)
        else:
            inode = self._from_calls(file, path)
        if file is not None:
            file.inode = inode
        return inode

    def _from_calls(self, file: KnownFile, path: str) -> int:
        """Copy a file or a tree that the program has made to the disk, and return its inode."""
        disk, data = self._disk, bytes(file.data or b"")
        node = self._new_node(file.kind, path, file.mode)
        if file.kind is OpKind.LINK:
            node.target = os.fsdecode(data)
        elif file.kind is OpKind.FILE:
            _fill(node, data[: file.durable])
            disk.write(node.number, file.durable, data[file.durable :])
        else:
            for child in [tracked for tracked in self.files if os.path.dirname(tracked) == path]:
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
        self._read_already[node.number] = path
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
        unknown = self._read_later | self._read_already
        if not unknown:
            return
        changed = {op.inode for op in self._disk.log if isinstance(op, DataOp)}
        changed |= {entry_of(op)[0] for op in self._disk.log if isinstance(op, EntryOp)}
        paths = {inode: path for path, inode in inodes_of(self._disk).items()}
        for inode, source in unknown.items():
            real = f"{root}/{paths.get(inode, '')}"
            if inode in changed or (inode in self._read_later and not os.path.isfile(real)):
                raise RecordingError(
                    f"{source} was moved in and then changed, so its earlier content is unknown"
                )
            if inode in self._read_later:
                with open(real, "rb") as file:
                    _fill(self._disk.nodes[inode], read_whole(file, real))


def _fill(node: Node, data: bytes) -> None:
    """Give an inode content that is durable from the start."""
    node.data[:] = node.base_raw = data
    node.base_size = len(data)
