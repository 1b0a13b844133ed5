"""In each puzzle of `lychgate play`, the player tries to lose a record with one power cut.

The store runs once before the puzzle begins, and we keep each moment at which its files change or
a call returns. The player moves back and forth between these moments. The simulator's oracle has
judged every outcome of a power cut by then, but the player learns that only after choosing one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from typing import NamedTuple

from lychgate_tools.page.figure import boxed
from lychgate_tools.page.from_simulator import finding_in_words
from lychgate_tools.page.trace import File
from lychgate_tools.play import screen
from lychgate_tools.play.game import Game, Outcome
from lychgate_tools.simulator.mutant import find_mutant
from lychgate_tools.simulator.steps import Step
from lychgate_tools.simulator.target import ENGINE
from lychgate_tools.ui import colour, counted, wrapped


class Puzzle(NamedTuple):
    mutant: str
    workload: str
    goal: str
    explanation: str
    chapter: str


PUZZLES = (
    Puzzle(
        "no-fsync-data",
        "new;0;add:a",
        "The store adds the record a. Lose it after the store has acknowledged it.",
        "The store reports success without calling fsync, so the record may be only in the cache.",
        "3-append.md",
    ),
    Puzzle(
        "no-dir-fsync",
        "two;0;remove:p",
        "The store removes the record p. Bring it back after the store has said that it is gone.",
        "The store does not fsync the directory after its rename, so a power cut may undo the "
        "rename.",
        "4-compaction.md",
    ),
    Puzzle(
        "in-place",
        "two;0;remove:p",
        "The store removes the record p. Lose the record q, which should stay.",
        "The store empties the dead-letter file and writes it again. It should rename a complete "
        "copy over that file, because a rename is atomic.",
        "4-compaction.md",
    ),
    Puzzle(
        "remove-first",
        "new;0;task:t,giveup:t",
        "The store puts the task t into its write-ahead log (WAL). The task fails, so it moves to "
        "the dead-letter file. Lose it on its way.",
        "The store removes the task from the WAL before the dead-letter file contains it.",
        "5-handoff.md",
    ),
    Puzzle(
        ENGINE,
        "two;0;remove:p",
        "The store removes the record p. Lose the record q, or bring p back after the store has "
        "said that it is gone.",
        "This is the real store. Its copy is durable before the rename, and the rename is durable "
        "before the call returns.",
        "4-compaction.md",
    ),
)

KEYS = """\
  Enter or n  go to the next step
  b           go back one step
  c           cut the power, and choose what it leaves
  s           give up, and show the solution
  q           quit"""

_INTRODUCTION = (
    "Programs see a file in the page cache, but a power cut leaves only what has reached the disk. "
    "You choose when the power fails, and which of the possible contents survives. Not every "
    "puzzle has a solution. All files are simulated."
)
_MISS = (
    "That breaks no guarantee. Remember that a call promises nothing until it returns. Try again, "
    "or type s for the solution."
)
_CHANGES = {
    "open": "The store creates the {}.",
    "append": "The store appends to the {}.",
    "truncate": "The store truncates the {}.",
    "fsync": "The store calls fsync on the {}.",
    "fsync_dir": "The store calls fsync on the directory.",
    "rename": "The store renames the {} over the dead-letter file.",
    "unlink": "The store deletes the {}.",
}
_RETURNS = {
    "add": "`add_dead_task` returns, so the store has acknowledged the record {}.",
    "remove": "`remove_dead_tasks` returns, so the store has said that {} is gone.",
    "task": "`add_task` returns, so the store has acknowledged the task {}.",
    "done": "`remove_task` returns, so the store has said that {} has left the WAL.",
}


class Moment(NamedTuple):
    """What has just happened, the files after it, and what a power cut may then leave."""

    sentence: str
    files: tuple[File, ...]
    outcomes: Sequence[Outcome]


def moments(puzzle: Puzzle, model: str) -> list[Moment]:
    """Run the store of a puzzle to its end. Only the files that change are kept."""
    with closing(Game(puzzle.mutant, puzzle.workload, model, kills=0)) as game:
        while not game.run.workers[0].is_open:
            game.play(0)
        found = [Moment("The store is open.", _files(game), game.outcomes())]
        while game.choices():
            known = len(game.run.trace)
            game.play(0)
            files = _files(game)
            has_changed = files != found[-1].files
            if sentence := " ".join(_sentences(game.run.trace[known:], has_changed)):
                found.append(Moment(sentence, files, game.outcomes()))
    constant = set(found[0].files).intersection(*(moment.files for moment in found))
    return [
        moment._replace(files=tuple(file for file in moment.files if file not in constant))
        for moment in found
    ]


def _files(game: Game) -> tuple[File, ...]:
    """Return all files but the lock file, on which no puzzle depends."""
    return tuple(file for file in screen.files(game) if not file.name.endswith(".lock"))


def _sentences(entries: Sequence[tuple[int, str, object]], has_changed: bool) -> Iterator[str]:
    for _, action, step in entries:
        if isinstance(step, Step):
            only_opens = step.call.name == "open" and not action.startswith("Create")
            if has_changed and step.call.name in _CHANGES and not only_opens:
                yield _CHANGES[step.call.name].format(_role(step.call.path))
        elif returned := re.fullmatch(r"(\w+):(\w+) returns", action):
            yield _RETURNS[returned[1]].format(returned[2])


def _role(name: str) -> str:
    """Return what a file is for, because its real name means nothing to a new player."""
    if name.endswith(".tmp"):
        return "temporary file"
    return "dead-letter file" if "dead_tasks" in name else "WAL"


def _finds(moment: Moment, outcome: Outcome) -> str:
    has_wal = any(_role(file.name) == "WAL" for file in moment.files)
    return screen.seen_text(outcome.seen, with_waiting=has_wal)


class Session:
    """Sets the puzzles to one player. `words` yields the player's moves."""

    def __init__(self, words: Iterator[str], say: Callable[..., None], model: str) -> None:
        self._words = words
        self._say = say
        self._model = model
        self.solved: list[int] = []

    def play(self, first: int) -> None:
        """Set the puzzles from the number `first` on, until the player quits."""
        self._say(*wrapped(_INTRODUCTION), "", *screen.keys(KEYS))
        for number, puzzle in enumerate(PUZZLES[first - 1 :], first):
            self._say("", f"=== Puzzle {number} of {len(PUZZLES)} ===", *wrapped(puzzle.goal))
            if not self._set(number, puzzle):
                return
            self._explain(puzzle)
        self._say("", *wrapped("That was the last puzzle. `lychgate explain --list` has more."))

    def _set(self, number: int, puzzle: Puzzle) -> bool:
        """Let the player try until they win or give up. Return False if they quit."""
        steps = moments(puzzle, self._model)
        at = 0
        self._show(steps, at)
        while (word := next(self._words, "q")) != "q":
            if word in ("", "n", "b"):
                at = self._move(steps, at, -1 if word == "b" else 1)
            elif word == "s":
                self._show_solution(steps)
                return True
            elif word != "c":
                self._say(*screen.keys(KEYS))
            elif (outcome := self._cut(steps[at])) is None:
                return False
            elif outcome.broken:
                self.solved.append(number)
                won = wrapped(f"You win, because {finding_in_words(outcome.broken)}.")
                self._say(*(colour(line, "good") for line in won))
                return True
            else:
                self._say(*wrapped(_MISS))
                self._show(steps, at)
        return False

    def _move(self, steps: Sequence[Moment], at: int, by: int) -> int:
        if 0 <= at + by < len(steps):
            self._show(steps, at + by)
            return at + by
        if by < 0:
            self._say("This is the first step.")
        else:
            self._say(*wrapped("The store has finished. You can still cut the power with c."))
        return at

    def _show(self, steps: Sequence[Moment], at: int) -> None:
        self._say("", *wrapped(f"Step {at + 1} of {len(steps)}. {steps[at].sentence}"))
        for file in steps[at].files:
            self._say(*screen.file_lines(replace(file, name=_role(file.name))))

    def _cut(self, moment: Moment) -> Outcome | None:
        """Return the outcome that the player chooses, or None if they quit."""
        if len(moment.outcomes) == 1:
            [only] = moment.outcomes
            self._say("", *wrapped(f"The power fails. {_finds(moment, only)}"))
            return only
        self._say("", *wrapped("The power fails. What does it leave? Type a number."))
        by_number = {str(number): it for number, it in enumerate(moment.outcomes, 1)}
        for number, outcome in by_number.items():
            self._show_outcome(moment, outcome, f"{number:>3}  ")
        while (word := next(self._words, "q")) not in (*by_number, "q"):
            self._say(*wrapped(f"Type a number from 1 to {len(by_number)}, or q to quit."))
        return by_number.get(word)

    def _show_outcome(self, moment: Moment, outcome: Outcome, number: str) -> None:
        indent = " " * len(number)
        left = screen.contents(outcome.state)
        files = [f"{_role(it.name)} {boxed(left.get(it.name))}" for it in moment.files]
        self._say(*wrapped(", ".join(files), number, indent))
        self._say(*wrapped(_finds(moment, outcome), indent, indent))

    def _show_solution(self, steps: Sequence[Moment]) -> None:
        for number, moment in enumerate(steps, 1):
            if bad := next((it for it in moment.outcomes if it.broken), None):
                self._say("", *wrapped(f"Cut the power after step {number}. {moment.sentence}"))
                self._say(*wrapped("Then choose this outcome:"))
                self._show_outcome(moment, bad, "  ")
                return
        tried = counted(sum(it.states for moment in steps for it in moment.outcomes), "crash state")
        text = f"There is no solution. We tried {tried}, and none of them breaks a guarantee."
        self._say("", *wrapped(text))

    def _explain(self, puzzle: Puzzle) -> None:
        if puzzle.mutant == ENGINE:
            self._say("", *wrapped(puzzle.explanation))
        else:
            self._say("", *wrapped(f"We broke this store on purpose. {puzzle.explanation}"))
            for edit in find_mutant(puzzle.mutant).edits:
                self._say(*wrapped(f"This is our change of {edit.function.partition(':')[2]}:"))
                self._say(*(f"  - {line}" for line in edit.old.splitlines()))
                self._say(*(f"  + {line}" for line in edit.new.splitlines()))
        self._say(*wrapped(f"Read more in docs/how-it-works/{puzzle.chapter}."))
