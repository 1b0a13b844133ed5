"""Test `lychgate play`, in which a person crashes the simulated store and learns what breaks."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
from collections.abc import Iterator

import pytest

from dev.chapters.chapter import chapters
from lychgate_tools.cli import main
from lychgate_tools.play.game import END, Game
from lychgate_tools.play.puzzles import PUZZLES, moments
from lychgate_tools.ui import ExitCode

ADD = "new;0;add:a"


def game_of(workload: str, mutant: str = "engine") -> Game:
    return Game(mutant, workload)


def run_on(game: Game) -> None:
    while game.choices():
        game.play(0)


def all_left(game: Game) -> Iterator[str]:
    """Yield what is wrong with each outcome of a power cut, before each step of a whole run."""
    while True:
        yield from (it.broken for it in game.outcomes())
        if not game.choices():
            return
        game.play(0)


def test_no_crash_of_the_engine_breaks_a_guarantee() -> None:
    """Every outcome of a power cut is correct, before each step of an add (D17)."""
    assert set(all_left(game_of(ADD))) == {""}


def test_a_deliberate_bug_is_seen_at_once_when_the_wrong_thing_survives() -> None:
    """The mutant acknowledges an add without an fsync, so a power cut may lose it (D10, D17)."""
    game = game_of(ADD, "no-fsync-data")
    run_on(game)
    left = game.outcomes()
    assert not left[0].broken and left[-1].broken.startswith("acknowledged-add-lost")
    game.play(left[-1].state.digest())
    assert game.broken == left[-1].broken and game.is_over
    assert not game.choices()
    with pytest.raises(ValueError, match="over"):
        game.play(0)
    game.take_back()
    assert not game.broken and not game.is_over
    game.play(left[0].state.digest())
    assert not game.broken and game.seen == left[0].seen


def test_after_a_crash_the_game_goes_on_with_what_survived() -> None:
    """The next power cut must keep everything that was acknowledged before the first (D17)."""
    game = game_of(ADD)
    run_on(game)
    game.play(game.outcomes()[0].state.digest())
    run_on(game)
    assert {it.broken for it in game.outcomes()} == {""}
    assert all(("a", 11) in it.seen.dead for it in game.outcomes())


def test_the_end_of_all_processes_loses_nothing() -> None:
    """The page cache outlives the processes, so the record is there (D17). The game is over."""
    game = game_of(ADD)
    run_on(game)
    game.play(END)
    assert game.is_over and not game.broken
    assert game.seen is not None and game.seen.dead == (("a", 11),)


def test_a_killed_worker_leaves_the_others_at_work() -> None:
    """A kill is offered beside the steps, but only once, because the default limit is one."""
    game = game_of("new;0;add:a/list")
    for _ in range(3):
        game.play(0)
    kills = [place for place, it in enumerate(game.choices()) if it.killed]
    game.play(kills[0])
    assert not any(it.killed for it in game.choices())
    assert {it.worker for it in game.choices()} == {1}
    run_on(game)
    assert not game.broken


def test_taking_back_gives_the_same_state_again() -> None:
    game = game_of("two;0;add:a/remove:p")
    for _ in range(20):
        game.play(0)
    before, choices = game.durability(), game.choices()
    game.play(1)
    game.take_back()
    assert game.durability() == before and game.choices() == choices and len(game.moves) == 20
    with pytest.raises(ValueError, match="no move"):
        game_of(ADD).take_back()


# --- puzzles ------------------------------------------------------------------------------------


def played(puzzle: int, moves: str, capsys: pytest.CaptureFixture[str]) -> str:
    """Return what the command prints in one puzzle, with single spaces in place of line breaks."""
    assert main(["play", "--puzzle", str(puzzle), "--moves", moves]) == 0
    return " ".join(capsys.readouterr().out.split("=== Puzzle")[1].split())


@pytest.mark.parametrize("number", range(1, len(PUZZLES)))
def test_a_puzzle_is_won_by_its_solution_and_explains_itself_only_then(
    number: int, capsys: pytest.CaptureFixture[str]
) -> None:
    puzzle = PUZZLES[number - 1]
    steps = moments(puzzle, "portable")
    at, choice = next(
        (at, choice)
        for at, step in enumerate(steps)
        for choice, outcome in enumerate(step.outcomes, 1)
        if outcome.broken
    )
    assert f"Cut the power after step {at + 1}." in played(number, "s", capsys)
    said = played(number, f"c {'n ' * at} c {choice}", capsys)
    before, _, after = said.partition("You win")
    assert before.count("Try again") == 1 and "a power cut may leave" in before
    for secret in ("on purpose", puzzle.explanation, "our change"):
        assert secret in after and secret not in before
    assert "BROKEN" not in before and "✗" not in before


def test_each_puzzle_leads_to_a_chapter_that_exists() -> None:
    assert {it.chapter for it in PUZZLES} <= {f"{it.name}.md" for it in chapters()}


def test_a_step_shows_the_cache_and_what_a_power_cut_may_leave(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert played(2, "n n n n", capsys).endswith(
        "The store renames the temporary file over the dead-letter file. "
        "dead-letter file in the cache: [q] a power cut may leave: [q] or [p, q] "
        "temporary file in the cache: [no file] a power cut may leave: [no file] or [q]"
    )


def test_a_record_that_was_not_acknowledged_may_be_lost(capsys: pytest.CaptureFixture[str]) -> None:
    """The same choice misses before the call has returned, and wins after it."""
    for moves, solved in (("n n b c 2", []), ("n n b c 2 n c 2", [1])):
        assert main(["play", "--json", "--moves", moves]) == 0
        assert json.loads(capsys.readouterr().out) == {"solved": solved}


def test_the_last_puzzle_has_no_solution(capsys: pytest.CaptureFixture[str]) -> None:
    before, _, after = played(len(PUZZLES), "c s", capsys).partition("There is no solution.")
    assert "real store" in after and "real store" not in before


def test_a_person_at_a_terminal_gets_a_prompt_and_may_mistype() -> None:
    terminal, its_end = os.openpty()
    os.write(terminal, b"what\xff\nb\n\n\n\nc\n9\n2\nq\n")
    try:
        command = [sys.executable, "-m", "lychgate_tools.cli", "play"]
        env = {**os.environ, "PYTHONIOENCODING": "utf-8:strict"}  # Most locales are strict.
        done = subprocess.run(
            command, stdin=its_end, capture_output=True, text=True, env=env, timeout=300
        )
    finally:
        os.close(terminal)
        os.close(its_end)
    assert (done.returncode, done.stderr, done.stdout.count("> ")) == (0, "", 9)
    for text in ("This is the first step.", "The store has finished.", "from 1 to 2", "You win"):
        assert text in done.stdout


# --- the command --------------------------------------------------------------------------------


def test_a_game_from_a_pipe(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each line is a move. Both the text and the exit code report a broken guarantee."""
    moves = "?\n\nt\nr\nc\nb\nc\n2\n"
    monkeypatch.setattr("sys.stdin", io.StringIO(moves))
    assert main(["play", ADD, "--mutant", "no-fsync-data", "--hints"]) == 1
    said = capsys.readouterr().out
    assert "is killed before its first step" in said
    assert "What does it leave?" in said and "BROKEN, because an acknowledged record" in said
    assert "\x1b" not in said and "> " not in said


def test_a_game_can_be_replayed_as_a_plan(capsys: pytest.CaptureFixture[str]) -> None:
    """The command that is printed shows the same violation."""
    moves = ["play", ADD, "--mutant", "no-fsync-data", "--json", "--moves", "r c 2"]
    assert main(moves) == 1
    told = json.loads(capsys.readouterr().out)
    plan = told["replay"].removeprefix("lychgate replay ").strip("'")
    assert main(["replay", plan, "--json"]) == 1
    assert json.loads(capsys.readouterr().out)["broken"] == told["broken"]


def test_it_fits_a_narrow_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """No line of the moves, the files or the outcomes is longer than 40 columns."""
    monkeypatch.setenv("COLUMNS", "40")
    assert main(["play", "two;0;add:a/remove:p", "--moves", "? n n n r c 1 q"]) == 0
    assert main(["play", "--puzzle", "4", "--moves", "n n n n n c 1 q"]) == 0
    long = [line for line in capsys.readouterr().out.splitlines() if len(line) > 40]
    assert not long


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--mutant", "no-fsync-dat"], "did you mean no-fsync-data?"),
        (["--model", "ext5"], "ext4"),
        (["nonsense"], "start;frequency;steps"),
        (["--puzzle", "9"], "invalid choice"),
        (["--hints"], "need a WORKLOAD"),
        ([ADD, "--puzzle", "1"], "does not go with"),
        ([ADD, "--moves", "99"], "no choice 99"),
        ([ADD, "--moves", "jump"], "no move is called"),
        ([ADD, "--moves", "c 99"], "choose 1 to"),
    ],
)
def test_a_mistake_is_explained(
    words: list[str], text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """A wrong command line or move ends with exit code 4, and with a line that explains it."""
    assert main(["play", *words]) == 4
    assert text in capsys.readouterr().err


def test_a_closed_stdin_ends_the_game(monkeypatch: pytest.MonkeyPatch) -> None:
    """Python has no `sys.stdin` if the shell has closed it."""
    monkeypatch.setattr("sys.stdin", None)
    assert main(["play"]) == ExitCode.OK


def test_a_negative_number_of_kills_is_a_usage_error() -> None:
    assert main(["play", "--mutant", "no-fsync-data", "--kills", "-1"]) == ExitCode.USAGE
