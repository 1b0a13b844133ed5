"""Represents a set of crash states as products, and says what was left out of it.

    Slot         holds the contents that one inode may have, and what each hides beyond its end
    Family       holds paths and the slot of each, and stands for the product of these slots
    CrashStates  holds all families of one moment

A product is not multiplied out until that is necessary. A caller can then cache its verdicts on
the parts, and need not build a state before it knows that the state is new.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from itertools import product
from math import prod
from typing import NamedTuple

from lychgate_conformance.crash.micro_ops import ROOT, Node, OpKind
from lychgate_conformance.crash.state import Content, CrashState, content_of, groups_of


@dataclass(frozen=True, slots=True)
class SetLimits:
    """Limits the enumeration. `CrashStates.partial` names each limit that was reached."""

    states_max: int = 50_000
    torn_max: int = 4096
    torn_files_max: int = 1
    sample: int = 2_000
    seed: int = 1


class Slot(NamedTuple):
    """Holds the contents that one inode may have, and what each of them hides."""

    contents: tuple[Content, ...]
    hidden: Mapping[Content, bytes]


class Family(NamedTuple):
    """Stands for a product of crash states. `places` gives the slot of each sorted path."""

    paths: tuple[str, ...]
    places: tuple[int, ...]
    slots: tuple[Slot, ...]
    inodes: tuple[int, ...]

    @property
    def size(self) -> int:
        return prod(len(slot.contents) for slot in self.slots)

    @property
    def key(self) -> tuple[object, ...]:
        """Return a key that is equal for families with the same crash states."""
        return self.paths, self.places, tuple(slot.contents for slot in self.slots)

    def work(self, part_of: Callable[[str], int]) -> int:
        """Count the contents that a caller must judge if it judges each part of a state alone."""
        sizes: dict[int, int] = {}
        for path, place in zip(self.paths, self.places, strict=True):
            part = part_of(path)
            sizes[part] = sizes.get(part, 1) * len(self.slots[place].contents)
        return sum(sizes.values())

    def combinations(self) -> Iterator[tuple[Content, ...]]:
        """Yield the contents of each crash state, with one content for each slot."""
        return product(*(slot.contents for slot in self.slots))

    @property
    def plain(self) -> bool:
        """Return True if every path has a slot of its own, so that there are no hard links."""
        return len(self.places) == len(self.slots)

    def crash_state(self, contents: tuple[Content, ...]) -> CrashState:
        """Return the crash state of one combination."""
        per_path = contents if self.plain else tuple(contents[place] for place in self.places)
        hidden = {
            path: tail
            for path, place in zip(self.paths, self.places, strict=True)
            if (tail := self.slots[place].hidden.get(contents[place], b""))
        }
        groups = () if self.plain else groups_of(self.places)
        return CrashState(self.paths, per_path, groups, hidden)


@dataclass(slots=True)
class CrashStates:
    """Holds all crash states of one moment under one file-system model."""

    families: list[Family]
    choices: int
    """This is the number of legal choices, before equal states are merged."""
    partial: str = ""
    """This says what was left out. It is empty if the set is complete."""

    def states(self) -> Iterator[CrashState]:
        """Yield the distinct crash states."""
        seen: set[CrashState] = set()
        for family in self.families:
            for contents in family.combinations():
                crash_state = family.crash_state(contents)
                if crash_state not in seen:
                    seen.add(crash_state)
                    yield crash_state


Tree = tuple[tuple[str, int], ...]
"""A tree holds paths and their inodes, sorted by path."""


def trees(bindings: Mapping[int, list[dict[str, int]]], nodes: Mapping[int, Node]) -> list[Tree]:
    """Return every tree that the possible entries of all directories give together."""

    def below(number: int, prefix: str, above: frozenset[int]) -> Iterator[Tree]:
        for entries in bindings[number]:
            parts: list[list[Tree]] = [[tuple((prefix + name, i) for name, i in entries.items())]]
            for name, inode in entries.items():
                if nodes[inode].kind is OpKind.DIR and inode not in above:
                    inside = below(inode, f"{prefix}{name}/", above | {inode})
                    parts.append(list(inside))
            for chosen in product(*parts):
                yield tuple(pair for part in chosen for pair in part)

    return list({tuple(sorted(tree)): None for tree in below(ROOT, "", frozenset((ROOT,)))})


def fixed_slot(node: Node) -> Slot | None:
    """Return the slot of a directory or a symbolic link, or None for a file."""
    return None if node.kind is OpKind.FILE else Slot((content_of(node),), {})


def family_of(tree: Tree, slots: Mapping[int, Slot]) -> Family:
    """Return the family of one tree, given a slot for every inode in it."""
    order = {inode: place for place, inode in enumerate(dict.fromkeys(i for _, i in tree))}
    return Family(
        tuple(path for path, _ in tree),
        tuple(order[inode] for _, inode in tree),
        tuple(slots[inode] for inode in order),
        tuple(order),
    )
