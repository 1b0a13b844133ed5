"""Defines schedules, in which worker 1 is paused during one word while other workers go on.

    open 2/open dead:a | dead:b @7 | 2/drop:a
    open 2/open 3/open | dead:a @2,9 | 2/dead:b | 3/dead:c
    open 2/open dead:a | drop:a @5 | 2/dead:b | kill

The words before the first bar prepare the store. After that bar come the word of worker 1 and the
numbers of the calls before which it is paused. `@reply` pauses it before it writes its reply. Each
further part says what the other workers do during one pause. With `kill`, worker 1 is killed at the
last pause. `schedule_runner` plays schedules.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from lychgate_conformance.blackbox.dialect import Word, parse_words
from lychgate_conformance.blackbox.pause import ANSWER, Stop
from lychgate_conformance.powercut.state import CrashState


@dataclass(frozen=True, slots=True)
class Schedule:
    """Says what the workers do, and where worker 1 is paused."""

    before: tuple[Word, ...]
    word: Word
    stops: tuple[int, ...]
    during: tuple[tuple[Word, ...], ...]
    killed: bool = False
    frequency: float = 0.0
    after: tuple[Word, ...] = ()
    """The other workers do this once worker 1 is done. A control run has its words here."""

    @classmethod
    def of(cls, text: str, frequency: float = 0.0) -> Schedule:
        """Parse a schedule. Raise ValueError if the text is not one."""
        before, *parts = (it.strip() for it in text.split("|"))
        killed = parts[-1:] == ["kill"]
        at, *during = parts[: len(parts) - killed] or [""]
        word, _, places = at.partition("@")
        stops = tuple(ANSWER if it.strip() == "reply" else int(it) for it in places.split(","))
        words = parse_words(word)
        if len(words) != 1 or words[0].worker != 1 or len(during) != len(stops):
            raise ValueError("a schedule is: words | one word @ stops | words for each stop")
        groups = tuple(map(parse_words, during))
        if any(it.worker == 1 for group in groups for it in group):
            raise ValueError("worker 1 cannot do a word while it is paused")
        return cls(parse_words(before), words[0], stops, groups, killed, frequency)

    def __str__(self) -> str:
        stops = ",".join("reply" if it == ANSWER else str(it) for it in self.stops)
        parts = [_text(self.before), f"{self.word} @{stops}", *map(_text, self.during)]
        return " | ".join([*parts, "kill"] if self.killed else parts)


def _text(words: Sequence[Word]) -> str:
    return " ".join(map(str, words))


@dataclass(slots=True)
class Played:
    """Holds what happened when a schedule was played."""

    schedule: Schedule
    lines: list[str] = field(default_factory=list)
    """These are the lines that tell a reader what happened."""
    stops: list[Stop] = field(default_factory=list)
    waited: int = 0
    """This is the number of words that had to wait until worker 1 went on or was killed."""
    problem: str = ""
    crash_state: CrashState | None = None
    """If there was a problem, this holds the files at the end."""

    @property
    def happened(self) -> bool:
        """Return True if worker 1 was paused at every stop of the schedule."""
        return len(self.stops) == len(self.schedule.stops)
