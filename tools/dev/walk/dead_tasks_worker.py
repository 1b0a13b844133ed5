"""One worker of modules Lock and DeadTasks: a process with its dead-task store, and its calls."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Any

from dev.walk.compare import Mismatch
from dev.walk.dead_tasks_cells import Cells, ids_in, line_of
from lychgate import DeadTasksLockTimeout
from lychgate.delivery.programs.op import Program
from lychgate.delivery.programs.steps import CloseLock
from lychgate.disk.dead_tasks import Attempt, DeadStore
from lychgate.disk.format import record_id
from lychgate.stats import Stats
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.starts import PATH, PREFIX
from lychgate_tools.simulator.stepped import SteppedCall, kill
from lychgate_tools.tlc.values import render


class DeadTasksWorker:
    """One process: its file system, its backend object, the calls of its fibers."""

    def __init__(self, fs: SimFs) -> None:
        self.fs = fs
        self.store = DeadStore(PATH, PREFIX, fs, Stats())
        self.calls: dict[str, SteppedCall] = {}
        self.opened: dict[tuple[str, str], int] = {}  # (fiber, role) -> descriptor
        self.inherited: int | None = None

    def fork(self) -> DeadTasksWorker:
        """A child with the parent's memory and its lock's descriptor. Those of data are closed
        here and now: they carry no lock, and the spec leaves them out."""
        child = DeadTasksWorker(self.fs.fork(closes=False))
        child.store._lock._by_process = copy.deepcopy(self.store._lock._by_process)
        child.inherited = self.lock_fd
        for fd in [fd for fd in child.fs._fds if fd != child.inherited]:
            child.fs.close(fd)
        return child

    def kill(self) -> None:
        kill(self.fs, *self.calls.values())

    def inode(self, fd: int | None) -> int:
        return 0 if fd is None else self.fs._fds[fd].node.number

    @property
    def lock_fd(self) -> int | None:
        """The lock's descriptor; the engine forgets it just before the step that closes it."""
        for call in self.calls.values():
            if isinstance(call.step, CloseLock):
                return call.step.fd
        return self.store._lock._mine().fd

    @property
    def flag(self) -> bool:
        return bool(self.store._lock._mine().flag)


def check_outcome(call: SteppedCall, job: Mapping[str, Any], cells: Cells) -> None:
    """What the caller gets is what the model's locals say."""
    outcome = call.result
    if isinstance(outcome, DeadTasksLockTimeout) and not job["err"]:
        if call.step.action != "Sleep":
            raise Mismatch(f"a time-out after {call.step.action}")
        return
    if isinstance(outcome, Exception) != job["err"]:
        raise Mismatch(f"{call.name} ends with {outcome!r}, in the model err is {job['err']}")
    if call.name == "list" and not job["err"]:
        buffer = cells.to_bytes(job["buf"])
        if outcome != ids_in(buffer):
            raise Mismatch(f"list gives {outcome}, in the model {render(job['buf'])}")


def program_of(store: DeadStore, name: str, record: str) -> Program[Any]:
    """A call as the model names it."""
    if name == "add":
        return store.add(line_of(record))
    if name == "remove":
        return store.remove(frozenset((record.encode("ascii"),)))
    if name == "list":
        return _records_of(store)
    if name == "prepare":
        return store.prepare()
    assert name == "hold", name
    return store._locked(_nothing)


async def _records_of(store: DeadStore) -> list[str]:
    found: list[str] = []

    def visit(body: bytes) -> bool:
        found.append((record_id(body) or b"").decode("ascii"))
        return True

    await store.scan(visit)
    return found


async def _nothing(attempt: Attempt) -> None:
    """A call that only takes the lock and gives it back."""
