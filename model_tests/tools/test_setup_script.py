"""Test `.ci/setup`, which must report every obstacle in one line and with exit code 3.

Shell scripts stand in for Python, so that the tests install nothing and need no network.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import distributions
from importlib.util import find_spec
from pathlib import Path

import pytest

from lychgate_dev.cli import DEV
from model_tests.engine.delivery import delivery_damage
from model_tests.harness.mounts import mounted_tmpfs
from model_tests.harness.paths import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.weekly]

TOOLS = (
    "bash",
    "cat",
    "cksum",
    "dirname",
    "grep",
    "mkdir",
    "rm",
    "tail",
    "printf",
    "env",
    "chmod",
    "ls",
    "sort",
    "uniq",
    "cut",
    "sed",
)


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """Imitate a checkout with a space in its path, on a machine with only the basic tools."""
    checkout = tmp_path / "check out"
    (checkout / ".ci").mkdir(parents=True)
    shutil.copy(ROOT / ".ci" / "setup", checkout / ".ci" / "setup")
    (checkout / "pyproject.toml").write_text("[project]\n")
    (checkout / ".ci" / "versions.txt").write_text("pytest==9.2.0\n")
    (checkout / "go").write_text(
        'source "$(dirname "$0")/.ci/setup"\nsetup machines ${MORE:-}\n"$PY" --work\n'
    )
    (tmp_path / "bin").mkdir()
    for name in TOOLS:
        found = shutil.which(name)
        if found is not None:
            (tmp_path / "bin" / name).symlink_to(found)
    return checkout


def _python(place: Path, name: str, body: str) -> None:
    path = place.parent / "bin" / name
    path.write_text(f"#!/bin/bash\n{body}\n")
    path.chmod(0o755)


def _go(place: Path, **more: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["bash", "-euo", "pipefail", str(place / "go")],
        capture_output=True,
        text=True,
        env={"PATH": str(place.parent / "bin"), "HOME": str(place.parent), **more},
        cwd="/",
        check=False,
    )


FAKE = """
[ "$1" != -P ] || shift
echo "$*" >> "$HOME/calls"
case "$*" in
  -V) echo Python 3.11.9 ;;
  *version_info*) exit {old} ;;
  *ensurepip*) exit {bare} ;;
  "-m venv "*) [ {broken} = 0 ] || {{ echo disk full >&2; exit 1; }}
               mkdir -p "$3/bin"; cat "$0" > "$3/bin/python"; chmod +x "$3/bin/python" ;;
  *"pip install"*) [ {offline} = 0 ] || {{ echo "ERROR: no such host" >&2; exit 1; }} ;;
  *"import lychgate_dev"*) exit "${{COPY_INSTALLED:-0}}" ;;
  *mkstemp*) [ -z "${{NO_TMP:-}}" ] && TMPDIR=${{TMPDIR:-$HOME}} exec "{python}" "$@" ;;
  *"not timed"*) exit "${{PARALLEL:-0}}" ;;
  *"and timed"*) exit "${{TIMED:-0}}" ;;
  --work) echo working ;;
esac
"""


def _fake(old: int = 0, bare: int = 0, broken: int = 0, offline: int = 0) -> str:
    return FAKE.format(old=old, bare=bare, broken=broken, offline=offline, python=sys.executable)


def _installs(place: Path, **variables: str) -> list[str]:
    """Run the set-up, and return the groups that it has installed."""
    done = _go(place, **variables)
    assert (done.returncode, done.stdout) == (0, "working\n"), done.stderr
    return done.stderr.partition("installing the packages for:")[2].split()


def test_each_group_is_installed_once_and_again_after_a_change(place: Path) -> None:
    _python(place, "python3", _fake())
    assert _installs(place) == ["lychgate", "machines"]
    assert _installs(place) == []
    assert _installs(place, MORE="site") == ["site"]
    assert _installs(place) == []
    (place / ".venv" / "lib").write_text("the installed packages")
    (place / "pyproject.toml").write_text("[project]\nname = 'x'\n")
    assert _installs(place) == ["lychgate", "machines"]
    assert (place / ".venv" / "lib").exists()


def test_the_checkout_is_linked_again_after_pip_has_installed_a_copy(place: Path) -> None:
    _python(place, "python3", _fake())
    _installs(place)
    assert _installs(place, COPY_INSTALLED="1") == ["lychgate"]


@pytest.mark.skipif(shutil.which("flock") is None, reason="flock is not installed")
def test_only_one_of_several_simultaneous_set_ups_installs(place: Path) -> None:
    _python(place, "python3", '[ "$3" != pip ] || sleep 1' + _fake())
    path = f"{place.parent / 'bin'}:{os.environ['PATH']}"

    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(_installs, place, PATH=path) for _ in range(3)]

    assert sorted(run.result() for run in runs) == [[], [], ["lychgate", "machines"]]


def test_a_moved_environment_is_made_again_and_keeps_foreign_files(place: Path) -> None:
    _python(place, "python3", _fake())
    _installs(place)
    (place / ".venv" / "lib").write_text("the installed packages")
    (place / ".venv" / "notes.txt").write_text("mine")
    moved = place.rename(place.with_name("moved"))
    assert _installs(moved) == ["lychgate", "machines"]
    assert not (moved / ".venv" / "lib").exists()
    assert (moved / ".venv" / "notes.txt").read_text() == "mine"


FOREIGN = ["thesis.txt", ".hidden", "bin/python", "pyvenv.cfg", "stamp-run", "lib/a.py", "."]
"""Each is a file below the environment's path. The last one is that path itself."""


def _files(root: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in [root, *root.rglob("*")] if path.is_file()}


@pytest.mark.parametrize("name", FOREIGN)
@pytest.mark.parametrize("is_link", [False, True], ids=["directly", "through a link"])
@pytest.mark.parametrize("is_named", [False, True], ids=[".venv", "LYCHGATE_VENV"])
def test_what_the_set_up_did_not_create_stays_as_it_is(
    place: Path, name: str, is_link: bool, is_named: bool
) -> None:
    """A named place is rejected. Beside the user's own .venv, the set-up makes another."""
    _python(place, "python3", _fake())
    venv = place / ("work" if is_named else ".venv")
    real = place.parent / "real" if is_link else venv
    (real / name).parent.mkdir(parents=True, exist_ok=True)
    (real / name).write_text("three years of work")
    if is_link:
        venv.symlink_to(real)
    before = _files(real)
    done = _go(place, LYCHGATE_VENV=str(venv)) if is_named else _go(place)
    assert _files(real) == before and venv.is_symlink() == is_link
    if is_named:
        assert done.returncode == 3 and "a new or empty directory" in done.stderr
    else:
        assert done.returncode == 0 and ".venv-lychgate" in done.stderr


def test_an_empty_directory_can_be_named(place: Path) -> None:
    _python(place, "python3", _fake())
    (place / "empty").mkdir()
    assert _installs(place, LYCHGATE_VENV=str(place / "empty")) == ["lychgate", "machines"]


@pytest.mark.parametrize(
    ("body", "says"),
    [
        (_fake(old=1), "no Python 3.11 or newer was found"),
        (_fake(bare=1), "has no venv module"),
        (_fake(broken=1), "python -m venv failed: disk full"),
        (_fake(offline=1), "ERROR: no such host"),
        (_fake(offline=1).replace("3.11.9", "3.16.0"), "need Python 3.11 to 3.15"),
    ],
)
def test_obstacles_are_one_line(place: Path, body: str, says: str) -> None:
    _python(place, "python3", body)
    done = _go(place)
    assert done.returncode == 3
    announcements = ("setup: creating", "setup: installing")
    lines = [line for line in done.stderr.splitlines() if not line.startswith(announcements)]
    assert len(lines) == 1
    assert says in lines[0]
    assert done.stdout == ""
    assert not (place / ".venv" / "stamp-machines").exists()


@pytest.mark.skipif(find_spec("pip") is None, reason="this environment has no pip")
def test_a_conflict_of_versions_is_not_blamed_on_the_network(place: Path) -> None:
    pip = f'"{sys.executable}" -m pip install --dry-run --no-index pytest pytest==0.1'
    _python(place, "python3", f'[ "$3" != pip ] || exec {pip}' + _fake())
    message = _go(place).stderr.splitlines()[-1]
    assert "pytest==0.1" in message and "network" not in message
    assert str(place / ".venv" / "setup.log") in message


def test_every_package_that_is_installed_is_pinned() -> None:
    """A release of somebody else's package must not change what `./test` says."""
    lines = (ROOT / ".ci" / "versions.txt").read_text().splitlines()
    pinned = {_normal(line.partition("==")[0]) for line in lines}
    installed = {_normal(found.metadata["Name"]) for found in distributions()}
    assert installed - {"lychgate", "pip", "setuptools"} <= pinned


def _normal(name: str) -> str:
    return name.replace("_", "-").lower()


def test_newer_python_under_another_name(place: Path) -> None:
    _python(place, "python3", _fake(old=1))
    _python(place, "python3.12", _fake())
    assert _go(place).stdout == "working\n"


def test_a_python_that_has_the_pinned_packages_is_preferred(place: Path) -> None:
    _python(place, "python3", _fake(offline=1).replace("3.11.9", "3.16.0"))
    _python(place, "python3.11", _fake())
    assert _go(place).stdout == "working\n"


def test_python_can_be_named(place: Path) -> None:
    _python(place, "my-python", _fake())
    assert _go(place, PYTHON=str(place.parent / "bin" / "my-python")).stdout == "working\n"


@pytest.mark.parametrize(
    "name", ["run", "test", "dev", ".ci/run", ".ci/setup", ".ci/newest", ".ci/bare", ".ci/ordinary"]
)
def test_scripts_parse(name: str) -> None:
    done = subprocess.run(["bash", "-n", str(ROOT / name)], capture_output=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.skipif(shutil.which("git") is None, reason="git is not installed")
def test_a_script_starts_after_a_checkout_by_git_for_windows(place: Path) -> None:
    for name in ("run", ".gitattributes"):
        shutil.copy(ROOT / name, place)
    for words in (["init"], ["add", "."], ["checkout-index", "--all", "--prefix=clone/"]):
        command = ["git", "-c", "core.autocrlf=true", *words]
        subprocess.run(command, cwd=place, env={"PATH": os.environ["PATH"]}, check=True)

    assert subprocess.check_output([place / "clone" / "run", "--help"]).startswith(b"usage:")


def _test(place: Path, words: list[str], **variables: str) -> tuple[int, list[str]]:
    """Run ./test, and return its exit code and the arguments of each start of pytest."""
    shutil.copy(ROOT / "test", place / "test")
    _python(place, "python3", _fake())
    env = {"PATH": str(place.parent / "bin"), "HOME": str(place.parent), **variables}
    done = subprocess.run(["bash", str(place / "test"), *words], env=env)
    calls = (place.parent / "calls").read_text().splitlines()
    start = "-m pytest -rfE "
    return done.returncode, [call.removeprefix(start) for call in calls if call.startswith(start)]


@pytest.mark.parametrize(
    ("words", "marks", "passed_on"),
    [
        (["lock"], "not slow", "-k lock"),
        (["lock", "-x"], "not slow", "-k lock -x"),
        (["--all", "lock or wal"], "(slow or not slow)", "-k lock or wal"),
        (["--slow", "lock"], "slow", "-k lock"),
        (["go"], "not slow", "-k go"),  # A file has this name, as a folder is called `spec`.
        (["model_tests/sql"], "not slow", "model_tests/sql"),
        (["go.py::test_it"], "not slow", "go.py::test_it"),
    ],
)
def test_a_pattern_selects_tests(place: Path, words: list[str], marks: str, passed_on: str) -> None:
    profile = "--hypothesis-profile=thorough " if "--all" in words else ""
    assert _test(place, words) == (
        0,
        [
            f"{profile}-n 3 --dist worksteal -m {marks} and not timed {passed_on}",
            f"{profile}-m {marks} and timed {passed_on}",
        ],
    )


@pytest.mark.parametrize("parallel", [0, 1, 5])
@pytest.mark.parametrize("timed", [0, 1, 5])
def test_each_test_runs_once_and_any_failure_counts(place: Path, parallel: int, timed: int) -> None:
    """Pytest's exit code is 1 for a failure, and 5 if it has selected no test."""
    code, starts = _test(place, [], PARALLEL=str(parallel), TIMED=str(timed))
    assert len(starts) == 2
    assert code == (1 if 1 in (parallel, timed) else min(parallel, timed))


@pytest.mark.parametrize(("option", "code"), [("exec", 0), ("noexec", 3)])
def test_no_test_starts_unless_a_temporary_file_can_be_run(
    place: Path, capfd: pytest.CaptureFixture[str], option: str, code: int
) -> None:
    scratch = place / "scratch"
    scratch.mkdir()
    with mounted_tmpfs(scratch, option):
        exit_code, starts = _test(place, [], TMPDIR=str(scratch))
        assert not list(scratch.iterdir())

    is_refused = option == "noexec"
    assert (exit_code, not starts) == (code, is_refused)
    assert (f"programs in {scratch}; set TMPDIR" in capfd.readouterr().err) == is_refused


def test_no_test_starts_without_a_temporary_file(
    place: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert _test(place, [], NO_TMP="1") == (3, [])
    assert capfd.readouterr().err.endswith("set TMPDIR to a writable directory\n")


def test_helpers_show_the_values_of_a_failed_assertion() -> None:
    """Pytest rewrites the assertions of registered modules only."""
    assert type(delivery_damage.__loader__).__name__ == "AssertionRewritingHook"


@pytest.mark.parametrize("script", ["run", "test", "dev", *(f"dev {it}" for it in DEV.commands)])
def test_help_needs_no_package_and_installs_none(tmp_path: Path, script: str) -> None:
    """The option -S hides the installed packages from Python."""
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nexec "{sys.executable}" -S "$@"\n')
    python.chmod(0o755)
    name, *words = script.split()
    done = subprocess.run(
        [str(ROOT / name), *words, "--help"],
        capture_output=True,
        text=True,
        cwd=tmp_path,
        env={**os.environ, "LYCHGATE_VENV": str(tmp_path / "venv"), "PYTHON": str(python)},
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(f"usage: ./{script}")
    assert not (tmp_path / "venv").exists()


TESTS = """
import os, signal, time, pytest

def test_passes(): pass
def test_fails(): assert False
def test_skips(): pytest.skip("no strace")
def test_skips_ruby(): pytest.skip("no Ruby")

def test_ctrl_c():
    os.killpg(0, signal.SIGINT)
    time.sleep(60)

@pytest.mark.timed
def test_passes_later(): pass
@pytest.mark.timed
def test_skips_later(): pytest.skip("no strace")
"""


def _ending(place: Path, *words: str, **variables: str) -> tuple[int, list[str]]:
    """Run ./test with the real pytest on `TESTS`, and return its exit code and last paragraph."""
    shutil.copy(ROOT / "test", place)
    shutil.copy(ROOT / "model_tests" / "conftest.py", place)
    (place / "test_it.py").write_text(TESTS)
    real_pytest = f'[ "$2" != pytest ] || exec "{sys.executable}" "$@" -n 0\n'
    failing_tool = '[[ $* != "-m ${FAILS:-nothing}"* ]] || exit 1'
    _python(place, "python3", real_pytest + failing_tool + _fake())

    env = {"PATH": str(place.parent / "bin"), "HOME": str(place.parent), **variables}
    done = subprocess.run(
        ["bash", str(place / "test"), *words],
        env=env | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        start_new_session=True,  # One of the tests sends Ctrl-C to its process group.
    )
    return done.returncode, done.stdout.rpartition("\n\n")[2].splitlines()


@pytest.mark.parametrize(
    ("pattern", "code", "verdict"),
    [
        ("passes or skips", 0, "ok: 2 passed, 3 skipped"),
        ("passes or fails", 1, "FAILED: 1 failed, 2 passed"),
        ("passes or ctrl_c", 130, "not tested: interrupted during pytest (1 passed so far)"),
        ("misspelt", 5, "not tested: no test matches"),
    ],
)
def test_the_last_line_is_the_verdict(place: Path, pattern: str, code: int, verdict: str) -> None:
    exit_code, lines = _ending(place, pattern)
    assert (exit_code, lines[-1]) == (code, verdict)
    assert ("failed:  test_it.py::test_fails" in lines) == (code == 1)


@pytest.mark.parametrize("tool", ["ruff format", "ruff check", "mypy"])
def test_the_verdict_names_a_linter_that_fails(place: Path, tool: str) -> None:
    code, lines = _ending(place, FAILS=tool)
    assert code == 1
    assert lines[-1].startswith(f"FAILED: {tool.split()[0]}")


def test_ci_learns_which_tests_were_skipped(place: Path) -> None:
    skipped = place / "skipped"
    _ending(place, "passes or skips_", LYCHGATE_SKIPPED=str(skipped))
    assert skipped.read_text() == "test_it.py::test_skips_later\ntest_it.py::test_skips_ruby\n"


def test_a_skip_fails_ci_and_each_reason_gets_one_line(place: Path) -> None:
    code, lines = _ending(place, "passes or skips", LYCHGATE_CI="1")
    assert code == 1
    assert lines[:2] == ["skipped: 1 (no Ruby)", "skipped: 2 (no strace)"]
    assert lines[-1].startswith("FAILED: CI may skip no test")


@pytest.mark.parametrize(("words", "code"), [(["--help"], 0), (["models", "modles"], 4)])
def test_ci_reads_its_arguments_before_it_installs(
    place: Path, words: list[str], code: int
) -> None:
    shutil.copy(ROOT / ".ci" / "run", place / ".ci" / "run")
    for program in "python3", "apt-get":
        _python(place, program, _fake())

    env = {"PATH": str(place.parent / "bin"), "HOME": str(place.parent)}
    done = subprocess.run([place / ".ci" / "run", *words], env=env, capture_output=True)
    assert done.returncode == code
    assert not (place.parent / "calls").exists()
