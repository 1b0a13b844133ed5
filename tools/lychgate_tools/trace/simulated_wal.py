"""Traces of the tasks WAL on the simulated file system: several workers, one call at a time each.

As in `simulated`, one thread drives all programs and a seeded generator chooses who goes next.
Workers start, add, remove, sync, rotate (the limit of a file's size is a few records), close, start
again, and are killed between any two steps, so that others take over what they left. Calls fail,
writes are short. Without host crashes: the spec keeps of a file that a crash left its valid records
alone, so that what can be seen of it is not what the spec has.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Any, TextIO
from unittest import mock

from lychgate.core.ids import TaskIds
from lychgate.core.op import Op, Program
from lychgate.core.stats import Stats
from lychgate.core.steps import (
    AppendWal,
    ClaimOpen,
    CloseWal,
    CopyWal,
    CreateWal,
    FsyncWal,
    FsyncWalDir,
    ListWals,
    ReadWal,
    TruncateWal,
    UnlinkWal,
)
from lychgate.disk import wal as disk_wal
from lychgate.disk.format import wal_add_line
from lychgate.disk.wal import Wal
from lychgate.records import JSON
from lychgate_conformance.crash.state import crash_state_of
from lychgate_conformance.crash.machine import Machine
from lychgate_tools.simulator.faults import SimulatedFault, Loss
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.stepped import SteppedCall

from lychgate_tools.trace.format import TraceWriter
from lychgate_tools.trace.recorder import TraceRecorder
from lychgate_tools.trace.wal_observer import FileLabels, WalObserver

DIRECTORY, PREFIX = "/s", "p-"
ROTATE_BYTES = 160
FIBER = "f1"
_MAY_FAIL = (
    AppendWal, ClaimOpen, CopyWal, CreateWal, FsyncWal, FsyncWalDir, ReadWal, TruncateWal,
    UnlinkWal,
)  # fmt: skip


@dataclass(frozen=True)
class WalPlan:
    """What a recorded run is made of."""

    seed: int
    calls: int = 20
    workers: int = 3
    kills: int = 2
    eager: bool = True
    fails: int = 0  # calls that fail, or writes that are short


@dataclass
class _WalProcess:
    fs: SimFs
    wal: Wal
    live: set[str] = field(default_factory=set)  # its tasks, as its caller knows them
    call: SteppedCall | None = None
    before: Op[Any] | None = None  # its last step
    copied: bool = False  # whether it has copied a piece, and may copy another
    closed: bool = False  # whether the last step of its last call was a CloseWal


def record(out: TextIO, plan: WalPlan) -> int:
    """Run the plan and write its trace; how many steps of the engine it has."""
    with mock.patch.object(disk_wal, "ROTATE_BYTES", ROTATE_BYTES):
        run = _WalRun(out, plan)
        for _ in run.moves():
            pass
        return run.recorder.steps


class _WalRun:
    def __init__(self, out: TextIO, plan: WalPlan) -> None:
        self.plan = plan
        self.chance = Random(plan.seed)
        self.machine = Machine(crash_state_of({f"{DIRECTORY[1:]}/.keep": b""}))
        observer = WalObserver(self._look, PREFIX, FileLabels())
        source = f"simulator, seed {plan.seed}, {plan.calls} calls of {plan.workers} workers"
        writer = TraceWriter(out, "Wal", source, {"Eager": plan.eager}, observer.seen())
        self.recorder = TraceRecorder(writer, observer)
        self.workers: dict[str, _WalProcess | None] = {
            f"w{number}": None for number in range(1, plan.workers + 1)
        }
        self.calls_left, self.kills_left, self.added = plan.calls, plan.kills, 0
        self.fails_left = plan.fails

    def _look(self) -> dict[str, bytes]:
        nodes = self.machine.disk.nodes
        entries = self.machine.directory(DIRECTORY).entries
        return {name: bytes(nodes[inode].data) for name, inode in entries.items()}

    # --- who goes next --------------------------------------------------------------------------

    def moves(self) -> Iterator[None]:
        while True:
            running = [w for w, p in self.workers.items() if p is not None and p.call is not None]
            idle = [w for w, p in self.workers.items() if p is None or p.call is None]
            if self.kills_left and running and self.chance.random() < 0.02:
                self._kill(self.chance.choice(running))
            elif idle and self.calls_left and (not running or self.chance.random() < 0.2):
                self.calls_left -= 1
                self._call(self.chance.choice(idle))
            elif running:
                w = self.chance.choice(running)
                if self.fails_left and self.chance.random() < 0.05:
                    self._let_fail(w)
                self._step(w)
            else:
                return
            yield

    def _kill(self, w: str) -> None:
        """Not between the pieces of one step of the spec: `wal_coarse_steps` could not join
        them."""
        process = self.workers[w]
        assert process is not None and process.call is not None
        if isinstance(process.call.step, (CopyWal, ReadWal)):
            return
        if isinstance(process.call.step, ListWals):
            return  # it is not there yet, to the spec
        self.kills_left -= 1
        process.fs.kill()
        process.call.close()
        self.workers[w] = None
        self.recorder.world("Kill", w)

    def _let_fail(self, w: str) -> None:
        """The next step fails, or writes all but the newline. Not in a close, which goes on to
        its end and leaves what a kill leaves; nor between pieces that `wal_coarse_steps` joins."""
        process = self.workers[w]
        assert process is not None and process.call is not None
        pending, before = process.call.step, process.before
        if not isinstance(pending, _MAY_FAIL) or process.call.name == "close" or process.copied:
            return
        if isinstance(pending, ReadWal) and isinstance(before, ReadWal):
            return
        self.fails_left -= 1
        fault = SimulatedFault(process.fs.calls + 1, errno.EIO, loss=Loss.CLEAN)
        if isinstance(pending, (AppendWal, CopyWal)) and self.chance.random() < 0.5:
            fault = SimulatedFault(process.fs.calls + 1, keep=len(pending.data) - 1)  # no newline
        process.fs.inject(fault)

    def _call(self, w: str) -> None:
        process = self.workers[w]
        op, name = "start", ""
        if process is None:
            fs = SimFs(self.machine)
            frequency = 0.0 if self.plan.eager else 1e9
            wal = Wal(DIRECTORY, PREFIX, frequency, fs, TaskIds(fs), Stats())
            process = self.workers[w] = _WalProcess(fs, wal)
        else:
            op = self.chance.choice(("add", "add", "add", "remove", "sync", "close"))
            if op == "remove" and not process.live:
                op = "add"
            if op == "add":
                self.added += 1
                name = f"t{self.added}"
            elif op == "remove":
                name = self.chance.choice(sorted(process.live))
        process.closed = False
        self.recorder.call(w, FIBER, op, name)
        process.call = SteppedCall(_program(process.wal, op, name), op, name)
        if process.call.is_over:
            self._returned(w, process, process.call)

    def _step(self, w: str) -> None:
        process = self.workers[w]
        assert process is not None and process.call is not None
        call, taken = process.call, process.call.step
        call.take_step(process.fs, self.recorder.observer(w, FIBER))
        process.fs.inject(None)
        process.before = taken
        process.copied = isinstance(taken, CopyWal) or (
            process.copied and isinstance(taken, ReadWal)
        )
        process.closed = isinstance(taken, CloseWal)
        if call.is_over:
            self._returned(w, process, call)

    def _returned(self, w: str, process: _WalProcess, call: SteppedCall) -> None:
        process.call = None
        self.recorder.ended(w, FIBER, call)
        op, failed = call.name, isinstance(call.result, Exception)
        if op == "add" and not failed:
            process.live.add(call.record)
        elif op == "remove":
            process.live.discard(call.record)
        elif op == "close":
            process.fs.kill()
            self.workers[w] = None
            if not process.closed:  # it had no file, and ends without a step
                self.recorder.world("Kill", w)
        elif op == "start" and failed:
            process.fs.kill()
            self.workers[w] = None
            self.recorder.world("Quit", w)


def _program(wal: Wal, op: str, name: str) -> Program[Any]:
    if op == "add":
        return wal.append((name, wal_add_line(JSON, name, None, None)))
    if op == "remove":
        return wal.append((name, None))
    return {"start": wal.start, "sync": wal.sync, "close": wal.close}[op]()
