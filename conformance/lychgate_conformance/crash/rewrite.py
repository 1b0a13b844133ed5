"""Splits a log into its calls, and makes the calls of a recording again on another disk."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from lychgate_conformance.crash.micro_ops import (
    Ack,
    EntryAdd,
    EntryDrop,
    MicroOp,
    Recorder,
    Rename,
    SizeSet,
    Sync,
)


def mounted(recorded: Recorder) -> Recorder:
    """The disk as it was before the first call, with every inode that there will be."""
    disk = Recorder(recorded.unit)
    disk.nodes = {}
    disk.writes = recorded.writes
    for number, node in recorded.nodes.items():
        data, entries = bytearray(node.base_raw[: node.base_size]), dict(node.base_entries)
        disk.nodes[number] = replace(node, data=data, entries=entries, versions={})
    return disk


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
