"""Performs one run: workers and their threads on one machine, one step at a time.

Each step is picked by a *choice*, so a list of integers replays a run. Choice 0 continues the
thread that ran last, or the next one that can run. Choices 1, 2, … pick one of the other threads.
The numbers after those kill the process that is about to run, either at once or in its next write,
after one byte, half of the bytes, or all but one byte.

A thread that has slept is not scheduled until a lock is released or a call ends, because it would
only sleep again. The same holds for a thread that waits for another thread of its process. If the
lock allows only one attempt, such a thread may also continue at once, and then times out.

For the oracle, a call begins with its first step and ends with its last.
"""

from __future__ import annotations

from asyncio import CancelledError
from collections.abc import Sequence

from lychgate.errors import LychgateError, StorageError
from lychgate_conformance.crash.micro_ops import history_of
from lychgate_conformance.crash.models import Order, find_model
from lychgate_conformance.crash.state import CrashState
from lychgate_tools.simulator.calls import Violated, calls_of
from lychgate_tools.simulator.faults import Lasting, Loss, SimulatedFault
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.judge import judge, owned_twice
from lychgate_tools.simulator.machine import Machine
from lychgate_tools.simulator.oracle import MAYBE, NO, StoreOracle
from lychgate_tools.simulator.plan import RunPlan
from lychgate_tools.simulator.process import SimulatedProcess, SimulatedThread, Trace, started
from lychgate_tools.simulator.starts import LOCK, PATH, find_start, happen
from lychgate_tools.simulator.target import SimulatedEngine
from lychgate_tools.simulator.workload import (
    EVENTS,
    ThreadSteps,
    WorkloadStep,
    parse_workload,
    steps_of,
)

Reboot = tuple[CrashState, StoreOracle]
"""A reboot has the crash state that a power cut left, and the oracle of that moment."""

_Failure = LychgateError | CancelledError
_OPEN = [(0, WorkloadStep("open"))]


class SimulatedRun:
    """Runs one phase of a plan: its workload, or the setting's `second` steps after a reboot."""

    def __init__(
        self, target: SimulatedEngine, plan: RunPlan, reboot: Reboot | None = None
    ) -> None:
        start, model = find_start(plan.workload.start), find_model(plan.model)
        self.target = target
        self.workload = parse_workload(f"new;0;{plan.setting.second}") if reboot else plan.workload
        self.depth = len(plan.phases) + 1
        self.start = reboot[0] if reboot else start.state
        self.machine = Machine(self.start, boot=f"boot-{self.depth}", unit=model.unit)
        if reboot:
            self.oracle = reboot[1].clone()
            self.oracle.rebooted()
        else:
            self.oracle = StoreOracle(start.dead, start.tasks, self.workload.frequency)
        self.fault = None if reboot else plan.fault
        self.kills_left = 0 if reboot else plan.setting.kills
        self.revival = steps_of(plan.setting.revive)
        self.ordered = model.order is not Order.FREE
        self.workers: list[SimulatedProcess] = []
        self.threads: list[SimulatedThread] = []
        self.current: SimulatedThread | None = None
        self.trace: Trace = []
        self.failures = 0
        """This is the number of calls that raised an error."""
        self._objects: dict[str, int] = {}
        self._seen_log = 0
        for number, threads in enumerate(self.workload.workers):
            self._spawn(threads, 1000 * (self.depth - 1) + 100 * number + 11)
        self.workers[0].fs.inject(self.fault)

    def _spawn(self, threads: Sequence[ThreadSteps], serial: int) -> None:
        """Start a process. Its steps are numbered from `serial` on, with ten for each thread."""
        worker = SimulatedProcess(len(self.workers), SimFs(self.machine), self.trace)
        self.workers.append(worker)
        for place, steps in enumerate(threads):
            numbered = list(enumerate(steps, serial + 10 * place))
            self._add_thread(worker, numbered if place else _OPEN + numbered)

    def _add_thread(self, worker: SimulatedProcess, steps: list[tuple[int, WorkloadStep]]) -> None:
        self.threads.append(SimulatedThread(len(self.threads), worker, steps))

    # --- choices --------------------------------------------------------------------------------

    def enabled(self) -> list[SimulatedThread]:
        """Return the threads that can run, beginning with the one that ran last."""
        able = [
            f
            for f in self.threads
            if not f.done and (f.worker.is_open or f.calls is not None or f.steps[:1] == _OPEN)
        ]
        runnable = [thread for thread in able if not thread.blocked_by]
        if all(thread.parked for thread in runnable):
            for thread in runnable:
                thread.parked = False
        awake = [thread for thread in runnable if not thread.parked]
        last = 0 if self.current is None else self.current.number
        start = sum(thread.number < last for thread in awake)
        return awake[start:] + awake[:start] + [f for f in able if self._gives_up(f)]

    def _gives_up(self, thread: SimulatedThread) -> bool:
        """Return True if a waiting thread may time out before any lock is released."""
        if self.target.lock_attempts > 1:
            return False
        if call := thread.blocked_by:
            _, timeout = call.arguments
            return bool(timeout != -1)
        return thread.parked and thread.naps == 1

    def kinds_of_kill(self, thread: SimulatedThread) -> list[int]:
        """Return the numbers of bytes of its next write that a killed thread may leave."""
        if not self.kills_left:
            return []
        if thread.step is not None and thread.step.data is not None:
            size = len(thread.step.data)
            return sorted({0, 1, size // 2, size - 1})
        return [0]

    def take(self, choice: int) -> None:
        """Take one step. Raises Violated."""
        able = self.enabled()
        if choice < len(able):
            self._advance(able[choice])
            return
        thread = able[0]
        keep = self.kinds_of_kill(thread)[choice - len(able)]
        self._kill(thread, keep)

    # --- one step -------------------------------------------------------------------------------

    def _advance(self, thread: SimulatedThread) -> None:
        self.current = thread
        thread.turns += 1
        told = len(self.trace)
        if thread.stepped is None:
            self._begin(thread)
            if thread.stepped is not None and thread.stepped.next_call and not thread.blocked_by:
                thread.go_on()
        else:
            thread.go_on()
        for _, action, _ in self.trace[told:]:
            if action == "Sleep":
                thread.parked = True
                thread.naps += 1
            elif action == "Unlock":
                self._wake()
        if thread.stepped is not None and thread.stepped.next_call is None:
            self._end(thread, thread.stepped.result, thread.stepped.error)

    def _end(self, thread: SimulatedThread, result: object, error: BaseException | None) -> None:
        if error is not None and not isinstance(error, _Failure):
            raise Violated(f"unexpected-error: {error!r} out of {thread.call}") from error
        if self.fault is None and isinstance(error, StorageError):
            raise Violated(f"error-without-cause: {error} out of {thread.call}") from error
        self._finish(thread, result, error)

    def _wake(self) -> None:
        for thread in self.threads:
            thread.parked, thread.naps = False, 0

    def _begin(self, thread: SimulatedThread) -> None:
        """Start the next call of a thread."""
        if thread.calls is None:
            serial, step = thread.steps.pop(0)
            thread.calls = calls_of(step, serial)
            try:
                thread.call = next(thread.calls)
            except StopIteration:
                thread.calls = None  # This step makes no call.
                return
        call = thread.call
        assert call is not None
        if call.kind == "fork":
            self._fork(thread)
            return
        if call.kind in EVENTS:
            self._happen(thread, call.kind)
            return
        worker = thread.worker
        thread.change, function = started(self.oracle, worker, call, self._owned(worker))
        thread.begin(function)

    def _happen(self, thread: SimulatedThread, kind: str) -> None:
        """Apply an event that is not a call of the backend, such as a jump of the clock."""
        happen(self.machine, kind)
        self.oracle.happened(kind)
        self.trace.append((thread.worker.number, EVENTS[kind], None))
        thread.worker.history = hash((thread.worker.history, kind))
        thread.calls = None

    def _fork(self, thread: SimulatedThread) -> None:
        """Start a child that runs `CHILD` on a copy of its parent's backend."""
        parent = thread.worker
        fs = parent.fs.fork(self.target.closes_at_fork)
        child = SimulatedProcess(len(self.workers), fs, self.trace)
        child.inherit(parent)
        self.workers.append(child)
        self._add_thread(child, list(enumerate(CHILD, 100 * child.number + 50)))
        self.trace.append((parent.number, f"fork: worker {child.number}", None))
        parent.history = hash((parent.history, "fork"))
        thread.calls = None

    # --- the end of a call ----------------------------------------------------------------------

    def _finish(self, thread: SimulatedThread, result: object, error: _Failure | None) -> None:
        call, change, calls = thread.call, thread.change, thread.calls
        assert call is not None and change is not None and calls is not None
        thread.stepped = thread.step = None
        self._wake()
        if error is not None:
            self.failures += 1
            definite = isinstance(error, LychgateError) and error.definite
            self.oracle.finish(change, NO if definite else MAYBE)
            self.trace.append((thread.worker.number, f"{call.kind}:{call.key} fails", error))
            if call.kind == "open":
                thread.worker.is_open = thread.worker.alive = False
            elif call.kind == "close":
                thread.worker.owned.clear()
            try:
                thread.call = calls.throw(error)
            except (StopIteration, LychgateError, CancelledError):
                thread.calls = None
            return
        if call.kind == "open":
            thread.worker.is_open = True
        owned = self._owned(thread.worker)
        text = judge(self.oracle, thread.worker, call, change, result, owned, self.cache_was_lost)
        if not (text or self.failures):
            text = owned_twice(self.workers, thread.worker)
        if text:
            raise Violated(text)
        self.trace.append((thread.worker.number, f"{call.kind}:{call.key} returns", result))
        try:
            thread.call = calls.send(result)
        except StopIteration:
            thread.calls = None

    def _owned(self, worker: SimulatedProcess) -> frozenset[str] | None:
        """Return the ids that this worker must show, or None if it must show all.

        Another worker may have adopted a WAL, and an injected error may have made one unreadable
        (W14). In those cases, a worker certainly owns only the tasks that it added itself.
        """
        alone = len(self.workers) == 1 and not worker.fs.faulty
        return None if alone else frozenset(worker.owned)

    # --- death ----------------------------------------------------------------------------------

    def _kill(self, thread: SimulatedThread, keep: int) -> None:
        """Kill the thread's process, after `keep` bytes of its next write."""
        worker = thread.worker
        self.kills_left -= 1
        if keep and thread.step is not None:
            fs = worker.fs
            fs.inject(SimulatedFault(at=fs.calls + 1, keep=keep))
            getattr(fs, thread.step.call.name)(*thread.step.call.arguments)
        what = f"SIGKILL after {keep} bytes" if keep else "SIGKILL"
        self.trace.append((worker.number, what, None))
        worker.alive = False
        worker.fs.kill()
        worker.history = hash((worker.history, "kill", keep))
        for other in self.threads:
            if other.worker is worker:
                if other.change is not None and other.stepped is not None:
                    self.oracle.finish(other.change, MAYBE)  # The change may have happened or not.
                other.kill()
        self._wake()
        if self.revival:
            self._spawn([self.revival], 900)

    def abandon(self) -> None:
        """End all threads of the run, wherever they have stopped."""
        for thread in self.threads:
            thread.kill()

    @property
    def cache_was_lost(self) -> bool:
        """Return True if a failed fsync has dropped data from the page cache.

        A kill then loses as much of the WAL as a power cut would, and no program can prevent that.
        """
        fault = self.fault
        lost = fault is not None and fault.loss is Loss.REVERTED
        return lost and any(worker.fs.struck == "fsync" for worker in self.workers)

    def check_end(self) -> None:
        """If all threads are done, check what they left behind. Raises Violated.

        No idle worker may hold the lock, and one injected error may fail only one call (F2).
        """
        if self.enabled():
            return
        if any(thread.blocked_by for thread in self.threads):
            raise Violated("deadlock: a thread waits for a lock that nobody will free")
        fault = self.fault
        if fault is not None and fault.lasting is Lasting.ONCE and len(self.threads) == 1:
            if self.failures > 1:
                raise Violated(f"error-lingers: one injected error failed {self.failures} calls")
        for worker in self.workers:
            if worker.alive and worker.is_open and self.holds_store_lock(worker):
                raise Violated(f"lock-left-taken: by worker {worker.number}")

    def holds_store_lock(self, worker: SimulatedProcess) -> bool:
        """Return True if the worker holds the lock of the dead-letter store."""
        node = self.machine.look_up(f"/{LOCK}") if self.machine.has_dir(PATH) else None
        return node is not None and worker.fs.has(self.machine.locks.get(node.number))

    # --- keys -----------------------------------------------------------------------------------

    def disk_key(self) -> tuple[tuple[str, int], ...]:
        """Return a key that is equal only if every file and directory has the same history.

        If the file-system model orders writes, the order across files must be the same too.
        """
        disk = self.machine.disk
        objects = self._objects
        for op in disk.log[self._seen_log :]:
            for label, what in history_of(op, disk):
                where = "" if self.ordered else label
                objects[where] = hash((objects.get(where, 0), label, what))
        self._seen_log = len(disk.log)
        return tuple(sorted(objects.items()))

    def key(self) -> tuple[object, ...]:
        """Return a key that is equal only for states with the same possible futures."""
        nodes = self.machine.disk.nodes
        return (
            self.disk_key(),
            tuple(worker.history for worker in self.workers),
            tuple(
                (nodes[inode].label, *(worker.fs.has(held) for worker in self.workers))
                for inode, held in self.machine.locks.items()
            ),
            None if self.current is None else self.current.number,
            (self.machine.clock, self.machine.wrong),
            tuple((thread.turns, thread.parked, thread.naps) for thread in self.threads),
            self.oracle.signature(),
        )


CHILD: ThreadSteps = (WorkloadStep("add", "c"), WorkloadStep("task", "k"), WorkloadStep("pending"))
"""A forked child takes these steps."""
