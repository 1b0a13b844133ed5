"""Traces on the simulated file system.

One thread drives all programs and chooses by a seeded generator who goes next, so that the order of
the events is the order of the steps. `SeededRun` has the moves. A subclass for each module of the
spec says which of them that module allows, and how likely they are.
"""

from __future__ import annotations

import errno
from abc import ABC, abstractmethod
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import product
from random import Random
from typing import Any, ClassVar, TextIO

from dev.trace.dead_tasks_observer import DeadTasksRecorder
from dev.trace.delivery_observer import DeliveryRecorder
from dev.trace.recorder import TraceRecorder, outcome_of, settings
from dev.trace.wal_observer import WalRecorder
from dev.walk.dead_tasks_cells import CELL, FILES, Cells, line_of
from dev.walk.dead_tasks_worker import program_of
from dev.walk.delivery_cells import FOOTER_BYTES, SegmentWriter
from lychgate.delivery import steps as delivery
from lychgate.delivery.programs import steps
from lychgate.delivery.programs.lock import UNFINISHED_MARK, clean_mark
from lychgate.delivery.programs.op import Program
from lychgate_conformance.crash.enumerate import crash_states_after
from lychgate_conformance.crash.models import PORTABLE
from lychgate_tools.simulator.faults import Loss, SimulatedFault
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine
from lychgate_tools.simulator.starts import BOOT, PATH, files_on, happen, machine_with
from lychgate_tools.simulator.stepped import SteppedCall, kill
from lychgate_tools.simulator.target import SimulatedEngine

_TRIES = 6
_ROTATE_BYTES = 160
_Who = tuple[str, str]  # worker and fiber


@dataclass
class SeededRun(ABC):
    """One run, to be recorded once. `calls`, `kills` and `fails` count what is left."""

    seed: int
    calls: int = 20
    workers: int = 3
    kills: int = 2
    fails: int = 0  # calls that fail, or writes that are short
    kind: ClassVar[type[TraceRecorder]]

    def record(self, out: TextIO) -> int:
        """Run it and write its trace; how many steps of the engine it has."""
        self.chance = Random(self.seed)
        self.machine = machine_with({})
        self.recorder = self.kind(lambda: files_on(self.machine), lambda: self.machine.boot)
        self.names = [f"w{number}" for number in range(1, self.workers + 1)]
        self.fs: dict[str, SimFs] = {}
        self.stores: dict[str, Any] = {}
        self.running: dict[_Who, SteppedCall] = {}
        with settings(_TRIES, _ROTATE_BYTES):
            self.moves(out, f"simulator, seed {self.seed}, {self.calls} calls")
        return self.recorder.steps

    @abstractmethod
    def moves(self, out: TextIO, source: str) -> None:
        """Begin the trace, and make moves until none is left."""

    def start(self, w: str) -> None:
        self.fs[w] = SimFs(self.machine)
        self.stores[w] = self.kind.store(PATH, self.fs[w])

    def call(self, who: _Who, op: str, record: str, program: Program[Any] | None = None) -> None:
        self.calls -= 1
        self.recorder.call(*who, op, record)
        program = program or self.kind.program(self.stores[who[0]], op, record)
        call = self.running[who] = SteppedCall(outcome_of(program), op, record)
        if call.is_over:
            self.returned(who, self.running.pop(who))

    def step(self, who: _Who) -> None:
        if not self.running[who].take_step(self.fs[who[0]], partial(self.recorder.step, *who)):
            self.returned(who, self.running.pop(who))

    def returned(self, who: _Who, call: SteppedCall) -> None:
        if isinstance(call.result, BaseException):
            raise call.result
        self.recorder.returned(*who, call.name, call.record, call.result)

    def let_fail(self, w: str, code: int, keep: int = 0, loss: Loss = Loss.CLEAN) -> None:
        """The next step of this worker fails, or is short."""
        self.fails -= 1
        self.fs[w].inject(SimulatedFault(self.fs[w].calls + 1, code, keep, loss=loss))

    def end(self, w: str, event: str = "", **more: Any) -> None:
        kill(self.fs.pop(w), *[self.running.pop(it) for it in list(self.running) if it[0] == w])
        if event:
            self.recorder.event(event, w, **more)


_WHOLE_CELLS = replace(PORTABLE, name="portable-cells", torn_prefixes=False)
_CALLS = ("add", "add", "add", "remove", "remove", "list", "list", "prepare")
_RECORDS = ["r1", "r2", "r3", "r4"]


@dataclass
class DeadTasksRun(SeededRun):
    """Two fibers in each worker. A record has two cells, and the disk loses whole cells."""

    calls: int = 12
    workers: int = 2
    faults: tuple[str, ...] = ()  # each of: fail, kill, crash, remount, meddle
    kind = DeadTasksRecorder

    def moves(self, out: TextIO, source: str) -> None:
        chance, faults = self.chance, list(self.faults)
        self.machine = machine_with(self._files(), unit=CELL)
        assert isinstance(self.recorder, DeadTasksRecorder)
        self.recorder.cells = cache(Cells(_RECORDS).to_cells)
        source = f"{source}, faults {faults}"
        self.recorder.begin(out, source, MaxTries=_TRIES, CrashModel=bool(faults))
        while True:
            if faults and self.running and chance.random() <= 0.04:
                self._fault(faults.pop(chance.randrange(len(faults))), self._somebody())
            down = [w for w in self.names if w not in self.fs]
            idle = [it for it in product(sorted(self.fs), ("f1", "f2")) if it not in self.running]
            if down and (not self.running or chance.random() < 0.2):
                self.start(w := chance.choice(down))
                self.recorder.event("Restart", w)
            elif idle and self.calls and (not self.running or chance.random() < 0.15):
                who, op = chance.choice(idle), chance.choice(_CALLS)
                record = chance.choice(_RECORDS) if op in ("add", "remove") else ""
                self.call(who, op, record, program_of(self.stores[who[0]]._dead, op, record))
            elif self.running:
                self.step(self._somebody())
            else:
                return

    def _somebody(self) -> _Who:
        return self.chance.choice(sorted(self.running, key=lambda who: who[0]))

    def _files(self) -> dict[str, bytes]:
        start = self.chance.choice(("new", "clean", "unclean", "torn"))
        if start == "new":
            return {}
        some = self.chance.sample(_RECORDS, self.chance.randrange(len(_RECORDS)))
        torn = line_of(self.chance.choice(_RECORDS))[:CELL] if start == "torn" else b""
        mark = UNFINISHED_MARK if start == "unclean" else clean_mark(BOOT)
        return {FILES["live"]: b"".join(map(line_of, some)) + torn, FILES["lock"]: mark}

    def _fault(self, what: str, who: _Who) -> None:
        w, op = who[0], self.running[who].step
        write = op if isinstance(op, (steps.AppendRecord, steps.WriteStaging)) else None
        if what == "kill" and write and len(write.data) > CELL:
            self.fs[w].append(write.fd, write.data[:CELL])
            self.end(w, "KillInWrite", fiber=who[1])
        elif what == "kill":
            self.end(w, "Kill")
        elif what in ("crash", "remount"):  # the host goes down, or its storage within one boot
            left = list(crash_states_after(self.machine.disk, _WHOLE_CELLS).states())
            for w in list(self.fs):
                self.end(w)
            boot = self.machine.boot + ("+" if what == "crash" else "")
            self.machine = Machine(self.chance.choice(left), boot=boot, unit=CELL)
            self.recorder.event("HostCrash" if what == "crash" else "Remount")
        elif what == "meddle":
            if FILES["lock"] in files_on(self.machine) and not self.machine.locks:
                happen(self.machine, "lose-lock")
                self.recorder.event("DeleteLock")
        elif not isinstance(op, (steps.Sleep, steps.CloseLock)):  # these cannot fail
            loss = self.chance.choice((Loss.KEPT, Loss.CLEAN))
            if write and self.chance.random() < 0.5 and len(write.data) > CELL:
                self.let_fail(w, 0, CELL)
            else:
                self.let_fail(w, errno.EIO, loss=loss)
            self.step(who)


_WAL_FAILS = (
    steps.AppendWal,
    steps.ClaimOpen,
    steps.CopyWal,
    steps.CreateWal,
    steps.FsyncWal,
    steps.FsyncWalDir,
    steps.ReadWal,
    steps.TruncateWal,
    steps.UnlinkWal,
)


@dataclass
class WalRun(SeededRun):
    """Workers start, add, remove, sync, rotate, close, and take over what killed ones have left.

    Without host crashes: the spec keeps only the valid records of a file that a crash has left.
    Nothing happens between the pieces of one step of the spec, which `wal_coarse_steps` must join.
    """

    eager: bool = True
    kind = WalRecorder

    def moves(self, out: TextIO, source: str) -> None:
        self.recorder.begin(out, f"{source} of {self.workers} workers", Eager=self.eager)
        chance, self._added = self.chance, 0
        self._live: dict[str, set[str]] = {}  # the tasks of each worker, as its caller knows them
        self._copies: dict[str, bool] = {}  # whether it has copied a piece, and may copy another
        while self.running or self.calls:
            running = sorted(self.running)
            idle = [w for w in self.names if (w, "f1") not in running]
            if self.kills and running and chance.random() < 0.02:
                who = chance.choice(running)  # before ListWals it is not there yet, to the spec
                if self.running[who].step.action not in ("CopyWal", "ReadWal", "ListWals"):
                    self.kills -= 1
                    self.end(who[0], "Kill")
            elif idle and self.calls and (not running or chance.random() < 0.2):
                w = chance.choice(idle)
                self.call((w, "f1"), *self._next_call(w))
            else:
                self.step(chance.choice(running))

    def _next_call(self, w: str) -> tuple[str, str]:
        if w not in self.fs:
            self.fs[w], self._live[w], self._copies[w] = SimFs(self.machine), set(), False
            self.stores[w] = SimulatedEngine().make(self.fs[w], 0.0 if self.eager else 1e9)
            return "start", ""
        op = self.chance.choice(("add", "add", "add", "remove", "sync", "close"))
        if op in ("sync", "close"):
            return op, ""
        if op == "remove" and self._live[w]:
            return op, self.chance.choice(sorted(self._live[w]))
        self._added += 1
        return "add", f"t{self._added}"

    def step(self, who: _Who) -> None:
        """It may fail, but not in a close, which goes on and leaves what a kill leaves."""
        w, op = who[0], self.running[who].step
        is_piece = self._copies[w] or op.action == self.recorder.latest[w] == "ReadWal"
        may_fail = isinstance(op, _WAL_FAILS) and self.running[who].name != "close" and not is_piece
        if self.fails and self.chance.random() < 0.05 and may_fail:
            if isinstance(op, (steps.AppendWal, steps.CopyWal)) and self.chance.random() < 0.5:
                self.let_fail(w, 0, len(op.data) - 1)  # no newline
            else:
                self.let_fail(w, errno.EIO)
        self._copies[w] = op.action == "CopyWal" or (self._copies[w] and op.action == "ReadWal")
        super().step(who)

    def returned(self, who: _Who, call: SteppedCall) -> None:
        w, before = who[0], self.recorder.latest[who[0]]
        super().returned(who, call)
        if call.name == "add" and call.result == "ok":
            self._live[w].add(call.record)
        elif call.name == "remove":
            self._live[w].discard(call.record)
        elif call.name == "close":  # if it had no file, it ends without a step
            self.end(w, "" if before == "CloseWal" else "Kill")
        elif call.name == "start" and call.result != "ok":
            self.end(w, "Quit")


_DELIVERY_FAILS = (
    delivery.AppendEvent,
    delivery.CopyItems,
    delivery.CreateSegment,
    delivery.FsyncMeta,
    delivery.FsyncQueueDir,
    delivery.FsyncSegment,
    delivery.RenameMeta,
    delivery.UnlinkSegment,
    delivery.WriteMeta,
)


class DeliveryRun(SeededRun):
    """One instance, killed and opened again. A process whose open has failed ends, and a poisoned
    instance recovers. Once, after a clean end, somebody leaves garbage behind the last record."""

    kind = DeliveryRecorder
    _is_hurt = False

    def moves(self, out: TextIO, source: str) -> None:
        self.recorder.begin(out, source)
        who = w, _ = "w1", "f1"
        calls = self.kind.calls(self.chance, "")
        while self.calls:
            self.machine.clock += 30.0  # a lease runs out between two calls now and then
            if w not in self.fs:
                self.start(w)
                self.call(who, "open", "")
            elif self.stores[w].stats()["poisoned"]:
                self.call(who, "recover", "")
            elif self.chance.random() < 0.07:
                log = self.stores[w]._log
                self._tail = log.end() if log.segments else None
                self.call(who, "close", "")
            else:
                self.call(who, *next(calls))
            while who in self.running and not self._is_killed(w, self.running[who]):
                self._may_fail(w, self.running[who])
                self.step(who)

    def returned(self, who: _Who, call: SteppedCall) -> None:
        super().returned(who, call)
        if call.name == "open" and call.result != "ok":
            self.end(who[0], "Kill")
        elif call.name == "close":
            self.end(who[0])
            if (place := self._tail) and not self._is_hurt:
                self._is_hurt = True
                front = SegmentWriter(place.generation).record("i1p", place)[:-FOOTER_BYTES]
                node = self.machine.look_up(self.stores[who[0]]._log.segment_path(place.segment))
                assert node is not None
                self.machine.disk.write(node.number, place.offset, front)
                self.recorder.event("Foreign", args={"what": "tail"})

    def _is_killed(self, w: str, call: SteppedCall) -> bool:
        """Not before the first step of an open or after the last of a close: nobody is there then,
        to the spec."""
        op, last = call.step, self.recorder.latest[w]
        likely = 0.08 if isinstance(op, delivery.AppendEvent) else 0.02
        is_there = last != "ClearMark" and (call.name, last) != ("open", "Call")
        if not self.kills or not is_there or self.chance.random() > likely:
            return False
        self.kills -= 1
        if isinstance(op, delivery.AppendEvent) and len(op.data) > FOOTER_BYTES:
            self.fs[w].append(op.fd, op.data[:-FOOTER_BYTES])
            self.end(w, "KillInWrite", args=self.recorder.arguments(w, op, ""))
        else:
            self.end(w, "Kill")
        return True

    def _may_fail(self, w: str, call: SteppedCall) -> None:
        op, chance = call.step, self.chance
        is_due = self.fails and isinstance(op, _DELIVERY_FAILS) and chance.random() <= 0.05
        if is_due and call.name != "close":
            loss, keep = chance.choice((Loss.CLEAN, Loss.KEPT)), 0
            if isinstance(op, delivery.AppendEvent):
                keep = chance.choice((0, len(op.data) - FOOTER_BYTES))
            self.let_fail(w, chance.choice((0, errno.EIO)) if keep else errno.EIO, keep, loss)
