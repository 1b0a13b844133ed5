"""The command line as a whole: help with examples, names, exit codes, interrupts."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from importlib.metadata import version
from pathlib import Path

import pytest

from conformance.languages import processes_below
from dev import main_job
from lychgate_tools.cli import main
from lychgate_tools.ui import ExitCode
from tools import tiny
from tools.programs import PROGRAM_OF, PROGRAMS, parse


@pytest.mark.parametrize("name", sorted(PROGRAM_OF))
def test_help_of_every_command(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    """An example that starts with the command itself, and --json."""
    with pytest.raises(SystemExit) as caught:
        PROGRAM_OF[name].main([name, "--help"])
    assert caught.value.code == 0
    text = capsys.readouterr().out
    assert re.search(rf"(?m)^example:\n  {PROGRAM_OF[name].name} {name}\b", text), text
    assert "--json" in text


@pytest.mark.parametrize("name", sorted(PROGRAM_OF))
def test_examples_parse(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    """The example in the help is a command line that the parser takes."""
    with pytest.raises(SystemExit):
        PROGRAM_OF[name].main([name, "--help"])
    text = capsys.readouterr().out.partition("example:\n")[2]
    for line in re.findall(r"^  ((?:lychgate|\./dev) .*)$", text, re.M):
        assert parse(shlex.split(line, comments=True)).command == name


@pytest.mark.parametrize("program", PROGRAMS)
def test_help_lists_every_command(program: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        PROGRAMS[program].main(["--help"])
    text = capsys.readouterr().out
    assert all(f"  {name} " in text for name in PROGRAMS[program].commands)
    assert "exit codes:" in text


def test_the_version_is_that_of_the_package(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == ExitCode.OK
    assert capsys.readouterr().out.startswith(f"lychgate {version('lychgate')}, Python 3.")


def test_help_imports_no_command() -> None:
    """`lychgate --help` stays fast: it loads the table, not the commands."""
    script = (
        "import sys\nfrom lychgate_tools.cli import LYCHGATE, main\n"
        "try:\n main(['--help'])\nexcept SystemExit:\n pass\n"
        "print([m for m, _ in LYCHGATE.commands.values() "
        "if f'lychgate_tools.{m}' in sys.modules], "
        "file=sys.stderr)"
    )
    command = [sys.executable, "-c", script]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert done.stderr.strip() == "[]"


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        (["chek"], "no command named 'chek'; did you mean check?"),
        (["zzzz"], "there are: "),
        (["check", "--no-such-option"], "see lychgate --help"),
        (["--verbose"], "unrecognized arguments"),
    ],
)
def test_wrong_command_lines(
    words: list[str], hint: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(words) == ExitCode.USAGE
    err = capsys.readouterr().err
    assert hint in err
    assert len(err.splitlines()) == 1


def test_no_command_shows_the_help(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([]) == ExitCode.USAGE
    assert "usage: lychgate" in capsys.readouterr().out


SLOW = r"""---- MODULE Slow ----
EXTENDS Naturals
VARIABLES a, b, c
Init == a = 0 /\ b = 0 /\ c = 0
A == a < 400 /\ a' = a + 1 /\ UNCHANGED <<b, c>>
B == b < 400 /\ b' = b + 1 /\ UNCHANGED <<a, c>>
C == c < 400 /\ c' = c + 1 /\ UNCHANGED <<a, b>>
Next == A \/ B \/ C
Sum == a + b + c <= 1200
====
"""
SLOW_MODEL = """[[model]]
name = "Slow"
module = "Slow"
config = "Slow.cfg"
expect = "ok"
class = "quick"
deadlock = false
"""


def _children_of(pid: int) -> list[int]:
    found = []
    for entry in Path("/proc").iterdir():
        try:
            stat = (entry / "stat").read_text()
        except (OSError, ValueError):
            continue
        if int(stat.rpartition(")")[2].split()[1]) == pid:
            found.append(int(entry.name))
    return found


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupt_leaves_nothing(tmp_path: Path, number: signal.Signals) -> None:
    """Ctrl-C: exit code 130, one line, no java left, no temporary file left."""
    spec = tmp_path / "spec"
    spec.mkdir()
    (spec / "Slow.tla").write_text(SLOW)
    (spec / "Slow.cfg").write_text("INIT Init\nNEXT Next\nINVARIANT Sum\n")
    (spec / "manifest.toml").write_text(SLOW_MODEL)
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    child = subprocess.Popen(
        [sys.executable, "-m", "lychgate_tools.cli", "check", "--spec", str(spec)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "TMPDIR": str(temporary)},
    )
    deadline = time.monotonic() + 60
    while not any(temporary.glob("lychgate-tlc-*/meta*")):
        assert child.poll() is None, child.communicate()
        assert time.monotonic() < deadline
        time.sleep(0.05)
    javas = _children_of(child.pid)
    assert javas
    child.send_signal(number)
    out, err = child.communicate(timeout=60)
    assert child.returncode == ExitCode.INTERRUPTED
    assert err.splitlines()[-1] == "lychgate: interrupted"
    assert "Traceback" not in err
    assert not [pid for pid in javas if Path(f"/proc/{pid}").exists()]
    assert list(temporary.iterdir()) == []


def test_reader_that_goes_away(tmp_path: Path) -> None:
    """`lychgate check --list | head -0` ends without a traceback."""
    spec = tiny.write(tmp_path / "spec")
    command = [sys.executable, "-m", "lychgate_tools.cli", "check", "--spec", str(spec), "--list"]
    child = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert child.stdout is not None
    assert child.stderr is not None
    child.stdout.close()
    err = child.stderr.read()
    child.stderr.close()
    child.wait(timeout=60)
    assert b"Traceback" not in err


def test_worst_exit_code_of_the_main_job() -> None:
    """What fell short outweighs a fault, and that outweighs what could not be measured."""
    assert main_job.worst([0, 0, 0]) == ExitCode.OK
    assert main_job.worst([0, 2, 3]) == ExitCode.FAULT
    assert main_job.worst([2, 3, 1]) == ExitCode.SHORT
    assert main_job.worst([0, 77, 0]) == 77


def test_main_job_needs_a_writable_directory(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "file").write_text("")
    code = PROGRAM_OF["run"].main(["run", "--reports", str(tmp_path / "r"), str(tmp_path / "file")])
    assert code == ExitCode.FAULT
    assert "name another directory" in capsys.readouterr().err


def test_reports_of_both_kinds_are_summarised() -> None:
    models: list[dict[str, object]] = [
        {"name": "A", "problems": [], "expect": "ok", "trace_length": None},
        {"name": "B", "problems": [], "expect": "violates Kept", "trace_length": 7},
        {"name": "C", "problems": [], "expect": "violates Told", "trace_length": 9},
    ]
    said = main_job.summarise({"models": models, "dead_actions": []})
    assert said.startswith("1 hold, 2 rejected designs") and "B violates Kept after 7" in said
    models[0]["problems"] = ["x"]
    assert "1 differ" in main_job.summarise({"models": models, "dead_actions": []})
    walked = {"models": [{"edges": 1200, "walked": 1100}], "not_walked": {}}
    said = main_job.summarise(walked)
    assert said == "it takes only 1,100 of 1,200 steps of 1 models, one by one"
    assert main_job.summarise({"counts": {"pass": 3, "fail": 0}}) == "3 pass"


def test_the_main_job_begins_with_a_crash(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """D10, D17: found now, on a store without its fsync; the sound store passes the same search."""
    main_job.show_crash(tmp_path)
    said = capsys.readouterr().out
    assert "forgets the fsync" in said and "docs/crash-handbook.md" in said
    assert "<html" in (tmp_path / "crash.html").read_text(encoding="utf-8")


@pytest.mark.slow
def test_ctrl_c_ends_the_main_job_and_all_that_it_has_started(tmp_path: Path) -> None:
    """One line, and no process is left, whatever sessions the children have made."""
    reports = tmp_path / "reports"
    job = subprocess.Popen(
        [sys.executable, "-m", "dev.cli", "run", "--reports", str(reports)],
        env={**os.environ, "MARK": str(tmp_path), "PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    )
    while not (reports / "check.json").exists() and job.poll() is None:
        time.sleep(0.05)
    time.sleep(0.5)  # the children may have begun with anything
    job.send_signal(signal.SIGINT)
    _, err = job.communicate(timeout=120)
    assert (job.returncode, err) == (130, b"./dev: interrupted\n")
    assert processes_below(tmp_path) == []


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("mutants engine --quick a b", "names", ["a", "b"]),
        ("check A --json B", "models", ["A", "B"]),
        ("trace check a --json b", "files", ["a", "b"]),
        ("sql status --json sqlite:///a", "url", "sqlite:///a"),
    ],
)
def test_a_name_may_follow_an_option(line: str, name: str, value: object) -> None:
    words = line.split()
    assert getattr(parse([PROGRAM_OF[words[0]].name, *words]), name) == value
