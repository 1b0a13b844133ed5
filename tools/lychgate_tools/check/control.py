"""Makes the control run of `lychgate mutate`, in which TLC checks the unchanged specification.

It shows that the properties hold, how long the mutants will take, and which variables are of one
kind. TLA+ has no types, so we call two variables alike if they take the same value somewhere.
"""

from __future__ import annotations

import re
import tempfile
from collections import defaultdict
from dataclasses import dataclass, replace
from itertools import permutations
from pathlib import Path

from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.ui import ExitCode, UserError, seconds

_DUMP_CHARACTERS_MAX = 20_000_000
_VARIABLE = re.compile(r"^/\\ (\w+) = (.*(?:\n +.*)*)", re.M)
_EMPTY = ("{}", "<<>>")  # Sets and sequences of every kind take these values.
_START_IN_STATES = 3_000  # TLC visits about this many states in the time that it needs to start.
# These two shares are rough averages over the examples in docs/mutate.md.
_SEARCH_REPEATED = 0.1  # The helper repeats this share of the control's search for one mutant.
_LEFT_FOR_LIVENESS = 0.3  # No safety property notices this share of the mutants.


@dataclass(frozen=True)
class ControlRun:
    seconds: float
    states: int
    alike: frozenset[tuple[str, str]]  # These are pairs of variables, in both orders.

    def estimate_s(self, mutants: int, *, live: bool, has_helper: bool) -> float:
        """Guess how long one process needs to try this many mutants with this model."""
        if live:
            return mutants * _LEFT_FOR_LIVENESS * self.seconds
        if not has_helper:
            return mutants * self.seconds
        search_s = self.seconds * self.states / (self.states + _START_IN_STATES)
        return self.seconds + mutants * _SEARCH_REPEATED * search_s


def run(runner: Runner, task: TlcTask) -> ControlRun:
    """Run TLC. Raise `UserError` if the model fails, or is too large for the task's limits."""
    with tempfile.TemporaryDirectory(prefix="lychgate-states-") as place:
        dump = Path(place) / "states.dump"
        done = runner.run(replace(task, extra=("-dump", str(dump))))
        verdict = done.verdict
        if verdict.kind in ("timeout", "memory"):
            raise UserError(
                f"the model of {task.root} is too large to mutate: without any mutant, TLC has run "
                f"out of {'memory' if verdict.kind == 'memory' else 'time'} after "
                f"{seconds(done.seconds)}. Choose smaller constants, or raise --budget or --memory",
                ExitCode.INCONCLUSIVE,
            )
        if verdict.outcome != "ok":
            said = f"{verdict.said} ({verdict.detail})"
            other = ", or pass --no-deadlock" if verdict.violated == "Deadlock" else ""
            raise UserError(
                f"{task.root} fails without any mutant: {said}. Fix that first{other}",
                ExitCode.SHORT,
            )
        with dump.open(encoding="utf-8", errors="replace") as states:
            alike = alike_variables(states.read(_DUMP_CHARACTERS_MAX))
    return ControlRun(done.seconds, verdict.distinct or 0, alike)


def alike_variables(dump: str) -> frozenset[tuple[str, str]]:
    """Return the pairs of variables that share a value in TLC's dump of states."""
    holders: dict[str, set[str]] = defaultdict(set)
    for name, value in set(_VARIABLE.findall(dump)):
        holders["".join(value.split())].add(name)
    shared = (names for value, names in holders.items() if value not in _EMPTY)
    return frozenset(pair for names in shared for pair in permutations(names, 2))
