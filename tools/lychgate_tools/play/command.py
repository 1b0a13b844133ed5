"""`lychgate play` sets five puzzles, or lets the player choose every step of a workload.

The moves come from `--moves`, or else from standard input, one on each line. Files, processes and
power cuts are all simulated, so the command changes nothing on the real disk.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator
from contextlib import closing

from lychgate_conformance.crash.models import VERDICT_MODELS
from lychgate_tools.play import puzzles, screen
from lychgate_tools.play.game import END, Game
from lychgate_tools.simulator.mutant import find_mutant
from lychgate_tools.simulator.target import ENGINE
from lychgate_tools.ui import ExitCode, UserError, print_json, typed_lines, wrapped

EXAMPLE = f"""lychgate play
  lychgate play --puzzle 3
  lychgate play 'two;0;add:a/remove:p' --model ext4
  lychgate play --mutant no-fsync-data --moves 'r c 2' --json

Without a WORKLOAD or --mutant, you get five puzzles. In each, you try to lose a
record with one power cut, as often as you like. These are the moves:
{puzzles.KEYS}

With a WORKLOAD or --mutant, you play freely: you choose every step and kill.
The exit code is 1 if you have broken a guarantee. These are the moves:
{screen.KEYS}

In the workload 'two;0;add:a/remove:p', the store begins with two dead tasks
(p and q), and fsyncs its log at once. One worker adds the dead task a, and a
second worker removes p."""

Say = Callable[..., None]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "workload",
        nargs="?",
        metavar="WORKLOAD",
        help="play freely with these calls, written as start;frequency;steps",
    )
    parser.add_argument(
        "--puzzle",
        type=int,
        choices=range(1, len(puzzles.PUZZLES) + 1),
        help="begin with this puzzle (default: 1)",
    )
    parser.add_argument(
        "--mutant", metavar="NAME", help="play freely with a store that has this deliberate bug"
    )
    parser.add_argument(
        "--model",
        default="portable",
        choices=VERDICT_MODELS,
        help="offer only what a power cut may leave on this file system (default: portable)",
    )
    parser.add_argument(
        "--moves", metavar="MOVES", help="make these moves, separated by spaces, and then quit"
    )
    parser.add_argument(
        "--kills", metavar="N", type=int, help="in free play, allow N kills (default: 1)"
    )
    parser.add_argument(
        "--hints", action="store_true", help="in free play, say which outcomes break a guarantee"
    )


def run(args: argparse.Namespace) -> int:
    def say(*lines: str) -> None:
        if not args.json:
            print(*lines, sep="\n", flush=True)

    is_person = args.moves is None and sys.stdin.isatty()
    words = _typed(is_person and not args.json) if args.moves is None else iter(args.moves.split())
    if args.workload or args.mutant:
        return _play_freely(args, words, say, is_person)
    if args.hints or args.kills is not None:
        raise UserError("--hints and --kills need a WORKLOAD or --mutant", ExitCode.USAGE)
    session = puzzles.Session(words, say, args.model)
    session.play(args.puzzle or 1)
    if args.json:
        print_json({"solved": session.solved})
    return ExitCode.OK


def _typed(with_prompt: bool) -> Iterator[str]:
    """Yield the lines of standard input without their ends."""
    lines = typed_lines()
    while True:
        if with_prompt:
            print("> ", end="", flush=True)
        line = next(lines, "")
        if not line:
            return
        yield line.strip()


def _play_freely(args: argparse.Namespace, words: Iterator[str], say: Say, is_person: bool) -> int:
    if args.puzzle:
        raise UserError("--puzzle does not go with a WORKLOAD or --mutant", ExitCode.USAGE)
    workload = args.workload or find_mutant(args.mutant).workload
    kills = 1 if args.kills is None else args.kills
    if kills < 0:
        raise UserError(f"--kills takes 0 or more, and not {kills}", ExitCode.USAGE)
    try:
        game = Game(args.mutant or ENGINE, workload, args.model, kills)
    except ValueError as error:
        raise UserError(str(error), ExitCode.USAGE) from error
    dialogue = _Dialogue(game, say, args.hints)
    with closing(game):
        if args.mutant:
            say(*wrapped(f"We broke this store on purpose: {find_mutant(args.mutant).about}."))
        say(*screen.board(game))
        while not game.is_over and (word := next(words, "q")) != "q":
            try:
                dialogue.answer(word)
            except ValueError as error:
                if not is_person:
                    raise UserError(f"move {word!r}: {error}", ExitCode.USAGE) from error
                say(*wrapped(f"That does not work: {error}. Type ? for the moves."))
    if args.json:
        seen = None if game.seen is None else screen.seen_text(game.seen)
        found = {"moves": game.moves, "broken": game.broken or None, "seen": seen}
        print_json({**found, "replay": game.command()})
    return ExitCode.SHORT if game.broken else ExitCode.OK


class _Dialogue:
    """Makes the player's moves in free play, and shows their results."""

    def __init__(self, game: Game, say: Say, hints: bool) -> None:
        self._game = game
        self._say = say
        self._hints = hints
        self._offered: list[str] = []
        """After a power cut, the player must choose one of the crash states with these digests."""

    def answer(self, word: str) -> None:
        """Do what one word asks for. Raise `ValueError` if that is not possible now."""
        game = self._game
        if word in ("?", "h", "help"):
            self._say(*screen.keys(screen.KEYS))
        elif word == "t":
            self._say(*(f"  worker {worker}  {step}" for worker, step, _ in game.run.trace))
        elif word == "p":
            self._say(f"  {game.command()}")
        elif self._offered:
            self._choose(word)
        elif word == "c":
            outcomes = game.outcomes()
            self._offered = [outcome.state.digest() for outcome in outcomes]
            self._say(*screen.question(outcomes, game.cache(), self._hints))
        else:
            self._move(word)
            self._show(is_judged=game.is_over)

    def _move(self, word: str) -> None:
        game = self._game
        if word == "b":
            game.take_back()
        elif word == "e":
            game.play(END)
        elif word == "r":
            while game.choices():
                game.play(0)
        elif word == "n":
            before = game.durability()
            while game.choices() and game.durability() == before:
                game.play(0)
        elif not word or word.isdecimal():
            game.play(int(word or "1") - 1)
        else:
            raise ValueError(f"no move is called {word!r}")

    def _choose(self, word: str) -> None:
        if word != "b":
            if not word.isdecimal() or not 1 <= int(word) <= len(self._offered):
                raise ValueError(f"choose 1 to {len(self._offered)}, or b to undo the power cut")
            self._game.play(self._offered[int(word) - 1])
        self._offered = []
        self._show(is_judged=word != "b")

    def _show(self, is_judged: bool) -> None:
        game = self._game
        if is_judged:
            self._say(*screen.judgement(game))
        if game.broken:
            self._say(f"This command replays the game: {game.command()}")
        if not game.is_over:
            self._say(*screen.board(game))
