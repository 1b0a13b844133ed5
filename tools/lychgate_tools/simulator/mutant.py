"""Mutants of the engine: a few replaced pieces of source, put in place while a run lasts.

Rules of this file
  * A mutant says which function it changes, which text stands there, and what stands there instead
    (`engine_mutants.txt`). The text must be there exactly once. If the engine has changed,
    `LookupError` says which mutant fell behind.
  * Only code is exchanged (`__code__`): classes, modules and constants stay the same objects, so
    that everything else, the simulator included, goes on as it is. Clean-up puts the old code back.
  * A mutant is a target like any other: the simulator explores it with the parts, the oracle and
    the crash states that it has for the engine, and knows nothing of what was changed.
"""

from __future__ import annotations

import importlib
import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from operator import attrgetter
from pathlib import Path
from types import CodeType, FunctionType

from lychgate_conformance.mutants.patch import Edit, patched, read_patches
from lychgate_tools.simulator.starts import STARTS, find_start
from lychgate_tools.ui import named


@dataclass(frozen=True, slots=True)
class EngineMutant:
    """One injected fault, and what is known to show it."""

    name: str
    about: str
    """What is wrong with it, and the requirement that it breaks."""
    edits: tuple[Edit, ...]
    part: str = ""
    """The part of the campaign that shows it."""
    workload: str = ""
    like: str = ""
    """The negative model of the spec that it embodies, where there is one."""
    focus: tuple[str, ...] = ()
    """The steps before which the run is preempted, killed or made to fail; empty for all."""
    closes_at_fork: bool = True
    finds: str = ""
    """How the run of `part` and `workload` must fail. Another failure does not kill the mutant."""


def read_mutants(path: Path) -> Iterator[EngineMutant]:
    """The mutants of a file such as `engine_mutants.txt`, whose head says how it is written."""
    for name, about, test, edits in read_patches(path.read_text(encoding="utf-8")):
        said = dict(line.split(" ", 1) for line in test)
        run, _, focus = said["run"].partition(" before ")
        part, _, workload = run.partition(" ")
        like, closes = said.get("model", ""), "children" not in said
        steps = tuple(focus.split())
        yield EngineMutant(name, about, edits, part, workload, like, steps, closes, said["finds"])


MUTANTS = tuple(read_mutants(Path(__file__).with_name("engine_mutants.txt")))
"""Every mutant of the engine."""


def find_mutant(name: str) -> EngineMutant:
    """The mutant of this name; UserError when there is none."""
    return named("mutant", name, {it.name: it for it in MUTANTS})


@contextmanager
def injected(mutant: EngineMutant) -> Iterator[None]:
    """The engine with the mutant's code in the place of its own."""
    for name in STARTS:
        find_start(name)  # they are cached, so the sound engine must write them
    changed = [(function, function.__code__, code) for function, code in codes_of(mutant)]
    try:
        for function, _, code in changed:
            function.__code__ = code
        yield
    finally:
        for function, code, _ in changed:
            function.__code__ = code


@cache
def codes_of(mutant: EngineMutant) -> tuple[tuple[FunctionType, CodeType], ...]:
    """The functions that a mutant changes, each with its changed code.

    Raises LookupError when the mutant does not fit the engine any more.
    """
    found = []
    for where in dict.fromkeys(edit.function for edit in mutant.edits):
        module_name, _, name = where.partition(":")
        module = importlib.import_module(f"lychgate.{module_name}")
        try:
            function = inspect.unwrap(attrgetter(name)(module))  # behind `contextmanager`
            old, first = inspect.getsourcelines(function)
            new = patched("".join(old), (it for it in mutant.edits if it.function == where))
        except AttributeError:
            raise LookupError(f"mutant {mutant.name}: there is no {where} any more") from None
        except LookupError as error:
            raise LookupError(f"mutant {mutant.name}: {error}") from None
        lines = inspect.getsource(module).splitlines(keepends=True)
        lines[first - 1 : first - 1 + len(old)] = [new]
        code = _code(compile("".join(lines), str(module.__file__), "exec"), name)
        assert code.co_freevars == function.__code__.co_freevars, "the same cells"
        found.append((function, code))
    return tuple(found)


def _code(code: CodeType, name: str) -> CodeType:
    """The code of a function or method in a module's code."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            if constant.co_qualname == name:
                return constant
            if name.startswith(f"{constant.co_qualname}."):
                return _code(constant, name)
    raise LookupError(f"no code of {name}")
