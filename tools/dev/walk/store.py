"""Queue and disk backend together, compared with their model: module Store.

The queue's programs over the disk backend, on the simulated file system. Compared are the tasks in
the WAL files and whose files they are; the dead tasks that the live path shows; who holds the lock
and whether the dirty flag is set; and each worker's memory and fibers.

Steps of the model are several of the engine, all of which the tests of Wal, DeadTasks and Queue
take one by one. Where a fiber stands between two steps of the model:

    sync, remove   before that call               FsyncData, FsyncDir, RenameStaging, AppendRecord
    add, drop      before add_dead_task or            before that step
                   remove_dead_tasks              add.Unlock    before CloseData, with the record
                                                  drop.Unlock   before ClearMark      durable

Mapped, with the reason
  * taking, counting and running a task are one step, as in the model;
  * a retry of a dead task begins when `find_dead_task` has found it: reading changes nothing;
  * a start does not republish: the model leaves that to the next change, as a start does that finds
    the lock taken;
  * what a host crash leaves is taken from the model's state.
"""

from __future__ import annotations

import errno
from typing import Any

from dev.walk.compare import EngineBinding, Mismatch, View, changed, compare_views
from dev.walk.dead_tasks_cells import FILES, ids_in
from dev.walk.graph import Graph
from dev.walk.queue_worker import (
    attempt,
    dead_job,
    declared,
    enqueue,
    id_text,
    stored_job,
)
from dev.walk.store_worker import ComposedWorker, QueueThread
from lychgate.delivery.programs.lock import UNFINISHED_MARK, clean_mark
from lychgate.disk.format import dead_line, wal_add_line
from lychgate.disk.lines import LineScanner
from lychgate.disk.names import is_wal_name, wal_name
from lychgate.disk.wal_file import Replay
from lychgate.records import JSON
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine
from lychgate_tools.simulator.starts import PATH, PREFIX, files_on, machine_with

_LIVE, _LOCK = FILES["live"], FILES["lock"]
_AT = {
    "add_dead_task": "add",
    "remove_dead_tasks": "drop",
    "remove_task": "remove",
    "sync": "sync",
    "AppendRecord": "add.AppendRecord",
    "FsyncData": "add.FsyncData",
    "CloseData": "add.Unlock",
    "ClearMark": "drop.Unlock",
}
_STOPS = {
    "LockTry": ("AppendRecord", "RenameStaging"),
    "RenameStaging": ("FsyncDir",),
    "FsyncDir": ("AppendRecord", "ClearMark"),
    "AppendRecord": ("FsyncData",),
    "FsyncData": ("CloseData",),
    "Unlock": ("remove_task",),
    "AppendRemoval": (),
    "FsyncSuccessor": ("remove_dead_tasks",),
    "TimesOut": ("remove_task",),
}
_STEPS = {
    "add": "LockTry",
    "drop": "LockTry",
    "remove": "AppendRemoval",
    "sync": "FsyncSuccessor",
}


class ComposedWorld:
    """The engine in one state of the graph."""

    def __init__(self, model: StoreBinding, state: int) -> None:
        self._model, self._value = model, model.value
        self._ids: dict[str, Any] = {}  # the engine's ids, and the model's
        self._workers: dict[Any, ComposedWorker] = {}
        self._machine = self._mount(state)
        for w in sorted(self._value(state, "up"), key=str):
            self._workers[w] = self._worker()
            self._workers[w].open()

    def close(self) -> None:
        for worker in self._workers.values():
            worker.end()

    def _worker(self) -> ComposedWorker:
        return ComposedWorker(SimFs(self._machine), self._model.registry)

    def _mount(self, state: int) -> Machine:
        """An empty directory at the beginning, else what a crash has left."""
        if self._value(state, "up"):
            return machine_with({})
        now = [i for i, entry in self._value(state, "task").items() if entry["now"]]
        self._ids = {id_text(i): i for i in (*now, *self._value(state, "live"))}
        lines = [dead_line(JSON, dead_job(i, id_text(i))) for i in self._value(state, "live")]
        files = {_LIVE: b"".join(lines), _LOCK: UNFINISHED_MARK}
        if lines := [wal_add_line(JSON, id_text(i), stored_job(i), None) for i in now]:
            files[wal_name(PREFIX, "20260101", 1, bytes(8))] = b"".join(lines)
        return machine_with(files)

    # --- following an edge ----------------------------------------------------------------------

    def step(self, source: int, action: str, target: int) -> None:
        if action == "Take":
            (w,) = self._value(target, "up") - self._value(source, "up")
            self._workers[w] = self._worker()
            self._workers[w].take()
        elif action == "Kill":
            (w,) = self._value(source, "up") - self._value(target, "up")
            self._workers.pop(w).end()
        elif action == "AppendNew":
            self._append_new(source, target)
        elif action == "FsyncWal":
            self._fsync(source, target)
        else:
            (p,) = changed(self._value(source, "pc"), self._value(target, "pc"))
            self._fiber_step(p, source, action, target)

    def _append_new(self, source: int, target: int) -> None:
        (i,) = self._value(target, "used") - self._value(source, "used")
        worker = self._workers[self._value(target, "at")[i]]
        self._ids[str(worker.whole(enqueue(worker.core, self._model.targets[str(i[0])])))] = i

    def _fsync(self, source: int, target: int) -> None:
        """The sync of a worker whose tasks become durable, or whose removals do."""
        task, task2 = self._value(source, "task"), self._value(target, "task")
        at = self._value(source, "at")
        owners = [at[i] for i in changed(task, task2) if at[i] in self._workers]
        for w in owners[:1] or list(self._workers):
            self._workers[w].sync()

    def _fiber_step(self, p: Any, source: int, action: str, target: int) -> None:
        worker = self._workers[p[0]]
        if action in ("RunOk", "RunFails"):
            self._run(worker, p, self._value(target, "cur")[p], fails=action == "RunFails")
            return
        if action == "AppendSuccessor":
            self._requeue(worker, p, source, target)
            return
        fiber = worker.fibers[p]
        if action == "StoreFails":
            fiber.step(OSError(errno.EIO, "Input/output error"))
            fiber.until()
        else:
            fiber.until(*_STOPS[action])
        if fiber.at == "end":
            del worker.fibers[p]

    def _run(self, worker: ComposedWorker, p: Any, i: Any, fails: bool) -> None:
        text = next(text for text in worker.waiting() if self._ids[text] == i)
        fiber = worker.begin(p, attempt(worker.core, text), text)
        fiber.until("run")
        if fiber.at != "run":
            raise Mismatch(f"{p} does not run {text}, but comes to {fiber.at}")
        fiber.answer(ValueError("a run that fails") if fails else None, None)

    def _requeue(self, worker: ComposedWorker, p: Any, source: int, target: int) -> None:
        i = self._value(target, "cur")[p]
        text = next(text for text in self._dead_ids() if self._ids[text] == i)
        known = worker.waiting()
        fiber = worker.requeue(p, dead_job(i, text))
        fiber.until("sync")
        (new,) = worker.waiting() - known
        (self._ids[new],) = self._value(target, "used") - self._value(source, "used")

    # --- comparing ------------------------------------------------------------------------------

    def compare(self, state: int) -> None:
        compare_views(self._engine_view(), self._model_view(state))
        holder = self._value(state, "holder")
        would: list[tuple[str, str]] = []
        for p, pc in self._value(state, "pc").items():
            action = _STEPS.get(pc) or pc.partition(".")[2]
            if action and (action != "LockTry" or not isinstance(holder, tuple)):
                would.append((str(p), action))
        self._model.check_steps(state, would)

    def _model_view(self, state: int) -> View:
        holder, at = self._value(state, "holder"), self._value(state, "at")
        up = self._value(state, "up")
        found: dict[str, object] = {
            "dead tasks": self._value(state, "live"),
            "up": up,
            "mark is set": self._value(state, "marked"),
            "holder": str(holder[0]) if isinstance(holder, tuple) else "",
        }
        for i, entry in self._value(state, "task").items():
            if entry["now"]:
                found[f"task {i}"] = str(at[i]) if at[i] in up else ""
        for w in up:
            found[f"memory of {w}"] = self._value(state, "ready")[w]
        for p, pc in self._value(state, "pc").items():
            if pc != "idle":
                found[f"fiber {p}"] = pc.removeprefix("republish."), self._value(state, "cur")[p]
        return found

    def _engine_view(self) -> View:
        lock = self._machine.look_up(f"{PATH}/{_LOCK}")
        assert lock is not None, "the lock file is never unlinked"
        held = self._machine.locks.get(lock.number)
        holders = [str(w) for w, worker in self._workers.items() if worker.fs.has(held)]
        found: dict[str, object] = {
            "dead tasks": frozenset(self._ids[text] for text in self._dead_ids()),
            "up": frozenset(self._workers),
            "mark is set": bytes(lock.data) != clean_mark(self._machine.boot),
            "holder": "".join(holders),
        }
        for text, owner in self._tasks().items():
            found[f"task {self._ids[text]}"] = owner
        for w, worker in self._workers.items():
            found[f"memory of {w}"] = frozenset(self._ids[text] for text in worker.waiting())
            for p, fiber in worker.fibers.items():
                found[f"fiber {p}"] = self._place(fiber), self._ids[fiber.task_id]
        return found

    def _place(self, fiber: QueueThread) -> str:
        """Where a fiber stands, in the model's words."""
        return _AT.get(fiber.at) or (f"drop.{fiber.at}" if fiber.is_drop else fiber.at)

    def _tasks(self) -> dict[str, str]:
        """Live tasks of all WAL files, with the worker whose file it is."""
        owners: dict[str, str] = {}
        for w, worker in self._workers.items():
            own = worker.disk._wal._by_process.get(worker.fs.pid())
            if own is not None and own.file is not None:
                owners[own.file.path] = str(w)
        found: dict[str, str] = {}
        for name, data in files_on(self._machine).items():
            if is_wal_name(PREFIX, name):
                replay = Replay()
                for line in LineScanner().feed(data):
                    replay.take(line)
                owner = owners.get(f"{PATH}/{name}", "")
                found.update((text, owner) for text in replay.live)
        return found

    def _dead_ids(self) -> list[str]:
        return ids_in(files_on(self._machine).get(_LIVE, b""))


class StoreBinding(EngineBinding):
    """The engine compared with Store, for `./dev walk`."""

    rebuilds = frozenset(("HostCrash",))

    def __init__(self, graph: Graph, config: str) -> None:
        super().__init__(graph, config)
        self.registry, self.targets = declared(config, max_retries=0)

    def can_be_built(self, state: int) -> bool:
        """No worker runs."""
        return not self.value(state, "up")

    def world(self, state: int) -> ComposedWorld:
        return ComposedWorld(self, state)
