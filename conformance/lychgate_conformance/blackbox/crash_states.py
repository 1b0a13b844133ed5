"""Every crash state that a crash may leave of a recording, word by word.

Rules of this file
  * A crash point is the moment before or after any call or acknowledgement. What matters of it for
    the oracle is how many words were acknowledged: points are grouped by that number, and products
    that were seen in a group are not built again.
  * What is left out is said: `Partial` holds every bound that cut something.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import TypeVar

from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.blackbox.script import ScriptHistory
from lychgate_conformance.claims import SHARED_MEMORY
from lychgate_conformance.crash.bounded import bounded_set
from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.micro_ops import Ack
from lychgate_conformance.crash.models import MODELS, Model
from lychgate_conformance.crash.ordered import read_log
from lychgate_conformance.crash.state import Content, CrashState, crash_state_of
from lychgate_conformance.crash.state_sets import Family, SetLimits, family_of

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class Bounds:
    """Where exploration stops being complete."""

    states_max: int = 3000
    """Distinct crash states of one recording, shared out among its words."""
    again_max: int = 500
    """The same for a recording of a recovery."""
    family_max: int = 1000
    """Crash states of one product: beyond it a sample."""
    torn_max: int = 256
    """Torn lengths of one write."""
    complete_max: int = 20_000
    """Crash states of one crash point: beyond it the simulator's bounded set."""
    sample: int = 60
    """Samples of a bounded set."""
    further_max: int = 1000
    """Crash states after so many acknowledged words that are used after their recovery."""
    seed: int = 0


@dataclass(frozen=True, slots=True)
class StateAt:
    """A crash state and the crash point at which it was met first in its group."""

    crash_state: CrashState
    point: int


@dataclass(slots=True)
class Partial:
    """What was left out, as sentences with a number in them put together."""

    texts: dict[str, None] = field(default_factory=dict)
    bounded: int = 0

    def add(self, text: str) -> None:
        self.texts[text] = None

    def __str__(self) -> str:
        found = list(self.texts)
        if self.bounded:
            found.append(
                f"{self.bounded} crash points with too many choices: prefixes, 1- and 2-omissions "
                "and -inclusions, and samples"
            )
        return "; ".join(found)


def groups(recording: Recording, history: ScriptHistory) -> dict[int, list[int]]:
    """Acknowledged words: the log lengths between calls and acknowledgements with that many."""
    points = {0, len(recording.disk.log)}
    for step in recording.steps:
        points |= {step.begin, step.end}
    for spoken in recording.spoken:
        points |= {spoken.at, spoken.at + 1}
    found: dict[int, list[int]] = {}
    for point in sorted(points):
        found.setdefault(history.acked(point), []).append(point)
    return found


def host_crashes(
    recording: Recording, points: list[int], model: Model, bounds: Bounds, partial: Partial
) -> Iterator[StateAt]:
    """The crash states of one group, the later crash points first: they have the most to lose."""
    complete = Enumerator(model, SetLimits(bounds.complete_max, bounds.torn_max))
    some = SetLimits(states_max=4 * bounds.sample, sample=bounds.sample, seed=bounds.seed + 1)
    disk = recording.disk
    chance = random.Random(bounds.seed)
    seen: set[tuple[object, ...]] = set()
    tried_some = False
    mapped = any(it.first_name.endswith(SHARED_MEMORY) for it in disk.nodes.values())
    for point in reversed(points):
        crash_states = complete.unordered(disk, point)
        if crash_states is None:
            if tried_some and point != points[0]:
                continue  # the sets of one group differ little when almost nothing is forced
            tried_some = True
            crash_states = bounded_set(disk, read_log(disk, point, model), model, some)
            partial.bounded += 1
        elif crash_states.partial:
            partial.add(crash_states.partial)
        for family in crash_states.families:
            family = _without_rebuilt(family, recording.rebuilt)
            if (key := family.key) not in seen:
                seen.add(key)
                for number, contents in enumerate(_chosen(family, bounds, chance, partial)):
                    crash_state = family.crash_state(contents)
                    yield StateAt(crash_state, point)
                    if mapped and number == 0 and (zeroed := _with_zeroed_memory(crash_state)):
                        yield StateAt(zeroed, point)


def kills(
    recording: Recording, points: list[int], bounds: Bounds, partial: Partial
) -> Iterator[StateAt]:
    """The crash states that a kill leaves in one group: nothing is lost, the write in flight is
    cut."""
    model = MODELS["process-kill"]
    chance = random.Random(bounds.seed)
    torn = replace(bounds, family_max=bounds.torn_max)
    for point in points:
        families = Enumerator(model).at(recording.disk, point).families
        is_idle = point > 0 and isinstance(recording.disk.log[point - 1], Ack)
        for family in families[:1] if is_idle else families:  # then no write is in flight
            family = _without_rebuilt(family, recording.rebuilt)
            for contents in _chosen(family, torn, chance, partial):
                yield StateAt(family.crash_state(contents), point)


def _with_zeroed_memory(crash_state: CrashState) -> CrashState | None:
    """The crash state with SQLite's shared memory beside each WAL, all zeros: its other legal
    state."""
    logs = [path for path in crash_state.paths if path.endswith("-wal")]
    if not logs:
        return None
    contents = crash_state.by_path()
    for path in logs:
        contents[path.removesuffix("-wal") + SHARED_MEMORY] = bytes(_MEMORY_BYTES)
    return crash_state_of(contents)


_MEMORY_BYTES = 32768
"""One region of SQLite's shared memory."""


def _without_rebuilt(family: Family, rebuilt: tuple[str, ...]) -> Family:
    """The family without the files that are rebuilt: absent is one of their legal states."""
    if not any(path.endswith(rebuilt) for path in family.paths):
        return family
    tree = tuple(
        (path, family.inodes[place])
        for path, place in zip(family.paths, family.places, strict=True)
        if not path.endswith(rebuilt)
    )
    return family_of(tree, dict(zip(family.inodes, family.slots, strict=True)))


def _chosen(
    family: Family, bounds: Bounds, chance: random.Random, partial: Partial
) -> Iterator[tuple[Content, ...]]:
    """All combinations of a family, or its corners and a sample."""
    if family.size <= bounds.family_max:
        yield from family.combinations()
        return
    partial.add(f"products of more than {bounds.family_max:,} crash states sampled")
    first = tuple(slot.contents[0] for slot in family.slots)
    last = tuple(slot.contents[-1] for slot in family.slots)
    for corner in (first, last):
        for place, slot in enumerate(family.slots):
            for content in slot.contents[:40]:
                yield (*corner[:place], content, *corner[place + 1 :])
    for _ in range(bounds.family_max):
        yield tuple(chance.choice(slot.contents) for slot in family.slots)


def spread(found: Sequence[_T], count: int, kind_of: Callable[[_T], object]) -> list[_T]:
    """So many of them, of as many kinds as there are, the last ones first."""
    kinds: dict[object, list[_T]] = {}
    for one in reversed(found):
        kinds.setdefault(kind_of(one), []).append(one)
    chosen: list[_T] = []
    while len(chosen) < count and any(kinds.values()):
        chosen += [some.pop(0) for some in kinds.values() if some]
    return chosen[:count]
