"""The processes that host a backend obey time limits, and none outlives its case."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from lychgate_conformance import Options, Verdict, load_target
from lychgate_conformance.adapter.host import HostPool, ProcessHost
from lychgate_conformance.adapter.wire import Opaque, RawValue, Strange, decode, encode
from lychgate_conformance.harness.case import Case
from lychgate_conformance.harness.context import CaseClock, Context
from lychgate_conformance.harness.store import CallError, StoreCall, open_request
from lychgate_conformance.mutants.stores.control import Control
from lychgate_conformance.runner.case_runner import CaseRunner
from lychgate_conformance.verdict import ExitCode, exit_code

CONTROL = "lychgate_conformance.mutants.stores.control:Control"

HANGS = """
import time
from lychgate_conformance.mutants.stores.control import Control

class Hangs(Control):
    def remove_task(self, task_id):
        time.sleep(3600)
"""


@pytest.fixture
def hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    name = f"hangs_{tmp_path.name.replace('-', '_')}"
    (tmp_path / f"{name}.py").write_text(HANGS)
    monkeypatch.syspath_prepend(str(tmp_path))
    return f"{name}:Hangs"


def alive(pid: int) -> bool:
    """Return True if the process is running. A zombie does not count."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return False
    return state != "Z"


def a_case(function: object, limit_s: float = 30.0) -> Case:
    assert callable(function)
    return Case("L0-TEST-001", 0, "a test of the suite", ("D2",), (), function, limit_s)


@pytest.mark.timed
def test_a_call_that_hangs_is_inconclusive_and_its_process_ends(hangs: str, tmp_path: Path) -> None:
    runner = CaseRunner(load_target(hangs), Options(path=str(tmp_path)))
    result = runner.run_case(a_case(lambda context: context.open().remove_task("t"), limit_s=1.0))
    assert result.verdict is Verdict.INCONCLUSIVE
    after = runner.run_case(a_case(lambda context: context.open().add_task("t")))
    assert after.verdict is Verdict.PASS
    runner.end()
    assert [it.name for it in tmp_path.iterdir() if it.is_dir() and it.name != "__pycache__"] == []


def test_a_case_without_a_budget_has_its_own_time_and_no_more(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With a budget, a case gets its share, and at least the time limit of one call."""
    monkeypatch.setattr(time, "monotonic", lambda: 1000.0)
    assert CaseClock(1.0).left() == 1.0
    assert CaseClock(1.0, call_limit_s=30.0, share_s=5.0).left() == 30.0


def test_every_process_of_a_case_ends_with_it() -> None:
    """This holds for idle, busy, forked and unrelated processes."""
    pids: list[int] = []
    sessions: list[int] = []

    def starts_processes(context: Context) -> None:
        for worker in context.workers(2):
            store = worker.open()
            sessions.append(worker.process.pid)
            worker.start_bystander()
            worker.fork([store.call("pending_tasks")], linger=True)
            children = Path(f"/proc/{worker.process.pid}/task/{worker.process.pid}/children")
            pids.extend(map(int, children.read_text().split()))

    runner = CaseRunner(load_target(CONTROL), Options())
    assert runner.run_case(a_case(starts_processes)).verdict is Verdict.PASS
    runner.end()
    assert len(pids) == 4
    deadline = time.monotonic() + 20
    while any(map(alive, pids)) and time.monotonic() < deadline:
        time.sleep(0.01)
    assert [pid for pid in pids if alive(pid)] == []
    wait_for_the_end_of_sessions(sessions)


@pytest.mark.timed
def test_a_forked_child_that_hangs_ends_with_its_case(hangs: str) -> None:
    """This holds even if the suite had to kill the process that forked the child."""
    pids: list[int] = []

    def forks(context: Context) -> None:
        worker = context.worker()
        store = worker.open()
        pids.append(worker.process.pid)
        worker.fork([store.call("remove_task", "t")])

    runner = CaseRunner(load_target(hangs), Options())
    assert runner.run_case(a_case(forks, limit_s=1.5)).verdict is Verdict.INCONCLUSIVE
    runner.end()
    wait_for_the_end_of_sessions(pids)


def wait_for_the_end_of_sessions(leaders: list[int]) -> None:
    """Wait until no process is left in the sessions that these processes have started."""

    def left() -> list[str]:
        found = []
        for stat in Path("/proc").glob("[0-9]*/stat"):
            try:
                fields = stat.read_text().rpartition(")")[2].split()
            except (FileNotFoundError, ProcessLookupError):
                continue
            if int(fields[3]) in leaders and fields[0] != "Z":
                found.append(stat.parent.name)
        return found

    deadline = time.monotonic() + 20
    while left() and time.monotonic() < deadline:
        time.sleep(0.01)
    assert left() == []


def test_a_bug_in_a_case_is_not_blamed_on_the_backend() -> None:
    def defect(context: Context) -> None:
        raise KeyError("oops")

    runner = CaseRunner(load_target(CONTROL, in_process=True), Options())
    result = runner.run_case(a_case(defect))
    runner.end()
    assert (result.verdict, result.message) == (Verdict.HARNESS_ERROR, "KeyError: 'oops'")
    assert "defect" in result.trace


def test_a_backend_that_no_process_can_import_is_not_measured_at_level_1() -> None:
    runner = CaseRunner(load_target(lambda **options: Control(**options)), Options())
    assert (
        runner.run_case(a_case(lambda context: context.open().add_task("t"))).verdict
        is Verdict.PASS
    )
    result = runner.run_case(a_case(lambda context: context.worker()))
    runner.end()
    assert result.verdict is Verdict.NOT_MEASURED


def test_replies_that_were_written_before_a_kill_are_all_read(tmp_path: Path) -> None:
    pool = HostPool(CONTROL)
    host = pool.take()
    assert "ok" in host.ask(open_request(1, tmp_path, prefix="p-", fsync_frequency=0.5), 30)
    for n in range(50):
        host.send(StoreCall(1, "add_task", (n, None, f"t{n}")).request())
    replies = [host.take(30) for _ in range(10)]
    host.kill()
    replies += host.drain()
    assert [it["ok"] for it in replies] == [f"t{n}" for n in range(len(replies))]
    stored = {it[0] for it in Control(str(tmp_path), "p-").pending_tasks()}
    assert stored - {it["ok"] for it in replies} <= {f"t{len(replies)}"}
    host.end()
    pool.end()


def test_a_large_value_crosses_while_both_sides_write(tmp_path: Path) -> None:
    host = ProcessHost(CONTROL)
    host.ask(open_request(1, tmp_path, prefix="p-", fsync_frequency=0.5), 60)
    big = "x" * 3_000_000
    for _ in range(3):
        host.send(StoreCall(1, "add_task", (big, None, "t")).request())
        host.send(StoreCall(1, "pending_tasks").request())
    for _ in range(3):
        assert host.take(60)["ok"] == "t"
        assert host.take(60)["ok"] == [{"task_id": "t", "task": big, "publish_at": None}]
    host.end()


def test_values_keep_their_kind_on_the_wire() -> None:
    for value in (
        None,
        True,
        1,
        1.0,
        "\ud83d\0",
        [1, [True]],
        {"a": {"$": 1}},
        {1: 2},
        b"\xff",
        Opaque(),
    ):
        assert repr(decode(encode(value))) == repr(value)
    assert decode(encode((1, 2))) == [1, 2]
    assert isinstance(decode(encode(float("nan"))), Strange)
    assert isinstance(decode(encode(object())), Strange)
    assert decode(encode(RawValue("zip", b"x"))) == RawValue("zip", b"x")


def test_an_error_keeps_what_the_suite_asks_of_it() -> None:
    error = CallError(
        "open",
        {
            "type": "E",
            "bases": ["E", "OSError"],
            "text": "t",
            "errno": 5,
            "definite": True,
            "code": "storage",
            "trace": "",
        },
    )
    assert str(error) == "open raised E: 't'" and error.errno == 5 and error.definite is True
    assert error.code == "storage"


def test_the_exit_code_reports_the_worst_verdict() -> None:
    """An inconclusive case never hides a failure, and a run without any tested case is not
    a pass.
    """
    codes = {
        (): ExitCode.INCONCLUSIVE,
        (Verdict.PASS, Verdict.NOT_SUPPORTED, Verdict.SKIPPED): ExitCode.CONFORMANT,
        (Verdict.NOT_SUPPORTED,): ExitCode.INCONCLUSIVE,
        (Verdict.PASS, Verdict.NOT_MEASURED): ExitCode.INCONCLUSIVE,
        (Verdict.PASS, Verdict.INCONCLUSIVE): ExitCode.INCONCLUSIVE,
        (Verdict.PASS, Verdict.HARNESS_ERROR, Verdict.INCONCLUSIVE): ExitCode.TOOL_ERROR,
        (Verdict.FAIL, Verdict.HARNESS_ERROR): ExitCode.NOT_CONFORMANT,
    }
    assert {seen: exit_code(seen) for seen in codes} == codes


def test_no_descriptor_leaks() -> None:
    before = len(os.listdir("/proc/self/fd"))
    runner = CaseRunner(load_target(CONTROL), Options())
    runner.run_case(a_case(lambda context: context.worker().open().add_task("t")))
    runner.end()
    assert len(os.listdir("/proc/self/fd")) == before
