"""`.ci/setup`, which `./run` and `./test` share: every obstacle is one line and exit code 3.

Python is played by scripts, so that nothing is installed and no network is asked.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from importlib.metadata import distributions
from pathlib import Path

import pytest

from engine import delivery_damage

ROOT = Path(__file__).resolve().parents[2]
TOOLS = ("bash", "cat", "cksum", "dirname", "grep", "mkdir", "rm", "tail", "printf", "env", "chmod")


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """A checkout with a space in its path and a machine with the plainest tools only."""
    checkout = tmp_path / "check out"
    (checkout / ".ci").mkdir(parents=True)
    shutil.copy(ROOT / ".ci" / "setup", checkout / ".ci" / "setup")
    (checkout / "pyproject.toml").write_text("[project]\n")
    (checkout / ".ci" / "versions.txt").write_text("pytest==9.2.0\n")
    (checkout / "go").write_text('source "$(dirname "$0")/.ci/setup"\n"$PY" --work\n')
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
echo "$*" >> "$HOME/calls"
case "$*" in
  -V) echo Python 3.11.9 ;;
  *version_info*) exit {old} ;;
  *ensurepip*) exit {bare} ;;
  "-m venv "*) [ {broken} = 0 ] || {{ echo disk full >&2; exit 1; }}
               mkdir -p "$3/bin"; cat "$0" > "$3/bin/python"; chmod +x "$3/bin/python" ;;
  *"pip install"*) [ {offline} = 0 ] || {{ echo "ERROR: no such host" >&2; exit 1; }} ;;
  --work) echo working ;;
esac
"""


def _fake(old: int = 0, bare: int = 0, broken: int = 0, offline: int = 0) -> str:
    return FAKE.format(old=old, bare=bare, broken=broken, offline=offline)


def test_second_run_skips_everything(place: Path) -> None:
    """The stamp covers pyproject.toml: a change of it sets up again."""
    _python(place, "python3", _fake())
    first = _go(place)
    assert (first.returncode, first.stdout) == (0, "working\n"), first.stderr
    assert "setup: making" in first.stderr
    calls = place.parent / "calls"
    assert "pip install" in calls.read_text()
    calls.unlink()
    second = _go(place)
    assert (second.returncode, second.stdout, second.stderr) == (0, "working\n", "")
    assert "pip install" not in calls.read_text()
    (place / "pyproject.toml").write_text("[project]\nname = 'x'\n")
    assert "setup: making" in _go(place).stderr


def test_a_change_updates_what_is_there(place: Path) -> None:
    """Packages that are installed are not downloaded again."""
    _python(place, "python3", _fake())
    _go(place)
    venv = place / ".venv"
    (venv / "bin" / "pip").write_text(f"#!{venv}/bin/python\n")
    (venv / "kept").write_text("")
    (place / "pyproject.toml").write_text("[project]\nname = 'x'\n")
    done = _go(place)
    assert done.returncode == 0 and "up to date" in done.stderr and (venv / "kept").exists()
    (venv / "bin" / "pip").write_text("#!/elsewhere/.venv/bin/python\n")
    (place / "pyproject.toml").write_text("[project]\nname = 'y'\n")
    assert "setup: making" in _go(place).stderr and not (venv / "kept").exists()


@pytest.mark.parametrize(
    ("body", "says"),
    [
        (_fake(old=1), "no Python 3.11 or newer found"),
        (_fake(bare=1), "has no venv module"),
        (_fake(broken=1), "python -m venv failed: disk full"),
        (_fake(offline=1), "ERROR: no such host"),
    ],
)
def test_obstacles_are_one_line(place: Path, body: str, says: str) -> None:
    _python(place, "python3", body)
    done = _go(place)
    assert done.returncode == 3
    lines = [line for line in done.stderr.splitlines() if not line.startswith("setup: making")]
    assert len(lines) == 1
    assert says in lines[0]
    assert done.stdout == ""
    assert not (place / ".venv" / "stamp").exists()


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


def test_python_can_be_named(place: Path) -> None:
    _python(place, "my-python", _fake())
    assert _go(place, PYTHON=str(place.parent / "bin" / "my-python")).stdout == "working\n"


@pytest.mark.parametrize("name", ["run", "test", ".ci/run", ".ci/setup", ".ci/newest", ".ci/bare"])
def test_scripts_parse(name: str) -> None:
    done = subprocess.run(["bash", "-n", str(ROOT / name)], capture_output=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        (["lock"], "-m pytest -n 3 -k lock"),
        (["lock", "-x"], "-m pytest -n 3 -k lock -x"),
        (["--all", "lock or wal"], "-m pytest -n 3 -m  -k lock or wal"),
        (["go"], "-m pytest -n 3 go"),
        (["go::test_it"], "-m pytest -n 3 go::test_it"),
        (["--lf"], "-m pytest -n 3 --lf"),
    ],
)
def test_a_pattern_starts_pytest_at_once(place: Path, words: list[str], asked: str) -> None:
    """`./test PATTERN` checks no types before."""
    shutil.copy(ROOT / "test", place / "test")
    _python(place, "python3", _fake())
    env = {"PATH": str(place.parent / "bin"), "HOME": str(place.parent)}
    subprocess.run(["bash", str(place / "test"), *words], env=env, check=True, capture_output=True)
    assert (place.parent / "calls").read_text().splitlines()[-1] == asked


def test_helpers_show_the_values_of_a_failed_assertion() -> None:
    """Pytest rewrites the assertions of registered modules only."""
    assert type(delivery_damage.__loader__).__name__ == "AssertionRewritingHook"


@pytest.mark.parametrize("name", ["run", "test"])
def test_scripts_have_help_without_any_setup(tmp_path: Path, name: str) -> None:
    """`./run --help` works from anywhere, before anything is installed."""
    done = subprocess.run(
        [str(ROOT / name), "--help"],
        capture_output=True,
        text=True,
        cwd=tmp_path,
        env={**os.environ, "LYCHGATE_VENV": str(tmp_path / "venv")},
        check=False,
    )
    assert done.returncode == 0
    assert done.stdout.startswith(f"usage: ./{name}")
    assert not (tmp_path / "venv").exists()
