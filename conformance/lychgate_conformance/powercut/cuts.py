"""A power cut in a recorded run, and the `Replayer`, which builds the files that it leaves.

A `Cut` describes a crash state in a few numbers: the moment, and the changes that are lost. Nothing
is built until somebody asks for a path or for all files, and states share the bytes of the files
in which they agree. Which cuts a file system allows is the subject of `timeline`.

After a failed fsync, Linux writes a page only if the program changes it again. The next append
usually does, and so saves the end of the failed record, unless that ends at a page boundary. The
suite's records never end there, but a user's may, so the suite replays with `assume_page_end`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import dropwhile, takewhile
from typing import NamedTuple

from lychgate_conformance.powercut.micro_ops import (
    NO_NAME,
    ROOT,
    Ack,
    Change,
    DataOp,
    EntryAdd,
    EntryDrop,
    EntryOp,
    MicroOp,
    OpKind,
    Recorder,
    Rename,
    Scope,
    SizeSet,
    Sync,
    UnitWrite,
)
from lychgate_conformance.powercut.models import NUL
from lychgate_conformance.powercut.state import Content, CrashState, content_of, groups_of

Entry = tuple[int, str]
"""The inode of a directory, and a name in it."""

_CACHE_BYTES = 64 << 20


class Tear(NamedTuple):
    """A torn write: only the first `length` bytes of the call with this number are on the disk."""

    call: int
    length: int


class Cut(NamedTuple):
    """A power cut after `at` micro-ops. `lost` holds positions in `Replayer.changes`."""

    at: int
    lost: frozenset[int] = frozenset()
    tear: Tear | None = None

    @property
    def loses_nothing(self) -> bool:
        """Whether every change so far survives, so that a kill leaves the same files."""
        return not self.lost and self.tear is None


class Image(NamedTuple):
    """An inode after a crash: it has its first `length` changes, except for `lost`."""

    inode: int
    length: int = 0
    lost: frozenset[int] = frozenset()
    tear: Tear | None = None
    mode: int | None = None


class FileSync(NamedTuple):
    """A sync of the data of a file, and its index in the log."""

    at: int
    inode: int


class _FileBytes(NamedTuple):
    """The content of a file after a crash, and what its blocks hold beyond its end."""

    visible: bytes
    hidden: bytes


class Replayer:
    """The changes of a recording, indexed by the file or the directory entry that they change."""

    def __init__(self, disk: Recorder, assume_page_end: bool = False) -> None:
        """Index the changes by file, page and name.

        A change's `number` is its position in `changes`, and its `index` that in the log. With
        `assume_page_end`, the next append does not save one that a failed sync has lost.
        """
        self.disk = disk
        self._assume_page_end = assume_page_end
        self.changes: list[Change] = []
        for logged in disk.log:
            if isinstance(logged, Change):
                self.changes += _halves(logged)  # A rename between directories counts as two.
        self._indexes = [op.index for op in self.changes]

        self.moments = [0, *(end for _, end in calls(disk.log))]
        """The lengths of the log between two calls."""
        self.reports = [op.index + 1 for op in disk.log if isinstance(op, Ack)]
        """The moments just after each acknowledgement."""

        self.bytes_built = 0
        """A measure of the work that was done, for callers with a budget."""
        self._cache: dict[Image, _FileBytes] = {}
        self._cached_bytes = 0

        # Each of these lists holds numbers of changes, in ascending order.
        self.of_file: defaultdict[int, list[int]] = defaultdict(list)
        self.of_entry: defaultdict[Entry, list[int]] = defaultdict(list)
        self._sizes: defaultdict[int, list[int]] = defaultdict(list)
        self._pages: defaultdict[int, dict[int, list[int]]] = defaultdict(dict)
        self.names = {inode: set(node.base_entries) for inode, node in disk.nodes.items()}
        """Every name that each directory has ever contained."""

        for number, op in enumerate(self.changes):
            if isinstance(op, DataOp):
                self.of_file[op.inode].append(number)
            if isinstance(op, SizeSet):
                self._sizes[op.inode].append(number)
            elif isinstance(op, UnitWrite):
                self._pages[op.inode].setdefault(op.unit, []).append(number)
            for directory, name in entries(op):
                self.of_entry[directory, name].append(number)
                self.names[directory].add(name)

    @cached_property
    def file_syncs(self) -> list[FileSync]:
        """The syncs of files, in order. A sync of the whole disk counts for each unsynced file."""
        syncs: list[FileSync] = []
        unsynced: set[int] = set()
        for op in self.disk.log:
            if isinstance(op, DataOp):
                unsynced.add(op.inode)
            elif isinstance(op, Sync) and op.scope is not Scope.DIR:
                inodes = sorted(unsynced) if op.scope is Scope.ALL else [op.inode]
                syncs += [FileSync(op.index, inode) for inode in inodes]
                unsynced.difference_update(inodes)
        return syncs

    @cached_property
    def first_sync_of(self) -> dict[int, int]:
        """The index in the log at which each file is first synced, by inode."""
        return {sync.inode: sync.at for sync in reversed(self.file_syncs)}

    def issued(self, at: int) -> int:
        """Return the number of changes that the program had made by a moment."""
        return bisect_left(self._indexes, at)

    def reported(self, at: int) -> int:
        """Return the number of acknowledgements that the program had given by a moment."""
        return bisect_right(self.reports, at)

    def first_change_of(self, tear: Tear) -> int:
        """Return the number of the first change that a torn write has made."""
        file_changes = self.of_file[self.disk.writes[tear.call].inode]
        first = bisect_left(file_changes, tear.call, key=lambda number: self.changes[number].call)
        return file_changes[first]

    def end_of(self, number: int) -> int:
        """Return the moment just after the call that made a change."""
        return self.moments[bisect_right(self.moments, self._indexes[number])]

    # --- names ----------------------------------------------------------------------------------

    def look_up(self, path: str, cut: Cut) -> Image | None:
        """Return what a path names after a crash, or None. Symbolic links are not followed."""
        inode = ROOT
        for name in path.split("/"):
            child = self.inode_of((inode, name), cut)
            if child is None:
                return None
            inode = child
        return self.image_of(inode, cut)

    def path_of(self, inode: int, at: int) -> str:
        """Return the path that an inode has at a moment, or its first name if it has none then."""
        paths = (path for path, image in self.tree(Cut(at)).items() if image.inode == inode)
        return next(paths, self.disk.nodes[inode].first_name or ".")

    def image_of(self, inode: int, cut: Cut) -> Image:
        """Return an inode as a crash leaves it, even if it has no name then."""
        lost = {number for number in cut.lost if self.changes[number].inode == inode}
        return self._image(inode, cut, lost)

    def inode_of(self, entry: Entry, cut: Cut) -> int | None:
        """Return the inode that a directory entry names after a crash, or None.

        The last surviving change that gave the name to an inode decides, unless a later surviving
        change has removed that inode from the entry.
        """
        directory, name = entry
        inode = self.disk.nodes[directory].base_entries.get(name)  # It had this before the run.

        dropped = set()
        newest_first = _backwards(self.of_entry.get(entry, []), self.issued(cut.at))
        for number in newest_first:
            if number in cut.lost:
                continue
            op = self.changes[number]
            assert isinstance(op, EntryOp), "only these change an entry"
            named = _named_by(op, entry)
            if named is not None:
                inode = named
                break
            dropped.add(op.inode)
        return None if inode in dropped else inode

    def tree(self, cut: Cut) -> dict[str, Image]:
        """Return every path that exists after a crash, in sorted order."""
        lost_by_inode: defaultdict[int, set[int]] = defaultdict(set)
        for number in cut.lost:
            lost_by_inode[self.changes[number].inode].add(number)

        # Each directory to visit has a path, and the inodes from the root down to itself.
        images = {}
        todo: list[tuple[str, tuple[int, ...]]] = [("", (ROOT,))]
        while todo:
            prefix, ancestors = todo.pop()
            directory = ancestors[-1]
            for name in self.names[directory]:
                inode = self.inode_of((directory, name), cut)
                if inode is None:
                    continue
                if inode in ancestors:  # Half a rename may put a directory into itself.
                    continue
                images[prefix + name] = self._image(inode, cut, lost_by_inode[inode])
                if self.disk.nodes[inode].kind is OpKind.DIR:
                    todo.append((f"{prefix}{name}/", (*ancestors, inode)))
        return dict(sorted(images.items()))

    # --- bytes ----------------------------------------------------------------------------------

    def _image(self, inode: int, cut: Cut, lost: set[int]) -> Image:
        """Describe an inode after a crash, given the numbers of its `lost` changes.

        Lost changes at the end count as never made, so that equal files get equal images.
        """
        # `length` counts the file's changes up to the last one that survives.
        file_changes = self.of_file.get(inode, [])
        length = bisect_left(file_changes, self.issued(cut.at))
        while length and file_changes[length - 1] in lost:
            length -= 1

        holes = []
        if length:
            last_kept = file_changes[length - 1]
            for number in lost:
                if number < last_kept and isinstance(self.changes[number], DataOp):
                    holes.append(number)

        tear = None
        if cut.tear is not None and self.disk.writes[cut.tear.call].inode == inode:
            tear = cut.tear

        # No crash loses permissions. The file has the last ones before it, or else its first ones.
        mode = None
        for since, recorded in self.disk.nodes[inode].recorded_modes:
            if mode is None or since < cut.at:
                mode = recorded
        return Image(inode, length, frozenset(holes), tear, mode)

    def _last_kept(self, numbers: list[int], image: Image) -> Change | None:
        """Return the last of these changes of a file that has survived the crash, or None.

        The image has the file's first `image.length` changes, except for those in `image.lost`.
        """
        if not image.length:
            return None
        newest = self.of_file[image.inode][image.length - 1]
        for number in _backwards(numbers, end=newest + 1):
            if number not in image.lost:
                return self.changes[number]
        return None

    def size(self, image: Image) -> int:
        """Return the size of a file in bytes, without building it."""
        op = self._last_kept(self._sizes[image.inode], image)
        size = op.size if isinstance(op, SizeSet) else self.disk.nodes[image.inode].base_size
        if image.tear is None:
            return size

        # A torn write grows the file only as far as its surviving bytes, and never shrinks it.
        write = self.disk.writes[image.tear.call]
        torn_end = write.offset + image.tear.length
        return min(size, max(write.before, torn_end))

    def content(self, image: Image) -> Content:
        """Return the bytes of a file, or what else the inode is."""
        node = self.disk.nodes[image.inode]
        return self._bytes(image).visible if node.kind is OpKind.FILE else content_of(node)

    def hidden(self, image: Image) -> bytes:
        """Return what the blocks of a file hold beyond its end."""
        is_file = self.disk.nodes[image.inode].kind is OpKind.FILE
        return self._bytes(image).hidden if is_file else b""

    def _bytes(self, image: Image) -> _FileBytes:
        """Return the content of a file, and what its blocks hold beyond its end."""
        node = self.disk.nodes[image.inode]
        if not image.length:  # No change has survived, so the file is as it was before the run.
            return _FileBytes(node.base_raw[: node.base_size], node.base_raw[node.base_size :])

        # The cache is in the order of last use, because a hit is taken out and inserted again.
        built = self._cache.pop(image, None)
        if built is None:
            built = self._build(image)
            self.bytes_built += len(built.visible)
            self._cached_bytes += self._cache_cost(built)

        while self._cache and self._cached_bytes > _CACHE_BYTES:
            oldest = next(iter(self._cache))
            self._cached_bytes -= self._cache_cost(self._cache.pop(oldest))
        self._cache[image] = built
        return built

    def _cache_cost(self, built: _FileBytes) -> int:
        """Return the bytes that a file counts for in the cache. Even an empty one takes room."""
        return len(built.visible) + len(built.hidden) + self.disk.unit

    def _build(self, image: Image) -> _FileBytes:
        """Assemble a file from its surviving pages. Return its bytes before and beyond its end."""
        page_bytes = self.disk.unit
        size = self.size(image)
        before_run = self.disk.nodes[image.inode].base_raw
        raw = bytearray(before_run.ljust(size, NUL))

        for page, versions in self._pages[image.inode].items():
            op = self._last_kept(versions, image)
            if isinstance(op, UnitWrite):
                start = page * page_bytes
                if start > len(raw):
                    raw.extend(bytes(start - len(raw)))
                raw[start : start + page_bytes] = op.data.ljust(page_bytes, NUL)

                for number in self._lost_appends(versions, image):
                    write = self.disk.writes[self.changes[number].call]
                    first = max(write.offset, start)
                    end = min(write.offset + len(write.data), start + page_bytes)
                    raw[first:end] = bytes(end - first)

        # After the point at which a write is torn, the bytes that it replaced come back.
        if image.tear is not None:
            write = self.disk.writes[image.tear.call]
            start = write.offset + image.tear.length
            old = write.old[image.tear.length :]
            raw[start : start + len(old)] = old

        view = memoryview(raw)
        return _FileBytes(bytes(view[:size]), bytes(view[size:]).rstrip(NUL))

    def _lost_appends(self, versions: list[int], image: Image) -> list[int]:
        """Return the lost appends to a page that only a later append would have saved.

        `versions` are the changes of that page. We go back from the last one that survives, and
        stop at one that rewrites or cuts earlier bytes, as a store may do in order to save them.
        """
        if not self._assume_page_end or image.lost.isdisjoint(versions):
            return []

        newest = self.of_file[image.inode][image.length - 1]
        newest_first = _backwards(versions, end=newest + 1)
        from_last_kept = dropwhile(image.lost.__contains__, newest_first)
        appends = takewhile(self._keeps_earlier_bytes, from_last_kept)
        lost = [number for number in appends if number in image.lost]
        return [number for number in lost if self.changes[number].call in self.disk.writes]

    def _keeps_earlier_bytes(self, number: int) -> bool:
        """Return True for a change by an append, or by a truncation that cuts nothing off."""
        call = self.changes[number].call
        if write := self.disk.writes.get(call):
            return write.offset >= write.before
        truncation = next(op for op in self.changes[number:] if isinstance(op, SizeSet))
        return truncation.size == truncation.before

    def with_recorded_lengths(self, cut: Cut) -> Cut:
        """Return the crash as it is with the real lengths, without the losses that we assume."""
        assumed = set()
        for image in self.tree(cut).values():
            for versions in self._pages[image.inode].values():
                assumed.update(self._lost_appends(versions, image))
        return cut._replace(lost=cut.lost - assumed)

    def files(self, cut: Cut) -> CrashState:
        """Return all files as a crash leaves them."""
        return self.files_of(self.tree(cut))

    def files_of(self, tree: dict[str, Image]) -> CrashState:
        """Build the content of every path in a tree, and return the crash state that they form."""
        contents = []
        hidden = {}
        modes = {}
        for path, image in tree.items():
            contents.append(self.content(image))
            if beyond_end := self.hidden(image):
                hidden[path] = beyond_end
            if image.mode is not None:
                modes[path] = image.mode

        # Half a rename gives a directory two names. Linux cannot link a directory, so each name
        # gets a directory of its own, and the files in the two are hard links.
        hard_links = groups_of(
            path if self.disk.nodes[image.inode].kind is OpKind.DIR else image.inode
            for path, image in tree.items()
        )
        return CrashState(tuple(tree), tuple(contents), hard_links, hidden, modes)


def calls(log: Sequence[MicroOp]) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each call's micro-ops. An acknowledgement counts on its own."""
    begin = 0
    for end in range(1, len(log) + 1):
        last = end == len(log) or log[end].call != log[begin].call
        if last or isinstance(log[end - 1], Ack) or isinstance(log[end], Ack):
            yield begin, end
            begin = end


def entries(op: Change) -> list[Entry]:
    """Return the directory entries that a change adds or removes."""
    if isinstance(op, DataOp):
        return []
    named = [(op.parent, op.name)] if op.name != NO_NAME else []
    return [*named, (op.to_parent, op.to_name)] if isinstance(op, Rename) else named


def _named_by(op: EntryOp, entry: Entry) -> int | None:
    """Return the inode that a change puts into an entry, or None if it clears the entry."""
    if isinstance(op, Rename) and entry == (op.to_parent, op.to_name):
        return op.inode
    if isinstance(op, Rename):
        return op.replaced if op.exchanges else None
    return op.inode if isinstance(op, EntryAdd) else None


def _halves(op: Change) -> list[Change]:
    """Split a rename between directories, because each directory may be durable alone."""
    if not isinstance(op, Rename) or op.parent == op.to_parent:
        return [op]

    # The first half only gives the new name. The second clears the old name, or, in an exchange,
    # gives it to the other inode.
    added = replace(op, name=NO_NAME, exchanges=False)
    if op.exchanges and op.replaced is not None:
        return [added, EntryAdd(op.index, op.call, op.parent, op.name, op.replaced)]
    return [added, EntryDrop(op.index, op.call, op.parent, op.name, op.inode)]


def _backwards(numbers: list[int], end: int) -> Iterator[int]:
    """Yield the numbers of a sorted list that are less than `end`, the greatest first."""
    return (numbers[index] for index in reversed(range(bisect_left(numbers, end))))
