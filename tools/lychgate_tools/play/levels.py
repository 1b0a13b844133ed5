"""The levels of `lychgate play`: you have one power cut, lose a record.

Each level is a store with one fault. It starts a few calls before the first one at which a power
cut does damage. After the cut it says what happened, and which cut would have worked. The last
level is the store as it is: no cut does damage there.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass

from lychgate_tools.page.calls import call_of, kind_of
from lychgate_tools.page.from_simulator import finding_in_words
from lychgate_tools.play.game import Game, Left
from lychgate_tools.play.screen import seen_text
from lychgate_tools.simulator.mutant import find_mutant
from lychgate_tools.simulator.target import ENGINE
from lychgate_tools.ui import ExitCode, colour, wrapped

_BEFORE = 4
"""Calls between the start of a level and the first one at which a power cut does damage."""


@dataclass(frozen=True)
class Level:
    """A fault with the workload that shows it. `goal` says what is to be lost."""

    fault: str
    goal: str
    why: str

    def game(self) -> Game:
        workload = "two;0;remove:p" if self.fault == ENGINE else find_mutant(self.fault).workload
        return Game(self.fault, workload, kills=0)


LEVELS = (
    Level(
        "no-fsync-data",
        "This store adds record a. Lose it after the store has said that it is there.",
        "The store says so before it calls fsync.",
    ),
    Level(
        "no-dir-fsync",
        "This store removes record p. Bring it back after the store has said that it is gone.",
        "The store renames a file without an fsync of the directory.",
    ),
    Level(
        "in-place",
        "This store removes record p. Lose record q.",
        "The store empties its only file before it writes it again.",
    ),
    Level(
        "remove-first",
        "A task moves to the dead-letter file. Lose it on its way.",
        "The store removes the task from the log before the other file has it.",
    ),
    Level(
        ENGINE,
        "This is the real store. It removes record p. Lose record q, if you can.",
        "Nobody has won this level. Tests try every power cut that the model allows.",
    ),
)

Say = Callable[..., None]
_LOOKS = ("open", "read", "lock")


def first_damage(game: Game) -> tuple[int, Left] | None:
    """How many calls come before the first power cut that does damage, and what it leaves.
    Plays the game to its end, or to there."""
    is_changed = True  # a call that only looks leaves what the call before it has left
    while True:
        bad = next((it for it in game.left() if it.broken), None) if is_changed else None
        if bad is not None:
            return len(game.moves), bad
        if not game.choices():
            return None
        told = len(game.run.trace)
        game.play(0)
        is_changed = any(kind_of(action) not in _LOOKS for _, action, _ in game.run.trace[told:])


def play(first: int, words: Iterator[str], say: Say) -> int:
    """The levels from a number on; the words are those of a person."""
    for number, level in enumerate(LEVELS[first - 1 :], start=first):
        with closing(level.game()) as rehearsal:
            damage = first_damage(rehearsal)
        game = level.game()
        length = len(game.moves) if damage is None else damage[0]
        for _ in range(max(0, length - _BEFORE)):
            game.play(0)
        say("", f"Level {number} of {len(LEVELS)}. You have one power cut.", *wrapped(level.goal))
        with closing(game):
            if not _round(game, words, say):
                return ExitCode.OK
        _told(game, level, damage, say)
    say("", "That was the last level. `lychgate explain --list` has the reasons.")
    return ExitCode.OK


def _round(game: Game, words: Iterator[str], say: Say) -> bool:
    """One power cut; False when the player stops."""
    say("  Enter  the next call      c  cut the power      q  stop")
    _next(game, say)
    while (word := next(words, "q")) != "q":
        if word == "c":
            return _cut(game, words, say)
        if word:
            say("  Enter, c or q")
        elif game.choices():
            game.play(0)
            _next(game, say)
        else:
            say("  The program has ended. You can still cut the power: c")
    return False


def _next(game: Game, say: Say) -> None:
    """What has happened last, and which call comes now."""
    told = game.run.trace
    last = _words(told[-1][1]) if told else "the program begins"
    ahead = game.choices()
    following = _words(ahead[0].step or ahead[0].call) if ahead else "the program has ended"
    say(*wrapped(f"done: {last}    next: {following}", "  ", "    "))


def _words(step: str) -> str:
    """A step with the system call behind it."""
    name = step.partition("(")[0]
    call = call_of(name)
    return f"{name}, {call}" if call else step


def _cut(game: Game, words: Iterator[str], say: Say) -> bool:
    left = game.left()
    say("What is left? The next program finds")
    for number, it in enumerate(left, start=1):
        say(*wrapped(seen_text(it.outcome), f"{number:3}  ", " " * 5))
    while (word := next(words, "q")) != "q":
        if word.isdigit() and 1 <= int(word) <= len(left):
            game.play(left[int(word) - 1].state.digest())
            return True
        say(f"  choose 1 to {len(left)}")
    return False


def _told(game: Game, level: Level, damage: tuple[int, Left] | None, say: Say) -> None:
    """Whether the cut has done damage, and which one would have."""
    if game.broken:
        say(colour(f"You win: {finding_in_words(game.broken)}.", "good"))
    elif damage is None:
        say("Nothing is lost, and no other power cut would have done better.")
    else:
        say("Nothing is lost. This would have worked:")
        again = level.game()
        for _ in range(damage[0]):
            again.play(0)
        last = _words(again.run.trace[-1][1]) if again.run.trace else "the start"
        again.close()
        say(
            *wrapped(
                f"cut the power after {last}. A new process then sees "
                f"{seen_text(damage[1].outcome)}",
                "  ",
                "    ",
            )
        )
    say(*wrapped(level.why))
