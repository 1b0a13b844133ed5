"""Shows a game as text: the files, the possible moves, and the outcomes of a power cut.

One content of a file stands in brackets, in the words that the pictures of a trace use. A file is
never marked as bad here, because that would give the solution of a puzzle away.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lychgate_conformance.crash.state import CrashState
from lychgate_tools.page.disk import by_name, files_of
from lychgate_tools.page.figure import boxed, disk_label
from lychgate_tools.page.file_contents import of_file
from lychgate_tools.page.from_simulator import finding_in_words
from lychgate_tools.page.trace import Content, File
from lychgate_tools.play.game import Choice, Game, Outcome
from lychgate_tools.simulator.recovery import RecoveryOutcome
from lychgate_tools.ui import colour, counted, wrapped

KEYS = """\
  a number    take that step, which may be a kill; Enter takes the first one
  n           run until a file changes, in the cache or on the disk
  r           run to the end, by always taking the first step
  c           cut the power, and choose what it leaves
  e           end all processes without a power cut, and open the store again
  b           go back one move
  t           list all steps so far
  p           print the command that replays this game
  q           quit"""

_KEY_WIDTH = 14
_NO_BREAK = "\N{NO-BREAK SPACE}"


def keys(text: str) -> Iterator[str]:
    """Yield the lines of a list of keys, wrapped for a narrow terminal."""
    for line in text.splitlines():
        yield from wrapped(line[_KEY_WIDTH:], line[:_KEY_WIDTH], " " * _KEY_WIDTH)


def files(game: Game) -> tuple[File, ...]:
    """Return the files as they are in the cache, each with what a power cut may leave of it."""
    states, _ = game.states()
    return files_of(by_name(game.cache()), ((by_name(it), False) for it in states), of_file)


def contents(state: CrashState) -> dict[str, Content]:
    """Return the content of each file in one crash state, by the name of the file."""
    return {name: of_file(name, content) for name, content in by_name(state).items()}


def file_lines(file: File) -> Iterator[str]:
    """Yield the name of a file, its content in the cache, and what a power cut may leave."""
    survivors = [boxed(survivor.content) for survivor in file.disk]
    if file.is_sample:
        survivors.append("others")
    yield f"  {file.name}"
    for label, boxes in (
        ("in the cache:", [boxed(file.cache)]),
        (f"{disk_label(file)}:", survivors),
    ):
        text = " or ".join(box.replace(" ", _NO_BREAK) for box in boxes)
        for line in wrapped(f"{label:<22} {text}", " " * 4, " " * 6):
            yield line.replace(_NO_BREAK, " ")


def board(game: Game) -> Iterator[str]:
    """Yield the files of a game, and the steps that the player can choose."""
    states, partial = game.states()
    count = counted(len(states), "crash state")
    more = f", and more: {partial}" if partial else ""
    yield ""
    yield from wrapped(f"Move {len(game.moves)}. A power cut may now leave {count}{more}.")
    for file in files(game):
        yield from file_lines(file)
    yield from _choices(game.choices())


def _choices(choices: Sequence[Choice]) -> Iterator[str]:
    if not choices:
        yield from wrapped("All workers have finished. Type c to cut the power, or e to end them.")
        return
    yield from wrapped("What happens next? Type a number, or ? for the other moves.")
    for number, choice in enumerate(choices, 1):
        text = f"takes the step {choice.step}" if choice.step else "begins"
        if choice.killed:
            moment = f"after {counted(choice.keeps, 'byte')} of" if choice.keeps else "before"
            text = f"is killed {moment} {choice.step.partition('(')[0] or 'its first step'}"
        line = f"Worker {choice.worker} ({choice.call}) {text}."
        yield from wrapped(line, f"{number:3}  ", " " * 5)


def question(outcomes: Sequence[Outcome], cache: CrashState, hints: bool) -> Iterator[str]:
    """Yield the outcomes of a power cut, each with the files that differ from the cache."""
    yield ""
    yield from wrapped("The power fails. What does it leave? Type a number.")
    before, indent = contents(cache), " " * 5
    for number, outcome in enumerate(outcomes, 1):
        yield from wrapped(seen_text(outcome.seen), f"{number:3}  ", indent)
        after = contents(outcome.state)
        for name in sorted(before | after):
            if before.get(name) != after.get(name):
                yield from wrapped(f"{name} {boxed(after.get(name))}", indent, indent)
        if hints:
            yield from wrapped(_verdict(outcome.broken), indent, indent)


def seen_text(seen: RecoveryOutcome, with_waiting: bool = True) -> str:
    """Return a sentence that says what the next process finds when it opens the store."""
    if seen.error:
        return f"The next process cannot open the store: {seen.error}"
    dead, waiting = _tasks("dead", seen.dead), _tasks("waiting", seen.tasks)
    found = f"{dead}, and {waiting}" if with_waiting else dead
    return f"The next process finds {found}."


def _tasks(kind: str, tasks: Sequence[tuple[str, object]]) -> str:
    if not tasks:
        return f"no {kind} task"
    return f"the {kind} task{'s' * (len(tasks) > 1)} {' and '.join(key for key, _ in tasks)}"


def judgement(game: Game) -> Iterator[str]:
    """Yield what the last move has shown."""
    if game.seen is not None:
        yield from wrapped(seen_text(game.seen))
    for line in wrapped(_verdict(game.broken)):
        yield colour(line, "bad" if game.broken else "good")


def _verdict(broken: str) -> str:
    if broken:
        return f"A guarantee is BROKEN, because {finding_in_words(broken)}."
    return "Every guarantee holds."
