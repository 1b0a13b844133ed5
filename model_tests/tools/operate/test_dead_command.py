"""Test what `lychgate dead` shows and changes, on disk and in a database."""

from __future__ import annotations

import fcntl
import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from datetime import date
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from lychgate import Disk, Queue, Registry, Sql, Undecodable, configure
from lychgate_core import lock as core_lock
from lychgate_tools.cli import main
from lychgate_tools.ui.errors import ExitCode
from model_tests.engine.queue_apps import PATIENCE_S
from model_tests.tools.operate import dead_stores
from model_tests.tools.operate.dead_stores import add_dead, backend, dead_ids, job, make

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


def test_show_has_every_record_of_an_id(target: str, run: Run) -> None:
    """The records appear in the store's order, and an unknown id gives exit code 1 (D26)."""
    add_dead(target, "a", error="first")
    add_dead(target, "b", "a", error="second")
    code, lines = run("show", target, "a", "nobody")
    assert code == ExitCode.FAILED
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
    assert '["address"]' in json.loads(capsys.readouterr().out)["traceback"]


def test_a_slow_retry_does_not_advise_to_run_a_worker(tmp_path, run, monkeypatch, caplog):
    target, has_ticked = make("disk", tmp_path), threading.Event()
    add_dead(target, "a")

    # The queue decides on its warning just before it calls `tick`.
    monkeypatch.setattr("lychgate.queue.backend_store.WARN_AFTER_S", 0.0)
    monkeypatch.setattr(Disk, "tick", lambda self, now: has_ticked.set())
    monkeypatch.setattr(Disk, "sync", lambda self: has_ticked.wait(PATIENCE_S))

    code, _ = run("retry", target, "--all")
    assert (code, has_ticked.is_set(), caplog.messages) == (ExitCode.OK, True, [])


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
        (["list", "s", "--limit", "0"], "--limit"),
        (["remove", "s"], "choose tasks by"),
        (["remove", "s", "--all", "--class", "x"], "choose tasks by"),
        (["retry", "s"], "choose tasks by"),
        (["retry", "s", "a", "--all"], "choose tasks by"),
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


@pytest.mark.parametrize("action", ["list", "show"])
def test_narrow_and_plain(
    action: str, target: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The output fits 40 columns, and no escape code of a task reaches the terminal (D25)."""
    monkeypatch.setenv("COLUMNS", "40")
    task_id = "an-id-that-is-longer-than-any-terminal-is-wide-" * 3
    add_dead(target, task_id, error=ValueError("\x1b[31m red " * 30), name="a.b" * 30)
    capsys.readouterr()
    words = [task_id] if action == "show" else []
    assert main(["dead", action, target, *words]) == ExitCode.OK
    out = capsys.readouterr().out
    assert "\x1b" not in out
    # A long id stays in one piece, so that the operator can copy it.
    assert all(len(line) <= 40 or len(line.split()) == 1 for line in out.splitlines()), out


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
    assert "--limit" in done.stdout.splitlines()[-1]


def test_filters_choose_what_is_listed_and_removed(target: str, run: Run) -> None:
    """A removal drops every record of an id, and counts the ids (D12, D26)."""
    add_dead(target, *"abcab")
    add_dead(target, "m", name="mail.send")
    add_dead(target, "n", name="mail.send", error=TimeoutError())
    assert ids(run("list", target, "--limit", "2")[1]) == ["a", "b"]
    assert ids(run("list", target, "--class", "mail.*", "--limit", "1")[1]) == ["m"]
    assert ids(run("list", target, "--class", "mail.*", "--error", "Time*")[1]) == ["n"]
    assert run("remove", target, "a") == (ExitCode.OK, [{"removed": 1}])
    assert run("remove", target, "a", "b")[0] == ExitCode.FAILED
    assert run("remove", target, "--class", "mail.*")[1] == [{"removed": 2}]
    assert dead_ids(target) == ["c"]
    assert run("remove", target, "--all")[1] == [{"removed": 1}]


def pending(target: str) -> dict[object, object]:
    """Return the first argument of each waiting task, by the id of the dead task that
    it retries.
    """
    with backend(target) as worker:
        found = [task for _, task, _ in worker.pending_tasks()]
    return {task["retry_of"]: task["args"][0] for task in found if isinstance(task, dict)}


def test_all_come_back_under_new_ids(target: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Each new task links to the old id and starts at attempt 1.

    An unreadable one stays dead (U8).
    """
    add_dead(target, "a", "b", "a")
    with backend(target) as worker:
        worker.add_dead_task("raw", Undecodable("pickle", b"\0"), "no", "T", 1)
    capsys.readouterr()
    assert main(["dead", "retry", target, "--all", "--json"]) == ExitCode.FAILED
    lines = {it["task_id"]: it for it in map(json.loads, capsys.readouterr().out.splitlines())}
    assert set(lines) == {"a", "b", "raw"} and lines["raw"]["new_id"] is None
    assert dead_ids(target) == ["raw"]
    assert pending(target) == {"a": "a", "b": "b"}


def test_only_what_is_named(target: str) -> None:
    """Tasks are chosen by id, or by a filter that one record of the id matches (U8)."""
    add_dead(target, "a", "b", "c")
    add_dead(target, "c", error=TimeoutError())
    assert main(["dead", "retry", target, "--error", "TimeoutError"]) == ExitCode.OK
    assert main(["dead", "retry", target, "b", "nobody"]) == ExitCode.FAILED
    assert dead_ids(target) == ["a"]
    assert pending(target) == {"c": "c", "b": "b"}


def test_a_worker_runs_what_came_back(target: str) -> None:
    """The command stores a task in the same form as `Queue.retry_dead` does (U8)."""
    registry, ran = Registry(), []

    @registry.task(name="shop.send")
    def send(what: str) -> None:
        ran.append(what)

    add_dead(target, "a", "b")
    assert main(["dead", "retry", target, "--all"]) == ExitCode.OK
    is_sql = "://" in target
    worker = configure("sql", url=target) if is_sql else configure("disk", path=target)
    with Queue(worker, registry=registry) as queue:
        queue.run(until_idle=True)
    assert sorted(ran) == ["a", "b"]


def test_each_distinct_record_of_an_id_gets_a_successor(target: str) -> None:
    """A record that was written twice runs once, and another task with its id is not lost (U8)."""
    with backend(target) as worker:
        for amount in (10, 25, 10):
            worker.add_dead_task("a", job("book", amount), "no", "book", 1)
    assert main(["dead", "retry", target, "--all"]) == ExitCode.OK
    with backend(target) as worker:
        jobs: list[Any] = [task for _, task, _ in worker.pending_tasks()]
    assert sorted(task["args"] for task in jobs) == [[10], [25]] and dead_ids(target) == []


def test_the_command_and_a_queue_choose_the_same_id(
    target: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """A task can therefore use its id as an idempotency key, also after a retry (U8)."""
    registry = Registry()
    registry.task(name="shop.send")(lambda what: None)
    add_dead(target, "a")
    capsys.readouterr()
    assert main(["dead", "retry", target, "--all", "--json"]) == ExitCode.OK
    add_dead(target, "a")  # The second operator has read the record before the first removed it.
    with Queue(backend(target), registry=registry) as queue:
        assert queue.retry_dead("a") == json.loads(capsys.readouterr().out)["new_id"]
    with backend(target) as worker:
        assert len(worker.pending_tasks()) == 1


def test_wal_files_of_dead_workers_are_left_alone(tmp_path: Path) -> None:
    """They belong to the next worker, which may start while the command runs (W2)."""
    target = make("disk", tmp_path)
    add_dead(target, "a")
    with Disk(target) as disk:
        disk.add_task("orphan")
    orphan = [path.name for path in Path(target).glob("deferred-0-*")]
    assert main(["dead", "retry", target, "--all"]) == ExitCode.OK
    assert orphan[0] in [path.name for path in Path(target).glob("deferred-0-*")]
    with Disk(target) as disk:
        assert len(disk.pending_tasks()) == 2


def test_another_user_cannot_retry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The workers could not read that user's log, and the tasks would no longer be dead (U4)."""
    add_dead(target := make("disk", tmp_path), "a")
    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: os.getuid() + 1)
        assert main(["dead", "retry", target, "--all"]) == ExitCode.USAGE
    assert dead_ids(target) == ["a"]


SHOP = """
import json
from datetime import date

class Days:
    name = "days"
    def dumps(self, value):
        return json.dumps(value, default=lambda day: {"day": day.isoformat()}).encode()
    def loads(self, data):
        return json.loads(data, object_hook=lambda it: date.fromisoformat(it["day"])
                          if "day" in it else it)

codec = Days()
"""


def test_a_codec_of_the_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command imports the codec from the working directory, and says so if it is missing.

    See requirement U8.
    """
    (tmp_path / "bookings.py").write_text(SHOP, encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    codec = import_module("bookings").codec
    for kind in dead_stores.KINDS:
        target = make(kind, tmp_path)
        day = date(2026, 12, 24)

        def opened_with_codec(place: str = target) -> Disk | Sql:
            return Sql(place, codec=codec) if "://" in place else Disk(place, codec=codec)

        with opened_with_codec() as worker:
            worker.add_dead_task("a", job("book", day), "no", "book", 1)
        assert main(["dead", "retry", target, "--all"]) == ExitCode.FAILED
        assert "--app" in capsys.readouterr().err
        assert main(["dead", "show", target, "a", "--app", "bookings"]) == 0
        assert "2026" in capsys.readouterr().out
        assert main(["dead", "retry", target, "--all", "--app", "bookings"]) == ExitCode.OK
        with opened_with_codec() as worker:
            ((_, task, _),) = worker.pending_tasks()
        assert isinstance(task, dict) and task["args"] == [day]
    for wrong in ("nowhere", "bookings:nothing", "bookings:SHOP", "bookings:date"):
        assert main(["dead", "retry", target, "--all", "--app", wrong]) == ExitCode.USAGE
