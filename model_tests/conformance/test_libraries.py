"""`--import` loads a library once, and refuses one that its workers could not share."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from lychgate_conformance import Options, Target, UsageError, run
from lychgate_conformance.execution import target

NOTES_ITS_IMPORT = """
with open("imports", "a") as imports:
    print(__name__, file=imports)
print("imported")
"""
STORE = """
import library
from model_tests.conformance.small_stores import KeepsRemoved as Store
"""
ROOT = Path(__file__).parents[2]
FOLDER = "model_tests.conformance.small_stores:Folder"


def conform(folder: Path, library: str, backend: str) -> subprocess.CompletedProcess[str]:
    """Run the command in a process of its own, which the library may spoil."""
    (folder / "library.py").write_text(library)
    (folder / "store.py").write_text(f"import sys; sys.path.append({str(ROOT)!r})\n")
    with (folder / "store.py").open("a") as store:
        store.write(STORE + NOTES_ITS_IMPORT)

    command = [sys.executable, "-m", "lychgate_tools.cli", "conform", backend, "--json"]
    command += ["--only=calls", "--scenario=task:a done:a", "--import=library", "--import=csv"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True)


def test_the_library_is_imported_once_and_the_store_in_each_worker(tmp_path: Path) -> None:
    done = conform(tmp_path, NOTES_ITS_IMPORT, "store:Store")

    imports = (tmp_path / "imports").read_text().split()
    assert imports.count("library") == 1 and imports.count("store") > 1
    [finding] = json.loads(done.stdout)["findings"]
    for command in (finding["command"], finding["recheck"]):
        assert "--import library --import csv" in command


@pytest.mark.parametrize(
    ("library", "backend", "reason"),
    [
        ("lock = open('lock', 'w')", "store:Store", "opens a file or a connection"),
        ("import socket; pair = socket.socketpair()", "store:Store", "opens a file or a"),
        ("import threading; threading.Timer(1, int).start()", "store:Store", "starts a thread"),
        ("import store", "store:Store", "loads the backend itself"),
        ("import store", "store.py:Store", "loads the backend itself"),
        ("raise SystemExit('no db://me:hunter2@host')", "store:Store", "no db://me:***@host"),
    ],
)
def test_a_library_that_workers_cannot_share_is_refused(
    tmp_path: Path, library: str, backend: str, reason: str
) -> None:
    done = conform(tmp_path, library, backend)
    assert done.returncode == 4 and reason in " ".join(done.stderr.split())


@pytest.mark.parametrize(
    ("wrong", "reason"),
    [
        (Target(("cat",), libraries=["csv"]), "only a Python backend"),
        (Target(FOLDER, libraries=["csv,json"]), "the name of one module"),
        (Target(FOLDER, libraries=["no_such_library"]), "No module named"),
    ],
)
def test_a_wrong_use_is_refused(wrong: Target, reason: str) -> None:
    with pytest.raises(UsageError, match=reason):
        run(wrong)


@pytest.mark.parametrize(
    ("backend", "start_s", "count"),
    [
        (Target(FOLDER), 5.0, 1),
        (Target(FOLDER), 0.0, 0),
        (Target(FOLDER, preload=True), 5.0, 0),
        (Target("minimal"), 5.0, 0),
    ],
)
def test_a_slow_import_in_each_worker_gets_one_hint(
    monkeypatch: pytest.MonkeyPatch, backend: Target, start_s: float, count: int
) -> None:
    monkeypatch.setattr(target, "_seconds_of_children", iter([0.0, start_s]).__next__)
    hints: list[str] = []
    run(backend, Options(["calls"], "add-task"), on_hint=hints.append)
    assert len(hints) == count and all("--import" in hint for hint in hints)
