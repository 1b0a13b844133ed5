"""Run the cases in several worker processes (`Options.jobs`).

    run ── socket ── worker: a `CaseRunner` of its own ── the processes of its cases
        ── socket ── worker

Each worker leads a session of its own, so Ctrl-C reaches only `run`. It ends an idle worker by
closing its socket, and a busy one by SIGTERM. If `run` dies, a worker ends after its current case.
Both sides run this package, so they can send pickled objects.
"""

from __future__ import annotations

import signal
import socket
import subprocess
from multiprocessing.connection import Connection, wait

from lychgate_conformance.adapter.fork_server import start_helper
from lychgate_conformance.harness.case import Case
from lychgate_conformance.runner.case_runner import CaseRunner
from lychgate_conformance.runner.result import Result
from lychgate_conformance.verdict import Verdict

_END_LIMIT_S = 60.0
_START = f"import sys; from {__name__} import work; work(int(sys.argv[1]))"


class Parallel:
    """Runs several cases at a time, in worker processes."""

    def __init__(self, runner: CaseRunner, jobs: int) -> None:
        """Each worker gets a copy of `runner`. The original builds the result if a worker dies."""
        self.size = jobs
        self._runner = runner
        self._idle: list[RunnerProcess] = []
        self._busy: dict[Connection, RunnerProcess] = {}
        self._known_bugs: set[str] = set()

    @property
    def running(self) -> int:
        return len(self._busy)

    def begin(self, case: Case, share_s: float | None) -> None:
        assert self.running < self.size, "no worker is idle"
        worker = self._idle.pop() if self._idle else RunnerProcess(self._runner)
        self._busy[worker.connection] = worker
        worker.case = case
        worker.connection.send((case, share_s, self._known_bugs))

    def take(self) -> Result:
        """Wait for the case that ends first, and return its result."""
        ready = wait(list(self._busy))[0]
        assert isinstance(ready, Connection)
        worker = self._busy[ready]
        assert worker.case is not None
        try:
            result: Result = ready.recv()
        except (EOFError, ConnectionResetError):
            del self._busy[ready]
            text = f"the worker process ended with status {worker.end()}"
            return self._runner.result(worker.case, Verdict.HARNESS_ERROR, text)
        self._idle.append(self._busy.pop(ready))
        self._known_bugs.update(result.signature.splitlines())
        return result

    def end(self) -> None:
        busy = list(self._busy.values())
        for worker in busy:
            worker.process.terminate()
        for worker in (*self._idle, *busy):
            worker.end()
        self._runner.end()


class RunnerProcess:
    """This is one worker process, as `run` sees it."""

    def __init__(self, runner: CaseRunner) -> None:
        self.process, ours = start_helper("-P", "-c", _START, kind=socket.SOCK_STREAM)
        self.connection = Connection(ours.detach())
        self.case: Case | None = None
        self.connection.send((runner.target, runner.options))

    def end(self) -> int:
        """End the worker and return its exit status."""
        self.connection.close()
        try:
            return self.process.wait(_END_LIMIT_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            return self.process.wait()


def work(fd: int) -> None:
    """Run the cases that arrive on the socket, until it is closed."""
    connection = Connection(fd)
    runner: CaseRunner | None = None
    try:
        # From here on, SIGTERM ends a case as Ctrl-C does: it leaves nothing behind.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        runner = CaseRunner(*connection.recv())
        while True:
            case, share_s, known_bugs = connection.recv()
            runner.known_bugs |= known_bugs
            connection.send(runner.run_case(case, share_s))
    except (EOFError, ConnectionError, KeyboardInterrupt):
        pass
    finally:
        if runner is not None:
            runner.end()
