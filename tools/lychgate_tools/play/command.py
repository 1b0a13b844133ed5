"""`lychgate play`: a game with levels; or drive a small store step by step, and crash it.

Without a workload, a fault or moves it is a game: you have one power cut, lose a record (`levels`).
Moves come from a person, one to a line, from a pipe, or from `--moves`. Nothing but memory is
touched: files, processes and crashes are simulated.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator
from contextlib import closing

from lychgate_conformance.crash.models import VERDICT_MODELS
from lychgate_tools.play import levels
from lychgate_tools.play.game import END, Game
from lychgate_tools.play.levels import LEVELS
from lychgate_tools.play.screen import HELP, board, judgement, question, seen_text
from lychgate_tools.simulator.mutant import find_mutant
from lychgate_tools.simulator.target import ENGINE
from lychgate_tools.ui import ExitCode, UserError, print_json

_DEFAULT = "two;0;add:a/remove:p"

EXAMPLE = (
    """lychgate play
  lychgate play --puzzle 3
  lychgate play --mutant no-fsync-data
  lychgate play 'two;0;add:a|list/remove:p' --model ext4
  lychgate play --moves 'n n c 1' --json

moves in a store of your own choice:
"""
    + HELP
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--puzzle", type=int, metavar="N", help=f"start at level 1 to {len(LEVELS)}"
    )
    parser.add_argument(
        "workload",
        nargs="?",
        metavar="WORKLOAD",
        help=f"start;frequency;steps, as for `explore --workload` (default: {_DEFAULT})",
    )
    parser.add_argument("--mutant", metavar="NAME", help="a store with this injected fault")
    parser.add_argument(
        "--model", default="portable", choices=VERDICT_MODELS, help="the file-system model"
    )
    parser.add_argument(
        "--kills", metavar="N", type=int, default=1, help="processes killed, at most (1)"
    )
    parser.add_argument("--moves", metavar="MOVES", help="play these moves, then stop")
    parser.add_argument(
        "--hints", action="store_true", help="show which outcomes break a guarantee"
    )


def run(args: argparse.Namespace) -> int:
    own = args.workload or args.mutant or args.json or args.hints or args.model != "portable"
    if args.puzzle is not None or not (own or args.moves):
        return _levels(args)
    game = _game(args)
    talk = _Talk(game, hints=args.hints, silent=args.json)
    typed = _typed(lambda: "which? " if talk.is_choosing else "move? ")
    words = typed if args.moves is None else iter(args.moves.split())
    if args.json and args.moves is None:
        words = (line.strip() for line in sys.stdin)
    with closing(game):
        talk.show()
        for word in words:
            if not talk.hear(word):
                break
    if args.json:
        seen = None if game.seen is None else seen_text(game.seen)
        found = {"moves": game.moves, "broken": game.broken or None, "seen": seen}
        print_json({**found, "replay": game.command()})
    return ExitCode.SHORT if game.broken else ExitCode.OK


def _levels(args: argparse.Namespace) -> int:
    first = args.puzzle or 1
    if not 1 <= first <= len(LEVELS):
        raise UserError(f"there are levels 1 to {len(LEVELS)}", ExitCode.USAGE)
    words = iter(args.moves.split(",")) if args.moves is not None else _typed(lambda: "> ")
    return levels.play(first, words, lambda *lines: print(*lines, sep="\n", flush=True))


def _game(args: argparse.Namespace) -> Game:
    target = args.mutant or ENGINE
    usual = _DEFAULT if target == ENGINE else find_mutant(target).workload
    try:
        return Game(target, args.workload or usual, args.model, args.kills)
    except ValueError as error:
        raise UserError(str(error), ExitCode.USAGE) from error


def _typed(prompt: Callable[[], str]) -> Iterator[str]:
    """Lines without their ends, as long as there are any."""
    while True:
        if sys.stdin.isatty():
            print(prompt(), end="", flush=True)
        line = sys.stdin.readline()
        if not line:
            return
        yield line.strip()


class _Talk:
    """What is said to each word."""

    def __init__(self, game: Game, *, hints: bool, silent: bool) -> None:
        self.game = game
        self.hints = hints
        self.silent = silent
        self._left: list[str] = []
        """Digests of the crash states among which the player must choose now."""

    @property
    def is_choosing(self) -> bool:
        return bool(self._left)

    def show(self) -> None:
        if not self.silent:
            self._say(*board(self.game))

    def hear(self, word: str) -> bool:
        """Answer one word; False when the game is over."""
        try:
            return self._hear(word)
        except ValueError as error:
            if not sys.stdin.isatty():
                raise UserError(f"move {word!r}: {error}", ExitCode.USAGE) from error
            self._say(f"  {error}; ? for help")
            return True

    def _hear(self, word: str) -> bool:
        game = self.game
        if word == "q":
            return False
        if word in ("?", "h", "help"):
            self._say(*HELP.splitlines())
        elif word == "t":
            self._say(*(f"  worker {who}  {step}" for who, step, _ in game.run.trace))
        elif word == "p":
            self._say(f"  {game.command()}")
        elif word == "u" and self.is_choosing:
            self._left = []
            self.show()
        elif self.is_choosing:
            self._choose(word)
        elif word == "c":
            self._ask()
        else:
            self._move(word)
        return not game.is_over

    def _move(self, word: str) -> None:
        game = self.game
        if word == "u":
            game.take_back()
        elif word == "e":
            game.play(END)
            self._judged()
        elif word in ("n", "r"):
            before = game.durability()
            while game.choices():
                game.play(0)
                if word == "n" and game.durability() != before:
                    break
        elif not word or word.isdigit():
            game.play(int(word or "1") - 1)
        else:
            raise ValueError(f"no move is called {word!r}")
        if game.broken and word != "e":
            self._judged()
        elif not game.is_over:
            self.show()

    def _ask(self) -> None:
        left = self.game.left()
        self._left = [it.state.digest() for it in left]
        self._say(*question(left, self.game.cache(), self.hints))

    def _choose(self, word: str) -> None:
        if not word.isdigit() or not 1 <= int(word) <= len(self._left):
            raise ValueError(f"choose 1 to {len(self._left)}, or u to go on without a crash")
        self.game.play(self._left[int(word) - 1])
        self._left = []
        self._judged()
        if not self.game.is_over:
            self.show()

    def _judged(self) -> None:
        self._say(*judgement(self.game))
        if self.game.broken:
            self._say(f"again: {self.game.command()}")

    def _say(self, *lines: str) -> None:
        if not self.silent:
            for line in lines:
                print(line, flush=True)
