"""Small programs as text, and what may be left of their files.

    create new | Why this call is here.      a litmus step, and one sentence
  + fsync new | …                            missing: the corrected program has it
  - write f 0 9n | …                         wrong: the corrected program leaves it out
    A: lock | …                              a step of process A, through its own descriptor
    next program: recover F J 9n | …         after the power cut: copy J to F if J is complete

    A: open F | A: lock | A: append 9n | A: copy F | A: fork B      `copy` writes what A reads to F

Rules of this file
  * Nothing here states a result: every answer comes from the crash states of the same models that
    test the engine, or from locks and descriptors of the simulated machine.
  * An answer is a label and a pattern over a state as litmus programs write it (`f=10o new=`),
    with `locked by A B` behind it where a process has got a lock.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from lychgate.core.fs import OpenMode
from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.micro_ops import ROOT, Recorder
from lychgate_conformance.crash.models import FILE_SYSTEMS, PORTABLE
from lychgate_conformance.crash.paths import dirty_units
from lychgate_conformance.crash.state import CrashState, cached_state, crash_state_of
from lychgate_conformance.crash.state_sets import SetLimits
from lychgate_tools.litmus.program import apply, bytes_of, shown, start_of, step_of
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine

MODELS = {
    "any POSIX": PORTABLE,
    "ext4": FILE_SYSTEMS["ext4"],
    "XFS": FILE_SYSTEMS["xfs"],
    "Btrfs": FILE_SYSTEMS["btrfs"],
}
_BYTES_MAX = 1 << 20
NEXT = "next program"
"""Who acts after the power cut."""


@dataclass(frozen=True)
class SmallLine:
    """One call. `mark` is "+" for a missing one, "-" for a wrong one."""

    mark: str
    who: str
    call: str
    why: str


@dataclass(frozen=True)
class Answer:
    """Something that may be left; `is_good` says whether the caller may live with it."""

    label: str
    pattern: str
    is_good: bool = False


@dataclass(frozen=True)
class Small:
    """A program with its question. `cut` says when the power fails: "end", "any", or never."""

    ask: str
    files: str
    text: str
    answers: tuple[Answer, ...]
    cut: str = "end"

    def lines(self) -> list[SmallLine]:
        found = []
        for line in self.text.strip("\n").splitlines():
            call, _, why = line[4:].partition(" | ")
            who, colon, rest = call.partition(": ")
            who = who if colon else ""
            found.append(SmallLine(line[2].strip(), who, rest or call, why.strip()))
        return found

    def possible(self, is_fixed: bool) -> dict[str, list[str]]:
        """The labels that are possible, for each file system."""
        left_out = "-" if is_fixed else "+"
        lines = [it for it in self.lines() if it.mark != left_out]
        states = _states(self.files, tuple((it.who, it.call) for it in lines), self.cut)
        return {name: self._labels(found) for name, found in states.items()}

    def _labels(self, states: Sequence[str]) -> list[str]:
        labels = set()
        for state in states:
            label = next((it.label for it in self.answers if re.search(it.pattern, state)), None)
            assert label is not None, f"no answer for {state!r}"
            labels.add(label)
        return [it.label for it in self.answers if it.label in labels]

    def as_json(self) -> dict[str, Any]:
        """What a page needs: the calls, and for each answer where it is possible."""
        broken, fixed = self.possible(False), self.possible(True)
        return {
            "ask": self.ask,
            "cut": self.cut,
            "systems": list(broken),
            "calls": [
                {"mark": it.mark, "who": it.who, "call": words(it.call), "why": it.why}
                for it in self.lines()
            ],
            "answers": [
                {
                    "label": it.label,
                    "good": it.is_good,
                    "may": [it.label in found for found in broken.values()],
                    "fixed": any(it.label in found for found in fixed.values()),
                }
                for it in self.answers
            ],
        }


def words(call: str) -> str:
    """A call as people write it."""
    verb, *rest = call.split()
    if verb == "fsyncdir":
        return "fsync the directory"
    if verb == "rename":
        return f"rename {rest[0]} → {rest[1]}"
    if verb == "truncate":
        return f"cut {rest[0]} to {rest[1]} bytes" if rest[1] != "0" else f"empty {rest[0]}"
    if verb == "failed-fsync":
        return f"fsync {rest[0]}: fails"
    if verb == "append" and len(rest) > 1:
        verb = "write" if rest[0].endswith(".new") else "append to"
    if verb == "recover":
        return f"copy {rest[1]} to {rest[0]}, if it is complete"
    verb = {"write": "write", "unlink": "delete", "copy": "copy it to"}.get(verb, verb)
    if not rest:
        return verb
    return f"{verb} {'a record' if re.match(r'[0-9]', rest[0]) else rest[0]}"


@cache
def _states(files: str, calls: tuple[tuple[str, str], ...], cut: str) -> dict[str, list[str]]:
    """What may be left, for each file system; one column where no power cut is involved."""
    machine = Machine(start_of(files))
    enumerators = {name: Enumerator(it, SetLimits(torn_max=8)) for name, it in MODELS.items()}
    found: dict[str, dict[str, None]] = {name: {} for name in (enumerators if cut else [""])}
    actors = _Actors(machine)
    recovery = [call for who, call in calls if who == NEXT]
    calls = tuple(it for it in calls if it[0] != NEXT)
    for number, (who, call) in enumerate(calls, start=1):
        actors.take(who, call)
        if cut and (cut == "any" or number == len(calls)):
            for name, enumerator in enumerators.items():
                left = enumerator.at(machine.disk).states()
                found[name].update((shown(_recovered(it, recovery)), None) for it in left)
    if not cut:
        holders = "".join(f" {it}" for it in sorted(actors.holders))
        state = shown(cached_state(machine.disk))
        found[""][f"{state} locked by{holders}" if holders else state] = None
    return {name: list(states) for name, states in found.items()}


def _recovered(state: CrashState, recovery: Sequence[str]) -> CrashState:
    """What the next program makes of a crash state. A checksum tells whether a file is complete."""
    for call in recovery:
        _, target, journal, content = call.split()
        if state.get(journal) == bytes_of(content):
            state = crash_state_of({**state.files(), target: bytes_of(content)})
    return state


class _Actors:
    """Processes on one machine, each with the descriptor that it has opened last."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._processes: dict[str, SimFs] = {}
        self._fds: dict[str, int] = {}
        self.holders: set[str] = set()

    def take(self, who: str, call: str) -> None:
        disk = self._machine.disk
        verb, *rest = call.split()
        if verb == "failed-fsync":
            inode = disk.nodes[ROOT].entries[rest[0]]
            disk.sync_failed(inode, frozenset(dirty_units(disk, inode)))
        elif not who or verb in ("unlink", "rename", "create"):
            apply(step_of(call), disk)
        else:
            self._through_descriptor(who, verb, rest, disk)

    def _through_descriptor(self, who: str, verb: str, rest: list[str], disk: Recorder) -> None:
        process = self._processes.setdefault(who, SimFs(self._machine))
        if verb == "open":
            self._fds[who] = process.open(rest[0], OpenMode.LOCK)
        elif verb == "lock":
            if process.try_lock(self._fds[who]):
                self.holders.add(who)
        elif verb == "unlock":
            process.unlock(self._fds[who])
            self.holders.discard(who)
        elif verb == "append":
            size = process.status(self._fds[who]).size
            process.overwrite(self._fds[who], size, bytes_of(rest[0]))
        elif verb == "copy":
            data = process.read(self._fds[who], 0, _BYTES_MAX)
            disk.write(disk.create(ROOT, rest[0]).number, 0, data)
        elif verb == "fork":
            self._processes[rest[0]] = process.fork(closes=False)
            self._fds[rest[0]] = self._fds[who]
        else:
            raise ValueError(f"not a step of a process: {verb}")
