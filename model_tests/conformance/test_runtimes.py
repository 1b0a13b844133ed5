"""The habits of other runtimes change no verdict: memory maps, spin locks and start scripts."""

from __future__ import annotations

import fcntl
import json
import mmap
import os
import secrets
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, ClassVar

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.adapter.resolve import BUILT_IN
from lychgate_conformance.contract.scenario import scenario
from lychgate_conformance.execution.running import run_scenario
from lychgate_conformance.report.text import as_text
from lychgate_conformance.suite import opened
from model_tests.harness.needs import needs_injector, needs_strace

pytestmark = needs_injector


class MappedLog:
    """A correct log in a memory map. Its first four bytes say where it ends."""

    capabilities: ClassVar[Mapping[str, object]] = {"uses_path": True, "pending_scope": "all"}

    def __init__(self, path: str, prefix: str, fsync_frequency: float) -> None:
        os.makedirs(path, exist_ok=True)
        self.fd = os.open(f"{path}/{prefix}log", os.O_RDWR | os.O_CREAT)
        os.ftruncate(self.fd, 1 << 16)
        self.pages = mmap.mmap(self.fd, 0)

    def end(self) -> int:
        return int.from_bytes(self.pages[:4]) or 4

    def put(self, offset: int, data: bytes) -> None:
        self.pages[offset : offset + len(data)] = data
        self.pages.flush()

    def append(self, offset: int, line: bytes) -> None:
        self.put(offset, line)
        self.put(0, (offset + len(line)).to_bytes(4))

    def spin_until_locked(self) -> None:
        while True:
            with suppress(BlockingIOError):
                fcntl.flock(self.fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return

    def add_task(self, task: object, publish_at: float | None, task_id: str | None) -> str:
        task_id = task_id or secrets.token_hex(8)
        self.spin_until_locked()
        try:
            self.append(self.end(), json.dumps([task_id, task, publish_at]).encode() + b"\n")
        finally:
            fcntl.flock(self.fd, fcntl.LOCK_UN)
        return task_id

    def pending_tasks(self) -> list[Any]:
        rows = map(json.loads, self.pages[4 : self.end()].splitlines())
        return list({row[0]: row for row in rows}.values())

    def close(self) -> None:
        self.pages.close()
        os.close(self.fd)


class EndFirst(MappedLog):
    def append(self, offset: int, line: bytes) -> None:
        self.put(0, (offset + len(line)).to_bytes(4))
        self.put(offset, line)


def test_a_kill_comes_at_each_msync() -> None:
    options = Options(["kill"], "only-add-task", shrinks=False)
    assert run(Target(MappedLog), options).exit_code == 0

    [finding] = run(Target(EndFirst), options).findings
    assert "killed before msync(store/p-log)" in finding.cause.text


@pytest.mark.parametrize(
    ("store", "text", "is_told"),
    [
        (MappedLog, "| open |", True),
        (MappedLog, "open | task:a close |", True),
        ("sqlite", "open | close |", False),  # SQLite rebuilds the file that it maps.
    ],
)
def test_a_pass_says_that_the_writes_to_a_map_were_not_judged(
    store: Any, text: str, is_told: bool
) -> None:
    report = run(Target(store), Options(["calls", "kill"], text))
    assert report.exit_code == 0
    assert ("between two writes to a memory map" in as_text(report)) == is_told


@needs_strace
def test_the_refusal_of_power_cuts_names_the_mapped_file() -> None:
    target = Target(MappedLog, {"survives_host_crash": True})
    report = run(target, Options(["power-cut"], "only-add-task"))
    assert report.exit_code == 2
    assert "power-cut: store/p-log has a writable memory map" in as_text(report)


@pytest.mark.slow
@pytest.mark.timed
def test_workers_that_spin_on_a_lock_do_not_use_up_the_time_of_the_paused_one() -> None:
    others = " ".join(f"{worker}/task:t{worker}" for worker in range(2, 9))
    options = Options(["pause"], f"open | task:a @2:go({others}) |")
    report = run(Target(MappedLog, call_limit_s=0.5), options)
    assert report.exit_code == 0, as_text(report)


def slow_log(**arguments: Any) -> MappedLog:
    """Open the log after some computing, as a JVM does while it loads its classes."""
    until = time.process_time() + 0.1
    while time.process_time() < until:
        continue
    return MappedLog(**arguments)


def behind_a_script(factory: str) -> tuple[str, ...]:
    """Return the command of a shell that starts an adapter without `exec`, and waits for it."""
    adapter = sys.executable, "-m", "lychgate_conformance.adapter.python_adapter", factory
    return "sh", "-c", '"$@"; exit', "sh", *adapter


@pytest.mark.slow
def test_a_pause_outlasts_the_calls_of_an_adapter_behind_a_script() -> None:
    command = behind_a_script("model_tests.conformance.test_runtimes:slow_log")
    with opened(Target(command, MappedLog.capabilities)) as backend:
        history = run_scenario(backend, scenario("open | task:a @1:go(2/task:b) |")).history
    ended = {call.operation.key: call.ended for call in history}
    assert ended["b"] < ended["a"]


@pytest.mark.slow
def test_a_parent_that_is_to_die_does_so_behind_a_script() -> None:
    command = behind_a_script(BUILT_IN["disk"])
    report = run(Target(command), Options(["fork"], "fork-parent-dies"))
    assert report.exit_code == 0, as_text(report)
