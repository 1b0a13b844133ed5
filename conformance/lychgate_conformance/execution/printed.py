"""What the workers of a run print, in the order of its calls. Only `--keep` collects that."""

from __future__ import annotations

from typing import NamedTuple

from lychgate_conformance.contract.linearizability import Call
from lychgate_conformance.execution.worker import Worker


class Printed(NamedTuple):
    """A piece of a worker's output, with the last call that the worker had begun by then."""

    worker: int
    pid: int
    last_call: Call | None
    data: bytes


class OutputCollector:
    """The processes of one run, and the pieces of their output so far."""

    def __init__(self, pieces: list[Printed]) -> None:
        self._pieces = pieces
        self._processes: dict[int, Worker] = {}
        self._last_calls: dict[int, Call] = {}

    def add_process(self, number: int, process: Worker) -> None:
        """Follow the new process of a worker, in place of any earlier one."""
        if not process.keeps_output:
            return
        self.collect()
        self._processes[number] = process
        self._last_calls.pop(number, None)

    def add_call(self, call: Call) -> None:
        """Note that a call begins, so that earlier output is not taken for its own."""
        if call.method != "end":  # That one is noted only after it has happened.
            self.collect()
            self._last_calls[call.operation.worker] = call

    def collect(self) -> None:
        """Take what each process has printed since the last look."""
        for number, process in self._processes.items():
            if data := process.take_output():
                self._pieces.append(
                    Printed(number, process.pid, self._last_calls.get(number), data)
                )
