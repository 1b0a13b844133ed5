"""The queue compared with its model: module Queue.

A step of the model is one effect of the queue's programs: a call on the backend, or a run. They are
driven with a store in place of the backend, as both queues drive them. Compared are the tasks and
dead tasks that the store shows, with owner and recorded runs; which workers run; what each has in
memory and no fiber has taken; and where each fiber stands, with which task in hand.

Mapped, with the reason
  * `find_dead_task` changes nothing and is taken with the `add_task` behind it;
  * the model takes any task that waits, the engine the first: the order is that of due times, which
    the model leaves out;
  * what took too many workers with it is dead-lettered by the start; in the model by the
    fiber that finds it, and nobody runs before the start is over;
  * an open run counts as a death on both sides, as it does for the next start;
  * a tick or sync shows nothing; what a host crash leaves is taken from the model's state.
"""

from __future__ import annotations

import errno
from typing import Any

from dev.walk.compare import EngineBinding, Mismatch, View, changed, compare_views
from dev.walk.graph import Graph
from dev.walk.queue_worker import (
    QueueProgram,
    QueueWorker,
    SharedStore,
    attempt,
    dead_job,
    declared,
    enqueue,
    id_text,
    stored_job,
)
from lychgate import DeadTasksLockTimeout, StorageError
from lychgate.backend import Call
from lychgate.queue import lifecycle, requeue, run_loop
from lychgate.queue.driver import Run
from lychgate.queue.policy import Limits
from lychgate_tools.tlc.cfg import constant

_EFFECTS = {
    "Count": "add_task",
    "RunOk": "run",
    "RunFails": "run",
    "RunKills": "run",
    "Retry": "add_task",
    "AddDead": "add_dead_task",
    "AddDeadTimesOut": "add_dead_task",
    "AddDeadFails": "add_dead_task",
    "RemoveTask": "remove_task",
    "RetrySync": "sync",
    "RetryDrop": "remove_dead_tasks",
}
_PCS = {
    "run": "run",
    "add_task": "retry",
    "add_dead_task": "giveup",
    "remove_task": "remove",
    "sync": "sync",
    "remove_dead_tasks": "drop",
}
_NEXT = {
    "retry": "Retry",
    "giveup": "AddDead",
    "remove": "RemoveTask",
    "sync": "RetrySync",
    "drop": "RetryDrop",
}


class QueueWorld:
    """The engine in one state of the graph."""

    def __init__(self, model: QueueBinding, state: int) -> None:
        self._model, self._value = model, model.value
        self._store = SharedStore()
        self._workers: dict[Any, QueueWorker] = {}
        assert not self._value(state, "up"), "a state without workers can be built"
        self._store.used = {id_text(i) for i in self._value(state, "used")}
        for i, entry in self._value(state, "task").items():
            if entry["now"]:
                self._unowned(i, **self._value(state, "count")[i])
        for i, entry in self._value(state, "dead").items():
            if entry["now"]:
                self._store.dead[id_text(i)] = dead_job(i, id_text(i))

    def _unowned(self, i: Any, **count: Any) -> None:
        self._store.used.add(id_text(i))
        self._store.tasks[id_text(i)], self._store.owners[id_text(i)] = stored_job(i, **count), None

    def close(self) -> None:
        for worker in self._workers.values():
            worker.end()

    # --- following an edge ----------------------------------------------------------------------

    def step(self, source: int, action: str, target: int) -> None:
        up, up2 = self._value(source, "up"), self._value(target, "up")
        if action == "Start":
            (w,) = up2 - up
            model = self._model
            self._workers[w] = QueueWorker(w, self._store, model.registry, model.limits)
            self._workers[w].take_in(run_loop.load(self._workers[w].core))
        elif action in ("Stop", "StopEarly", "Kill", "RunKills"):
            (w,) = up - up2
            self._leave(w, gently=action.startswith("Stop"))
        elif action == "Sync":
            for worker in self._workers.values():
                worker.whole(run_loop._tick(worker.core))  # a whole turn would adopt tasks, too
        elif action == "Enqueue":
            (i,) = self._value(target, "used") - self._value(source, "used")
            worker = self._workers[self._value(target, "at")[i]]
            worker.whole(enqueue(worker.core, self._model.targets[str(i[0])]))
        elif action == "EnqueueElsewhere":
            (i,) = self._value(target, "used") - self._value(source, "used")
            self._unowned(i)
        elif action == "Adopt":
            at, at2 = self._value(source, "at"), self._value(target, "at")
            w = next(at2[i] for i in at if at[i] != at2[i])
            self._workers[w].take_in(run_loop.take_in(self._workers[w].core))
        elif action == "Forget":
            before, after = self._value(source, "dead"), self._value(target, "dead")
            (i,) = [i for i in before if before[i]["now"] and not after[i]["now"]]
            del self._store.dead[id_text(i)]
        else:
            self._fiber_step(source, action, target)

    def _leave(self, w: Any, gently: bool) -> None:
        worker = self._workers.pop(w)
        if gently:
            worker.core.stop()
            worker.whole(run_loop.leave(worker.core))
        worker.end()

    def _fiber_step(self, source: int, action: str, target: int) -> None:
        (p,) = changed(self._value(source, "pc"), self._value(target, "pc"))
        worker, i = self._workers[p[0]], self._value(target, "cur")[p]
        if action == "TakeExhausted":
            loading, worker.loading = worker.loading, None
            if loading is None or loading.task_id != id_text(i):
                raise Mismatch(f"the start of {p[0]} does not dead-letter {id_text(i)}")
            worker.fibers[p] = loading
            return
        if action == "Count":
            worker.begin(p, attempt(worker.core, id_text(i)), id_text(i))
        elif action == "AddDeadAgain":
            context, error, _ = worker.core.owed.pop(id_text(i))
            assert error is not None, "a dead-lettering is owed"
            program = lifecycle.dead_letter(worker.core, id_text(i), context, error)
            worker.begin(p, program, id_text(i))
            return
        elif action == "RetryDead":
            worker.begin(p, requeue.retry_dead(worker.core, id_text(i)), id_text(i))
            self._effect(worker, p, "find_dead_task", "")
            action = "Count"  # its next effect is an `add_task`, too
        self._effect(worker, p, _EFFECTS[action], action)

    def _effect(self, worker: QueueWorker, p: Any, expected: str, action: str) -> None:
        running = worker.fibers[p]
        effect = running.step
        if _name(running) != expected:
            raise Mismatch(f"the model takes {action}, the engine of {p} would take {effect}")
        result: object = None
        error: BaseException | None = None
        if isinstance(effect, Run):
            result = ValueError("a run that fails") if action == "RunFails" else None
        elif action == "AddDeadTimesOut":
            error = DeadTasksLockTimeout("the lock stayed taken")
        else:
            result = worker.perform(effect)
        if action == "AddDeadFails":  # after the record was written (D19)
            cause = OSError(errno.EIO, "Input/output error")
            error = StorageError("FsyncData", cause, "dead_tasks-0", False)
        if not running.resume(result, error):
            if isinstance(running.result, Exception):
                raise Mismatch(f"{action} of {p} raises {running.result!r}")
            del worker.fibers[p]

    # --- comparing ------------------------------------------------------------------------------

    def compare(self, state: int) -> None:
        compare_views(self._engine_view(state), self._model_view(state))
        would: list[tuple[str, str]] = []
        for p, pc in self._value(state, "pc").items():
            if pc == "run":
                poisoned = str(self._value(state, "cur")[p][0]) in self._model.poison
                would.append((str(p), "RunKills" if poisoned else "RunOk"))
            elif pc != "idle":
                would.append((str(p), _NEXT[pc]))
            elif p[0] in self._workers:
                would += self._takes(str(p), self._workers[p[0]])
        self._model.check_steps(state, would)

    def _takes(self, p: str, worker: QueueWorker) -> list[tuple[str, str]]:
        """What an idle fiber would do with the tasks that wait."""
        if worker.loading is not None:
            return [(p, "TakeExhausted")]
        return [(p, "Count")] if worker.waiting() else []

    def _model_view(self, state: int) -> View:
        task, at, count = (self._value(state, name) for name in ("task", "at", "count"))
        found: dict[str, object] = {
            "dead": frozenset(
                id_text(i) for i, entry in self._value(state, "dead").items() if entry["now"]
            ),
            "up": self._value(state, "up"),
        }
        for i, entry in task.items():
            if entry["now"]:
                runs = count[i]["runs"], count[i]["deaths"] + count[i]["open"]
                owner = at[i] if at[i] in self._value(state, "ready") else None
                found[f"task {id_text(i)}"] = str(owner), runs
        for w in self._value(state, "up"):
            found[f"memory of {w}"] = frozenset(map(id_text, self._value(state, "ready")[w]))
        for p, pc in self._value(state, "pc").items():
            if pc != "idle":
                found[f"fiber {p}"] = pc, id_text(self._value(state, "cur")[p])
        return found

    def _engine_view(self, state: int) -> View:
        store = self._store
        found: dict[str, object] = {
            "dead": frozenset(store.dead),
            "up": frozenset(self._workers),
        }
        for key, task in store.tasks.items():
            runs = task["attempts"], task["crashes"] + task["running"]
            found[f"task {key}"] = str(store.owners[key]), runs
        for w, worker in self._workers.items():
            found[f"memory of {w}"] = worker.waiting()
            for p, running in worker.fibers.items():
                found[f"fiber {p}"] = _PCS.get(_name(running), _name(running)), running.task_id
        return found


def _name(running: QueueProgram) -> str:
    return running.step.method if isinstance(running.step, Call) else "run"


class QueueBinding(EngineBinding):
    """The engine compared with Queue, for `./dev walk`."""

    rebuilds = frozenset(("HostCrash",))

    def __init__(self, graph: Graph, config: str) -> None:
        super().__init__(graph, config)
        self.poison = constant(config, "Poison").strip("{} ").split(", ")
        self.limits = Limits(crashes_max=int(constant(config, "DeathsMax")))
        retries, at_once = int(constant(config, "MaxAttempts")) - 1, {Exception: 0.0}
        self.registry, self.targets = declared(config, max_retries=retries, retry_in=at_once)

    def can_be_built(self, state: int) -> bool:
        """No worker runs."""
        return not self.value(state, "up")

    def world(self, state: int) -> QueueWorld:
        return QueueWorld(self, state)
