"""One worker of module Store: a process with the disk backend, and a queue's programs over it.

A fiber stands before a call on the backend, before the run of a task, or inside a call before one
of its steps. Calls begin only when their first step is taken: so no fiber has a flag in memory that
another one of its worker would have to wait for.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from dev.walk.queue_worker import ABILITIES, StillClock
from lychgate.backend import CHANGES, Call, sync
from lychgate.delivery.programs.driver import run
from lychgate.disk.backend import DiskPrograms
from lychgate.queue import requeue, run_loop
from lychgate.queue.driver import Effect, Program
from lychgate.queue.job import Phase
from lychgate.queue.policy import Limits
from lychgate.queue.task import Registry
from lychgate.records import JSON, DeadTask
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.queue_calls import new_queue
from lychgate_tools.simulator.starts import PATH, PREFIX
from lychgate_tools.simulator.stepped import SteppedCall, SteppedProgram

_NEVER_S = 1e9


class QueueThread:
    """A program of the queue under way; `task_id`: the task that it works on."""

    def __init__(self, worker: ComposedWorker, program: Program[Any], task_id: str) -> None:
        self._worker = worker
        self._program: SteppedProgram[Effect] = SteppedProgram(program)
        self._call: SteppedCall | None = None
        self.task_id = task_id

    @property
    def at(self) -> str:
        """Where it stands: the next step, else the call or `run` that comes next, else `end`."""
        if self._call is not None:
            return self._call.step.action
        if self._program.is_over:
            return "end"
        effect = self._program.step
        return effect.method if isinstance(effect, Call) else "run"

    @property
    def outcome(self) -> object:
        """What the program has returned or raised."""
        return self._program.result

    @property
    def is_drop(self) -> bool:
        """Whether the call is a removal of dead tasks."""
        effect = self._program.step
        return isinstance(effect, Call) and effect.method == "remove_dead_tasks"

    def step(self, error: OSError | None = None) -> None:
        """Take the next step, or let it fail; before a call, begin it."""
        effect, call = self._program.step, self._call
        assert isinstance(effect, Call)
        if call is None:
            assert error is None
            method: Callable[..., Any] = getattr(self._worker.disk, effect.method)
            self._call = call = SteppedCall(method(*effect.args))
        elif error is not None:
            call.resume(None, error)
        else:
            call.take_step(self._worker.fs)
        if call.is_over:
            if effect.method in CHANGES:
                self._worker.core.touched()
            self._call = None
            raised = call.result if isinstance(call.result, Exception) else None
            self.answer(call.result, raised)

    def answer(self, value: object, error: BaseException | None) -> None:
        """Give the queue's program the result of its call, or of the run of its task."""
        self._program.resume(value, error)

    def until(self, *stops: str) -> None:
        """Go on until the next step is one of these, or the program ends."""
        while self.at not in ("end", "run"):
            self.step()
            if self.at in stops:
                return

    def close(self) -> None:
        """Thrown away in a crash."""
        if self._call is not None:
            self._call.close()
        self._program.close()


class ComposedWorker:
    """A process that runs."""

    def __init__(self, fs: SimFs, registry: Registry) -> None:
        self.fs = fs
        self.disk = DiskPrograms(PATH, PREFIX, _NEVER_S, JSON, fs)
        self.core = new_queue(StillClock(), registry, Limits(crashes_max=1000), ABILITIES)
        self.fibers: dict[Any, QueueThread] = {}

    def open(self) -> None:
        """The first worker of all makes the store, too."""
        run(self.disk.open(), self.fs)

    def take(self) -> None:
        """A start without its republishing, which is the next change's business as well."""
        run(self.disk._wal.start(), self.fs)
        self.whole(run_loop.load(self.core))

    def whole(self, program: Program[Any]) -> object:
        """A program from beginning to end."""
        fiber = QueueThread(self, program, "")
        fiber.until()
        return fiber.outcome

    def sync(self) -> None:
        async def program() -> None:
            await sync()

        self.whole(program())

    def begin(self, p: object, program: Program[Any], task_id: str) -> QueueThread:
        fiber = self.fibers[p] = QueueThread(self, program, task_id)
        return fiber

    def requeue(self, p: object, dead: DeadTask) -> QueueThread:
        """`retry_dead` from the moment at which it has found the dead task."""

        def add(dead_id: str) -> Program[str]:
            return requeue.add_again(self.core, dead)

        return self.begin(p, requeue.requeue([dead.task_id], add, True), dead.task_id)

    def waiting(self) -> frozenset[str]:
        """Tasks in memory that no fiber has in hand."""
        items = self.core._items.items()
        return frozenset(key for key, item in items if item.phase is Phase.WAITING)

    def end(self) -> None:
        """The process is gone: no program takes another step."""
        self.fs.kill()
        for fiber in self.fibers.values():
            fiber.close()
