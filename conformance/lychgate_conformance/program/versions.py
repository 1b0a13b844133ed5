"""The versions of a file during a run, and so the content that a crash may leave.

Rules of this file
  * A version is what the file held when the program had finished a change of it. The kind of change
    says what may be seen while it is under way:

        start      what was there before the run
        renamed    a complete file got this name: the old or the new version, nothing else
        rewritten  the file was cut to nothing and written again: the reader expects the same
        created    a new file was written under its own name: it may be incomplete
        appended   bytes were added at the end: what was there before stays
        removed    the name is gone

  * After the program has reported success, the version of that moment or a later one must be there.
  * A file that is changed in the middle belongs to a program with rules of its own, such as a
    database. Only a checker can judge it.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from lychgate_conformance.crash.micro_ops import (
    ROOT,
    Ack,
    DataOp,
    EntryAdd,
    Growth,
    MicroOp,
    OpKind,
    Recorder,
    SizeSet,
    UnitWrite,
)
from lychgate_conformance.crash.rewrite import calls, carry, mounted
from lychgate_conformance.crash.state import Content, content_of


@dataclass(slots=True)
class Version:
    """One version: log lengths at which its change began and had ended, and what it held."""

    begin: int
    end: int
    how: str
    inode: int | None
    directory: int | None
    content: Content | None = None


@dataclass(slots=True)
class Versions:
    """All versions of one path, and the log lengths at which the program reported something."""

    path: str
    found: list[Version]
    reports: list[int] = field(default_factory=list)
    in_place: bool = False
    """Whether it was changed in the middle: then nothing here can judge it."""

    def reported(self, at: int) -> int:
        """The number of the version that the last report before this moment speaks of."""
        last = max((it for it in self.reports if it <= at), default=0)
        return max(n for n, it in enumerate(self.found) if it.end <= last)

    def allows(self, content: Content | None, at: int, since: int) -> bool:
        """Whether a crash at this moment may leave this content; version `since` must be kept."""
        before = self.found[since]
        ends = self.found[0].content, self.found[-1].content
        if content is None and None not in ends:
            return False  # replaced by way of removing it: there is a moment without the file
        if content == before.content or (content is None and before.content == b""):
            return True
        if before.how == "removed" and any(it.content == content for it in self.found[:since]):
            return True  # what was removed may be back
        for it in self.found[since + 1 :]:
            if it.begin >= at:
                break
            if it.content == content or it.how == "created":
                return True
            if it.how == "appended" and _extends(content, before.content):
                return True
            before = it
        return False

    def damage(self, content: Content | None) -> str:
        """What has happened to the file, in a word."""
        if content is None:
            return "MISSING"
        if any(it.content == content for it in self.found):
            return "OLD"
        if content == b"":
            return "EMPTY"
        whole = [it.content for it in self.found if isinstance(it.content, bytes)]
        if isinstance(content, bytes) and any(it.startswith(content) for it in whole):
            return "CUT OFF"
        return "DAMAGED"


def _extends(content: Content | None, before: Content | None) -> bool:
    if not isinstance(content, bytes):
        return False
    return not isinstance(before, bytes) or content.startswith(before)


def versions_of(recorded: Recorder, path: str) -> Versions:
    """The versions of one path in a recording, or in a part of one."""
    disk = mounted(recorded)
    above = path.rpartition("/")[0]
    inode, directory = _inode_at(disk, path), _inode_at(disk, above)
    now = Version(0, 0, "start", inode, directory)
    found = Versions(path, [now])
    for begin, end in calls(recorded.log):
        ops = recorded.log[begin:end]
        if isinstance(ops[0], Ack):
            found.reports.append(end)
            if now.how == "appended":  # what follows is a version of its own
                now.content = _content_of(disk, inode)
                now = Version(end, end, "reported", inode, directory)
            continue
        how = "" if inode is None else _written(recorded, ops, inode)
        if how == "rewritten" or (how and now.how in ("start", "renamed", "reported")):
            now.content = _content_of(disk, inode)
            now = Version(begin, end, how, inode, directory)
            found.found.append(now)
        elif how:
            now.end = end
            now.how = how if how == "in place" and now.how == "appended" else now.how
        carry(disk, ops)
        before, inode, directory = inode, _inode_at(disk, path), _inode_at(disk, above)
        if inode != before:
            now.content = _content_of(disk, before)
            now = Version(begin, end, _named(recorded, ops, inode), inode, directory)
            found.found.append(now)
    now.content = _content_of(disk, inode)
    found.in_place = any(it.how == "in place" for it in found.found)
    return found


def _inode_at(disk: Recorder, path: str) -> int | None:
    inode: int | None = ROOT
    for name in filter(None, path.split("/")):
        inode = None if inode is None else disk.nodes[inode].entries.get(name)
    return inode


def _content_of(disk: Recorder, inode: int | None) -> Content | None:
    return None if inode is None else content_of(disk.nodes[inode])


def _named(recorded: Recorder, ops: list[MicroOp], inode: int | None) -> str:
    """How a path came to name another inode."""
    if inode is None:
        return "removed"
    node = recorded.nodes[inode]
    had_bytes = bool(node.base_raw) or any(
        isinstance(op, UnitWrite) and op.inode == inode for op in recorded.log[: ops[0].index]
    )
    is_new = any(isinstance(op, EntryAdd) and op.inode == inode for op in ops)
    return "created" if is_new and node.kind is OpKind.FILE and not had_bytes else "renamed"


def _written(recorded: Recorder, ops: list[MicroOp], inode: int) -> str:
    """How a call changed the bytes of an inode; empty when it did not."""
    mine = [op for op in ops if isinstance(op, DataOp) and op.inode == inode]
    if not mine:
        return ""
    for op in mine:
        if isinstance(op, SizeSet) and op.growth is Growth.CUT:
            return "rewritten" if op.size == 0 else "in place"
    write = recorded.writes.get(mine[0].call)
    return "appended" if write is None or write.offset >= write.before else "in place"
