"""Load the mutants. Each is a patch that puts one bug into the source of a correct store.

A `.txt` file names the source and its class, and then one mutant in each paragraph:

    @ lychgate_conformance/mutants/stores/control.py Control

    first-wins: Keeps the first task of an id when it is added again.
      L0-ADD-005 L0-ADD-006
      - INSERT OR REPLACE INTO tasks
      + INSERT OR IGNORE INTO tasks

The second line has the cases that must fail on the mutant.

`patch.py` has the rules of a patch. Here, a patch may also begin with a `+` without a `-`. That
text overrides methods of the store's class, and may call the originals through `super()`. If the
source is a module of the engine, the mutant is the real disk backend with that one module patched.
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
"""An adapter with this file extension is run or compiled by this program."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """A mutant is a store with one deliberate bug."""

    name: str
    bug: str
    kills: tuple[str, ...]
    """These cases must fail on the mutant."""
    path: str
    """This is the source file of the correct store."""
    kind: str = ""
    """This is the class of the store. It is empty for an adapter in another language."""
    edits: tuple[Edit, ...] = ()

    @property
    def program(self) -> str:
        """Return the program that runs or compiles the mutant, or "" if it is in Python."""
        return PROGRAMS.get(self.path.rpartition(".")[2], "")

    @property
    def spec(self) -> str:
        """Return the name by which any process can load a mutant in Python."""
        return f"{__package__}:{self.name}"

    @property
    def factory(self) -> Factory:
        return _loaded(self)

    def source(self) -> str:
        """Return the patched source."""
        text = (HOME / self.path).read_text(encoding="utf-8")
        text = patched(text, (it for it in self.edits if it.old))
        return text + "".join(self._subclass(it.new) for it in self.edits if not it.old)

    def _subclass(self, methods: str) -> str:
        name = self.kind.rpartition(".")[2]
        return f"\n\nclass {name}({self.kind}):\n{indent(methods, '    ')}\n"

    def surroundings(self) -> AbstractContextManager[object]:
        """Return a context that runs the server of the mutant, if it needs one."""
        if self.program:
            return nullcontext()
        serving: Callable[[], AbstractContextManager[object]]
        serving = getattr(self.factory, "serving", nullcontext)
        return serving()

    def command(self, place: Path) -> Command:
        """Write or compile a mutant in another language into `place`, and return its command."""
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
    """Execute the patched source as a module of its own, and return its class."""
    if mutant.path.startswith(_ENGINE):
        return patched_disk(mutant.name, (HOME / mutant.path).resolve(), mutant.source())
    module = ModuleType(f"{__package__}.{mutant.name}")
    sys.modules[module.__name__] = module  # `dataclass` looks the module up there.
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
    """Return every mutant that is written in Python, sorted by name."""
    return tuple(it for it in every_mutant() if not it.program)


def find_mutant(name: str) -> Mutant | None:
    return next((it for it in all_mutants() if it.name == name), None)


def _read(text: str) -> Iterator[Mutant]:
    for part in re.split(r"(?m)^@ ", text)[1:]:
        path, _, kind = part.partition("\n")[0].partition(" ")
        for name, bug, (kills,), edits in read_patches(part):
            yield Mutant(name, bug, tuple(kills.split()), path, kind, edits)
