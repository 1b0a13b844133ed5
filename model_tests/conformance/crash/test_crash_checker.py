"""Run `lychgate crash` with checkers that repair files, hang, or reject everything (F1)."""

from __future__ import annotations

import json
import shlex
import sys
import tempfile
from pathlib import Path

import pytest

from lychgate_tools.cli import main
from model_tests.harness.needs import needs_strace

pytestmark = needs_strace

PUT = """
import json, os, sys
def put(name, text):
    with open("tmp", "w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    os.replace("tmp", name)
    os.fsync(directory)
directory = os.open(".", os.O_RDONLY)
"""

ADD = PUT + 'put("journal", "{journal}")\nprint("added", flush=True)'
"""This program writes a change to a journal."""


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "files").mkdir()
    monkeypatch.chdir(tmp_path / "files")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path


def _crash(place: Path, program: str, checker: str, *options: str) -> list[str]:
    (place / "program.py").write_text(program)
    (place / "checker.py").write_text(checker)
    check = shlex.join([sys.executable, "-S", "../checker.py"])
    return ["crash", *options, "--check", check, "--", sys.executable, "-S", "../program.py"]


SQLITE = """
import sqlite3
base = sqlite3.connect("shop.db")
base.execute("pragma synchronous = extra")
base.execute("create table if not exists orders (id)")
for order in range(2):
    base.execute("insert into orders values (?)", (order,))
    base.commit()
    print(order, flush=True)
"""
ROWS = """
import json, sqlite3, sys
for line in sys.stdin:
    state = json.loads(line)
    base = sqlite3.connect(state["path"] + "/shop.db")
    tables = base.execute("select count(*) from sqlite_master").fetchone()[0]
    rows = [row for row, in base.execute("select id from orders")] if tables else []
    healthy = base.execute("pragma integrity_check").fetchone() == ("ok",)
    base.close()
    wanted = [int(it) for it in state["reported"] if it.isdigit()]
    good = healthy and rows == list(range(len(rows))) and len(rows) >= len(wanted)
    print("ok" if good else f"it holds {rows}", flush=True)
"""


def test_the_rollback_of_sqlite(place: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """SQLite runs in its default journal mode, and one checker process judges all states."""
    assert main(_crash(place, SQLITE, ROWS, "--json", "--stays", "--states", "400")) == 0
    found = json.loads(capfd.readouterr().out)
    assert found["crash_states"] > 100
    assert found["notes"] == []


def test_a_checker_that_always_rejects(place: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """The checker or the program is wrong even without a power cut, so there is no verdict."""
    assert main(_crash(place, ADD.format(journal=5), "raise SystemExit('no such table')")) == 2
    assert "rejects the files even without a power cut: no such table" in capfd.readouterr().err


def test_a_checker_that_does_not_flush(
    place: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("lychgate_conformance.crash_tester.checker.LIMIT_S", 1.0)
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    checker = "import sys\nfor _ in sys.stdin: print('ok')"
    assert main(_crash(place, ADD.format(journal=5), checker, "--stays")) == 2
    assert "With --stays it must write one line for each state" in capfd.readouterr().err


def test_a_checker_in_the_same_directory(place: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """The checker is found from every crash state, in which it is still executable."""
    Path("check").write_text("#!/bin/sh\ntest -x check\n")
    Path("check").chmod(0o700)
    program = [sys.executable, "-S", "-c", ADD.format(journal=5)]
    assert main(["crash", "--check", "./check", "--", *program]) == 0
    assert "ok: no damage" in capfd.readouterr().out


def test_changes_that_are_ignored_are_named(place: Path, capfd: pytest.CaptureFixture[str]) -> None:
    program = "open('shop.pyc', 'w').write('code')\n" + ADD.format(journal=5)
    Path("journal").write_text("4")
    assert main(_crash(place, program, "int(open('journal').read())")) == 0
    assert "ignored: shop.pyc" in capfd.readouterr().out


def test_a_server_that_the_checker_leaves_behind_is_not_waited_for(place: Path) -> None:
    Path("journal").write_text("old")
    program = [sys.executable, "-S", "-c", ADD.format(journal=5)]
    assert main(["crash", "--check", "sh -c 'sleep 3600 & test -s journal'", "--", *program]) == 0


def test_a_checker_that_is_killed_finds_no_damage(
    place: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    checker = "import os\nif os.path.exists('tmp'): os.kill(os.getpid(), 9)"
    assert main(_crash(place, ADD.format(journal=5), checker)) == 2
    assert "the checker was killed" in capfd.readouterr().err


@pytest.mark.parametrize(("syncs", "exit_code"), [("tmp/job/a/body tmp/job/a tmp/job", 0), ("", 1)])
def test_a_directory_moves_to_another_folder(place: Path, syncs: str, exit_code: int) -> None:
    """Half of that rename leaves the directory, and each one within it, under two names."""
    Path("tmp").mkdir()
    Path("new").mkdir()
    program = f"mkdir -p tmp/job/a; echo text > tmp/job/a/body; sync {syncs} tmp; mv tmp/job new"
    check = "sh -c 'test -d new && { test ! -e new/job || grep -qx text new/job/a/body; }'"

    assert main(["crash", "--check", check, "--", "sh", "-c", program]) == exit_code
