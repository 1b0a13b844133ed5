"""Path lookup on a recorded disk, with the rules and the errors of Linux."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator

from lychgate_conformance.powercut.micro_ops import (
    ROOT,
    MicroOp,
    Node,
    OpKind,
    Recorder,
    Scope,
    Sync,
    SyncFailed,
    UnitWrite,
)

_NAME_BYTES_MAX = 255
_LINKS_MAX = 40


def failure(code: int, path: str | None = None) -> OSError:
    """Return the `OSError` of a failed call."""
    return OSError(code, os.strerror(code), path)


def name_stack(path: str) -> list[str]:
    """Return the names in a path in reverse, so that `pop` gives the next one to look up."""
    return [name for name in reversed(path.split("/")) if name not in ("", ".")]


class MountedDisk:
    """A view of a simulated disk that finds its inodes by their paths."""

    def __init__(self, disk: Recorder) -> None:
        self.disk = disk
        self._cached_dirs: dict[str, int] = {"": ROOT, "/": ROOT}
        self._nodes_seen = 0
        self._links = False

    # --- paths ----------------------------------------------------------------------------------

    def parent_of(self, path: str) -> tuple[int, str]:
        """Return the directory that holds the last part of a path, and that part."""
        head, _, name = path.rpartition("/")
        parent = self._cached_dirs.get(head)
        if parent is None:
            parent = self._walk(head)
            if self.disk.nodes[parent].kind is not OpKind.DIR:
                raise failure(errno.ENOTDIR, path)
            self._cached_dirs[head] = parent

        # A character has at most four bytes, so a short name need not be encoded.
        if 4 * len(name) > _NAME_BYTES_MAX and len(os.fsencode(name)) > _NAME_BYTES_MAX:
            raise failure(errno.ENAMETOOLONG, path)
        return parent, name

    def look_up(self, path: str) -> Node | None:
        """Return what a path names, or None. A symbolic link at its end is not followed."""
        parent, name = self.parent_of(path)
        inode = self.disk.nodes[parent].entries.get(name)
        if inode is None:
            return self.disk.nodes[parent] if not name else None
        return self.disk.nodes[inode]

    def _resolve_parent(self, path: str) -> str:
        """Return the path with all symbolic links followed, except in its last part."""
        head, _, name = path.rpartition("/")
        return f"{self.resolve(head or '/').rstrip('/')}/{name}"

    def _has_links(self) -> bool:
        """Return True if the disk has a symbolic link. Search again only if it has new inodes."""
        if self._nodes_seen != len(self.disk.nodes):
            self._nodes_seen = len(self.disk.nodes)
            self._links = any(node.kind is OpKind.LINK for node in self.disk.nodes.values())
        return self._links

    def forget_paths(self) -> None:
        """Clear the cache of paths. Call this when a directory or a symbolic link has moved."""
        self._cached_dirs = {"": ROOT, "/": ROOT}

    def _walk(self, path: str) -> int:
        """Return the inode at a path, following symbolic links. Raise OSError if there is none."""
        resolved = self.resolve(path)
        number = ROOT
        for part in filter(None, resolved.split("/")):
            node = self.disk.nodes[number]
            if node.kind is not OpKind.DIR:
                raise failure(errno.ENOTDIR, path)
            child = node.entries.get(part)
            if child is None:
                raise failure(errno.ENOENT, path)
            number = child
        return number

    def resolve(self, path: str) -> str:
        """Return the path with all symbolic links followed. Missing parts stay as they are."""
        is_normal = path.startswith("/") and "/." not in path and "//" not in path
        if not self._has_links() and is_normal:
            return path.rstrip("/") or "/"

        nodes = self.disk.nodes
        todo = name_stack(path)
        resolved: list[str] = []
        inodes: list[int | None] = [ROOT]  # Each resolved name adds its inode, or None if missing.
        links = 0
        while todo:
            name = todo.pop()
            if name == "..":
                if resolved:
                    resolved.pop()
                    inodes.pop()
                continue

            parent = inodes[-1]
            child = None if parent is None else nodes[parent].entries.get(name)
            if child is None or nodes[child].kind is not OpKind.LINK:
                resolved.append(name)
                inodes.append(child)
                continue

            # The names in the link's target take the place of the link.
            links += 1
            if links > _LINKS_MAX:
                raise failure(errno.ELOOP, path)
            target = nodes[child].target
            if target.startswith("/"):
                resolved = []
                inodes = [ROOT]
            todo += name_stack(target)
        return "/" + "/".join(resolved)

    # --- names ----------------------------------------------------------------------------------

    def rename(self, old: str, new: str) -> None:
        """Rename a path, or raise the OSError that rename(2) would give."""
        parent, name = self.parent_of(old)
        to_parent, to_name = self.parent_of(new)
        nodes = self.disk.nodes
        inode = nodes[parent].entries.get(name)
        if inode is None:
            raise failure(errno.ENOENT, old)
        source = nodes[inode]
        number = nodes[to_parent].entries.get(to_name)
        target = None if number is None else nodes[number]

        # Nothing can replace a directory above itself, and no directory can move into itself.
        old_prefix = f"{self._resolve_parent(old)}/"
        new_prefix = f"{self._resolve_parent(new)}/"
        if old_prefix.startswith(new_prefix) and source is not target:
            raise failure(errno.ENOTEMPTY, new)
        if source.kind is OpKind.DIR:
            self.forget_paths()
            if new_prefix.startswith(old_prefix) and source is not target:
                raise failure(errno.EINVAL, old)

        # A file can replace only a file, and a directory only an empty directory.
        if target is not None and target is not source:
            if target.kind is OpKind.DIR and source.kind is not OpKind.DIR:
                raise failure(errno.EISDIR, new)
            if target.kind is not OpKind.DIR and source.kind is OpKind.DIR:
                raise failure(errno.ENOTDIR, new)
            if target.kind is OpKind.DIR and target.entries:
                raise failure(errno.ENOTEMPTY, new)

        self.disk.rename(parent, name, to_parent, to_name)

    def unlink(self, path: str) -> None:
        """Remove a file or a link, or raise the OSError that unlink(2) would give."""
        parent, name = self.parent_of(path)
        inode = self.disk.nodes[parent].entries.get(name)
        if inode is None:
            raise failure(errno.ENOENT if name else errno.EISDIR, path)
        if self.disk.nodes[inode].kind is OpKind.DIR:
            raise failure(errno.EISDIR, path)
        if self.disk.nodes[inode].kind is OpKind.LINK:
            self.forget_paths()  # A cached path may lead through this link.
        self.disk.unlink(parent, name)

    def make_dir(self, path: str) -> None:
        parent, name = self.parent_of(path)
        if not name or name in self.disk.nodes[parent].entries:
            raise failure(errno.EEXIST, path)
        self.disk.create(parent, name, OpKind.DIR).mode = 0o700


def dirty_units(disk: Recorder, inode: int) -> list[int]:
    """Return the units of a file that were written since its last sync, even a failed one."""
    ops = since_sync(disk, inode)
    return sorted({op.unit for op in ops if isinstance(op, UnitWrite) and op.inode == inode})


def since_sync(disk: Recorder, inode: int) -> Iterator[MicroOp]:
    """Yield all micro-ops since an inode's last sync, even a failed one, the newest first."""
    for op in reversed(disk.log):
        of_all = isinstance(op, Sync) and op.scope is Scope.ALL
        if of_all or (isinstance(op, (Sync, SyncFailed)) and op.inode == inode):
            return
        yield op
