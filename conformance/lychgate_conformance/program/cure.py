"""The smallest change that makes every crash state of a file good, proven by trying it.

Rules of this file
  * Missing syncs are put into the recording, and its crash states are computed and judged again.
  * Where no sync helps, the file is replaced the safe way in their place: a temporary file, fsync,
    rename, fsync of the directory.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from lychgate_conformance.crash.micro_ops import DataOp, EntryAdd, Recorder, Rename, Scope, Sync
from lychgate_conformance.crash.rewrite import Missing, with_syncs
from lychgate_conformance.crash.state import crash_state_of
from lychgate_conformance.program.judge import Judged, judge
from lychgate_conformance.program.versions import Version


@dataclass(frozen=True, slots=True)
class Cure:
    """The syncs to add, or none: then the file has to be replaced the safe way."""

    missing: tuple[Missing, ...]
    states: int
    """Crash states that were judged, all of them good."""


def cure_of(judged: Judged, disk: Recorder) -> Cure | None:
    """The smallest change after which a file has no finding; None where none was found."""
    found = judged.versions.found[1:]
    files = [it for version in found for it in _file_sync(version, disk)]
    names = [it for version in found for it in _directory_sync(version, disk)]
    for missing in (files, names, [*files, *names]):
        if missing:
            again = judge(with_syncs(disk, missing), judged.versions.path)
            if not again.findings:
                return Cure(tuple(dict.fromkeys(missing)), again.states)
    return _replaced(judged)


def _file_sync(version: Version, disk: Recorder) -> list[Missing]:
    """Before a complete file gets its name; after any other change of bytes."""
    if version.inode is None:
        return []
    at = version.begin if version.how == "renamed" else version.end
    for op in reversed(disk.log[:at]):
        if isinstance(op, DataOp) and op.inode == version.inode:
            return [Missing(at, Scope.FILE, version.inode)]
        if isinstance(op, Sync) and (op.scope is Scope.ALL or op.inode == version.inode):
            break
    return []


def _directory_sync(version: Version, disk: Recorder) -> Iterator[Missing]:
    """After a name has come, gone or moved; the names of new directories on the way as well."""
    if version.how not in ("renamed", "created", "removed"):
        return
    directory = version.directory
    while directory is not None:
        if not _is_synced(disk, directory, version.end):
            yield Missing(version.end, Scope.DIR, directory)
        above = None
        for op in disk.log[: version.end]:
            if isinstance(op, (EntryAdd, Rename)) and op.inode == directory:
                above = op.to_parent if isinstance(op, Rename) else op.parent
        directory = above


def _is_synced(disk: Recorder, directory: int, since: int) -> bool:
    """Whether the very next thing that the program does is this sync."""
    for op in disk.log[since:]:
        if not isinstance(op, Sync):
            return False
        if op.scope is Scope.ALL or op.inode == directory:
            return True
    return False


def _replaced(judged: Judged) -> Cure | None:
    """The same versions, each put in place of the last one the safe way."""
    first, *others = judged.versions.found
    if not all(isinstance(it.content, (bytes, type(None))) for it in judged.versions.found):
        return None
    start = crash_state_of({} if first.content is None else {"file": first.content})
    disk = start.mount()
    for content in [it.content for it in others if isinstance(it.content, bytes)]:
        new = disk.create(1, "new")
        disk.write(new.number, 0, content)
        disk.sync(Scope.FILE, new.number)
        disk.rename(1, "new", 1, "file")
        disk.sync(Scope.DIR, 1)
        disk.ack("saved")
    again = judge(disk, "file")
    return None if again.findings else Cure((), again.states)
