"""The lessons of `lessons.toml`, whose first lines explain how they are written."""

from __future__ import annotations

import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from lychgate_tools.traces.trace import Difference

NEXT_PROGRAM = "next program"
"""The actor that makes its call after the power cut."""


class Call(NamedTuple):
    """One line of a program. `difference` compares the program with the corrected one."""

    actor: str
    text: str
    why: str
    difference: Difference

    def __str__(self) -> str:
        return f"{self.actor}: {in_words(self.text)}" if self.actor else in_words(self.text)


class Answer(NamedTuple):
    """One way in which a program may end. The first answer whose pattern fits a state applies."""

    label: str
    pattern: str
    is_good: bool


@dataclass(frozen=True)
class Lesson:
    """A short program, a multiple-choice question about its ending, and a rule to learn."""

    name: str
    title: str
    story: str
    question: str
    rule: str
    files: str
    calls: tuple[Call, ...]
    answers: tuple[Answer, ...]
    cut: str
    """The moment of the power cut: at the "end", after "any" call, or "never"."""
    commands: tuple[str, ...]
    """The commands that show the same subject in the engine or in its specification."""

    def program(self, is_corrected: bool = False) -> list[Call]:
        """Return the calls that the program makes, before or after its correction."""
        left_out = Difference.EXTRA if is_corrected else Difference.MISSING
        return [call for call in self.calls if call.difference is not left_out]


def in_words(call: str) -> str:
    """Return a call as people write it, without its bytes: `write f 0 9a` is "write to f"."""
    verb, *rest = call.split()
    forms = {
        "fsyncdir": "fsync the directory",
        "rename": "rename {0} → {1}",
        "truncate": "empty {0}" if rest[-1:] == ["0"] else "cut {0} to {1} bytes",
        "failed-fsync": "fsync {0}, which fails",
        "append": "append to {0}" if len(rest) > 1 else "append a record",
        "write": "write to {0}",
        "recover": "copy {1} to {0}, if it is complete",
        "unlink": "delete {0}",
        "copy": "copy the open file to {0}",
        "thread": "start the thread {0}",
    }
    if verb in forms:
        return forms[verb].format(*rest)
    return " ".join([verb, *rest[:1]])


def _lesson(name: str, calls: Any, answers: Any, commands: Any, **texts: str) -> Lesson:
    """Build a lesson from its table in `lessons.toml`. `texts` has its title, story and so on."""
    return Lesson(
        name,
        calls=tuple(_call(**call) for call in calls),
        answers=tuple(Answer(**answer) for answer in answers),
        commands=tuple(commands),
        **texts,
    )


def _call(text: str, why: str, actor: str = "", difference: str = "SAME") -> Call:
    return Call(actor, text, why, Difference[difference])


_TABLES = tomllib.loads(Path(__file__).with_name("lessons.toml").read_text(encoding="utf-8"))
LESSONS = {name: _lesson(name, **table) for name, table in _TABLES.items()}
"""Every lesson by its name, in the order of a course."""
