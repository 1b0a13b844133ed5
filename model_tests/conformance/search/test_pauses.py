"""The pauses that the suite skips, or leaves out of its sample, do not hide these races."""

from __future__ import annotations

import fcntl
import json
import os
import secrets
import time
from pathlib import Path
from typing import Any

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.contract.linearizability import Effect
from model_tests.conformance.small_stores import DeletesFirst
from model_tests.harness.needs import needs_injector

pytestmark = needs_injector


class SeeksThenWrites:
    """A log that finds its end with `lseek`, and so overwrites what another worker appends next."""

    capabilities = {"uses_path": True, "pending_scope": "all", "multi_process": True}

    def __init__(self, path: str, prefix: str, fsync_frequency: float) -> None:
        Path(path).mkdir(exist_ok=True)
        self.log = Path(path, "log")
        self.fd = os.open(self.log, os.O_WRONLY | os.O_CREAT)

    def change(self, task_id: str, task: object) -> None:
        os.fsync(self.fd)  # A pause before this call is harmless, unlike one before the write.
        os.lseek(self.fd, 0, os.SEEK_END)
        os.write(self.fd, f"{json.dumps({task_id: task}):200}\n".encode())

    def add_task(self, task: Any, publish_at: float | None, task_id: str | None) -> str:
        task_id = task_id or secrets.token_hex(8)
        self.change(task_id, [task, publish_at])
        return task_id

    def remove_task(self, task_id: str) -> None:
        self.change(task_id, None)

    def pending_tasks(self) -> list[Any]:
        tasks = {}
        for line in self.log.read_text().splitlines():
            tasks.update(json.loads(line))
        return [(task_id, *task) for task_id, task in tasks.items() if task]

    def close(self) -> None:
        os.close(self.fd)


def test_a_race_after_a_call_that_the_injector_does_not_hold_is_found() -> None:
    report = run(Target(SeeksThenWrites), Options(["pause"], "only-add-task", shrinks=False))
    assert (Effect.LOST, "write") in [
        (finding.effect, finding.cause.system_call) for finding in report.findings
    ]


class TwoTransactions(SeeksThenWrites):
    """A log that gives up its lock once between finding its end and writing there."""

    def lock(self) -> None:
        """Poll as SQLite does. A worker that waits in the kernel would get into the gap anyway."""
        while True:
            try:
                return fcntl.flock(self.fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                time.sleep(0.1)

    def change(self, task_id: str, task: object) -> None:
        for _ in range(200):  # A transaction of SQLite also makes many calls on its locks.
            self.lock()
        os.lseek(self.fd, 0, os.SEEK_END)
        fcntl.flock(self.fd, fcntl.LOCK_UN)
        self.lock()
        os.write(self.fd, f"{json.dumps({task_id: task}):200}\n".encode())
        fcntl.flock(self.fd, fcntl.LOCK_UN)


@pytest.mark.slow
def test_a_sample_has_the_pause_between_two_transactions() -> None:
    options = Options(["pause"], "open 2/open | task:a |", shrinks=False, fail_fast=True)
    [finding] = run(Target(TwoTransactions), options).findings
    assert finding.effect is Effect.LOST


class ReadsWithoutLock(DeletesFirst):
    """Its lock keeps writers apart, but a reader can come between a deletion and the new file."""

    def put(self, file: Path, text: str) -> None:
        with open(self.folder / "lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            super().put(file, text)


def test_a_read_does_not_wait_behind_another_call_of_its_worker() -> None:
    target = Target(ReadsWithoutLock, {"multi_process": True, "survives_process_kill": False})
    [finding] = run(target, Options(["pause"], "task:a | task:a |", shrinks=False)).findings
    assert finding.effect is Effect.LOST and "go(2/pending)" in str(finding.scenario)
