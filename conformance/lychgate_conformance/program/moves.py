"""Finds the files whose data a program may have moved into other files before it destroyed them.

A recording shows that a file was opened for reading, but not where its bytes went. A `Move` has
evidence of where they went, so its crash states can be judged. Without evidence the tool could only
guess, so it reports the file as a `Doubt`, unless the data is safe wherever it went.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import groupby
from os.path import splitext
from typing import NamedTuple

from lychgate_conformance.powercut.micro_ops import DataOp, Rename
from lychgate_conformance.powercut.replay import Image
from lychgate_conformance.powercut.timeline import Timeline
from lychgate_conformance.program.record import ProgramRun
from lychgate_conformance.program.versions import How, PathHistory

_COPIES_MAX = 4
"""If more files than this may hold the data, the evidence counts as too weak."""


class Move(NamedTuple):
    """Version `number` of `source` destroys data, which then only `copies` can hold."""

    source: PathHistory
    number: int
    copies: list[PathHistory]


class Doubt(NamedTuple):
    """The data of `source` is lost if it went to `other`, which is not durable in time."""

    source: str
    other: str


class _Question(NamedTuple):
    """Asks whether the changes from number `first` up to `end` are durable at the moment `at`."""

    at: int
    first: int
    end: int
    path: str


class Moves:
    """Finds the moves and doubts of one run. `files` are the changed files that are not ignored."""

    def __init__(self, run: ProgramRun, files: list[PathHistory]) -> None:
        self._replay, self._recording = run.replay, run.recording
        self._results = {it.path: it for it in files if self._has_data(it.versions[-1].image)}
        self._by_stem: defaultdict[str, list[PathHistory]] = defaultdict(list)
        for path, history in self._results.items():
            self._by_stem[splitext(path)[0]].append(history)
        self._named: defaultdict[int, list[PathHistory]] = defaultdict(list)
        for history in files:
            for inode in {it.image.inode for it in history.versions if it.image is not None}:
                self._named[inode].append(history)
        writes = (op for op in run.replay.changes if isinstance(op, DataOp))
        named = (op for op in writes if op.inode in self._named)
        stretches = groupby(named, lambda op: op.inode)
        self._stretches = [(list(ops)[-1].index, inode) for inode, ops in stretches]
        """This holds each stretch of writes to one inode, with its last position in the log."""
        self._by_content: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)
        for inode, last in {inode: last for last, inode in self._stretches}.items():
            self._by_content[hash(bytes(run.replay.disk.nodes[inode].data))].append((last, inode))
        for equal in self._by_content.values():
            equal.sort()
        self.known: list[Move] = []
        self._questions: list[_Question] = []
        for source in files:
            found = list(self._destructions(source))
            for number, original in found:
                is_final = number == found[-1][0] and source.path not in self._results
                self._follow(source, number, original, is_final)

    def doubts(self, timeline: Timeline) -> Iterator[Doubt]:
        """Yield each file that was destroyed before all its possible copies were durable."""
        owners = {number: path for path, it in self._results.items() for number in it.changes}
        numbers = sorted(owners)
        pending: list[int] = []
        seen = 0
        for at, first, end, path in sorted(self._questions):
            issued = bisect_left(numbers, self._replay.issued(at))
            pending += numbers[seen:issued]
            seen = issued
            while pending and timeline.settled_at[pending[-1]] <= at:
                pending.pop()
            if pending and pending[-1] >= first:
                yield Doubt(path, owners[pending[-1]])
            elif issued < len(numbers) and numbers[issued] < end:
                yield Doubt(path, owners[numbers[issued]])

    def _has_data(self, image: Image | None) -> bool:
        return image is not None and self._replay.size(image) > 0

    def _destructions(self, source: PathHistory) -> Iterator[tuple[int, Image]]:
        """Yield the number of each version that destroys data, and that data.

        A new version with data counts as saving the old one, unless the path ends up without data.
        """
        for number, version in enumerate(source.versions[1:], 1):
            original = source.versions[number - 1].image
            if original is None or not self._has_data(original) or version.how is How.APPENDED:
                continue
            has_heir = source.path in self._results and self._has_data(version.image)
            is_rename = isinstance(self._replay.disk.log[version.begin], Rename)
            has_left = is_rename and version.how is How.REMOVED
            if not has_heir and not has_left and self._was_promised(source, number, original):
                yield number, original

    def _was_promised(self, source: PathHistory, number: int, original: Image) -> bool:
        """Return True if the data was there before the run or a report, under whichever name."""
        replay, at = self._replay, source.versions[number].begin
        base = source.versions[number - 1].grown_from
        if source.promised(at) >= base:
            return True
        if source.versions[base].how is not How.RENAMED:
            return False
        if replay.disk.nodes[original.inode].base_size:
            return True
        written = replay.changes[replay.of_file[original.inode][0]].index
        return replay.reported(written) < replay.reported(at)

    def _follow(self, source: PathHistory, number: int, original: Image, is_final: bool) -> None:
        """Note a move if there is evidence of one. Note a question unless that is certain."""
        replay, version = self._replay, source.versions[number]
        at, inode = version.begin, original.inode
        opened = self._recording.first_read.get(inode, at + 1)
        keeps_inode = version.image is not None and version.image.inode == inode
        links = [] if keeps_inode else [it for it in self._paths([inode], at) if it is not source]
        if is_final and (copies := links or self._twins(original, opened, at)):
            self.known.append(Move(source, number, copies))
            return
        if opened > at:
            return
        end = len(replay.changes)
        if is_final and (namesakes := self._namesakes(source.path, opened)):
            end = 1 + max(max(it.changes) for it in namesakes)
            copies = self._written(opened, at, inode)
            if any(it in namesakes for it in copies):
                self.known.append(Move(source, number, copies))
        self._questions.append(_Question(at, replay.issued(opened), end, source.path))

    def _twins(self, original: Image, opened: int, at: int) -> list[PathHistory]:
        """Return the files that got the same bytes between two moments."""
        if opened > at:
            return []
        equal = self._by_content.get(hash(self._replay.content(original)), [])
        first, end = bisect_left(equal, (opened, 0)), bisect_left(equal, (at, 0))
        if end - first > _COPIES_MAX:
            return []
        return self._paths((it for _, it in equal[first:end] if it != original.inode), at)

    def _namesakes(self, path: str, opened: int) -> list[PathHistory]:
        """Return the files written since a moment whose path has one extension more or less."""
        shorter = self._results.get(splitext(path)[0])
        return [
            history
            for history in [*self._by_stem[path], *([shorter] if shorter else [])]
            if (last := history.versions[-1]).end > opened
            and last.image is not None
            and last.image.inode not in self._recording.appended
        ]

    def _written(self, opened: int, at: int, source: int) -> list[PathHistory]:
        """Return the files, other than logs, that were written between two moments.

        Return none if there are more than `_COPIES_MAX`.
        """
        inodes = set()
        for place in range(bisect_left(self._stretches, (opened, 0)), len(self._stretches)):
            last, inode = self._stretches[place]
            if last >= at:
                break
            if inode != source and inode not in self._recording.appended:
                inodes.add(inode)
            if len(inodes) > _COPIES_MAX:
                return []
        return self._paths(sorted(inodes), at)

    def _paths(self, inodes: Iterable[int], at: int) -> list[PathHistory]:
        return [
            history
            for inode in inodes
            for history in self._named[inode]
            if (image := history.versions[history.current(at)].image) and image.inode == inode
        ]
