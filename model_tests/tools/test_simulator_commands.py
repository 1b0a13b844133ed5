"""Test the output and exit codes of `./dev explore`, `./dev mutants engine` and
`lychgate replay`.
"""

from __future__ import annotations

import json
from typing import Any

import pytest

from lychgate_tools.ui import ExitCode, Progress
from tools.programs import main

FAST = ["--workload", "new;0;list"]


def as_json(capsys: pytest.CaptureFixture[str]) -> Any:
    return json.loads(capsys.readouterr().out)


def test_a_workload_is_explored(capsys: pytest.CaptureFixture[str]) -> None:
    """The output ends with the verdict, and --distinct counts the different crash states."""
    assert main(["explore", *FAST, "--distinct"]) == ExitCode.OK
    text = capsys.readouterr().out
    assert "crash states differ in content" in text and "every guarantee holds" in text
    assert main(["explore", *FAST, "--distinct", "--json"]) == ExitCode.OK
    said = as_json(capsys)
    assert said["model"] == "portable" and not said["interrupted"] and said["parts_left"] == 0
    totals = said["totals"]
    assert 0 < totals["distinct"] <= totals["images"]


@pytest.mark.slow
def test_a_mutant_is_explored_in_place_of_the_engine(capsys: pytest.CaptureFixture[str]) -> None:
    """The mutant violates a guarantee in a workload that the real engine passes, even with a kill.

    See requirement D10.
    """
    arguments = ["explore", "--workload", "new;0;add:a"]
    assert main([*arguments, "--mutant", "no-fsync-data"]) == ExitCode.SHORT
    assert "VIOLATED" in capsys.readouterr().out
    killed = ["--kills", "1", "--revive", "list,add:z", "--rotate-bytes", "35"]
    assert main([*arguments, *killed, "--lock-attempts", "1"]) == ExitCode.OK


def test_a_violation_ends_with_the_command_that_shows_it(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """A disk that ignores flushes loses a task, and the plan alone is enough to replay that.

    See requirement F1.
    """
    arguments = ["explore", "--workload", "new;0;task:t,sync", "--custom-model", "xfs+lying"]
    assert main([*arguments, "--json"]) == ExitCode.SHORT
    (part,) = as_json(capsys)["parts"]
    finding = part["findings"][0]
    assert finding["replay"].startswith("lychgate replay ")
    # The workload has been shrunk.
    assert json.loads(finding["plan"])["workload"] == "new;0;task:t"
    assert main(["replay", finding["plan"]]) == ExitCode.SHORT
    assert finding["text"] == "acknowledged-task-lost: t"
    assert capsys.readouterr().out.endswith("An acknowledged task is lost: t.\n")
    assert main(["replay", finding["plan"], "--json"]) == ExitCode.SHORT
    assert as_json(capsys)["broken"] == finding["text"]
    assert main(arguments) == ExitCode.SHORT
    assert "\nreplay: lychgate replay '{" in capsys.readouterr().out


def test_an_interrupt_leaves_a_whole_summary(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """After Ctrl-C, the summary says what was done and what was left."""

    def interrupt(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(Progress, "update", interrupt)
    assert main(["explore", "--part", "dead", "--part", "wal", "--json"]) == ExitCode.INTERRUPTED
    said = as_json(capsys)
    assert said["interrupted"] and said["parts_left"] == 1
    assert said["totals"]["workloads"] == 1 and "interrupted" in said["parts"][0]["partial"]


@pytest.mark.parametrize(
    "arguments, text",
    [
        (["explore", "--part", "kils"], "unknown part 'kils'"),
        (["explore", "--custom-model", "ext5"], "unknown file-system model 'ext5'"),
        (["explore", "--custom-model", "xfs+7"], "unknown option '7'"),
        (["explore", "--workload", "new"], "a workload is"),
        (["explore", "--workload", "nowhere;0;list"], "unknown start 'nowhere'"),
        (["explore", "--workload", "new;0;fly"], "unknown step 'fly'"),
        (["explore", "--budget", "0"], "more than 0"),
        (["explore", "--mutant", "nobody"], "no mutant named 'nobody'"),
        (["mutants", "engine", "no-tail-repar"], "did you mean no-tail-repair?"),
        (["mutants", "engine", "--jobs", "0"], "at least 1"),
        (["mutants", "spec"], "invalid choice"),
        (["replay"], "name a report, a plan, or a mutant"),
        (["replay", "{"], "not a valid plan"),
        (["replay", "{}"], "not a valid plan"),
        (["replay", "--mutant", "nobody"], "no mutant named 'nobody'"),
    ],
)
def test_what_does_not_exist_is_one_line(
    arguments: list[str], text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command prints one line that says what to do, and exits with 4."""
    assert main(arguments) == ExitCode.USAGE
    said = capsys.readouterr()
    assert text in said.err and said.err.count("\n") == 1 and not said.out


@pytest.mark.slow
def test_mutants_are_listed_in_a_table(capsys: pytest.CaptureFixture[str]) -> None:
    """The table shows each mutant's requirement, and the JSON has a command that replays it.

    See requirements D11 and W3.
    """
    names = ["no-tail-repair", "no-wal-fsync"]
    assert main(["mutants", "engine", *names, "--quick"]) == ExitCode.OK
    text = capsys.readouterr().out
    assert "D11" in text and "W3" in text and "mutants caught: 2 of 2" in text
    assert main(["mutants", "engine", *names, "--json", "--quick", "--jobs", "2"]) == ExitCode.OK
    said = as_json(capsys)
    assert [row["mutant"] for row in said["mutants"]] == names
    for row in said["mutants"]:
        assert row["killed"] and row["images"] > 0 and row["replay"].startswith("lychgate replay")


def test_mutants_not_tried_and_survivors_fall_short(capsys: pytest.CaptureFixture[str]) -> None:
    """A run fails if its budget ends early, or if its search is too short to find the bug."""
    assert main(["mutants", "engine", "shared-descriptor", "--budget", "1e-9"]) == ExitCode.SHORT
    assert "mutants not tried: 1" in capsys.readouterr().out
    assert main(["mutants", "engine", "shared-descriptor", "--search", "1e-9"]) == ExitCode.SHORT
    assert "SURVIVES: shared-descriptor" in capsys.readouterr().out


def test_a_mutant_is_replayed_by_its_name(capsys: pytest.CaptureFixture[str]) -> None:
    """The replay shows the smallest run that reveals the bug, and the real engine passes
    that run.
    """
    assert main(["replay", "--mutant", "repair-too-far", "--json"]) == ExitCode.SHORT
    said = as_json(capsys)
    assert said["target"] == "repair-too-far" and said["broken"] and said["run"]
    assert main(["replay", said["plan"], "--mutant", "engine"]) in (ExitCode.OK, ExitCode.SHORT)
    said_after = capsys.readouterr()
    assert "violates a guarantee" not in said_after.out


def test_a_replay_ends_with_a_sentence(capsys: pytest.CaptureFixture[str]) -> None:
    """The last line says what went wrong, without the oracle's internal name for it."""
    assert main(["replay", "--mutant", "no-fsync-data"]) == ExitCode.SHORT
    last = capsys.readouterr().out.splitlines()[-1]
    assert last == "This run violates a guarantee. An acknowledged record is lost: a."
