"""The three lanes of a simulated disk, and what a crash may leave of it.

The disk lane and the outcomes of a crash come from one enumeration: the model's crash states at
this moment. States that look alike (the same records, torn lines and NULs, whatever their lengths)
and are judged alike become one outcome with a count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import islice

from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.micro_ops import ROOT, OpKind, Recorder
from lychgate_conformance.crash.state import DIRECTORY, CrashState, Symlink, cached_state
from lychgate_conformance.crash.state_sets import CrashStates, Family
from lychgate_tools.page.document import (
    BROKEN,
    HOLDS,
    SHOWN_MAX,
    Builder,
    Crash,
    CrashOutcome,
    Lanes,
    PageStep,
    Piece,
    Pieces,
    piece,
)
from lychgate_tools.page.file_contents import names_of, shape

_STATES_MAX = 4_000
_OUTCOMES_MAX = 60
KEPT = "everything is kept"

Files = tuple[tuple[str, Pieces], ...]
Reader = Callable[[str, bytes], list[Piece]]
"""The pieces of a file, by its name and content."""

Judge = Callable[[CrashState], tuple[bool | None, str]]
"""Whether every guarantee holds in a crash state, and what is wrong with it."""


class DiskObserver:
    """Looks at a disk for a builder."""

    def __init__(
        self, made: Builder, enumerator: Enumerator, reader: Reader, boot: str = ""
    ) -> None:
        self._made = made
        self._boot = boot  # inodes of different boots are different objects
        self._enumerator = enumerator
        self._reader = reader
        self._names: dict[int, str] = {}

    def lanes(
        self, disk: Recorder, held: Mapping[int, list[Piece]] = {}, locks: Mapping[int, str] = {}
    ) -> tuple[dict[str, Lanes], CrashStates]:
        """All objects now, and the crash states. `held`: what processes hold of each inode."""
        states = self._enumerator.at(disk)
        paths = dict(_paths(disk))
        self._names |= paths
        trees, contents = self._left(disk, states)
        found: dict[str, Lanes] = {}
        for inode, node in disk.nodes.items():
            kept = inode in paths or inode in contents or inode in trees or inode in held
            if not kept or node.kind is OpKind.LINK:
                continue
            memory = tuple(held.get(inode, ()))
            if node.kind is OpKind.DIR:
                entries = names_of([(n, self._id(i)) for n, i in node.entries.items()])
                found[self._object(inode, "directory")] = Lanes(
                    memory, entries, tuple(trees.get(inode, [None]))
                )
                continue
            name = self._names.get(inode, node.label.rpartition("#")[0])
            cache = self._reader(name, bytes(node.data))
            cache += [piece("lock", locks[inode])] if inode in locks else []
            may = self._distinct(name, contents.get(inode, []))
            found[self._object(inode, "file")] = Lanes(
                memory, cache, tuple(may[:SHOWN_MAX]), max(0, len(may) - SHOWN_MAX)
            )
        return found, states

    def add(self, step: PageStep, disk: Recorder, judge: Judge, always: bool = True) -> CrashStates:
        """Add a step with its verdict. Unless `always`, a single good outcome is not shown."""
        lanes, states = self.lanes(disk)
        crash, holds = self.crash(disk, states, judge)
        step.verdicts = [BROKEN if holds is False else HOLDS]
        step.crash = crash if always or len(crash.outcomes) > 1 or not holds else None
        self._made.add(step, lanes)
        return states

    def _id(self, inode: int) -> str:
        return f"{self._boot}i{inode}"

    def _object(self, inode: int, kind: str) -> str:
        path = self._names.get(inode, "")
        label = f"{self._boot}{(path or '/') if kind == 'directory' else f'inode {inode}'}"
        return self._made.object(self._id(inode), kind, label)

    def _left(
        self, disk: Recorder, states: CrashStates
    ) -> tuple[dict[int, list[Pieces]], dict[int, list[bytes]]]:
        """What a crash may leave: entries per directory, contents per file."""
        trees: dict[int, list[Pieces]] = {}
        contents: dict[int, list[bytes]] = {}
        for family in states.families:
            for number, entries in _directories(family):
                shown = names_of([(name, self._id(it)) for name, it in entries])
                listed = trees.setdefault(number, [])
                if shown not in listed:
                    listed.append(shown)
            for inode, slot in zip(family.inodes, family.slots, strict=True):
                if disk.nodes[inode].kind is OpKind.FILE:
                    known = contents.setdefault(inode, [])
                    known += [it for it in slot.contents if isinstance(it, bytes)]
        return trees, contents

    def _distinct(self, name: str, contents: list[bytes]) -> list[Pieces]:
        """One of each shape, whole ones first; nothing at all when no crash state has the file."""
        found: dict[object, list[Pieces]] = {}
        for content in dict.fromkeys(contents):
            pieces = self._reader(name, content)
            alike = found.setdefault(shape(pieces), [])
            if len(alike) < 1 + any(it["kind"] == "bytes" for it in pieces):
                alike.append(pieces)  # of letters an example of a part as well
        torn = ("torn", "nul", "bad")
        listed = [it for alike in found.values() for it in alike]
        ordered = sorted(listed, key=lambda it: any(p["kind"] in torn for p in it or ()))
        return ordered or [None]

    def after(self, states: CrashStates, state: CrashState) -> dict[str, Lanes]:
        """All objects once the host has started again from one of these states; none at all when
        the set holds only a part of them and this one is not in it."""
        family = next((it for it in states.families if _has(it, state)), None)
        found: dict[str, Lanes] = {}
        if family is None:
            return found
        for number, entries in _directories(family):
            names = names_of([(name, self._id(it)) for name, it in entries])
            found[self._object(number, "directory")] = Lanes((), names, (names,))
        for path, place in zip(family.paths, family.places, strict=True):
            content = state.get(path)
            if isinstance(content, bytes):
                pieces = self._reader(path, content)
                found[self._object(family.inodes[place], "file")] = Lanes((), pieces, (pieces,))
        return found

    # --- crashes ------------------------------------------------------------------------------

    def crash(
        self, disk: Recorder, states: CrashStates, judge: Judge, taken: CrashState | None = None
    ) -> tuple[Crash, bool | None]:
        """Every outcome, and whether all of them are good (None: nothing judges)."""
        left = ((self.files(it), *judge(it), it == taken) for it in states.states())
        found = outcomes(self.files(cached_state(disk)), islice(left, _STATES_MAX))
        partial = [states.partial] if states.partial else []
        if next(left, None):
            partial.append(f"the first {_STATES_MAX:,} crash states")
        if len(found) > _OUTCOMES_MAX:
            partial.append(f"{len(found) - _OUTCOMES_MAX} more outcomes")
        count = sum(it.images for it in found)
        crash = Crash(found[:_OUTCOMES_MAX], count, taken is not None, "; ".join(partial))
        return crash, min((it.holds for it in found if it.holds is not None), default=None)

    def files(self, state: CrashState) -> Files:
        """Names and contents; directories only where they are empty."""
        found: list[tuple[str, Pieces]] = []
        for path, content in zip(state.paths, state.contents, strict=True):
            name = path.rpartition("/")[2]
            if isinstance(content, bytes):
                found.append((name, self._reader(name, content)))
            elif isinstance(content, Symlink):
                found.append((name, [piece("bytes", f"-> {content.target}")]))
            elif content is DIRECTORY and not any(it.startswith(f"{path}/") for it in state.paths):
                found.append((f"{name}/", []))
        return tuple(found)


def _has(family: Family, state: CrashState) -> bool:
    """Whether a crash state is one of a family."""
    return family.paths == state.paths and all(
        state.contents[n] in family.slots[place].contents for n, place in enumerate(family.places)
    )


def _paths(disk: Recorder) -> Iterator[tuple[int, str]]:
    """Inodes that have a name now, and the last part of it."""
    yield ROOT, ""
    todo = [ROOT]
    while todo:
        for name, inode in disk.nodes[todo.pop()].entries.items():
            yield inode, name
            if disk.nodes[inode].kind is OpKind.DIR:
                todo.append(inode)


def _directories(family: Family) -> Iterator[tuple[int, list[tuple[str, int]]]]:
    """Each directory of a family and its entries."""
    inode_of = {
        path: family.inodes[it] for path, it in zip(family.paths, family.places, strict=False)
    }
    entries: dict[str, list[tuple[str, int]]] = {"": []}
    for path, inode in inode_of.items():
        parent, _, name = path.rpartition("/")
        entries.setdefault(parent, []).append((name, inode))
        if family.slots[family.places[family.paths.index(path)]].contents == (DIRECTORY,):
            entries.setdefault(path, [])
    for path, listed in entries.items():
        yield (inode_of[path] if path else ROOT), listed


def outcomes(
    now: Files, left: Iterable[tuple[Files, bool | None, str, bool]]
) -> tuple[CrashOutcome, ...]:
    """Group crash states: their files, whether they are good, why, whether the trace takes them.
    The one that is taken comes first, then the bad ones."""
    found: dict[object, CrashOutcome] = {}
    for files, holds, text, taken in left:
        key = tuple((name, shape(it)) for name, it in files), text
        count = found[key].images + 1 if key in found else 1
        if count == 1 or taken:
            found[key] = CrashOutcome(_label(now, files), files, holds, text, count, taken)
        else:
            found[key] = replace(found[key], images=count)
    plain_first = sorted(found.values(), key=lambda it: (it.label != KEPT, it.label.count(";")))
    return tuple(sorted(plain_first, key=lambda it: (not it.taken, it.holds is not False)))


def _label(now: Files, left: Files) -> str:
    """An outcome in a few words: where it differs from what every process has seen."""
    before, after = dict(now), dict(left)
    parts = [f"{name} gone" for name in before if name not in after]
    for name, pieces in after.items():
        if name not in before:
            parts.append(f"{name} is back: {words(pieces)}")
        elif before[name] != pieces:
            parts.append(f"{name}: {words(pieces)}")
    return "; ".join(parts) or KEPT


_SIGNS = {"torn": "torn {}", "nul": "{} NULs", "bad": "bad {}", "removal": "-{}"}


def words(pieces: Pieces) -> str:
    """A content in words."""
    if pieces is None:
        return "not there"
    said = [
        "a torn line"
        if it["kind"] == "torn" and it["text"].endswith((" byte", " bytes"))
        else _SIGNS.get(it["kind"], "{}").format(it["text"])
        for it in pieces
    ]
    return ", ".join(said) or "empty"
