"""A trace for people is a list of steps, each with the files as they are after that step.

Every source of traces, from TLC to a recorded program, builds these values, and `draw.py` and
`figure.py` turn them into pages, text and pictures.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum
from itertools import count
from typing import Literal, NamedTuple


class Piece(NamedTuple):
    """Describes a part of a file that is drawn as one box, such as a record or half a line."""

    kind: Literal["record", "torn", "damaged", "data", "flag"]
    text: str


Content = tuple[Piece, ...] | None
"""The content of a file is its pieces, or None if there is no file with that name."""


class Survivor(NamedTuple):
    """Holds one content that a power cut may leave of a file, and whether it breaks a guarantee."""

    content: Content
    is_bad: bool = False


@dataclass(frozen=True)
class File:
    """Describes one file, as programs see it in the page cache, and as a power cut may leave it."""

    name: str
    cache: Content
    disk: tuple[Survivor, ...]
    """A durable file has exactly one survivor. The tuple is empty if the source does not know."""
    note: str = ""
    """Says what else a reader must know about the file, such as "locked by A"."""
    matters: bool = True
    """A file that does not matter is hidden until the reader asks for it."""
    is_sample: bool = field(default=False, compare=False)
    """A power cut may leave further contents, which `disk` does not list."""

    @property
    def name_and_note(self) -> str:
        return f"{self.name} ({self.note})" if self.note else self.name

    @property
    def has_bad_survivor(self) -> bool:
        return any(survivor.is_bad for survivor in self.disk)


@dataclass(frozen=True)
class Excerpt:
    """Lines of a file of the repository. All line numbers count from 1 in that file."""

    path: str
    first: int
    lines: tuple[str, ...]
    marked: frozenset[int] = frozenset()
    """These lines take the step."""
    removed: frozenset[int] = frozenset()
    """The broken code lacks these lines."""
    added: tuple[tuple[int, str], ...] = ()
    """Only the broken code has these lines. Each follows the line with the given number."""


class Difference(Enum):
    """Says how a step of a broken run differs from the correct run."""

    SAME = "same"
    MISSING = "missing"
    """The correct run takes this step here, and the broken run does not."""
    EXTRA = "extra"
    """Only the broken run takes this step here."""


@dataclass(frozen=True)
class Step:
    actor: str
    """Names the worker that takes the step. It is empty for an event such as a power cut."""
    action: str
    sentence: str
    files: tuple[File, ...]
    excerpts: tuple[Excerpt, ...] = ()
    difference: Difference = Difference.SAME
    violation: str = ""
    """Says in one sentence which guarantee no longer holds after this step."""
    matters: bool = True
    """A step that does not matter is hidden until the reader asks for it."""

    @property
    def differs(self) -> bool:
        return self.difference is not Difference.SAME

    @property
    def is_missing(self) -> bool:
        return self.difference is Difference.MISSING

    @property
    def is_shown(self) -> bool:
        """A step with a violation is always shown, because the trace exists for its sake."""
        return self.matters or bool(self.violation)


@dataclass(frozen=True)
class Trace:
    title: str
    steps: tuple[Step, ...]
    broken: str = ""
    """Says in one sentence what was broken on purpose. It is empty for unmodified code."""
    verdict: str = ""
    command: str = ""
    """This command line produces this trace again."""
    changes: tuple[Excerpt, ...] = ()
    """This code was broken on purpose. It is shown first if no step differs."""

    def numbers(self) -> list[int | None]:
        """Number the steps from 1. A missing step has no number, because nobody takes it."""
        counter = count(1)
        return [None if step.is_missing else next(counter) for step in self.steps]


def as_sentence(phrase: str) -> str:
    """Give a phrase a capital letter and a full stop. An empty phrase stays empty."""
    return phrase and f"{phrase[0].upper()}{phrase[1:].removesuffix('.')}."
