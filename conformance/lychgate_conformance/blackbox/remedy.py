"""Calls that a store may lack, and its recording as it would be with them.

Rules of this file
  * A remedy is one change to the store's code, so it applies to each call of its method. It has no
    file name, because names may be random. The files of a method are numbered instead.
  * Inserted calls are calls like any other: a crash may come between them, and it may leave a
    temporary file behind.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import groupby

from lychgate_conformance.blackbox.explain import pending_ops
from lychgate_conformance.blackbox.explorer import Recorded
from lychgate_conformance.blackbox.recording import Recording, Step
from lychgate_conformance.crash.micro_ops import (
    Change,
    DataOp,
    EntryAdd,
    EntryDrop,
    EntryOp,
    MicroOp,
    Rename,
    Scope,
    SizeSet,
    Sync,
    entry_of,
)
from lychgate_conformance.crash.rewrite import calls, mounted, redo

TEMPORARY = "temporary file"
BARRIER = "fsync between the writes to a file"
FSYNC = "fsync of a file"
_SUFFIX = ".cure.tmp"
_CAUSES = {EntryAdd: "a new entry", EntryDrop: "an unlink", Rename: "a rename"}


@dataclass(frozen=True, slots=True)
class Remedy:
    """What a method lacks, and for which of its files."""

    what: str
    method: str
    number: int = 1

    def __str__(self) -> str:
        which = f" (its file {self.number})" if self.number > 1 else ""
        return f"a missing {self.what} in {self.method}{which}"


@dataclass(frozen=True, slots=True)
class Insertion:
    """A sync after `at` micro-ops. With `since`, those from there on go to a temporary file."""

    at: int
    scope: Scope
    inode: int
    since: int | None = None


Remedies = dict[Remedy, list[Insertion]]


def remedies(recorded: Recorded) -> Remedies:
    """Every remedy that would change a recording, those that cost a store most first."""
    recording, answered = recorded.recording, recorded.history.answered
    found: Remedies = defaultdict(list)
    for place, it in enumerate(answered):
        if it.reply is None:  # killed: it may have been about to make the call
            continue
        steps = [step for step in recording.steps if recorded.history.acked(step.begin) == place]
        possible = [*_syncs(recording, steps), *_temporary_files(recording, steps)]
        inherits = it.word.kind == "open" and any(one.reply is None for one in answered[:place])
        if inherits or it.word.kind in ("sync", "close"):
            possible += [_sync(op, it.at) for op in pending_ops(recording, it.at)]
        files: defaultdict[str, dict[int, int]] = defaultdict(dict)
        for what, insertion in dict.fromkeys(possible):
            if recording.disk.nodes[insertion.inode].first_name.endswith(recording.rebuilt):
                continue
            number = files[what].setdefault(insertion.inode, len(files[what]) + 1)
            found[Remedy(what, it.method, number)].append(insertion)

    def thrift(it: Remedy) -> tuple[bool, ...]:
        return it.what != TEMPORARY, it.what != BARRIER, it.method in ("open", "sync", "close")

    return {it: found[it] for it in sorted(found, key=thrift)}


def _sync(op: MicroOp, at: int) -> tuple[str, Insertion]:
    """The sync that makes a change durable."""
    if isinstance(op, DataOp):
        return FSYNC, Insertion(at, Scope.FILE, op.inode)
    assert isinstance(op, EntryOp), op
    what = f"fsync of the directory after {_CAUSES[type(op)]}"
    return what, Insertion(at, Scope.DIR, entry_of(op)[0])


def _syncs(recording: Recording, steps: Sequence[Step]) -> Iterator[tuple[str, Insertion]]:
    """One after each change, unless it is the store's next call anyway."""
    log = recording.disk.log
    for step in steps:
        if isinstance(op := log[step.end - 1], Change):
            what, insertion = _sync(op, step.end)
            then = log[step.end]
            if isinstance(then, DataOp) and then.inode == insertion.inode:
                yield BARRIER, insertion
            elif not (isinstance(then, Sync) and then.inode == insertion.inode):
                yield what, insertion


def _temporary_files(
    recording: Recording, steps: Sequence[Step]
) -> Iterator[tuple[str, Insertion]]:
    """One for each file that is written from its beginning, under its final name."""
    log, writes = recording.disk.log, recording.disk.writes
    renamed = {op.inode: op.index for op in log if isinstance(op, Rename)}
    rewritten = {op.inode for op in log if isinstance(op, SizeSet) and op.size == 0}
    rewritten |= {it.inode for it in writes.values() if it.offset == 0 and it.before}

    def written(step: Step) -> int | None:
        op = log[step.begin]
        creates = isinstance(op, EntryAdd) and "O_CREAT" in step.text
        return op.inode if isinstance(op, Change) and (creates or isinstance(op, DataOp)) else None

    for inode, group in groupby(steps, written):
        run = list(group)
        first = log[run[0].begin]
        offsets = [writes[call].offset for it in run if (call := log[it.begin].call) in writes]
        is_new = isinstance(first, EntryAdd) and "O_APPEND" not in run[0].text
        if inode is not None and offsets[:1] == [0] and renamed.get(inode, -1) < first.index:
            if is_new or inode in rewritten:
                yield TEMPORARY, Insertion(run[-1].end, Scope.FILE, inode, first.index)


def patched(recorded: Recorded, insertions: Iterable[Insertion], tidy: bool = True) -> Recorded:
    """The same run with more calls. `tidy`: the store deletes leftover temporary files first."""
    source, wanted = recorded.recording, list(insertions)
    new = _Patcher(source)
    staged = {it.since: it.inode for it in wanted}
    begins, ends = {}, {0: 0}
    for begin, end in calls(source.disk.log):
        op = source.disk.log[end - 1]
        if begin in staged:
            new.stage(staged[begin], op)
        begins[begin] = len(new.disk.log)
        if not (begin in staged and isinstance(op, EntryAdd)):
            redo(new.disk, op, source.disk, new.inodes)
        ends[end] = len(new.disk.log)
        for it in wanted:
            if it.at == end:
                new.insert(it)
    steps = [replace(it, begin=begins[it.begin], end=ends[it.end]) for it in source.steps]
    steps = sorted(steps + new.steps, key=lambda it: it.begin)
    spoken = [replace(it, at=begins[it.at]) for it in source.spoken]
    answered = [replace(it, at=ends[it.at + 1] - 1) for it in recorded.history.answered]
    recording = Recording(new.disk, steps, spoken, source.rebuilt + ((_SUFFIX,) if tidy else ()))
    return Recorded(recording, replace(recorded.history, answered=answered))


class _Patcher:
    """A disk on which a recording is made again, and the calls that were inserted."""

    def __init__(self, source: Recording) -> None:
        self.disk = mounted(source.disk)
        self.disk.writes = {}
        self.steps: list[Step] = []
        self.inodes: dict[int, int] = {}
        """Files of the source, and the temporary files that have taken their places."""
        self._source = source
        self._rename: tuple[int, str, int, str] | None = None

    def stage(self, inode: int, op: MicroOp) -> None:
        """From now on, a temporary file stands for this one, unless it has no name any more."""
        disk, old = self.disk, self.inodes.get(inode, inode)
        names = {it: (n, name) for n in disk.nodes for name, it in disk.nodes[n].entries.items()}
        if (entry := entry_of(op) if isinstance(op, EntryAdd) else names.get(old)) is None:
            return
        directory, name = entry[0], entry[1] + _SUFFIX
        self.inodes[inode] = disk.create(directory, name).number
        self._note("creat", name)
        if disk.nodes[old].data and not (isinstance(op, SizeSet) and op.size == 0):
            disk.write(self.inodes[inode], 0, bytes(disk.nodes[old].data))
            self._note("write", name)
        self._rename = directory, name, *entry

    def insert(self, it: Insertion) -> None:
        self._sync(it.scope, self.inodes.get(it.inode, it.inode))
        if it.since is not None and self._rename is not None:
            _, name, directory, final = self._rename
            self.disk.rename(*self._rename)
            self._note("rename", f"{name}, {final}")
            self._sync(Scope.DIR, directory)
            self._rename = None

    def _sync(self, scope: Scope, inode: int) -> None:
        self.disk.sync(scope, inode)
        self._note("fsync", self.disk.nodes[inode].first_name or "/")

    def _note(self, name: str, arguments: str) -> None:
        """The last call on the disk becomes a step."""
        log, call = self.disk.log, replace(self._source.steps[0].call, name=name)
        begin = next(op.index for op in log if op.call == log[-1].call)
        self.steps.append(Step(call, begin, len(log), f"{name}({arguments})   (inserted)"))
