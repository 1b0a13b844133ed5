"""Check that each mutant fails the cases that it names, and that a control fails none.

A race shows only by chance, so a case that a mutant passes is run again with other seeds. A
timeout, an error of the suite and a broken patch do not count as finding the bug.
"""

from __future__ import annotations

import re
import shutil
import tempfile
import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.cases.table import SCENARIOS, WRITTEN
from lychgate_conformance.harness.case import all_cases
from lychgate_conformance.harness.target import Target, load_command, load_target
from lychgate_conformance.mutants import Mutant, every_mutant
from lychgate_conformance.powercut.strace import strace_path
from lychgate_conformance.runner.options import Options
from lychgate_conformance.runner.result import Result
from lychgate_conformance.runner.run import run
from lychgate_conformance.verdict import Verdict
from mutants import CONTROL, LANGUAGES

SEEDS = range(5)
"""A mutant counts as killed by a case when one of these runs kills it."""

_BROKEN_PATCH = (
    r"\b(Name|UnboundLocal|Attribute|Import|ModuleNotFound|Reference|NoMethod)Error\b"
    r"|\bTypeError\b.*(argument|not callable|not a function)"
)
"""These errors come from a patch that no longer fits its store, and not from its bug."""

_TRACED = "2345"
"""These levels need strace."""


@dataclass(frozen=True, slots=True)
class Trial:
    """A trial holds the results of one mutant, or of one control."""

    name: str
    killed: Mapping[str, int]
    """This maps each case that failed to its seed."""
    survived: tuple[str, ...]
    """These cases passed with every seed."""
    odd: tuple[str, ...]
    """These cases gave no verdict on the backend. Each entry has the reason."""
    untried: str
    """If the trial could not be run on this machine, this is the reason."""
    seconds: float

    @property
    def dead(self) -> bool:
        """Tell whether every case that the mutant names has failed on it."""
        return not (self.survived or self.odd or self.untried)


def unmeasurable(mutant: Mutant) -> str:
    """Return what this machine lacks to try a mutant, or an empty string."""
    if mutant.program and shutil.which(mutant.program) is None:
        return f"needs {mutant.program}, which is not installed"
    if any(case_id[1] in _TRACED for case_id in mutant.kills) and strace_path() is None:
        return "needs strace; install it, for example with `apt install strace`"
    return ""


def try_mutant(
    mutant: Mutant, case_ids: Iterable[str] | None = None, seeds: Iterable[int] = SEEDS
) -> Trial:
    """Run the cases that a mutant names, or some of them, until each has failed."""
    begun = time.monotonic()
    if (missing := unmeasurable(mutant)) != "":
        return Trial(mutant.name, {}, (), (), missing, 0.0)
    with tempfile.TemporaryDirectory(prefix="lychgate-mutant-") as place, mutant.surroundings():
        left = mutant.kills if case_ids is None else tuple(case_ids)
        target = _target(mutant, Path(place))
        killed: dict[str, int] = {}
        odd: list[str] = []
        for seed in seeds:
            results = run(target, Options(case_ids=left, seed=seed)).results
            for it in (one for one in results if one.verdict is Verdict.FAIL):
                if re.search(_BROKEN_PATCH, f"{it.message}\n{it.stderr}"):
                    odd.append(f"{it.case.id}: the patch is broken: {it.message}")
                else:
                    killed[it.case.id] = seed
            odd += _odd(results)
            left = tuple(it.case.id for it in results if it.verdict is Verdict.PASS)
            if not left:
                break
    return Trial(mutant.name, killed, left, tuple(odd), "", time.monotonic() - begun)


def _target(mutant: Mutant, place: Path) -> Target:
    if mutant.program:
        return load_command(mutant.command(place))
    return load_target(mutant.spec, in_process=True)


def _odd(results: Iterable[Result]) -> tuple[str, ...]:
    odd = [it for it in results if it.verdict not in (Verdict.FAIL, Verdict.PASS)]
    return tuple(f"{it.case.id}: {it.verdict.value} {it.message}" for it in odd)


def try_control(name: str, case_ids: tuple[str, ...]) -> Trial:
    """Run cases on a backend without a bug, so that each failure is a false alarm.

    `name` is that of a backend in Python, or the language of an example adapter.
    """
    begun = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="lychgate-control-") as place:
        if name in LANGUAGES:
            if missing := unmeasurable(LANGUAGES[name]):
                return Trial(name, {}, (), (), missing, 0.0)
            target = load_command(LANGUAGES[name].command(Path(place)))
        else:
            target = load_target(name, in_process=True)
        results = run(target, Options(case_ids=case_ids)).results
    return Trial(
        name,
        {it.case.id: 0 for it in results if it.verdict is Verdict.FAIL},
        tuple(it.case.id for it in results if it.verdict is Verdict.PASS),
        _odd(it for it in results if it.verdict is not Verdict.NOT_SUPPORTED),
        "",
        time.monotonic() - begun,
    )


def controls(levels: Collection[int]) -> dict[str, tuple[str, ...]]:
    """Return the backends without a bug, each with the cases of these levels that it must pass.

    The engine gets only levels 0 and 1 here, because `lychgate conform disk` runs all of them.
    """
    every = tuple(it.id for it in all_cases() if it.level in levels)
    found = {
        "disk": tuple(it for it in every if it[1] in "01"),
        "nil": tuple(it for it in every if it[1] == "0"),
        CONTROL: tuple(it for it in every if it[1] in "01"),
        "lychgate_conformance.mutants.stores.durable:Durable": tuple(
            it for it in every if it[1] in "23"
        ),
    }
    for language, adapter in LANGUAGES.items():
        mutants = [it for it in every_mutant() if it.backend == adapter.backend]
        named = {case_id for mutant in mutants for case_id in mutant.kills}
        found[language] = tuple(it for it in every if it in named)
    return {name: case_ids for name, case_ids in found.items() if case_ids}


def idle_cases(levels: Iterable[int]) -> list[str]:
    """Return the written cases of these levels that no mutant names.

    The cases that the table generates share their code with the other cases of their column, so
    each column needs a mutant and not each cell.
    """
    named = {case_id for mutant in every_mutant() for case_id in mutant.kills}
    named |= SCENARIOS.keys() - WRITTEN.keys()
    return [it.id for it in all_cases() if it.level in levels and it.id not in named]
