"""The dead-task store compared with its model: modules Lock and DeadTasks.

Model and engine are held together at every step:
  * the op that each fiber would take next is the action that `pc` names;
  * flags, lock descriptors, locks, names, the inode behind every name and descriptor and every byte
    of content agree; inode numbers may differ, but one to one;
  * what an op is about to write is what the model's `buf` says, and where it cuts is its `end`;
  * a list reads as much at once as it does in the model;
  * a call that returns gives what the model says: an error, a count, the records seen.

A cell of the model is CELL bytes: a record is a line of two cells, written and lost cell by cell.
What a host crash leaves is taken from the model's state; that the simulated disk leaves the same
crash states is the simulator's business.
"""

from __future__ import annotations

import errno
import itertools
from collections.abc import Mapping
from typing import Any

from dev.walk.compare import EngineBinding, Mismatch, changed
from dev.walk.dead_tasks_cells import CELL, FILES, Cells, store_cells
from dev.walk.dead_tasks_worker import DeadTasksWorker, check_outcome, program_of
from lychgate.delivery.programs.lock import UNFINISHED_MARK, clean_mark
from lychgate.delivery.programs.op import Op
from lychgate.delivery.programs.steps import (
    AppendRecord,
    CloseData,
    CloseLock,
    CloseStaging,
    CreateStaging,
    OpenData,
    ReadLive,
    TruncateTail,
    WriteStaging,
)
from lychgate_conformance.crash.paths import failure
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine
from lychgate_tools.simulator.starts import PATH, files_on, machine_with
from lychgate_tools.simulator.stepped import SteppedCall, perform
from lychgate_tools.tlc.values import Fn

FAULTS = ("FailLock", "Fail", "FailClearMark", "FailClose", "FailFsync")
_WRITES = (AppendRecord, WriteStaging)
_OPENS = {OpenData: "data", CreateStaging: "staging"}
_CLOSES: dict[type, str] = {CloseData: "data", CloseStaging: "staging", CloseLock: "lock"}


class StoreWorld:
    """The engine in one state of a graph of Lock or DeadTasks."""

    def __init__(self, model: DeadTasksBinding, state: int) -> None:
        self._value, self._model = model.value, model
        fs = self._value(state, "fs")
        self._workers: dict[str, DeadTasksWorker] = {}
        self._cells = Cells(sorted(self._value(state, "known")))
        self._boot = 1
        self._machine = self._mount(fs, old_boot=False)

    def close(self) -> None:
        while self._workers:
            self._workers.popitem()[1].kill()

    # --- following an edge ----------------------------------------------------------------------

    def step(self, source: int, action: str, target: int) -> None:
        if action in ("HostCrash", "Remount"):
            self.close()
            self._boot += action == "HostCrash"
            self._machine = self._mount(self._value(target, "fs"), old_boot=action == "HostCrash")
            return
        if action == "DeleteLock":
            return self._machine.unlink(f"{PATH}/{FILES['lock']}")
        if action in ("Kill", "Restart", "Fork", "DropInherited", "KillInWrite"):
            return self._process_step(source, action, target)
        w, f = self._model.who(source, action, target).split(".")
        job = self._value(source, "job")[w][f]
        if action == "Call":
            return self._call(w, f, self._value(target, "job")[w][f])
        call = self._worker(w).calls.get(f)
        if call is None:
            raise Mismatch(f"{action} of {w}.{f}: the engine has no call under way there")
        if action not in (call.step.action, "ShortWrite", *FAULTS):
            raise Mismatch(f"the model takes {action}, the engine would take {call.step.action}")
        if action == "ReadLive" and job["op"] == "list":
            self._read_less(call, job, self._value(target, "job")[w][f])
        self._take(self._worker(w), f, action, job)

    def _worker(self, w: str) -> DeadTasksWorker:
        worker = self._workers.get(w)
        if worker is None:
            raise Mismatch(f"worker {w} takes a step and is down in the engine")
        return worker

    def _process_step(self, source: int, action: str, target: int) -> None:
        pc, pc2 = self._value(source, "pc"), self._value(target, "pc")
        w = next(w for w in pc if pc[w] != pc2[w])
        if action == "Restart":
            self._workers[w] = DeadTasksWorker(SimFs(self._machine))
        elif action == "DropInherited":
            worker = self._worker(w)
            worker.fs.close_all()
            worker.inherited = None
        elif action == "Fork":
            inherited, lock = self._value(target, "inherited")[w], self._value(source, "lock")
            self._workers[w] = self._worker(next(it for it in lock if lock[it] == inherited)).fork()
        else:
            worker = self._worker(w)
            if action == "KillInWrite":  # one fiber at a time is inside
                (write,) = [it.step for it in worker.calls.values() if isinstance(it.step, _WRITES)]
                worker.fs.append(write.fd, write.data[:CELL])
            self._workers.pop(w).kill()

    # --- programs -------------------------------------------------------------------------------

    def _call(self, w: str, f: str, job: Mapping[str, Any]) -> None:
        worker = self._worker(w)
        program = program_of(worker.store, job["op"], job["rec"])
        worker.calls[f] = SteppedCall(program, job["op"], job["rec"])

    def _take(self, worker: DeadTasksWorker, f: str, action: str, job: Mapping[str, Any]) -> None:
        call = worker.calls[f]
        op, kind = call.step, type(call.step)
        if action in FAULTS:
            if kind in _CLOSES:  # a failed close has closed
                op.perform(worker.fs)
            job = {**job, "err": job["err"] or op.action not in ("ClearMark", "Unlock")}
            call.resume(None, failure(errno.EIO))
        else:
            self._check_arguments(op, job)
            if action == "ShortWrite":
                assert isinstance(op, _WRITES)
                op = type(op)(op.fd, op.data[:CELL])
            result, error = perform(op, worker.fs)
            if kind in _OPENS and isinstance(result, int):
                worker.opened[f, _OPENS[kind]] = result
            call.resume(result, error)
        worker.opened.pop((f, _CLOSES.get(kind, "")), None)
        if call.is_over:
            check_outcome(worker.calls.pop(f), job, self._cells)

    def _read_less(
        self, call: SteppedCall, job: Mapping[str, Any], after: Mapping[str, Any]
    ) -> None:
        """A read may give fewer bytes than it was asked for, and the rest only later."""
        op = call.step
        assert isinstance(op, ReadLive)
        if (op.offset, op.size) != (len(job["buf"]) * CELL, (job["end"] - len(job["buf"])) * CELL):
            raise Mismatch(f"{op} after {len(job['buf'])} of {job['end']} cells in the model")
        call.step = ReadLive(op.fd, op.offset, (len(after["buf"]) - len(job["buf"])) * CELL)

    def _check_arguments(self, op: Op[Any], job: Mapping[str, Any]) -> None:
        if isinstance(op, _WRITES):
            cells = self._cells.to_cells(op.data)
            if cells != job["buf"]:
                raise Mismatch(f"{op.action} of {cells}, in the model of {job['buf']}")
        elif isinstance(op, TruncateTail) and op.size != job["end"] * CELL:
            raise Mismatch(f"TruncateTail to {op.size}, in the model to {job['end'] * CELL}")

    # --- comparing ------------------------------------------------------------------------------

    def compare(self, state: int) -> None:
        pc, fs = self._value(state, "pc"), self._value(state, "fs")
        flag, lock = self._value(state, "flag"), self._value(state, "lock")
        inodes = self._compare_files(fs)
        for w in pc:
            worker = self._workers.get(w)
            engine = _pcs(worker, pc[w])
            if engine != dict(pc[w]):
                raise Mismatch(f"worker {w}: next steps are {engine}, in the model {dict(pc[w])}")
            if worker is None:
                continue
            self._model.check_steps(
                state, [(f"{w}.{f}", call.step.action) for f, call in worker.calls.items()]
            )
            if worker.flag != (flag[w] != ""):
                raise Mismatch(f"worker {w}: flag taken is {worker.flag}, in the model {flag[w]!r}")
            for f, role in itertools.product(pc[w], ("data", "staging")):
                name = f"{w}{f}{role[0]}"
                inodes[name] = fs["fd"][name], worker.inode(worker.opened.get((f, role)))
            inodes[w] = fs["fd"][lock[w]] if lock[w] else 0, worker.inode(worker.lock_fd)
            self._compare_descriptors(w, worker, fs, lock[w])
        pairs = {(0, 0), *inodes.values()}
        if any(len(set(side)) < len(pairs) for side in zip(*pairs, strict=True)):
            raise Mismatch(f"inodes in the model and in the engine are not one to one: {inodes}")

    def _compare_files(self, fs: Fn) -> dict[object, tuple[int, int]]:
        """Returns the inode of each name, in the model and in the engine."""
        seen = store_cells(files_on(self._machine), self._cells.to_cells, self._machine.boot)
        if seen != _contents(fs):
            raise Mismatch(f"the files hold {seen}, in the model {_contents(fs)}")
        entries = self._machine.directory(PATH).entries
        return {name: (fs["dir"][name], entries.get(file, 0)) for name, file in FILES.items()}

    def _compare_descriptors(self, w: str, worker: DeadTasksWorker, fs: Fn, lock: str) -> None:
        held = worker.lock_fd
        locked = held is not None and worker.fs._fds[held] in self._machine.locks.values()
        if locked != (lock != "" and lock in fs["lk"]):
            raise Mismatch(f"worker {w}: holds the lock is {locked}, in the model {not locked}")
        count = len(worker.opened) + (held is not None) + (worker.inherited is not None)
        if worker.fs.open_descriptors() != count:
            raise Mismatch(f"worker {w}: {worker.fs.open_descriptors()} descriptors, {count} known")

    # --- disks ----------------------------------------------------------------------------------

    def _mount(self, fs: Fn, old_boot: bool) -> Machine:
        boot = f"boot-{self._boot}"
        dirty = clean_mark(f"boot-{self._boot - 1}") if old_boot else UNFINISHED_MARK
        marks = {("clean",): clean_mark(boot), ("dirty",): dirty}
        files = {
            FILES[name]: marks.get(cells) or self._cells.to_bytes(cells)
            for name, cells in _contents(fs).items()
            if cells is not None
        }
        return machine_with(files, boot, CELL)


def _contents(fs: Fn) -> dict[str, Any]:
    """The model's files, like those of `store_cells`."""
    found = {it: fs["ino"][fs["dir"][it] - 1]["mem"] if fs["dir"][it] else None for it in FILES}
    return found if found["lock"] in (None, ("clean",)) else {**found, "lock": ("dirty",)}


def _pcs(worker: DeadTasksWorker | None, fibers: Fn) -> dict[str, str]:
    if worker is None:
        return {f: "down" for f in fibers}
    rest = "idle" if worker.inherited is None else "forked"
    return {f: worker.calls[f].step.action if f in worker.calls else rest for f in fibers}


class DeadTasksBinding(EngineBinding):
    """The engine compared with Lock and DeadTasks, for `./dev walk`."""

    rebuilds = frozenset(("HostCrash", "Remount"))

    def who(self, source: int, action: str, target: int) -> str:
        """The one fiber whose `pc` or `job` changes, or a whole worker."""
        found = set[str]()
        for variable in ("pc", "job"):
            before, after = self.value(source, variable), self.value(target, variable)
            for w in changed(before, after):
                found.update(f"{w}.{f}" for f in changed(before[w], after[w]))
        return " ".join(sorted(found))

    def can_be_built(self, state: int) -> bool:
        """Every process is gone."""
        pc = self.value(state, "pc")
        return all(at == "down" for fibers in pc.values() for at in fibers.values())

    def world(self, state: int) -> StoreWorld:
        return StoreWorld(self, state)
