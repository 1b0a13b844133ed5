"""Stores and commands reject or report foreign and deleted files, and change nothing (F3)."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from lychgate import ConfigError, Disk, LychgateError, Sql
from lychgate.delivery import DeliveryForeign, DeliveryQueue
from lychgate_core.lines import seal
from lychgate_tools.cli import main
from model_tests.harness.profiles import scaled

Files = dict[str, bytes]
LOG = "deferred-0-20260101-7-00112233445566aa"
DEAD, LOCK = "deferred-dead_tasks-0", "deferred-dead_tasks.lock"

examples = settings(
    max_examples=scaled(25),
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)


def sealed(template: bytes) -> st.SearchStrategy[bytes]:
    """Generate files of valid lines, which differ in a number and may be longer than one read."""
    fields = st.tuples(st.integers(0, 99), st.sampled_from([b"", b"x" * 5000]))
    return st.lists(fields.map(lambda it: seal(template % it)), min_size=1, max_size=3).map(
        b"".join
    )


RAGE_TASKS = sealed(b'add:1767225600-7-%d:0:"\\x04\\b[\\x06I%b"')
RAGE_DEAD_TASKS = sealed(b'dead_task:1767225600-7-%d:"\\x04\\b{\\x06%b"')
OUR_TASKS = sealed(b'add:%d:0:"%b"')
JUNK = st.binary().map(lambda it: b"junk" + it)
RAGE_LOG_NAMES = st.from_regex(r"deferred-0-20260101-7-[0-9a-z]{1,7}", fullmatch=True)

FOREIGN_TASK_STORES = st.one_of(
    st.dictionaries(RAGE_LOG_NAMES, RAGE_TASKS, min_size=1, max_size=2).flatmap(
        lambda logs: st.sampled_from([logs, {**logs, DEAD: b"", LOCK: b""}])
    ),
    st.fixed_dictionaries({DEAD: RAGE_DEAD_TASKS}, optional={LOCK: st.just(b"")}),
    st.fixed_dictionaries({DEAD: JUNK}),
)
FOREIGN_OUTBOXES = st.tuples(
    st.dictionaries(
        st.sampled_from(
            [
                f"segment-{0:020}.log",
                f"segment-{1:020}.log",
                f"generation-{1:020}-segment-{0:020}.log",
                "queue.manifest",
                "queue.format",
            ]
        ),
        JUNK,
        min_size=1,
    ),
    st.sampled_from([{}, {"queue.lock": b""}]),
).map(lambda it: {**it[0], **it[1]})
SINGLE_FILES = st.one_of(
    st.fixed_dictionaries({LOG: JUNK | RAGE_TASKS | sealed(b"put:%d:%b")}),
    st.builds(
        lambda name, version, data: {name.format(version): data},
        st.sampled_from(["deferred-{}-20260101-7-00112233445566aa", "deferred-dead_tasks-{}"]),
        st.integers(1, 9),
        OUR_TASKS,
    ),
)


def contents(path: Path) -> Files:
    return {it.name: it.read_bytes() for it in path.iterdir()}


@contextmanager
def directory_with(files: Files) -> Iterator[Path]:
    with TemporaryDirectory() as name:
        for file, data in files.items():
            (Path(name) / file).write_bytes(data)
        yield Path(name)


@examples
@given(FOREIGN_TASK_STORES | FOREIGN_OUTBOXES)
def test_a_foreign_store_is_rejected_and_unchanged(files: Files) -> None:
    with directory_with(files) as path:
        modified_at = path.stat().st_mtime_ns
        with pytest.raises(ConfigError, match="Nothing was changed"):
            Disk(path)
        with pytest.raises(DeliveryForeign):
            DeliveryQueue(path)
        for command in (["dead", "list"], ["dead", "remove", "--all"]):
            assert main([*command, str(path)]) == 4
        # `depth` reads only the logs.
        assert files.keys() <= {DEAD, LOCK} or main(["depth", str(path)]) == 4
        for name, data in files.items():
            assert not data or main(["inspect", str(path / name)]) == 1
        assert contents(path) == files and path.stat().st_mtime_ns == modified_at


def test_our_two_stores_reject_each_other(tmp_path: Path) -> None:
    tasks, outbox = tmp_path / "tasks", tmp_path / "outbox"
    Disk(tasks).close()
    DeliveryQueue(outbox).close()
    before = contents(tasks), contents(outbox)
    with pytest.raises(DeliveryForeign, match="task store"):
        DeliveryQueue(tasks)
    with pytest.raises(ConfigError, match="delivery queue"):
        Disk(outbox)
    assert (contents(tasks), contents(outbox)) == before


@examples
@given(JUNK | RAGE_TASKS)
def test_a_file_that_is_not_a_database_is_rejected_and_unchanged(data: bytes) -> None:
    with directory_with({"tasks.db": data}) as path:
        url = f"sqlite:///{path}/tasks.db"
        with pytest.raises(LychgateError, match="not a database"), Sql(url) as backend:
            backend.add_task(1)
        assert main(["sql", "apply", url]) == 3
        assert contents(path) == {"tasks.db": data}


@examples
@given(SINGLE_FILES)
def test_a_single_foreign_file_is_reported_and_stops_no_task(
    caplog: pytest.LogCaptureFixture, files: Files
) -> None:
    [(name, data)] = files.items()
    with directory_with(files) as path:
        with Disk(path) as producer:
            task_id = producer.add_task(1)
        caplog.clear()
        with Disk(path) as worker:
            assert [task[0] for task in worker.adopt_tasks()] == [task_id]
            assert worker.adopt_tasks() == [] and worker.depth().waiting == 1
            assert worker.stats()["foreign_files"] == 1
        [warning] = caplog.records
        assert warning.levelno == logging.WARNING and name in warning.getMessage()
        assert main(["depth", str(path)]) == main(["inspect", str(path / name)]) == 1
        assert (path / name).read_bytes() == data


def test_depth_reports_a_log_that_it_cannot_read(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / LOG).mkdir()
    assert main(["depth", str(tmp_path)]) == 1
    assert LOG in caplog.text


@examples
@given(RAGE_DEAD_TASKS)
def test_foreign_dead_tasks_under_a_running_worker_are_reported_and_kept(data: bytes) -> None:
    with directory_with({}) as path, Disk(path) as disk:
        (path / DEAD).write_bytes(data)
        disk.add_dead_task("a", 1, ValueError(), "job", 1)
        assert [dead.task_id for dead in disk.list_dead_tasks()] == ["a"]
        assert disk.remove_dead_tasks(["a"]) == disk.stats()["foreign_files"] == 1
        assert (path / DEAD).read_bytes() == data


@examples
@given(st.integers(0, 15), st.integers(0, 5000), st.just(b"") | JUNK | OUR_TASKS)
def test_what_a_crash_leaves_still_opens(written: int, nuls: int, stale: bytes) -> None:
    log = seal(b"add:a:0:1")[:written] + b"\0" * nuls
    dead = seal(b'{"task_id":"a"}')[:written] + b"\0" * nuls + stale
    with directory_with({LOG: log, DEAD: dead, LOCK: b""}) as path, Disk(path) as disk:
        assert disk.pending_tasks() == [] and disk.list_dead_tasks() == []
        assert not (path / LOG).exists()


@pytest.mark.parametrize("call", ["list", "find", "remove", "add", "restart"])
def test_a_deleted_dead_letter_file_is_reported_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, call: str
) -> None:
    with Disk(tmp_path) as disk:
        disk.add_dead_task("a", 1, ValueError(), "job", 1)
        assert caplog.records == []
        (tmp_path / DEAD).unlink()
        calls: dict[str, Callable[[], object]] = {
            "list": disk.list_dead_tasks,
            "find": lambda: disk.find_dead_task("a"),
            "remove": lambda: disk.remove_dead_tasks(["a"]),
            "add": lambda: disk.add_dead_task("b", 1, ValueError(), "job", 1),
            "restart": lambda: Disk(tmp_path).close(),
        }
        calls[call]()
        [warning] = caplog.records
        assert f"somebody has deleted '{tmp_path / DEAD}'" in warning.getMessage()


def test_the_command_reports_a_deleted_dead_letter_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    Disk(tmp_path).close()
    (tmp_path / DEAD).unlink()
    before = contents(tmp_path)
    assert main(["dead", "list", str(tmp_path)]) != 0
    assert "somebody has deleted" in "".join(capsys.readouterr())
    assert contents(tmp_path) == before
