"""Micro-ops: the smallest changes of a disk that a crash can keep or lose.

A `Recorder` is told about the calls that succeeded, in terms of inodes, names and bytes. It keeps
the volatile state, which every process sees, and a log of micro-ops in the order of their issue. It
knows nothing about paths, descriptors or errors, so that both the simulator and the recording of
any program can feed it.

A unit is what the device writes atomically, which is normally one page. A write gives one
`UnitWrite` for each unit that it touches, with the whole content of that unit, because the page
cache writes pages and not calls. The new size follows the bytes. Growth inside the last block
(`Growth.IN`) is separate from growth into new blocks (`Growth.NEW`). A truncation that shrinks a
file zeroes the tail of the last unit that stays, frees the later units, and then sets the size.

A successful sync is a `Sync`, and the file-system model decides which micro-ops it makes durable. A
failed sync is a `SyncFailed`. The units that it lost appear in no crash state until they are
written again.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field

BLOCK_BYTES = 4096
"""The modelled file systems allocate space in blocks of this size."""


def round_up(size: int, unit: int) -> int:
    """Return the smallest multiple of `unit` that is at least `size`."""
    return (size + unit - 1) // unit * unit


class OpKind(enum.Enum):
    """The kind of an inode."""

    FILE = "file"
    DIR = "dir"
    LINK = "symlink"


class Growth(enum.Enum):
    """The way in which a file got its new size."""

    IN = "in"  # A write grew the file inside its last block.
    NEW = "new"  # A write grew the file into new blocks.
    CUT = "cut"  # A truncation set a smaller size, or the same.
    STRETCH = "stretch"  # A truncation set a larger size, without writing any bytes.


class Scope(enum.Enum):
    """What a sync was called on."""

    FILE = "fsync"
    DATA = "fdatasync"
    DIR = "fsync of a directory"
    ALL = "sync"


@dataclass(slots=True)
class _Logged:
    """A micro-op's index in the log, and the number of the system call that it is part of."""

    index: int
    call: int


@dataclass(slots=True)
class UnitWrite(_Logged):
    """New content for one unit (a page) of a file. `zeroing` means that a truncation wrote it."""

    inode: int
    unit: int
    version: int
    data: bytes
    zeroing: bool = False
    freed: bool = False


@dataclass(slots=True)
class SizeSet(_Logged):
    """A change of a file's size from `before` to `size`."""

    inode: int
    before: int
    size: int
    growth: Growth


@dataclass(slots=True)
class _OnEntry(_Logged):
    parent: int
    name: str
    inode: int


@dataclass(slots=True)
class EntryAdd(_OnEntry):
    """The addition of a name for an inode to a directory."""


@dataclass(slots=True)
class EntryDrop(_OnEntry):
    """The removal of a name of an inode from a directory."""


@dataclass(slots=True)
class Rename(_Logged):
    """The move of `inode` to a new name, which `replaced` loses unless it is None.

    With `exchanges`, `replaced` gets the old name of `inode` (RENAME_EXCHANGE)."""

    parent: int
    name: str
    to_parent: int
    to_name: str
    inode: int
    replaced: int | None
    exchanges: bool = False


@dataclass(slots=True)
class Sync(_Logged):
    """A sync that returned success, or the sync of a directory that `failed`.

    `may_be_noop` marks the sync of a directory that follows a failed one, with nothing changed
    since. On btrfs such a sync makes nothing durable.

    `span` holds the offsets of the only bytes that it covers, as after a write with O_DSYNC.
    `began` is the length of the log when it was called, if other threads went on while it ran.
    """

    scope: Scope
    inode: int
    may_be_noop: bool = False
    span: range | None = None
    began: int | None = None
    failed: bool = False

    def covers(self, op: UnitWrite | SizeSet, unit: int) -> bool:
        """Return True if this sync of a file makes an earlier change of that file durable.

        `unit` is the size of a page in bytes, whereas `op.unit` is the number of a page.
        """
        if self.began is not None and op.index >= self.began:
            return False  # Another thread made the change while the sync was running.
        if self.span is None:
            return True

        # The sync covers only a range of bytes, and the growth that makes them readable.
        if isinstance(op, SizeSet):
            return op.before < self.span.stop
        first_page = self.span.start // unit
        last_page = (self.span.stop - 1) // unit
        return first_page <= op.unit <= last_page


@dataclass(slots=True)
class SyncFailed(_Logged):
    """A sync that failed, and lost `lost_units` of a file or `lost_names` of a directory.

    With `reverted`, the cache has gone back to the durable state too, as on btrfs. Otherwise it
    shows the new bytes but counts them as clean, so no later sync writes them, as on ext4 and xfs.
    """

    inode: int
    lost_units: frozenset[int]
    lost_names: frozenset[str]
    reverted: bool


@dataclass(slots=True)
class Ack(_Logged):
    """An acknowledgement, which is an output that somebody could have acted on."""

    what: object


DataOp = UnitWrite | SizeSet
EntryOp = EntryAdd | EntryDrop | Rename
Change = DataOp | EntryOp
MicroOp = Change | Sync | SyncFailed | Ack


def entry_of(op: EntryOp) -> tuple[int, str]:
    """Return the directory and the name that an op changes. For a rename, return the new ones."""
    return (op.to_parent, op.to_name) if isinstance(op, Rename) else (op.parent, op.name)


def entries_of(op: Change) -> set[tuple[int, str]]:
    """Return every directory entry that an op adds or removes."""
    return set() if isinstance(op, DataOp) else {(op.parent, op.name), entry_of(op)}


def touched(op: MicroOp) -> set[int]:
    """Return the inodes that an op changes, without the directories that contain them."""
    if isinstance(op, Rename) and op.replaced is not None:
        return {op.inode, op.replaced}
    return {op.inode} if isinstance(op, Change) else set()


@dataclass(slots=True)
class WriteCall:
    """The arguments of a write. A torn write leaves a prefix of `data` over `old`."""

    call: int
    inode: int
    offset: int
    data: bytes
    old: bytes  # These are the bytes that the write replaced.
    before: int  # This is the size of the file before the write.


@dataclass(slots=True, eq=False)
class Node:
    """An inode as every process sees it. `base_*` is its state when the disk was mounted."""

    number: int
    kind: OpKind
    # The label comes from the inode's first name, so it is the same in every interleaving.
    label: str
    data: bytearray = field(default_factory=bytearray)
    entries: dict[str, int] = field(default_factory=dict)
    target: str = ""
    links: int = 0
    mode: int = 0o600
    uid: int = 0
    gid: int = 0
    versions: dict[int, int] = field(default_factory=dict)
    base_raw: bytes = b""  # The bytes beyond `base_size` are hidden.
    base_size: int = 0
    base_entries: dict[str, int] = field(default_factory=dict)
    recorded_modes: tuple[tuple[int, int], ...] = ()
    """The permissions that a real file has had, as pairs of a log length and a mode."""

    @property
    def first_name(self) -> str:
        return self.label.rpartition("#")[0]


ROOT = 1
"""The inode of the root directory."""

NO_NAME = ""
"""The old name of an inode that a rename has brought from elsewhere."""


class Recorder:
    """The volatile state of one disk, and the log of all changes since it was mounted."""

    def __init__(self, unit: int = BLOCK_BYTES) -> None:
        assert unit > 0
        assert BLOCK_BYTES % unit == 0, "a torn unit divides a block"
        self.unit = unit
        self.nodes: dict[int, Node] = {}
        self.log: list[MicroOp] = []
        self.writes: dict[int, WriteCall] = {}
        self.calls = 0
        self._name_counts: dict[str, int] = {}
        self.new_node(OpKind.DIR, "").links = 1

    # --- building (also used by mounting a crash state) ------------------------------------------

    def new_node(self, kind: OpKind, name: str) -> Node:
        """Create an inode that has no name yet."""
        count = self._name_counts[name] = self._name_counts.get(name, 0) + 1
        node = Node(ROOT + len(self.nodes), kind, f"{name}#{count}")
        self.nodes[node.number] = node
        return node

    def place(self, parent: int, name: str, node: Node) -> None:
        """Give a node a name that is already durable. Call this only while the log is empty."""
        assert not self.log, "a mounted disk changes by calls only"
        for entries in (self.nodes[parent].entries, self.nodes[parent].base_entries):
            assert name not in entries, "one name, one inode"
            entries[name] = node.number
        node.links += 1

    def fill(self, node: Node, data: bytes, hidden: bytes = b"") -> None:
        """Give a node bytes that are durable already, and bytes hidden beyond its end."""
        assert not self.log, "a mounted disk changes by calls only"
        node.data[:] = data
        node.base_raw = data + hidden
        node.base_size = len(data)

    # --- names ----------------------------------------------------------------------------------

    def create(self, parent: int, name: str, kind: OpKind = OpKind.FILE, target: str = "") -> Node:
        """Create an inode with a name, as open with O_CREAT, mkdir and symlink do."""
        node = self.new_node(kind, name)
        node.target = target
        self.link(parent, name, node.number)
        return node

    def link(self, parent: int, name: str, inode: int) -> None:
        """Add a name for an inode to the directory `parent`."""
        entries = self.nodes[parent].entries
        assert name not in entries, "the caller has looked"
        entries[name] = inode
        self.nodes[inode].links += 1
        self.log.append(EntryAdd(len(self.log), self._call(), parent, name, inode))

    def unlink(self, parent: int, name: str) -> None:
        """Remove a name, as unlink and rmdir do."""
        inode = self.nodes[parent].entries.pop(name)
        self.nodes[inode].links -= 1
        self.log.append(EntryDrop(len(self.log), self._call(), parent, name, inode))

    def rename(self, parent: int, name: str, to_parent: int, to_name: str) -> None:
        """Move a directory entry, and replace any entry that has the new name."""
        source = self.nodes[parent].entries
        target = self.nodes[to_parent].entries
        inode = source[name]
        replaced = target.get(to_name)
        call = self._call()
        if inode == replaced:
            return  # POSIX says that a rename between two names of one file does nothing.

        del source[name]
        target[to_name] = inode
        if replaced is not None:
            self.nodes[replaced].links -= 1

        index = len(self.log)
        self.log.append(Rename(index, call, parent, name, to_parent, to_name, inode, replaced))

    def move_in(self, inode: int, parent: int, name: str) -> None:
        """Rename an inode from a directory that is not on this disk."""
        entries = self.nodes[parent].entries
        replaced = entries.get(name)
        entries[name] = inode
        self.nodes[inode].links += 1
        if replaced is not None:
            self.nodes[replaced].links -= 1

        index = len(self.log)
        self.log.append(Rename(index, self._call(), parent, NO_NAME, parent, name, inode, replaced))

    def exchange(self, parent: int, name: str, to_parent: int, to_name: str) -> None:
        """Swap the inodes of two names."""
        source = self.nodes[parent].entries
        target = self.nodes[to_parent].entries
        inode = source[name]
        other = target[to_name]
        source[name], target[to_name] = other, inode

        index = len(self.log)
        call = self._call()
        swap = Rename(index, call, parent, name, to_parent, to_name, inode, other, exchanges=True)
        self.log.append(swap)

    def set_mode(self, inode: int, mode: int) -> None:
        """Note the permissions of a real file. No crash loses them."""
        self.nodes[inode].recorded_modes += ((len(self.log), mode),)

    # --- bytes ----------------------------------------------------------------------------------

    def write(self, inode: int, offset: int, data: bytes) -> None:
        """Record the bytes that a call has written. For a short write, pass only that part."""
        call = self._call()
        if not data:
            return

        # Every process sees the bytes at once. We keep the old ones in case the write is torn.
        node = self.nodes[inode]
        old_size = len(node.data)
        end = offset + len(data)
        if offset > old_size:
            node.data.extend(bytes(offset - old_size))  # A hole reads as NULs.
        overwritten = bytes(node.data[offset : min(end, old_size)])
        node.data[offset:end] = data
        self.writes[call] = WriteCall(call, inode, offset, data, overwritten, old_size)

        # The disk gets whole pages, and the new size after them.
        first_page = offset // self.unit
        last_page = (end - 1) // self.unit
        for page in range(first_page, last_page + 1):
            self._log_page(call, node, page)
        if end > old_size:
            self._grow(call, inode, old_size, end)

    def _log_page(
        self, call: int, node: Node, page: int, *, zeroing: bool = False, freed: bool = False
    ) -> None:
        """Log the present content of a file's page as the next version of that page."""
        version = node.versions.get(page, 0) + 1
        node.versions[page] = version
        content = bytes(node.data[page * self.unit : (page + 1) * self.unit])
        index = len(self.log)
        self.log.append(UnitWrite(index, call, node.number, page, version, content, zeroing, freed))

    def _grow(self, call: int, inode: int, before: int, end: int) -> None:
        """Log a file's growth: first up to the end of its last block, and then into new blocks."""
        log = self.log
        block_end = round_up(before, BLOCK_BYTES)
        if before < block_end:
            inside = min(block_end, end)
            log.append(SizeSet(len(log), call, inode, before, inside, Growth.IN))
            before = inside
        if end > before:
            log.append(SizeSet(len(log), call, inode, before, end, Growth.NEW))

    def truncate(self, inode: int, size: int) -> None:
        """Set a file's size. Unless it grows, first log the zeroing of the units beyond its end."""
        call = self._call()
        node = self.nodes[inode]
        old_size = len(node.data)
        if size > old_size:
            node.data.extend(bytes(size - old_size))
            self.log.append(SizeSet(len(self.log), call, inode, old_size, size, Growth.STRETCH))
            return

        # `base_raw` includes bytes that an earlier crash has left beyond the end. They go too.
        del node.data[size:]
        occupied = round_up(max(old_size, len(node.base_raw)), self.unit)
        for page in range(size // self.unit, occupied // self.unit):
            is_beyond_end = page * self.unit >= size
            self._log_page(call, node, page, zeroing=True, freed=is_beyond_end)
        self.log.append(SizeSet(len(self.log), call, inode, old_size, size, Growth.CUT))

    # --- syncs and outputs ----------------------------------------------------------------------

    def sync(
        self,
        scope: Scope,
        inode: int = ROOT,
        may_be_noop: bool = False,
        span: range | None = None,
        began: int | None = None,
    ) -> None:
        """Record a sync that returned success.

        `may_be_noop` says that the sync follows a failed one. `span` limits the sync to a
        range of bytes. `began` is the length of the log at its start, if the log has grown since.
        """
        self.log.append(Sync(len(self.log), self._call(), scope, inode, may_be_noop, span, began))

    def directory_sync_failed(self, inode: int) -> None:
        """Record the failed sync of a directory, and leave its effect to the file-system model."""
        self.log.append(Sync(len(self.log), self._call(), Scope.DIR, inode, failed=True))

    def sync_failed(
        self,
        inode: int,
        lost_units: frozenset[int] = frozenset(),
        lost_names: frozenset[str] = frozenset(),
    ) -> None:
        """Record a failed sync, after which the cache counts unwritten data as clean."""
        self.log.append(
            SyncFailed(len(self.log), self._call(), inode, lost_units, lost_names, reverted=False)
        )

    def sync_reverted(self, inode: int, durable: bytes) -> None:
        """Record a failed sync, after which the cache shows the durable state again."""
        self.nodes[inode].data[:] = durable
        self.log.append(
            SyncFailed(len(self.log), self._call(), inode, frozenset(), frozenset(), reverted=True)
        )

    def ack(self, what: object) -> None:
        """Record an acknowledgement. It does not count as a call, and changes no file."""
        self.log.append(Ack(len(self.log), self.calls, what))

    def _call(self) -> int:
        """Return the number of a new system call."""
        self.calls += 1
        return self.calls
