"""One run: workers and their threads on one machine, one step at a time, by choice.

Rules of this file
  * A choice picks who takes the next step: 0 goes on with the thread that took the last one (or the
    next that can go), 1, 2, … one of the others, and the numbers behind those kill the process of
    the thread that is about to go: at once, or after 1, half, or all but one byte of the write that
    it is about to make. A run is a function of its choices, so a list of integers replays it.
  * A thread that has slept waits until somebody gave something back (an unlock, or the end of an
    operation): before that it would only sleep again, or time out. Where one attempt is all that
    there is, it may go on at once and does time out. The same holds for a thread that waits for
    another thread of its process.
  * An operation starts, for the oracle, with its first step and ends with its last.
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
"""What a host crash has left, and what was known at that moment."""

_Failure = LychgateError | CancelledError
_OPEN = [(0, WorkloadStep("open"))]


class SimulatedRun:
    """One phase of a plan: its workload, or after a host crash what its setting says."""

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
        """Calls that raised."""
        self._objects: dict[str, int] = {}
        self._seen_log = 0
        for number, threads in enumerate(self.workload.workers):
            self._spawn(threads, 1000 * (self.depth - 1) + 100 * number + 11)
        self.workers[0].fs.inject(self.fault)

    def _spawn(self, threads: Sequence[ThreadSteps], serial: int) -> None:
        """A new process. Its steps are numbered from `serial` on, with ten for each thread."""
        worker = SimulatedProcess(len(self.workers), SimFs(self.machine), self.trace)
        self.workers.append(worker)
        for place, steps in enumerate(threads):
            numbered = list(enumerate(steps, serial + 10 * place))
            self._add_thread(worker, numbered if place else _OPEN + numbered)

    def _add_thread(self, worker: SimulatedProcess, steps: list[tuple[int, WorkloadStep]]) -> None:
        self.threads.append(SimulatedThread(len(self.threads), worker, steps))

    # --- choices --------------------------------------------------------------------------------

    def enabled(self) -> list[SimulatedThread]:
        """Who can go, the thread that went last first."""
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
        """Whether a thread that waits may time out before anybody gives anything back."""
        if self.target.lock_attempts > 1:
            return False
        if call := thread.blocked_by:
            _, timeout = call.arguments
            return bool(timeout != -1)
        return thread.parked and thread.naps == 1

    def kinds_of_kill(self, thread: SimulatedThread) -> list[int]:
        """How many bytes of its next write a thread may leave when it is killed."""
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
                thread.calls = None  # a step with nothing to do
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
        """Something that is no call of the backend."""
        happen(self.machine, kind)
        self.oracle.happened(kind)
        self.trace.append((thread.worker.number, EVENTS[kind], None))
        thread.worker.history = hash((thread.worker.history, kind))
        thread.calls = None

    def _fork(self, thread: SimulatedThread) -> None:
        """A child with a copy of the parent's memory, and its descriptors if nobody closes them; it
        has work of its own."""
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
        """The ids that this worker must show; None for all. With others about, or a fault that may
        have made a file unreadable (W14), only what it added itself is surely its own."""
        alone = len(self.workers) == 1 and not worker.fs.faulty
        return None if alone else frozenset(worker.owned)

    # --- death ----------------------------------------------------------------------------------

    def _kill(self, thread: SimulatedThread, keep: int) -> None:
        """SIGKILL for the thread's process, in the middle of its next write when `keep` says so."""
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
                    self.oracle.finish(other.change, MAYBE)  # it may have happened or not
                other.kill()
        self._wake()
        if self.revival:
            self._spawn([self.revival], 900)

    def abandon(self) -> None:
        """Give the whole run up, and end its threads."""
        for thread in self.threads:
            thread.kill()

    @property
    def cache_was_lost(self) -> bool:
        """Whether a failed sync took back what the kernel had: then the end of a process is to a
        batched WAL what the end of the host is, and no program can help it."""
        fault = self.fault
        lost = fault is not None and fault.loss is Loss.REVERTED
        return lost and any(worker.fs.struck == "fsync" for worker in self.workers)

    def check_end(self) -> None:
        """After a run that went to its end: an idle worker holds no lock, and a fault that is gone
        makes no later call fail (F2). Raises Violated."""
        if self.enabled():
            return
        if any(thread.blocked_by for thread in self.threads):
            raise Violated("deadlock: a thread waits for a lock that nobody will free")
        fault = self.fault
        if fault is not None and fault.lasting is Lasting.ONCE and len(self.threads) == 1:
            if self.failures > 1:
                raise Violated(f"fault-lingers: {self.failures} calls failed after one fault")
        for worker in self.workers:
            if worker.alive and worker.is_open and self.holds_store_lock(worker):
                raise Violated(f"lock-left-taken: by worker {worker.number}")

    def holds_store_lock(self, worker: SimulatedProcess) -> bool:
        """Whether a worker holds the lock of the dead-task store: never between two operations."""
        node = self.machine.look_up(f"/{LOCK}") if self.machine.has_dir(PATH) else None
        return node is not None and worker.fs.has(self.machine.locks.get(node.number))

    # --- keys -----------------------------------------------------------------------------------

    def disk_key(self) -> tuple[tuple[str, int], ...]:
        """Equal only for equal histories of every inode and directory, in any interleaving; with
        `ordered`, only for equal histories of the whole disk."""
        disk = self.machine.disk
        objects = self._objects
        for op in disk.log[self._seen_log :]:
            for label, what in history_of(op, disk):
                where = "" if self.ordered else label
                objects[where] = hash((objects.get(where, 0), label, what))
        self._seen_log = len(disk.log)
        return tuple(sorted(objects.items()))

    def key(self) -> tuple[object, ...]:
        """Equal only for states from which everything that follows is equal."""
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
"""What a forked child does."""
