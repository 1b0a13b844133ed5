"""Mutants: stores without a bug, each with one injected bug, as patches of their source.

A `.txt` file names the source and its class, and then one mutant in each paragraph:

    @ lychgate_conformance/mutants/stores/control.py Control

    first-wins: Keeps the first task of an id when it is added again.
      L0-ADD-005 L0-ADD-006
      - INSERT OR REPLACE INTO tasks
      + INSERT OR IGNORE INTO tasks

The second line has the cases that must fail on the mutant.

`patch.py` has the rules of a patch. Here, a `+` without `-` may come first. It is a method in place
of the store's, which `super()` has. If the source is a module of the engine, the mutant is the
real disk backend with that one module patched.
"""

from __future__ import annotations

import functools
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from textwrap import indent
from types import ModuleType

from lychgate_conformance.mutants.engine import patched_disk
from lychgate_conformance.mutants.patch import Edit, patched, read_patches
from lychgate_conformance.protocol.resolve import Factory
from lychgate_conformance.protocol.session import Command

HOME = Path(__file__).parents[2]
"""The paths of sources begin here. In a checkout, this is the folder `conformance`."""
_ENGINE = "../reference/"
PROGRAMS = {"c": "cc", "mjs": "node", "rb": "ruby"}
"""What runs or compiles an adapter in another language, by the end of its file's name."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """One store with one bug."""

    name: str
    bug: str
    kills: tuple[str, ...]
    """The cases that must fail on it."""
    path: str
    """The source of the store without the bug."""
    kind: str = ""
    """Its class; empty for an adapter in another language."""
    edits: tuple[Edit, ...] = ()

    @property
    def program(self) -> str:
        """What an adapter in another language needs; empty for a store in Python."""
        return PROGRAMS.get(self.path.rpartition(".")[2], "")

    @property
    def spec(self) -> str:
        """The name that any process can load a store in Python by."""
        return f"{__package__}:{self.name}"

    @property
    def factory(self) -> Factory:
        return _loaded(self)

    def source(self) -> str:
        """The patched text."""
        text = (HOME / self.path).read_text(encoding="utf-8")
        text = patched(text, (it for it in self.edits if it.old))
        return text + "".join(self._subclass(it.new) for it in self.edits if not it.old)

    def _subclass(self, methods: str) -> str:
        name = self.kind.rpartition(".")[2]
        return f"\n\nclass {name}({self.kind}):\n{indent(methods, '    ')}\n"

    def surroundings(self) -> AbstractContextManager[object]:
        """What it needs around it while it is tried: a server, where its store lies on one."""
        if self.program:
            return nullcontext()
        serving: Callable[[], AbstractContextManager[object]]
        serving = getattr(self.factory, "serving", nullcontext)
        return serving()

    def command(self, place: Path) -> Command:
        """An adapter in another language, written or compiled into a directory."""
        program = shutil.which(self.program)
        assert program is not None, f"{self.program} is not installed"
        file = place / Path(self.path).name
        file.write_text(self.source(), encoding="utf-8")
        if file.suffix != ".c":
            return Command((program, str(file)))
        binary = place / "adapter"
        subprocess.run([program, "-O1", "-w", "-o", str(binary), str(file)], check=True)
        return Command((str(binary),))


@functools.cache
def _loaded(mutant: Mutant) -> Factory:
    """The class of the patched source, in a module of its own."""
    if mutant.path.startswith(_ENGINE):
        return patched_disk(mutant.name, (HOME / mutant.path).resolve(), mutant.source())
    module = ModuleType(f"{__package__}.{mutant.name}")
    sys.modules[module.__name__] = module  # where dataclasses look
    exec(compile(mutant.source(), f"<{mutant.name}: {mutant.path}>", "exec"), module.__dict__)
    factory: Factory = getattr(module, mutant.kind.rpartition(".")[2])
    return factory


@functools.cache
def every_mutant() -> tuple[Mutant, ...]:
    """Return the installed mutants, and in a checkout all others too, sorted by name."""
    files = [Path(__file__).with_name("installed.txt")]
    if HOME.name == "conformance":
        files += sorted((HOME / "mutants").glob("*.txt"))
    found = [it for file in files for it in _read(file.read_text(encoding="utf-8"))]
    assert len({it.name for it in found}) == len(found), "two mutants have one name"
    return tuple(sorted(found, key=lambda it: it.name))


def all_mutants() -> tuple[Mutant, ...]:
    """Every mutant in Python, by name."""
    return tuple(it for it in every_mutant() if not it.program)


def find_mutant(name: str) -> Mutant | None:
    return next((it for it in all_mutants() if it.name == name), None)


def _read(text: str) -> Iterator[Mutant]:
    for part in re.split(r"(?m)^@ ", text)[1:]:
        path, _, kind = part.partition("\n")[0].partition(" ")
        for name, bug, (kills,), edits in read_patches(part):
            yield Mutant(name, bug, tuple(kills.split()), path, kind, edits)
