"""Recovers a store from a crash state, and caches the result by the files that recovery read.

A recovery mounts the crash state, opens the backend, and reads both stores. Its process is then
killed, and a second process must see the same, because recovery must be idempotent. If the boot id
is the one in the lock file, the recovery follows a kill and not a power cut.

The outcome depends only on the boot id, the file names, and the files that recovery read, so those
are the key of the cache. The dead-letter file and the WALs are never read together, so they are
recovered separately. To check that assumption, the first crash states and every hundredth after
them are also recovered as a whole.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import product

from lychgate.errors import LychgateError
from lychgate_conformance.crash.state import Content, CrashState, cached_state
from lychgate_conformance.crash.state_sets import Family
from lychgate_tools.simulator.calls import Violated
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine
from lychgate_tools.simulator.oracle import Record
from lychgate_tools.simulator.starts import PREFIX, open_disk
from lychgate_tools.simulator.target import SimulatedEngine, dead_record, task_record

_CHECKED = 20
_CHECK_EVERY = 100

_KNOWN_MAX = 500_000
"""The cache of outcomes is cleared at this size, which saves memory but repeats some work."""

_PIDS = 700
"""Recovering processes get ids from here on, so that their random bytes differ from a run's."""


@dataclass(frozen=True, slots=True)
class RecoveryOutcome:
    """Holds the records that a recovery showed. `error` is empty if the recovery succeeded."""

    dead: tuple[Record, ...]
    tasks: tuple[Record, ...]
    error: str = ""


Key = tuple[tuple[str, ...], tuple[Content, ...]]
"""A key consists of the paths and the contents of a crash state."""

DEAD, WAL = 0, 1
"""These are the parts of a crash state that recovery never reads together."""


@lru_cache(4096)
def part_of(path: str) -> int:
    """Return the part that a path belongs to. This avoids the engine, which may be a mutant."""
    return DEAD if path.rpartition("/")[2].startswith(f"{PREFIX}dead_tasks") else WAL


def _parts(
    paths: Sequence[str], contents: Sequence[Content]
) -> Iterator[tuple[list[int], tuple[str, ...]]]:
    """Yield the indexes and the paths of each part. Directories belong to both parts."""
    shared = [not isinstance(it, bytes) for it in contents]
    for part in (DEAD, WAL):
        mine = [place for place, path in enumerate(paths) if shared[place] or part_of(path) == part]
        yield mine, tuple(paths[place] for place in mine)


class Recoverer:
    """Recovers crash states for one target and one boot id."""

    def __init__(self, target: SimulatedEngine, boot: str, prefers_hidden: bool = False) -> None:
        self.target = target
        self.boot = boot
        self.prefers_hidden = prefers_hidden
        self.done = 0
        """This is the number of recoveries that ran, and were not taken from the cache."""
        # For each list of paths, these are the indexes of the files that recoveries have read.
        self._looks: dict[tuple[str, ...], set[tuple[int, ...]]] = {}
        self._known: dict[tuple[object, ...], RecoveryOutcome] = {}
        self._again: dict[Key, tuple[RecoveryOutcome, frozenset[str]]] = {}
        self._wholes = 0

    def outcome(self, state: CrashState) -> RecoveryOutcome:
        """Return what a recovery shows on this crash state."""
        dead, wal = (
            self._of_part(paths, tuple(state.contents[place] for place in mine))
            for mine, paths in _parts(state.paths, state.contents)
        )
        return joined(dead, wal)

    def _of_part(self, paths: tuple[str, ...], contents: tuple[Content, ...]) -> RecoveryOutcome:
        """Return a cached outcome if every file that its recovery read is equal. Else recover."""
        for look in self._looks.get(paths, ()):
            if found := self._known.get((paths, look, tuple([contents[place] for place in look]))):
                return found
        found, look = self._run(CrashState(paths, contents))
        if len(self._known) > _KNOWN_MAX:
            self._known.clear()
            self._looks.clear()
        self._looks.setdefault(paths, set()).add(look)
        self._known[paths, look, tuple([contents[place] for place in look])] = found
        return found

    def once(self, state: CrashState) -> RecoveryOutcome:
        """Recover a whole crash state a single time, without the cache."""
        machine = Machine(state, boot=self.boot)
        machine.pids = _PIDS
        return self._open_and_read(machine)[0]

    def _run(self, state: CrashState) -> tuple[RecoveryOutcome, tuple[int, ...]]:
        """Recover twice. Return the outcome, and the indexes of the files that it depends on."""
        self.done += 1
        machine = Machine(state, boot=self.boot)
        machine.pids = _PIDS
        nodes = list(machine.disk.nodes)[1:]  # Mounting creates them in the order of the paths.
        first, seen = self._open_and_read(machine)
        look = {place for place, number in enumerate(nodes) if number in seen}
        if first.error:
            return first, tuple(sorted(look))
        after = cached_state(machine.disk)
        known = self._again.get((after.paths, after.contents))
        if known is None:
            machine.pids = 2 * _PIDS
            inodes = {path: _inode(machine, path) for path in after.paths}
            second, seen = self._open_and_read(machine)
            read = frozenset(path for path, number in inodes.items() if number in seen)
            if len(self._again) > _KNOWN_MAX:
                self._again.clear()
            known = self._again[after.paths, after.contents] = second, read
        second, read = known
        look |= {place for place, path in enumerate(state.paths) if path in read}
        return _compared(first, second), tuple(sorted(look))

    def outcomes(
        self, family: Family
    ) -> Iterator[tuple[RecoveryOutcome, Callable[[], CrashState]]]:
        """Yield the distinct outcomes of a family of crash states, each with an example.

        This combines the outcomes of the parts, which are far fewer than their crash states.
        """
        if not family.plain:
            for contents in family.combinations():
                example = partial(family.crash_state, contents)
                yield self.outcome(example()), example
            return
        places = range(len(family.paths))
        found: list[dict[RecoveryOutcome, dict[int, Content]]] = []
        for mine, paths in _parts(family.paths, [slot.contents[0] for slot in family.slots]):
            part_found: dict[RecoveryOutcome, dict[int, Content]] = {}
            hides: dict[RecoveryOutcome, bool] = {}
            for contents in product(*(family.slots[p].contents for p in mine)):
                outcome = self._of_part(paths, contents)
                if outcome not in part_found or (
                    not hides.get(outcome) and self._hides(family, mine, contents)
                ):
                    hides[outcome] = self._hides(family, mine, contents)
                    part_found[outcome] = dict(zip(mine, contents, strict=True))
            found.append(part_found)
        for (dead, of_dead), (wal, of_wal) in product(found[0].items(), found[1].items()):
            both = of_dead | of_wal
            whole = tuple(both[p] for p in places)
            yield joined(dead, wal), partial(self._checked, family, whole, joined(dead, wal))

    def _hides(self, family: Family, mine: list[int], contents: tuple[Content, ...]) -> bool:
        """Return True if a file has stale bytes past its end, which a second crash may expose."""
        if not self.prefers_hidden:
            return False
        slots = family.slots
        return any(slots[p].hidden.get(content) for p, content in zip(mine, contents, strict=True))

    def _checked(
        self, family: Family, contents: tuple[Content, ...], outcome: RecoveryOutcome
    ) -> CrashState:
        """Return a crash state for a new outcome. Now and then, check it by a whole recovery."""
        state = family.crash_state(contents)
        self._wholes += 1
        if self._wholes <= _CHECKED or self._wholes % _CHECK_EVERY == 0:
            check = self._run(state)[0]
            if not (check.error or outcome.error or check == outcome):
                raise Violated(f"parts-depend: recovered as a whole {check}, in parts {outcome}")
        return state

    def _open_and_read(self, machine: Machine) -> tuple[RecoveryOutcome, set[int]]:
        fs = SimFs(machine)
        try:
            disk = open_disk(fs, 0.0)
            tasks = disk.pending_tasks()
            dead = disk.list_dead_tasks()
        except LychgateError as error:
            return RecoveryOutcome((), (), f"recovery-failed: {error!r}"), fs.seen
        except Exception as error:  # This is a bug of the target, so it becomes a finding.
            return RecoveryOutcome((), (), f"unexpected-error: {error!r} out of recovery"), fs.seen
        finally:
            fs.kill()
        outcome = RecoveryOutcome(
            tuple([dead_record(found) for found in dead]),
            tuple([task_record(found) for found in tasks]),
        )
        return outcome, fs.seen


def _compared(first: RecoveryOutcome, second: RecoveryOutcome) -> RecoveryOutcome:
    """Return the first outcome, with an error if the second recovery failed or differs."""
    text = ""
    if second.error:
        text = f"recovery-failed-twice: {second.error}"
    elif second.dead != first.dead or sorted(second.tasks) != sorted(first.tasks):
        text = f"not-idempotent: {first} and then {second}"
    return RecoveryOutcome(first.dead, first.tasks, text) if text else first


def _inode(machine: Machine, path: str) -> int:
    node = machine.look_up(f"/{path}")
    assert node is not None, "the path comes from this machine's crash state"
    return node.number


def joined(dead: RecoveryOutcome, wal: RecoveryOutcome) -> RecoveryOutcome:
    """Combine the outcomes of the two parts."""
    return RecoveryOutcome(dead.dead, wal.tasks, dead.error or wal.error)
