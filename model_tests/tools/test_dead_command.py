"""Test what `lychgate dead` shows and changes, on disk and in a database."""

from __future__ import annotations

import fcntl
import json
import math
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from lychgate import Disk, Undecodable
from lychgate.core import lock as core_lock
from lychgate_tools.cli import main
from lychgate_tools.operate.dead.records import from_export
from lychgate_tools.ui import ExitCode
from tools import dead_stores
from tools.dead_stores import add_dead, backend, dead_ids, make, opened

Run = Callable[..., tuple[int, list[dict[str, object]]]]


@pytest.fixture(params=dead_stores.KINDS)
def target(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """Return the argument that names an empty store."""
    return make(request.param, tmp_path)


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str]) -> Run:
    """Return a function that runs the command with --json, and returns its exit code and output."""

    def call(*words: str) -> tuple[int, list[dict[str, object]]]:
        capsys.readouterr()
        code = main(["dead", *words, "--json"])
        return code, [json.loads(line) for line in capsys.readouterr().out.splitlines()]

    return call


def ids(lines: list[dict[str, object]]) -> list[object]:
    return [line["task_id"] for line in lines]


def test_pages_survive_changes(target: str, run: Run) -> None:
    """A task that stays in the store is shown exactly once, whatever is added or removed (D16)."""
    add_dead(target, *"abcdefghi")
    seen: list[object] = []
    _, page = run("list", target, "--limit", "3")
    seen += ids(page)
    with backend(target) as worker:
        # The first page has shown a and c, but not yet e.
        worker.remove_dead_tasks(["a", "c", "e"])
        worker.add_dead_task("later", None, "no", "T", 1)
    while page:
        _, page = run("list", target, "--limit", "3", "--cursor", str(page[-1]["cursor"]))
        seen += ids(page)
    assert len(seen) == len(set(seen)) and {"b", "d", "f", "g", "h", "i"} <= set(seen)
    assert seen[-1] == "later"


def test_filters(target: str, run: Run) -> None:
    """Filters by class, error and time can be combined, and a search includes the context (D30)."""
    add_dead(target, "a", error=ValueError("x"))
    add_dead(target, "b", error=TimeoutError("x"), name="mail.send")
    add_dead(target, "c", error=TimeoutError("needle"), name="mail.read")
    time_of_b = run("show", target, "b")[1][0]["failed_at"]
    for words, found in [
        (["--class", "mail.*"], ["b", "c"]),
        (["--class", "shop.send", "--class", "mail.read"], ["a", "c"]),
        (["--error", "Timeout*", "--class", "*.send"], ["b"]),
        (["--since", str(time_of_b)], ["b", "c"]),
        (["--until", str(time_of_b)], ["a"]),
        (["--since", "1h", "--until", "2990-01-01"], ["a", "b", "c"]),
        (["--since", "2990-01-01T00:00:00+02:00"], []),
    ]:
        assert sorted(ids(run("list", target, *words)[1]), key=str) == found, words
        assert run("count", target, *words)[1] == [{"records": len(found)}]
        assert ids(run("export", target, *words)[1]) == found
        assert ids(run("retry", target, "--dry-run", *words)[1]) == found
    assert ids(run("find", target, "needle")[1]) == ["c"]
    assert ids(run("find", target, '["a"]')[1]) == ["a"]
    by = {"by": ["--by", "error"], "class": ["--by", "class", "--class", "mail.send"]}
    assert {"error": "TimeoutError", "records": 2} in run("count", target, *by["by"])[1]
    assert run("count", target, *by["class"])[1] == [{"class": "mail.send", "records": 1}]


def test_show_has_every_record_of_an_id(target: str, run: Run) -> None:
    """The records appear in the store's order, and an unknown id gives exit code 1 (D26)."""
    add_dead(target, "a", error="first")
    add_dead(target, "b", "a", error="second")
    code, lines = run("show", target, "a", "nobody")
    assert code == ExitCode.SHORT
    assert [line["error_message"] for line in lines] == ["first", "second"]


def test_show_prints_the_traceback(target: str, capsys: pytest.CaptureFixture[str]) -> None:
    """The JSON output contains the traceback as well (D30)."""
    with pytest.raises(KeyError) as raised:
        dict[str, str]()["address"]
    add_dead(target, "a", error=raised.value)
    capsys.readouterr()
    assert main(["dead", "show", target, "a"]) == ExitCode.OK
    shown = capsys.readouterr().out
    assert "in test_show_prints_the_traceback\n" in shown and '["address"]' in shown
    assert main(["dead", "show", target, "a", "--json"]) == ExitCode.OK
    assert '["address"]' in from_export(capsys.readouterr().out).traceback


def test_remove_and_purge(target: str, run: Run) -> None:
    """`remove` deletes all records of an id, `purge` all that match, and a dry run deletes none.

    See requirements D12 and D26.
    """
    add_dead(target, *"abcab")
    assert ids(run("remove", target, "a", "--dry-run")[1]) == ["a", "a"]
    assert run("remove", target, "a")[1] == [{"removed": 2}]
    assert run("remove", target, "a", "b")[0] == ExitCode.SHORT
    add_dead(target, "m", name="mail.send")
    assert ids(run("purge", target, "--class", "mail.*", "--dry-run")[1]) == ["m"]
    assert run("purge", target, "--class", "mail.*")[1] == [{"removed": 1}]
    assert dead_ids(target) == ["c"]
    assert run("purge", target, "--all") == (ExitCode.OK, [{"removed": 1}])
    assert dead_ids(target) == []


def test_only_what_was_seen_is_removed(target: str) -> None:
    """A record that was added after the listing stays, even if it has the same id (D17, U8)."""
    add_dead(target, "a", "b")
    with opened(target) as store:
        refs = [record.ref for record in store.records()]
        add_dead(target, "a", error="newer")
        assert store.remove(refs) == 2
    with backend(target) as worker:
        assert [dead.error_message for dead in worker.list_dead_tasks()] == ["newer"]


def test_reading_keeps_no_worker_waiting(target: str) -> None:
    """The command reads a snapshot, and does not hold the lock while it reads (D14)."""
    add_dead(target, "a", "b")
    with opened(target) as store:
        records = store.records()
        first = next(records)
        add_dead(target, "c")
        with backend(target) as worker:
            worker.remove_dead_tasks(["a"])
        left = [record.dead.task_id for record in records]
        assert (first.dead.task_id, left) in [("a", ["b"]), ("a", [])]
    assert dead_ids(target) == ["b", "c"]


def test_export_and_import_lose_nothing(
    target: str, run: Run, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Any id, text and payload survives both kinds of store, and a second import adds nothing.

    See requirements D25 and D30.
    """
    with backend(target) as worker:
        deep = {"deep": [1, 2.5, None, "é"]}
        worker.add_dead_task("é\n:\0\ud800", deep, ValueError("é\n"), "T", 1)
        worker.add_dead_task("raw", Undecodable("pickle", bytes(range(256))), "no", "T", 0)
        worker.add_dead_task("bad", Undecodable("json", b"{broken"), "no", "T", 2**40)
        before = worker.list_dead_tasks()
    exported = tmp_path / "dead.jsonl"
    assert main(["dead", "export", target, "--write", str(exported)]) == ExitCode.OK
    for kind in dead_stores.KINDS:
        other = make(kind, tmp_path, "other")
        assert run("import", other, str(exported), "--dry-run")[1][0]["added"] == 3
        assert dead_ids(other) == []
        done = {"added": 3, "present": 0, "wrong": 0, "dry_run": False}
        assert run("import", other, str(exported)) == (ExitCode.OK, [done])
        again = {"added": 0, "present": 3, "wrong": 0, "dry_run": False}
        assert run("import", other, str(exported)) == (ExitCode.OK, [again])
        with backend(other) as worker:
            assert worker.list_dead_tasks() == before
        capsys.readouterr()
        assert main(["dead", "export", other]) == ExitCode.OK
        assert capsys.readouterr().out == exported.read_text()


@pytest.mark.parametrize(
    "change",
    [
        "",
        "{",
        "[]",
        {"task_id": ""},
        {"attempts": "1"},
        {"attempts": -1},
        {"failed_at": math.inf},
        {"failed_at": None},
        {"error_class": 3},
        {"codec": "x", "data": "?", "context": ...},
        {"error_message": "x" * 9000},
    ],
)
def test_import_of_a_wrong_line(target: str, run: Run, tmp_path: Path, change: object) -> None:
    """The command reports and skips the wrong line, stores the others, and exits with 1 (F3)."""
    add_dead(target, "a")
    assert main(["dead", "export", target, "--write", str(tmp_path / "x")]) == ExitCode.OK
    good = (tmp_path / "x").read_text()
    if isinstance(change, dict):
        fields = {**json.loads(good), **change}
        change = json.dumps({name: value for name, value in fields.items() if value is not ...})
    (tmp_path / "x").write_text(f"{change}\n{good}")
    code, (said,) = run("import", make("disk", tmp_path, "other"), str(tmp_path / "x"))
    assert (code, said["added"], said["wrong"]) == (ExitCode.SHORT, 1, 1)


def test_verify_names_file_and_offset(run: Run, tmp_path: Path) -> None:
    """`verify` finds a damaged line and a torn tail, and writes nothing (D11, D16, F3)."""
    target = make("disk", tmp_path)
    add_dead(target, "a", "b")
    assert run("verify", target) == (ExitCode.OK, [])
    data = tmp_path / "s" / "deferred-dead_tasks-0"
    good = data.read_bytes()
    first = good.index(b"\n") + 1
    data.write_bytes(good[:20] + b"#" + good[21:] + b"torn")
    os.unlink(tmp_path / "s" / "deferred-dead_tasks.lock")
    before = {path: (path.read_bytes(), path.stat()) for path in (tmp_path / "s").iterdir()}
    code, found = run("verify", target)
    assert code == ExitCode.SHORT
    assert [(it["offset"], it["bytes"]) for it in found] == [(0, first), (len(good), 4)]
    assert found[0]["where"] == str(data)
    after = {path: (path.read_bytes(), path.stat()) for path in (tmp_path / "s").iterdir()}
    assert {p: (b, s.st_mtime_ns) for p, (b, s) in after.items()} == {
        p: (b, s.st_mtime_ns) for p, (b, s) in before.items()
    }
    assert ids(run("list", target)[1]) == ["b"]
    assert run("export", target)[0] == ExitCode.SHORT  # The export is incomplete.


def test_a_lock_that_stays_taken(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command waits as long as any other caller, and then reports the time-out (D14)."""
    monkeypatch.setattr(core_lock, "ATTEMPTS_MAX", 3)
    target = make("disk", tmp_path)
    with open(tmp_path / "s" / "deferred-dead_tasks.lock", "rb+") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert main(["dead", "list", target]) == ExitCode.FAULT
    assert "stayed locked" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["list", "nowhere"], "the directory 'nowhere' does not exist"),
        (["list", "s/deferred-dead_tasks-0"], "is a file, not a directory"),
        (["list", "s/deferred-dead_tasks-0/x"], "cannot open the directory"),
        (["list", "s", "--prefix", "other-"], "give the store's --prefix"),
        (["list", "sqlite:///nowhere.db"], "lychgate sql apply"),
        (["list", "tape://x"], "names no database"),
        (["list", "s", "--cursor", "7"], "is not a cursor"),
        (["list", "s", "--since", "yesterday"], "is not a time"),
        (["list", "s", "--limit", "0"], "at least 1"),
        (["purge", "s"], "choose them with filters or --all"),
        (["purge", "s", "--all", "--class", "x"], "exclude each other"),
        (["retry", "s"], "choose them with ids, filters or --all"),
        (["retry", "s", "a", "--all"], "exclude each other"),
        (["retry", "s", "--all", "--rate", "0"], "more than 0"),
        (["import", "s", "nowhere"], "cannot read nowhere"),
        (["export", "s", "--write", "no/where"], "give --write a path"),
        (["add_dead", "s"], "invalid choice"),
    ],
)
def test_wrong_command_lines(
    words: list[str],
    says: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The command prints one line that says what to do, and creates no file (D5)."""
    monkeypatch.chdir(tmp_path)
    make("disk", tmp_path)
    assert main(["dead", *words]) in (ExitCode.USAGE, ExitCode.FAULT)
    err = capsys.readouterr().err.splitlines()
    assert len(err) == 1 and says in err[0], err
    assert [path.name for path in tmp_path.iterdir()] == ["s"]


@pytest.mark.parametrize("action", ["list", "show", "count", "verify"])
def test_narrow_and_plain(
    action: str, target: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The output fits 40 columns, and no escape code of a task reaches the terminal (D25)."""
    monkeypatch.setenv("COLUMNS", "40")
    task_id = "an-id-that-is-longer-than-any-terminal-is-wide-" * 3
    add_dead(target, task_id, error=ValueError("\x1b[31m red " * 30), name="a.b" * 30)
    capsys.readouterr()
    words = {"show": [task_id], "count": ["--by", "class"]}.get(action, [])
    assert main(["dead", action, target, *words]) == ExitCode.OK
    out = capsys.readouterr().out
    assert "\x1b" not in out and all(len(line) <= 40 for line in out.splitlines()), out


def test_a_locale_without_the_character(tmp_path: Path) -> None:
    """If the terminal cannot show a character, the command escapes it and does not crash (D25)."""
    with Disk(tmp_path / "s") as disk:
        disk.add_dead_task("é\ud800", None, "no", "T", 1)
    command = [sys.executable, "-m", "lychgate_tools.cli", "dead", "list", str(tmp_path / "s")]
    env = {**os.environ, "PYTHONIOENCODING": "ascii"}
    done = subprocess.run(command, capture_output=True, text=True, env=env, check=True)
    assert r"\xe9\ud800" in done.stdout


def test_the_hint_follows_the_page_in_one_pipe(target: str) -> None:
    """Python buffers only one of the two streams, so this test needs a real process."""
    add_dead(target, "a", "b", "c")
    plain = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    done = subprocess.run(
        [sys.executable, "-m", "lychgate_tools.cli", "dead", "list", target, "--limit", "2"],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=plain,
        check=True,
    )
    assert "--cursor" in done.stdout.splitlines()[-1]
