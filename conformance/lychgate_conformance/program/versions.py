"""Lists the versions of each path during a run, which decide what a crash may leave there.

A version is what a path held when the program had finished a change of it. After the program has
reported success, the version of that moment or a later one must be there. `How` says what else may
be seen while a change is under way.

Versions and crash states are compared as images, which name an inode and its changes. Bytes are
built only if that does not decide the question, so a correct program is judged in linear time.
"""

from __future__ import annotations

import enum
import hashlib
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from itertools import groupby

from lychgate_conformance.powercut.micro_ops import (
    ROOT,
    Change,
    DataOp,
    EntryAdd,
    Growth,
    OpKind,
    Rename,
    Scope,
    SizeSet,
    Sync,
)
from lychgate_conformance.powercut.replay import Cut, Image, Replayer, entries


class How(enum.Enum):
    """Names the kinds of change."""

    START = "This is what the path held before the run, which may be nothing."
    RENAMED = "A complete file got the name. Only the old or the new version may be seen."
    REWRITTEN = "The file was emptied and written again. Only the old or new version may be seen."
    CREATED = "A new file was written under its own name. It may be incomplete."
    APPENDED = "Bytes were added at the end. What was there before must stay."
    IN_PLACE = "Bytes were overwritten, by rules that only the program knows."
    REMOVED = "The name is gone. The file may be back."


@dataclass(slots=True)
class Version:
    """Holds one version of a path. `begin` and `end` are the moments around its change."""

    begin: int
    end: int
    how: How
    image: Image | None
    grown_from: int
    """This is the number of the version to which this one only appends, or else its own number."""


class PathHistory:
    """Holds all versions of one path."""

    def __init__(self, replay: Replayer, path: str, logs: Collection[int]) -> None:
        self.path = path
        self.versions = [Version(0, 0, How.START, None, 0)]
        self.changes: set[int] = set()
        """These changes decide what the path holds after a crash."""
        self.overwritten: dict[int, int] = {}
        """This maps each inode that was changed in place to the moment of the first such change."""
        self._replay, self._logs = replay, logs
        self._of_inode: defaultdict[int | None, list[int]] = defaultdict(list)
        self._of_size: defaultdict[int, list[int]] = defaultdict(list)
        self._of_digest: defaultdict[bytes, list[int]] = defaultdict(list)
        self._absences: list[int] = []

    def finish(self) -> None:
        """Index the versions, once the last one is known."""
        for number, it in enumerate(self.versions):
            self._of_inode[None if it.image is None else it.image.inode].append(number)
            if it.image is not None:
                self._of_size[self._replay.size(it.image)].append(number)
            elif not self._is_gap(number):
                self._absences.append(number)

    def _is_gap(self, number: int) -> bool:
        """Return True if the file is missing only because it is being replaced.

        A missing file is allowed if it is a log that a rename has rotated, or if the program has
        reported success while the file was missing.
        """
        if not 0 < number < len(self.versions) - 1:
            return False
        before, gap, after = self.versions[number - 1 : number + 2]
        is_log = isinstance(self._replay.disk.log[gap.begin], Rename) and any(
            it.image is not None and it.image.inode in self._logs for it in (before, after)
        )
        return not is_log and self._replay.reported(gap.end) == self._replay.reported(after.begin)

    @property
    def is_temporary(self) -> bool:
        """Return True if the run created the file, or rewrote a leftover, and then removed it."""
        is_made = any(it.how in (How.CREATED, How.REWRITTEN) for it in self.versions)
        return self.versions[-1].image is None and (is_made or self.versions[0].image is None)

    def file_after(self, cut: Cut) -> Image | None:
        """Return the file that a crash leaves at the path. A directory does not count."""
        return _file(self._replay, self._replay.look_up(self.path, cut))

    def current(self, at: int) -> int:
        """Return the number of the last version whose change had begun by a moment."""
        return max(0, bisect_left(self.versions, at, key=lambda it: it.begin) - 1)

    def promised(self, at: int) -> int:
        """Return the number of the version that was current at the last report before a moment."""
        count = self._replay.reported(at)
        return self.current(self._replay.reports[count - 1]) if count else 0

    def versions_of(self, inode: int, at: int) -> Iterator[Version]:
        """Yield the versions of one inode whose change had begun by a moment, the last first."""
        own = self._of_inode[inode]
        for place in reversed(range(bisect_right(own, self.current(at)))):
            yield self.versions[own[place]]

    def allows(self, image: Image | None, at: int, since: int) -> bool:
        """Return True if a crash at `at` may leave an image after version `since` was reported."""
        window = range(since, self.current(at) + 1)
        promised = self.versions[since]
        if image is None:
            if promised.image is None or _meets(self._absences, window):
                return True
            kind = self._replay.disk.nodes[promised.image.inode].kind
            is_empty = kind is OpKind.FILE and not self._replay.size(promised.image)
            return is_empty and since > 0  # A new empty file is most likely a lock.
        own = self._of_inode[image.inode]
        if promised.how is How.REMOVED and own and own[0] < since:
            return True
        inside = range(bisect_left(own, window.start), bisect_left(own, window.stop))
        if inside:
            place = bisect_left(own, image.length, inside.start, inside.stop - 1, key=self._length)
            if self._is_part_of(image, own[place], since):
                return True
        return _meets(self._equal_versions(image), window)

    def _length(self, number: int) -> int:
        image = self.versions[number].image
        return 0 if image is None else image.length

    def _is_part_of(self, image: Image, number: int, since: int) -> bool:
        """Return True if an image is this version, or an allowed step on the way to it."""
        version = self.versions[number]
        if image.length == self._length(number) and not image.lost and image.tear is None:
            return True
        first = max(version.grown_from, since)
        base = self.versions[first]
        if first > since and base.how is How.CREATED:
            return True
        return first < number and base.image is not None and self.begins_with(image, base.image)

    def begins_with(self, image: Image, whole: Image) -> bool:
        """Return True if a file begins with all bytes that it had at an earlier moment."""
        own = self._replay.of_file[whole.inode]
        last = own[whole.length - 1] if whole.length else -1
        is_torn = image.tear is not None and last >= 0
        if image.tear is not None and is_torn:
            is_torn = image.tear.call <= self._replay.changes[last].call
        has_changes = image.inode == whole.inode and image.length >= whole.length
        if has_changes and not is_torn and all(it > last for it in image.lost):
            return True
        content, start = self._replay.content(image), self._replay.content(whole)
        if isinstance(content, bytes) and isinstance(start, bytes):
            return content.startswith(start)
        return content == start

    def _equal_versions(self, image: Image) -> list[int]:
        """Return the numbers of the versions that have the same bytes as an image."""
        size = self._replay.size(image)
        if size not in self._of_size:
            return []
        while self._of_size[size]:
            number = self._of_size[size].pop()
            self._of_digest[self._digest(self.versions[number].image)].insert(0, number)
        return self._of_digest[self._digest(image)]

    def _digest(self, image: Image | None) -> bytes:
        content = None if image is None else self._replay.content(image)
        data = content if isinstance(content, bytes) else repr(content).encode()
        return hashlib.sha256(data).digest()

    def word_for(self, image: Image | None, at: int) -> str:
        """Say in a word what has happened to the file."""
        if image is None:
            return "MISSING"
        if self._equal_versions(image):
            return "OLD"
        if not self._replay.size(image):
            return "EMPTY"
        whole = next((it.image for it in self.versions_of(image.inode, at)), None)
        content, full = self._replay.content(image), self._replay.content(whole or image)
        is_cut = isinstance(content, bytes) and isinstance(full, bytes) and full.startswith(content)
        return "CUT OFF" if is_cut else "DAMAGED"


def _file(replay: Replayer, image: Image | None) -> Image | None:
    is_directory = image is not None and replay.disk.nodes[image.inode].kind is OpKind.DIR
    return None if is_directory else image


def _meets(numbers: list[int], window: range) -> bool:
    """Return True if a sorted list has a number in the window."""
    return bisect_left(numbers, window.start) < bisect_left(numbers, window.stop)


def histories(replay: Replayer, logs: Collection[int] = ()) -> dict[str, PathHistory]:
    """Return the history of every path of a file that a run has changed.

    `logs` are the inodes that the program has opened with O_APPEND.
    """
    return _Reader(replay, logs).read()


class _Reader:
    """Goes through the calls of a run, and knows at each one which paths lead to which inode."""

    def __init__(self, replay: Replayer, logs: Collection[int]) -> None:
        self._replay, self._logs = replay, logs
        self._start = replay.tree(Cut(0))
        self._inodes = {"": ROOT} | {path: it.inode for path, it in self._start.items()}
        self._paths: defaultdict[int, set[str]] = defaultdict(set)
        self._ever: defaultdict[str, set[int]] = defaultdict(set)
        for path, inode in self._inodes.items():
            self._paths[inode].add(path)
            self._ever[path].add(inode)
        self._syncs: defaultdict[int, list[int]] = defaultdict(list)
        for op in replay.disk.log:
            if isinstance(op, Sync):
                self._syncs[0 if op.scope is Scope.ALL else op.inode].append(op.index)
        self._found: dict[str, PathHistory] = {}

    def read(self) -> dict[str, PathHistory]:
        replay = self._replay
        for _, group in groupby(replay.changes, lambda op: op.call):
            ops = list(group)
            begin, end = ops[0].index, ops[-1].index + 1
            if isinstance(ops[0], DataOp):
                for path in self._paths[ops[0].inode]:
                    self._written(self._history(path), ops, begin, end)
            for directory, name in [entry for op in ops for entry in entries(op)]:
                for above in list(self._paths[directory]):
                    self._look_again(f"{above}/{name}".lstrip("/"), ops[0], end)
        for history in self._found.values():
            history.changes = self._changes_of(history.path)
            history.finish()
        return self._found

    def _history(self, path: str) -> PathHistory:
        if path not in self._found:
            self._found[path] = PathHistory(self._replay, path, self._logs)
            self._found[path].versions[0].image = _file(self._replay, self._start.get(path))
        return self._found[path]

    def _changes_of(self, path: str) -> set[int]:
        replay = self._replay
        found = {it for inode in self._ever[path] for it in replay.of_file.get(inode, ())}
        while path:
            path, _, name = path.rpartition("/")
            found.update(it for d in self._ever[path] for it in replay.of_entry.get((d, name), ()))
        return found

    def _look_again(self, path: str, op: Change, end: int) -> None:
        """Note what a path, and each path below it, leads to after a call on its name."""
        todo = [path]
        while todo:
            path = todo.pop()
            old, image = self._inodes.get(path), self._replay.look_up(path, Cut(end))
            new = None if image is None else image.inode
            if old == new:
                continue
            if old is not None:
                self._paths[self._inodes.pop(path)].remove(path)
            if new is not None:
                self._inodes[path] = new
                self._paths[new].add(path)
                self._ever[path].add(new)
            for inode in filter(None, (old, new)):
                todo += [f"{path}/{name}" for name in self._replay.names[inode]]
            was_file = old is not None and _file(self._replay, Image(old)) is not None
            if (file := _file(self._replay, image)) is not None or was_file:
                versions = self._history(path).versions
                versions.append(Version(op.index, end, self._named(op, file), file, len(versions)))

    def _named(self, op: Change, image: Image | None) -> How:
        if image is None:
            return How.REMOVED
        is_new = isinstance(op, EntryAdd) and op.inode == image.inode
        return How.CREATED if is_new and not self._replay.size(image) else How.RENAMED

    def _written(self, history: PathHistory, ops: list[Change], begin: int, end: int) -> None:
        """Let a write or a truncation continue the last version, or begin a new one."""
        replay, last, how = self._replay, history.versions[-1], self._how(ops)
        inode = ops[0].inode
        image = replay.look_up(history.path, Cut(end))
        is_open = replay.reported(last.end) == replay.reported(begin)
        is_open &= last.how not in (How.START, How.RENAMED)
        is_draft = is_open and last.how in (How.CREATED, How.REWRITTEN)
        since = range(last.begin, begin)
        was_synced = _meets(self._syncs[inode], since) or _meets(self._syncs[0], since)
        if how is How.IN_PLACE and (was_synced or not is_draft):
            history.overwritten.setdefault(inode, begin)
        if how is How.APPENDED:
            continues = is_open
        elif how is How.IN_PLACE:
            continues = is_open and last.how is not How.APPENDED
        else:
            continues = is_draft and last.how is How.CREATED and not was_synced
        if continues:
            last.end, last.image = end, image
        else:
            grown_from = last.grown_from if how is How.APPENDED else len(history.versions)
            history.versions.append(Version(begin, end, how, image, grown_from))

    def _how(self, ops: list[Change]) -> How:
        last = ops[-1]
        if isinstance(last, SizeSet) and last.growth is Growth.CUT and last.size < last.before:
            return How.REWRITTEN if last.size == 0 else How.IN_PLACE
        write = self._replay.disk.writes.get(last.call)
        is_append = isinstance(last, SizeSet) and (write is None or not write.old)
        return How.APPENDED if is_append else How.IN_PLACE
