"""The hand-written parts of the chapters, which are the TOML files in `text/`."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from lychgate_conformance.mutants import Mutant, catalogue
from lychgate_tools.tlc.spec_dir import own_spec
from lychgate_tools.ui.errors import ExitCode, UserError, named

ROOT = Path(__file__).parents[3]
CORE = "reference/lychgate_core"
_TEXT = Path(__file__).with_name("text")


@dataclass(frozen=True)
class Switch:
    """A deliberate bug in one step, in both TLA+ and the code, that a reader can turn on."""

    name: str
    label: str
    effect: str
    """Sentences that say what goes wrong, and why."""
    mutant: Mutant
    """The patch of the core that lacks the step."""
    suite_options: str
    """The options with which the conformance suite plays the chapter's story on the mutant."""
    finding: str
    """The first sentence of the only finding of that run. A test compares the two."""
    machine_model: str = ""
    """A correct model on which the chapter shows the Hypothesis machine failing, if any."""

    @property
    def model(self) -> str:
        """Return the model that has the same bug: `DeadLetterBrokenNoFsync` for `no-fsync`."""
        return f"DeadLetterBroken{self.name.title().replace('-', '')}"

    @property
    def command(self) -> str:
        """Return the command line that shows the finding."""
        return f"lychgate conform --mutant {self.name} {self.suite_options}"

    @property
    def replacement(self) -> tuple[str, str]:
        """Return the names of the correct TLA+ definition and of the broken one.

        They form the first substitution of the model. Any further ones only narrow its search.
        """
        correct, broken = re.findall(r"(\w+) <- (\w+)", own_spec().model(self.model).config)[0]
        return correct, broken

    @property
    def path(self) -> str:
        """Return the path of the module that the mutant edits."""
        [module] = self.mutant.places
        return f"reference/{module.replace('.', '/')}.py"

    def source(self) -> str:
        """Return the text of the broken module. Raise `UserError` if the patch no longer fits."""
        try:
            return self.mutant.source(*self.mutant.places)
        except LookupError as error:
            raise UserError(
                f"{error}. Correct it in conformance/lychgate_conformance/mutants/core.txt.",
                ExitCode.FAILED,
            ) from error


@dataclass(frozen=True)
class ChapterStep:
    """One step of a chapter's example run, its *story*. `evidence.story` explains the notation."""

    action: str
    sentence: str
    before: Sequence[str] = ()
    """The actions that happen first, and that the chapter does not talk about."""
    code: Sequence[str] = ()
    """Excerpts of the core, each as "FILE FUNCTION" and perhaps the text of a line to mark."""
    switch: str = ""

    @property
    def name(self) -> str:
        return self.action.partition("(")[0]


@dataclass(frozen=True)
class Exercise:
    """A change of a module in `spec/`, and what TLC then says about a model. A test tries it."""

    task: str
    module: str
    edits: Sequence[tuple[str, str]]
    model: str
    verdict: str
    solution: str

    def solved(self) -> str:
        """Return the text of the module with the solution in it."""
        text = (ROOT / "spec" / self.module).read_text(encoding="utf-8")
        for old, new in self.edits:
            assert text.count(old) == 1, f"{self.module} must contain {old!r} once"
            text = text.replace(old, new)
        return text


@dataclass(frozen=True)
class Chapter:
    """A page of "How it works": prose, the steps of an example run, and an exercise."""

    name: str
    title: str
    before: str
    """The Markdown before the steps. If it is long, the page opens without a switch in view."""
    after: str
    """The Markdown that follows the steps."""
    files: Sequence[str]
    """The prefixes of the names of the files that the pictures show."""
    steps: Sequence[ChapterStep]
    exercise: Exercise

    @property
    def counterexamples(self) -> list[str]:
        """Return the models whose counterexamples take the place of `{MODEL}` in the Markdown."""
        return re.findall(r"(?m)^\{(\w+)\}$", self.before + self.after)

    @property
    def actions(self) -> list[str]:
        """Return all actions of the story, including those before a step and after the last."""
        written = [action for step in self.steps for action in (*step.before, step.action)]
        return [*written, "A until done", "B until done"]

    @property
    def switches(self) -> list[Switch]:
        """Return the switches of the chapter's steps."""
        return [switches()[step.switch] for step in self.steps if step.switch]


@cache
def chapters() -> tuple[Chapter, ...]:
    """Read all chapters from their TOML files, in order."""
    found = []
    for path in sorted(_TEXT.glob("[0-9]*.toml")):
        fields = _read(path)
        steps = [ChapterStep(**step) for step in fields.pop("step")]
        exercise = Exercise(**fields.pop("exercise"))
        found.append(Chapter(path.stem, steps=steps, exercise=exercise, **fields))
    return tuple(found)


@cache
def switches() -> dict[str, Switch]:
    """Return the switches by name. Each has the name of its mutant."""
    return {
        name: Switch(name, mutant=named("mutant", name, catalogue()), **fields)
        for name, fields in _read(_TEXT / "switches.toml").items()
    }


def operators() -> dict[str, str]:
    """Return the explanation of each TLA+ operator, by its name with its parameters."""
    return _read(_TEXT / "operators.toml")


def _read(path: Path) -> dict[str, Any]:
    return tomllib.loads(path.read_text(encoding="utf-8"))
