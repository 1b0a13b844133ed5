"""Replays a recording: from its beginning, in part, or with syncs that it did not make.

Rules of this file
  * A rewritten recording shares files and writes with its source: it is for enumerating the crash
    states, not for further calls.
  * A part holds everything about some inodes: their bytes, every name that they had, and the
    directories on the way. Without an order between files (`portable`) it has exactly the crash
    states that these files have in the whole.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from lychgate_conformance.crash.file_states import apply_entry
from lychgate_conformance.crash.micro_ops import (
    ROOT,
    Ack,
    Change,
    EntryAdd,
    EntryDrop,
    EntryOp,
    MicroOp,
    Node,
    OpKind,
    Recorder,
    Rename,
    Scope,
    SizeSet,
    Sync,
    UnitWrite,
    entry_of,
    touched,
)
from lychgate_conformance.crash.ordered import closure

# --- from the beginning -------------------------------------------------------------------------


def mounted(recorded: Recorder) -> Recorder:
    """The disk as it was before the first call, with every inode that there will be."""
    disk = Recorder(recorded.unit)
    disk.nodes = {}
    disk.writes = recorded.writes
    for number, node in recorded.nodes.items():
        data, entries = bytearray(node.base_raw[: node.base_size]), dict(node.base_entries)
        disk.nodes[number] = replace(node, data=data, entries=entries, versions={})
    return disk


def carry(disk: Recorder, log: Iterable[MicroOp]) -> None:
    """Let the micro-ops of one call happen on a disk that `mounted` returned."""
    for op in log:
        disk.log.append(op)
        if isinstance(op, UnitWrite) and not op.freed:
            data, start = disk.nodes[op.inode].data, op.unit * disk.unit
            data.extend(bytes(max(0, start + len(op.data) - len(data))))
            data[start : start + len(op.data)] = op.data
        elif isinstance(op, SizeSet):
            data = disk.nodes[op.inode].data
            data[op.size :] = b""
            data.extend(bytes(op.size - len(data)))
        elif isinstance(op, EntryOp):
            for parent in {op.parent, entry_of(op)[0]}:
                apply_entry(op, parent, disk.nodes[parent].entries)


def redo(disk: Recorder, last: MicroOp, source: Recorder, inodes: Mapping[int, int]) -> None:
    """Make the call of `source` again that ends with this micro-op; `inodes` replaces files."""
    if isinstance(last, Ack):
        disk.ack(last.what)
        return
    inode = inodes.get(last.inode, last.inode)
    if (write := source.writes.get(last.call)) is not None:
        disk.write(inode, write.offset, write.data)
    elif isinstance(last, SizeSet):
        disk.truncate(inode, last.size)
    elif isinstance(last, EntryAdd):
        disk.link(last.parent, last.name, inode)
    elif isinstance(last, EntryDrop):
        disk.unlink(last.parent, last.name)
    elif isinstance(last, Rename):
        disk.rename(last.parent, last.name, last.to_parent, last.to_name)
    else:
        assert isinstance(last, Sync), "a run with a failed sync is not made again"
        disk.sync(last.scope, inode)


def calls(log: Sequence[MicroOp]) -> Iterator[tuple[int, int]]:
    """Begin and end of the micro-ops of each call; an acknowledgement stands alone."""
    begin = 0
    for end in range(1, len(log) + 1):
        last = end == len(log) or log[end].call != log[begin].call
        if last or isinstance(log[end - 1], Ack) or isinstance(log[end], Ack):
            yield begin, end
            begin = end


# --- a part -------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Part:
    """A part of a recording. `origin` is the length of the whole log behind each micro-op."""

    disk: Recorder
    origin: tuple[int, ...]


class Parts:
    """Cuts parts out of one recording."""

    def __init__(self, disk: Recorder) -> None:
        self._disk = disk
        self._with: defaultdict[int, set[int]] = defaultdict(set)
        for number, node in disk.nodes.items():
            for inode in node.base_entries.values():
                self._with[inode].add(number)
        for op in disk.log:
            if isinstance(op, EntryOp):
                self._with[op.inode] |= {op.parent, entry_of(op)[0], *touched(op)}
            if isinstance(op, Rename) and op.replaced is not None:
                self._with[op.replaced].add(op.to_parent)

    def changed(self) -> Part:
        """Everything but the files that the run left alone."""
        return self.only(op.inode for op in self._disk.log if isinstance(op, Change))

    def only(self, inodes: Iterable[int]) -> Part:
        """What concerns these inodes."""
        kept = closure([ROOT, *inodes], self._with.__getitem__)
        disk = Recorder(self._disk.unit)
        disk.writes = self._disk.writes
        disk.nodes = {number: self._node(number, kept) for number in sorted(kept)}
        found = [(n, op) for n, op in enumerate(self._disk.log, 1) if _concerns(op, kept)]
        disk.log = [replace(op, index=index) for index, (_, op) in enumerate(found)]
        return Part(disk, (0, *(length for length, _ in found)))

    def _node(self, number: int, kept: set[int]) -> Node:
        node = self._disk.nodes[number]
        if node.kind is not OpKind.DIR:
            return node
        fresh = replace(node)
        fresh.entries = {name: it for name, it in node.entries.items() if it in kept}
        fresh.base_entries = {name: it for name, it in node.base_entries.items() if it in kept}
        return fresh


def _concerns(op: MicroOp, kept: set[int]) -> bool:
    if isinstance(op, Ack) or (isinstance(op, Sync) and op.scope is Scope.ALL):
        return True
    return op.inode in kept


# --- with further syncs -------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Missing:
    """A sync that a run does not make: after the first `at` micro-ops of its log."""

    at: int
    scope: Scope
    inode: int


def with_syncs(disk: Recorder, missing: Iterable[Missing]) -> Recorder:
    """The same run, had it made these syncs as well."""
    places: defaultdict[int, list[Missing]] = defaultdict(list)
    for it in missing:
        places[it.at].append(it)
    log: list[MicroOp] = []
    extra = 0
    for at in range(len(disk.log) + 1):
        for it in places.get(at, ()):
            extra -= 1  # a call of its own, which no recorded call is
            log.append(Sync(len(log), extra, it.scope, it.inode))
        if at < len(disk.log):
            log.append(replace(disk.log[at], index=len(log)))
    found = Recorder(disk.unit)
    found.nodes, found.writes, found.log = disk.nodes, disk.writes, log
    return found
