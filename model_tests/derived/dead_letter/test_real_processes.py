"""Real processes run `Disk` on real files and are killed, and TLC accepts what they did.

The test decides only which process runs next, which call it makes, and which process gets SIGKILL.
Each process reports the step that it takes, and the test reads the files after each step. TLC must
find that this trace is a behaviour of DeadLetter.tla. Unlike the tests on the simulated file
system, this one relies on the kernel's `flock`.
"""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from lychgate_tools.tlc import toolchain
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.tlc.spec_dir import own_spec
from lychgate_tools.tlc.values import render
from model_tests.derived.dead_letter.support.steps import step_names
from model_tests.harness.disk_files import LIVE, LOCK, LOG, as_file, waiting_tasks

pytestmark = pytest.mark.slow

WORKERS = ("A", "B", "C")
TASKS = tuple(f"t{number}" for number in range(12))
STEPS = 600
KILL_PROBABILITY = {"Write": 0.3, "Fsync": 0.15, "FsyncDir": 0.15, "RemoveFromWal": 0.15}
USUAL_KILL_PROBABILITY = 0.005


class Event(NamedTuple):
    """An action, its arguments, and the state of the files after it, each as TLA+ text."""

    action: str
    arguments: str
    files: str


class RealProcess:
    """A child process that runs real_worker.py, and what it has reported last."""

    def __init__(self, directory: Path) -> None:
        self.next_step: str | None = None
        self.has_started = False
        self.timed_out = False
        self.tasks: list[str] = []
        self._child = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "model_tests.derived.dead_letter.support.real_worker",
                str(directory),
            ],
            env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def send(self, *command: str) -> None:
        """Send a command to the child, and read its state after the step."""
        assert self._child.stdin is not None and self._child.stdout is not None
        print(*command, file=self._child.stdin, flush=True)
        self.next_step, self.timed_out, self.tasks = json.loads(self._child.stdout.readline())

    def kill(self) -> None:
        self._child.kill()
        self._child.communicate()


class Recording:
    """A driver that starts, uses and kills three workers in a seeded random order.

    Each worker has one thread, so its caller in the specification is `(worker, 1)`.
    """

    def __init__(self, directory: Path) -> None:
        self.processes: dict[str, RealProcess] = {}
        self._directory = directory
        self._random = random.Random(1)
        self._new_tasks = list(TASKS)

    def next_event(self) -> Event:
        """Let a random worker take one step, or kill it, and return what has happened."""
        worker = self._random.choice(WORKERS)
        if worker not in self.processes:
            self.processes[worker] = RealProcess(self._directory)
        process = self.processes[worker]
        if process.next_step is None and not process.has_started:
            process.send("Start")
            return self._event("Start", (worker, 1))

        step = process.next_step
        kill_probability = KILL_PROBABILITY.get(step or "", USUAL_KILL_PROBABILITY)
        if self._random.random() < kill_probability:
            return self._kill(worker)
        if step is None:
            return self._call(worker)

        process.send("Step")
        process.has_started |= step == "TakeOver"
        return self._event("TimeOut" if process.timed_out else step, (worker, 1))

    def _call(self, worker: str) -> Event:
        """Let an idle worker begin a call, and return the event."""
        process = self.processes[worker]
        if process.tasks:
            action, task = "GiveUp", process.tasks[0]
        elif self._new_tasks and self._random.random() < 0.5:
            action, task = "Enqueue", self._new_tasks.pop()
        else:
            dead = as_file(self._read(LIVE))["recs"]
            action, task = "Delete", self._random.choice([*sorted(dead), TASKS[0]])
        process.send(action, task)
        return self._event(action, worker if action == "Enqueue" else (worker, 1), task)

    def _kill(self, worker: str) -> Event:
        process = self.processes.pop(worker)
        if process.next_step != "Write":
            process.kill()
            return self._event("Kill", worker)

        process.send("WriteHalf")
        process.kill()
        return self._event("KillInWrite", (worker, 1))

    def _event(self, action: str, *arguments: object) -> Event:
        logs = [waiting_tasks(path.read_bytes()) for path in self._directory.glob(f"{LOG}*")]
        is_dirty = not self._read(LOCK).startswith(b"clean")
        files = as_file(self._read(LIVE)), is_dirty, frozenset().union(*logs)
        return Event(action, ", ".join(map(render, arguments)), render(files))

    def _read(self, name: str) -> bytes:
        path = self._directory / name
        return path.read_bytes() if path.exists() else b""


@pytest.fixture(scope="module")
def trace(tmp_path_factory: pytest.TempPathFactory) -> list[Event]:
    recording = Recording(tmp_path_factory.mktemp("store"))
    try:
        return [recording.next_event() for _ in range(STEPS)]
    finally:
        for process in recording.processes.values():
            process.kill()


def accepted_steps(trace: list[Event]) -> int:
    """Return how many steps of the trace TLC can follow.

    TLC reports a deadlock before the first step that the specification forbids.
    """
    steps = "".join(
        f"  \\/ taken = {number} /\\ {action}({arguments}) /\\ Shown' = {files}\n"
        for number, (action, arguments, files) in enumerate(trace)
    )
    module = f"""---- MODULE Recorded ----
EXTENDS DeadLetter
VARIABLE taken
Shown == <<live, dirty, TasksAt(Workers \\cup {{"orphaned"}})>>
RecordedStep ==
{steps}
RecordedInit == Init /\\ taken = 0
RecordedNext == \\/ taken' = taken + 1 /\\ RecordedStep
                \\/ taken = {len(trace)} /\\ UNCHANGED <<vars, taken>>
====
"""
    config = f"""INIT RecordedInit NEXT RecordedNext
CONSTANTS Workers = {render(frozenset(WORKERS))} Threads = {{1}} Tasks = {render(frozenset(TASKS))}
INVARIANTS MutualExclusion NoLoss RemovalIsDurable
"""
    task = TlcTask({**own_spec().modules(), "Recorded": module}, "Recorded", config)
    with Runner(toolchain.find()) as runner:
        verdict = runner.run(task).verdict
    assert verdict.summary in ("ok", "violates Deadlock"), verdict.detail
    return len(trace) if verdict.summary == "ok" else len(verdict.trace) - 1


def test_tlc_accepts_the_trace(trace: list[Event]) -> None:
    others = {"Start", "GiveUp", "Delete", "Enqueue", "TimeOut", "Kill", "KillInWrite"}
    assert {event.action for event in trace} == step_names() | others
    assert accepted_steps(trace) == len(trace)


def test_tlc_rejects_a_trace_without_an_fsync(trace: list[Event]) -> None:
    fsync = next(index for index, event in enumerate(trace) if event.action == "Fsync")
    tampered = trace[:fsync] + trace[fsync + 1 :]
    caller = trace[fsync].arguments
    its_next_step = next(
        index for index in range(fsync, STEPS) if tampered[index].arguments == caller
    )
    assert accepted_steps(tampered[: its_next_step + 1]) == its_next_step


def test_tlc_rejects_a_write_that_does_not_show_in_the_file(trace: list[Event]) -> None:
    write = next(index for index, event in enumerate(trace) if event.action == "Write")
    tampered = [*trace[:write], trace[write]._replace(files=trace[write - 1].files)]
    assert accepted_steps(tampered) == write
