"""Recovers a store from a crash state, and caches the result by the files that recovery read.

Rules of this file
  * Recovery is: mount, open the backend, read both stores. Then the process is killed and another
    one does the same: it must see the same (recovery is idempotent).
  * The outcome is a function of the crash state and of the boot id. It is remembered by the names
    of the crash state and the contents of those files that recovery looked at: a file that was
    never read can hold anything.
  * Parts of a crash state that are never read together are recovered apart (crash-semantics §4.3).
    That the whole gives what its parts give is checked for the first crash states and every
    hundredth after.
  * A boot id that stands in the crash state's own lock file means a restart without a host crash.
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
"""Outcomes that are remembered; beyond it memory is given back and work may be done again."""

_PIDS = 700
"""Processes that recover have other ids, and so draw other bytes, than those of a run."""


@dataclass(frozen=True, slots=True)
class RecoveryOutcome:
    """What recovery showed. `error` is empty when it ended well."""

    dead: tuple[Record, ...]
    tasks: tuple[Record, ...]
    error: str = ""


Key = tuple[tuple[str, ...], tuple[Content, ...]]
"""Paths and contents."""

DEAD, WAL = 0, 1
"""The parts of a crash state that recovery never reads together."""


@lru_cache(4096)
def part_of(path: str) -> int:
    """Which part a path belongs to; asked of the name, not of an engine that may be a mutant."""
    return DEAD if path.rpartition("/")[2].startswith(f"{PREFIX}dead_tasks") else WAL


def _parts(
    paths: Sequence[str], contents: Sequence[Content]
) -> Iterator[tuple[list[int], tuple[str, ...]]]:
    """The places and paths of each part. Directories belong to both."""
    shared = [not isinstance(it, bytes) for it in contents]
    for part in (DEAD, WAL):
        mine = [place for place, path in enumerate(paths) if shared[place] or part_of(path) == part]
        yield mine, tuple(paths[place] for place in mine)


class Recoverer:
    """Recovers crash states for one target, one boot id."""

    def __init__(self, target: SimulatedEngine, boot: str, prefers_hidden: bool = False) -> None:
        self.target = target
        self.boot = boot
        self.prefers_hidden = prefers_hidden
        self.done = 0
        """Recoveries that were really run."""
        self._looks: dict[tuple[str, ...], set[tuple[int, ...]]] = {}  # the places that were read
        self._known: dict[tuple[object, ...], RecoveryOutcome] = {}
        self._again: dict[Key, tuple[RecoveryOutcome, frozenset[str]]] = {}
        self._wholes = 0

    def outcome(self, state: CrashState) -> RecoveryOutcome:
        """What recovery shows on this crash state."""
        dead, wal = (
            self._of_part(paths, tuple(state.contents[place] for place in mine))
            for mine, paths in _parts(state.paths, state.contents)
        )
        return joined(dead, wal)

    def _of_part(self, paths: tuple[str, ...], contents: tuple[Content, ...]) -> RecoveryOutcome:
        """The outcome of a known crash state that agrees in all that was read, or a new one."""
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
        """Recover a whole crash state a single time, without looking into memory."""
        machine = Machine(state, boot=self.boot)
        machine.pids = _PIDS
        return self._open_and_read(machine)[0]

    def _run(self, state: CrashState) -> tuple[RecoveryOutcome, tuple[int, ...]]:
        """The outcome, and the places of the crash state that it depends on."""
        self.done += 1
        machine = Machine(state, boot=self.boot)
        machine.pids = _PIDS
        nodes = list(machine.disk.nodes)[1:]  # mounting makes them in the order of the paths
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
        """The distinct outcomes of a product of crash states, each with an example.

        The product of the parts' outcomes: nothing is multiplied that is not read together.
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
        """Whether some file hides bytes: the better start for a second crash (D29)."""
        if not self.prefers_hidden:
            return False
        slots = family.slots
        return any(slots[p].hidden.get(content) for p, content in zip(mine, contents, strict=True))

    def _checked(
        self, family: Family, contents: tuple[Content, ...], outcome: RecoveryOutcome
    ) -> CrashState:
        """An example of an outcome that is new, recovered as a whole now and then."""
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
        except Exception as error:  # a bug of the target, to be reported like any other violation
            return RecoveryOutcome((), (), f"unexpected-error: {error!r} out of recovery"), fs.seen
        finally:
            fs.kill()
        outcome = RecoveryOutcome(
            tuple([dead_record(found) for found in dead]),
            tuple([task_record(found) for found in tasks]),
        )
        return outcome, fs.seen


def _compared(first: RecoveryOutcome, second: RecoveryOutcome) -> RecoveryOutcome:
    """The first outcome, or what is wrong with the second one."""
    text = ""
    if second.error:
        text = f"recovery-failed-twice: {second.error}"
    elif second.dead != first.dead or sorted(second.tasks) != sorted(first.tasks):
        text = f"not-idempotent: {first} and then {second}"
    return RecoveryOutcome(first.dead, first.tasks, text) if text else first


def _inode(machine: Machine, path: str) -> int:
    node = machine.look_up(f"/{path}")
    assert node is not None, "a crash state's own path"
    return node.number


def joined(dead: RecoveryOutcome, wal: RecoveryOutcome) -> RecoveryOutcome:
    """The outcome of the whole from those of its parts."""
    return RecoveryOutcome(dead.dead, wal.tasks, dead.error or wal.error)
