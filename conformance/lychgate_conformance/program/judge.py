"""Judges what a power cut may do to the files of any program, without knowing the program.

Rules of this file
  * Each file is judged by itself, under `portable`, at every moment between two calls. Its crash
    states are those of the part of the recording that concerns it.
  * The first finding of each kind is kept: it has the shortest history.
  * The named file systems are tried at the same moments, on all files together, since their
    journals order changes across files.
"""

from __future__ import annotations

import posixpath
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from lychgate_conformance.claims import SHARED_MEMORY
from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.micro_ops import (
    ROOT,
    Ack,
    EntryAdd,
    EntryDrop,
    MicroOp,
    OpKind,
    Recorder,
    Rename,
    touched,
)
from lychgate_conformance.crash.models import FILE_SYSTEMS, PORTABLE
from lychgate_conformance.crash.rewrite import Part, calls, carry, mounted
from lychgate_conformance.crash.state import (
    Content,
    CrashState,
    cached_state,
    crash_state_of,
    inodes_of,
)
from lychgate_conformance.crash.state_sets import CrashStates, SetLimits
from lychgate_conformance.program.versions import Versions, versions_of

_LIMITS = SetLimits(states_max=20_000, torn_max=64, sample=60)
_MODEL_LIMITS = SetLimits(states_max=1_000, torn_max=16, sample=30)
_MOMENTS_MAX = 400
_MODEL_MOMENTS_MAX = 3


@dataclass(slots=True)
class FileDamage:
    """One kind of damage that a power cut may do to one file."""

    damage: str
    """MISSING, EMPTY, CUT OFF, DAMAGED or OLD."""
    is_reported: bool
    """Whether it is damage only because the program had reported success."""
    content: Content | None
    moments: list[int] = field(default_factory=list)
    """The log lengths at which it is possible, in the part that concerns the file."""
    file_systems: list[str] = field(default_factory=list)
    """Those of `FILE_SYSTEMS` on which it may happen. POSIX allows it in any case."""


@dataclass(slots=True)
class Judged:
    """One file: its findings, and how many crash states were looked at."""

    versions: Versions
    findings: list[FileDamage]
    states: int
    partial: str = ""


def judge(disk: Recorder, path: str) -> Judged:
    """Judge one file in a recording, or in the part that concerns it."""
    versions = versions_of(disk, path)
    found: dict[tuple[str, bool], FileDamage] = {}
    states, partial = 0, ""
    for at, contents, cut in _states(disk, path, _moments(disk)):
        states += len(contents)
        partial = cut or partial
        for damage, is_reported, content in _damages(versions, contents, at):
            known = found.setdefault(
                (damage, is_reported), FileDamage(damage, is_reported, content)
            )
            if known.moments[-1:] != [at]:
                known.moments.append(at)
    return Judged(versions, list(found.values()), states, partial)


def _damages(
    versions: Versions, contents: set[Content | None], at: int
) -> Iterator[tuple[str, bool, Content | None]]:
    since = versions.reported(at)
    bad = [content for content in contents if not versions.allows(content, at, since)]
    for content in sorted(bad, key=_smallest_first):
        yield versions.damage(content), versions.allows(content, at, 0), content


def _smallest_first(content: Content | None) -> tuple[int, bytes]:
    """An order that is the same in every run."""
    return (len(content), content) if isinstance(content, bytes) else (-1, b"")


def _moments(disk: Recorder) -> list[int]:
    """The log lengths between two calls; evenly chosen ones where there are too many."""
    found = [0, *(end for _, end in calls(disk.log))]
    if len(found) <= _MOMENTS_MAX:
        return found
    step = len(found) / _MOMENTS_MAX
    return [*(found[int(n * step)] for n in range(_MOMENTS_MAX)), found[-1]]


def _states(
    disk: Recorder, path: str, moments: list[int]
) -> Iterator[tuple[int, set[Content | None], str]]:
    """What a path may hold after a crash at each of these moments, and what was left out."""
    enumerator = Enumerator(PORTABLE, _LIMITS)
    found: set[Content | None] = set()
    cut = f"{_MOMENTS_MAX} moments chosen" if len(moments) > _MOMENTS_MAX else ""
    for at in moments:
        if at == 0 or not isinstance(disk.log[at - 1], Ack) or not found:
            states = enumerator.at(disk, at)
            cut = states.partial or cut
            found = _contents(states, path)
        yield at, found, cut


def _contents(states: CrashStates, path: str) -> set[Content | None]:
    found: set[Content | None] = set()
    for family in states.families:
        if path in family.paths:
            place = family.places[family.paths.index(path)]
            found.update(family.slots[place].contents)
        else:
            found.add(None)
    return found


class FileSystems:
    """Finds out on which file systems a finding may happen.

    `whole` is the part of the recording that holds every file that the run changed.
    """

    def __init__(self, whole: Part) -> None:
        self._whole = whole
        self._known: dict[tuple[str, int], CrashStates] = {}

    def name(self, judged: Judged, part: Part) -> None:
        """Complete the findings of one file."""
        for finding in judged.findings:
            kind = finding.damage, finding.is_reported
            for name in FILE_SYSTEMS:
                for at in _spread(finding.moments):
                    contents = _contents(self._at(name, part.origin[at]), judged.versions.path)
                    if kind in {it[:2] for it in _damages(judged.versions, contents, at)}:
                        finding.file_systems.append(name)
                        break

    def _at(self, name: str, length: int) -> CrashStates:
        at = bisect_right(self._whole.origin, length) - 1
        if (name, at) not in self._known:
            enumerator = Enumerator(FILE_SYSTEMS[name], _MODEL_LIMITS)
            self._known[name, at] = enumerator.at(self._whole.disk, at)
        return self._known[name, at]


def _spread(moments: list[int]) -> list[int]:
    if len(moments) <= _MODEL_MOMENTS_MAX:
        return moments
    last = len(moments) - 1
    return [moments[n * last // (_MODEL_MOMENTS_MAX - 1)] for n in range(_MODEL_MOMENTS_MAX)]


def example(whole: Recorder, part: Part, path: str, finding: FileDamage) -> CrashState:
    """A crash state that shows a finding; all other files are as complete as they may be."""
    disk = mounted(whole)
    carry(disk, whole.log[: part.origin[finding.moments[0]]])
    others = cached_state(disk)
    contents = others.by_path()
    shown = _example(part.disk, path, finding)
    contents |= zip(shown.paths, shown.contents, strict=True)
    if path not in shown.paths:
        contents.pop(path, None)
    return crash_state_of(contents)


def _example(disk: Recorder, path: str, finding: FileDamage) -> CrashState:
    families = Enumerator(PORTABLE, _LIMITS).at(disk, finding.moments[0]).families
    for family in families:
        place = family.places[family.paths.index(path)] if path in family.paths else None
        if place is None and finding.content is None:
            return family.crash_state(tuple(slot.contents[-1] for slot in family.slots))
        if place is not None and finding.content in family.slots[place].contents:
            contents = [slot.contents[-1] for slot in family.slots]
            contents[place] = finding.content
            return family.crash_state(tuple(contents))
    raise AssertionError("the finding came from one of these states")


def possible_on(disk: Recorder, state: CrashState, at: int) -> list[str]:
    """The file systems on which a power cut at this moment may leave exactly this state."""
    sets = {name: Enumerator(it, _MODEL_LIMITS).at(disk, at) for name, it in FILE_SYSTEMS.items()}
    return [name for name, found in sets.items() if state in found.states()]


# --- which files ----------------------------------------------------------------------------------


class _Places:
    """Where each inode has its names, kept up to date over a log."""

    def __init__(self, disk: Recorder) -> None:
        self._disk = mounted(disk)
        self._names: defaultdict[int, set[tuple[int, str]]] = defaultdict(set)
        for number, node in self._disk.nodes.items():
            for name, inode in node.entries.items():
                self._names[inode].add((number, name))

    def carry(self, ops: list[MicroOp]) -> None:
        carry(self._disk, ops)
        for op in ops:
            if isinstance(op, (EntryDrop, Rename)):
                self._names[op.inode].discard((op.parent, op.name))
            if isinstance(op, EntryAdd):
                self._names[op.inode].add((op.parent, op.name))
            elif isinstance(op, Rename):
                self._names[op.inode].add((op.to_parent, op.to_name))
                if op.replaced is not None:
                    self._names[op.replaced].discard((op.to_parent, op.to_name))

    def paths(self, inode: int) -> Iterator[str]:
        if inode == ROOT:
            yield ""
        for parent, name in self._names[inode]:
            yield from (posixpath.join(above, name) for above in self.paths(parent))

    def files(self, inode: int) -> Iterator[tuple[str, int]]:
        """The paths of a file, or of all files below a directory, each with its inode."""
        node = self._disk.nodes[inode]
        if node.kind is not OpKind.DIR:
            yield from ((path, inode) for path in self.paths(inode))
        for child in node.entries.values():
            yield from self.files(child)


def changed_files(disk: Recorder) -> dict[str, set[int]]:
    """Every path of a file that the run changed, with all inodes that it ever named. Left out: what
    was there neither before nor after the run, and shared memory, which is rebuilt."""
    places = _Places(disk)
    found: defaultdict[str, set[int]] = defaultdict(set)
    for begin, end in calls(disk.log):
        ops = disk.log[begin:end]
        inodes = {inode for op in ops for inode in touched(op)}
        before = [it for inode in inodes for it in places.files(inode)]
        places.carry(ops)
        after = [it for inode in inodes for it in places.files(inode)]
        for path, inode in [*before, *after]:
            found[path].add(inode)
    ends = [*inodes_of(mounted(disk)).items(), *inodes_of(disk).items()]
    stays = {path for path, inode in ends if disk.nodes[inode].kind is not OpKind.DIR}
    stays = {path for path in stays if not path.endswith(SHARED_MEMORY)}
    return {path: inodes for path, inodes in sorted(found.items()) if path in stays}
