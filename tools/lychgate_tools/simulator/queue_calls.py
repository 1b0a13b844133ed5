"""Steps of a queue over the backend: the engine's own programs, one facade call at a time.

    put:j     enqueue a job under this id                        (U1)
    run       take the next task that is due, and run it well    (U2, U7)
    fail      the same, but the run fails for good               (U3)
    flaky     the same, but the run fails and is tried again     (U2)
    back:j    requeue a dead task under the id `j-again`     (U4, U8)
    load      what a queue does when it starts                   (U6, U7)

Rules of this file
  * A program of `lychgate.queue.lifecycle` yields its calls; each becomes a `FacadeCall` of the
    run, so that the oracle follows it and a crash can be put between any two of its steps. The ids
    that a backend would make up are given here, so that they are the same in every interleaving.
  * What is stored is a job; the oracle tells jobs apart by a digest of what they say.
  * Before a job runs, the run must be counted in the store (U7): that is looked at here, for no
    crash state shows it.
"""

from __future__ import annotations

import threading
from asyncio import CancelledError
from typing import Any

from lychgate.backend import Abilities
from lychgate.backend import Call as Effect
from lychgate.delivery.programs.driver import Execution
from lychgate.errors import LychgateError
from lychgate.queue import lifecycle, requeue, run_loop
from lychgate.queue.clock import SystemClock, Wakeups
from lychgate.queue.driver import Program, Run
from lychgate.queue.job import Item, Job
from lychgate.queue.policy import DRAW_MAX, Limits
from lychgate.queue.scheduler import Core
from lychgate.queue.task import Registry
from lychgate_tools.simulator.calls import Calls, FacadeCall, Violated
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.target import serial_of
from lychgate_tools.simulator.workload import WorkloadStep

_ABILITIES = Abilities(
    tick=False, sync=True, stats=False, close=False, claims=False, claim_interval=1.0
)

registry = Registry()


@registry.task(name="simulated.job", max_retries=1, retry_in={ValueError: 5.0, KeyError: None})
def job() -> None:
    """The simulator decides how a run ends; nobody calls this."""


class SimClock(SystemClock):
    """The queue's clock: the machine's, with a monotonic clock that began at another moment."""

    def __init__(self, fs: SimFs) -> None:
        self._fs = fs
        self._drawn = 0

    def now(self) -> float:
        return self._fs.now()

    def elapsed(self) -> float:
        return self._fs.elapsed()

    def draw(self) -> int:
        self._drawn = (self._drawn + 7) % (DRAW_MAX + 1)
        return self._drawn

    def pid(self) -> int:
        return self._fs.pid()


def new_queue(
    clock: SystemClock,
    tasks: Registry = registry,
    limits: Limits = Limits(),
    abilities: Abilities = _ABILITIES,
) -> Core:
    """The empty memory of a queue in one process. Nobody waits in it: a step is one program."""
    nobody = Wakeups(lambda: None, lambda: None, lambda: None)
    core = Core(abilities, tasks, limits, clock, threading.RLock(), nobody)
    core.taking = True
    return core


def queue_calls(core: Core, step: WorkloadStep) -> Calls:
    """The facade calls of a queue's step; what a call raises goes into the program."""
    item = core.take() if step.kind in ("run", "fail", "flaky") else None
    program = _program(core, step, item)
    if program is None:
        return
    ends: dict[str, BaseException] = {"fail": KeyError("j"), "flaky": ValueError("j")}
    stored: object = None
    value: object = None
    error: BaseException | None = None
    execution = Execution(program)
    while True:
        try:
            if not execution.resume(value, error):
                return
        except (LychgateError, CancelledError):
            return  # the caller of the queue gets an error
        except Exception as raised:
            raise Violated(f"unexpected-error: {raised!r} out of {step}") from raised
        effect, value, error = execution.step, None, None
        if isinstance(effect, Run):
            _check_count(effect.item, stored)
            value = ends.get(step.kind)
            continue
        try:
            value = yield _call(effect, step)
        except GeneratorExit:  # perhaps at exit, when the names below are gone
            raise
        except (LychgateError, CancelledError) as raised:
            error = raised
        if effect.method == "add_task":
            stored = effect.args[0] if error is None else None


def _program(core: Core, step: WorkloadStep, item: Item | None) -> Program[Any] | None:
    fresh = step.key if step.kind == "put" else f"{step.key}-again"
    if core.knows(fresh):
        return None  # no backend gives an id twice, so nobody is asked to
    if step.kind == "put":
        spec = registry.declared(job)
        with core.lock:
            core.admit()
        return lifecycle.enqueue(core, spec, Job(spec.name, (), {}, core.clock.now()), None)
    if step.kind == "back":
        return requeue.retry_dead(core, step.key)
    if step.kind == "load":
        return run_loop.load(core)
    return None if item is None else lifecycle.attempt(core, item)


def _call(effect: Effect[Any], step: WorkloadStep) -> FacadeCall:
    """The call of the run that makes a queue's call."""
    method, args = effect.method, effect.args
    if method == "add_task":
        fresh = step.key if step.kind == "put" else f"{step.key}-again"
        key = fresh if args[2] is None else str(args[2])
        return FacadeCall("task", key, serial_of(args[0]), args=args[:2])
    if method == "add_dead_task":
        context, _, task_class, attempts = args[1:]
        return FacadeCall(
            "add", str(args[0]), serial_of([context, task_class, attempts]), args=args[1:]
        )
    if method == "remove_task":
        return FacadeCall("done", str(args[0]), handoff=step.kind in ("fail", "load"))
    if method == "remove_dead_tasks":
        assert isinstance(args[0], list) and len(args[0]) == 1, "one dead task at a time"
        return FacadeCall("remove", args[0][0], handoff=True)
    kinds = {"find_dead_task": "find", "pending_tasks": "pending", "sync": "sync"}
    return FacadeCall(kinds[method], str(args[0]) if args else "")


def _check_count(item: Item, stored: object) -> None:
    said = stored if isinstance(stored, dict) else {}
    if said.get("running") is not True or said.get("attempts") != item.job.attempts:
        raise Violated(f"run-not-counted: {item.task_id} runs, and the store does not say so")
