"""Callers that share writes, compared with their model: module GroupCommit (D14, D41).

Each caller adds one dead task through the engine's `Turns` and `DeadStore`. The test compares the
queue, the group, every answer and the records in the file. A caller that sleeps goes on only when
its bell has rung, so a lost wake-up is a mismatch. A state with an empty queue can be built.
"""

from __future__ import annotations

import errno
from asyncio import CancelledError
from typing import Any

from dev.walk.compare import EngineBinding, Mismatch, compare_views
from lychgate.delivery.programs.driver import Execution
from lychgate.delivery.programs.op import Op
from lychgate.delivery.programs.steps import AppendRecord, Sleep
from lychgate.disk.dead_tasks import DeadStore
from lychgate.disk.lines import seal
from lychgate.disk.names import dead_data_name
from lychgate.disk.turns import NAPS_MAX, Turn, Turns
from lychgate.errors import LychgateError
from lychgate.stats import Stats
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.starts import PATH, PREFIX, files_on, machine_with

_PREEMPTED = Sleep(0.0)
_LIVE = dead_data_name(PREFIX)


def _line(caller: str) -> bytes:
    return seal(caller.encode())


class _PreemptedTurns(Turns[str]):
    """A thread may be preempted when its wait has ended, although the engine has no step there."""

    async def _lead(self, queue: list[Turn[str]], turn: Turn[str]) -> None:
        await _PREEMPTED
        await super()._lead(queue, turn)


class GroupCommitWorld:
    """The engine in one state of the graph."""

    def __init__(self, model: EngineBinding, state: int) -> None:
        self._value = model.value
        self._synced = b"".join(_line(c) * n for c, n in self._value(state, "cache").items())
        self._machine = machine_with({_LIVE: self._synced})
        self._fs = SimFs(self._machine)
        store = DeadStore(PATH, PREFIX, self._fs, Stats())
        self._turns = _PreemptedTurns(
            self._fs, lambda some, durable: store.add(b"".join(map(_line, some)), durable), NAPS_MAX
        )
        self._calls: dict[str, Execution[Op[Any], None]] = {}
        self._told = dict(self._value(state, "told"))

    def close(self) -> None:
        for call in self._calls.values():
            call.close()
        self._fs.kill()

    def step(self, source: int, action: str, target: int) -> None:
        queue = self._value(source, "queue")
        (caller,) = set(queue) ^ set(self._value(target, "queue")) or queue[:1]
        if action == "Arrive":
            self._calls[caller] = Execution(self._turns.share(caller))
            self._resume(caller)
        elif action in ("Lead", "Leave"):
            if self._calls[caller].step is not _PREEMPTED:
                raise Mismatch(f"{caller} still sleeps")
            self._resume(caller)
        elif action == "Write":
            self._run(caller, until="FsyncData")
        else:
            self._disturb(caller, source, action, target)
            self._run(caller, is_locked=action == "TimeOut")
        for other, call in list(self._calls.items()):
            if isinstance(call.step, Sleep) and call.step.bell and call.step.bell.heard():
                self._resume(other)

    def _disturb(self, caller: str, source: int, action: str, target: int) -> None:
        """Inject the fault of an action that ends a call."""
        if action in ("Fail", "Interrupt") and self._value(source, "pc") == "write":
            self._run(caller, until="AppendRecord")
        op = self._calls[caller].step
        if action == "Fail":
            if self._value(source, "cache") != self._value(target, "cache"):
                assert isinstance(op, AppendRecord), "only a short write changes the file"
                self._resume(caller, self._fs.append(op.fd, op.data[: len(_line(caller)) + 1]))
            self._resume(caller, error=OSError(errno.EIO, "injected"))
        elif action not in ("Sync", "TimeOut") and caller in self._value(source, "group"):
            self._resume(caller, error=CancelledError())

    def _run(self, caller: str, until: str = "", is_locked: bool = False) -> None:
        """Take the steps of a call up to `until`, or to its end. Nothing ends a sleep early."""
        for _ in range(100):
            if caller not in self._calls or (op := self._calls[caller].step).action == until:
                return
            if op.action == "FsyncData":
                self._synced = files_on(self._machine)[_LIVE]
            waits = isinstance(op, Sleep) or (is_locked and op.action == "LockTry")
            self._resume(caller, False if waits else op.perform(self._fs))
        raise Mismatch(f"the call of {caller} does not end")

    def _resume(
        self, caller: str, value: object = None, error: BaseException | None = None
    ) -> None:
        try:
            if self._calls[caller].resume(value, error):
                return
            self._told[caller] = "durable"
        except (LychgateError, CancelledError) as raised:
            self._told[caller] = "failed" if getattr(raised, "definite", False) else "open"
        del self._calls[caller]

    def compare(self, state: int) -> None:
        model = {name: self._value(state, name) for name in ("queue", "group")}
        queue = self._turns._by_process.get(self._fs.pid(), [])
        leads = [t for t in queue if not isinstance(self._calls[t.items[0]].step, Sleep)]
        engine: dict[str, object] = {
            "queue": tuple(turn.items[0] for turn in queue),
            "group": frozenset(item for turn in leads for item in turn.items),
        }
        data = files_on(self._machine)[_LIVE]
        for c, told in self._value(state, "told").items():
            model[f"records of {c}"] = self._value(state, "cache")[c]
            engine[f"records of {c}"] = data.count(_line(c))
            if self._value(state, "disk")[c]:
                model[f"{c} is synced"], engine[f"{c} is synced"] = True, _line(c) in self._synced
            if c in self._calls:  # its answer is compared when it has left
                model[f"{c} may leave"] = told != "nothing"
                engine[f"{c} may leave"] = any(t.is_done for t in queue if t.items[0] == c)
            else:
                model[f"answer of {c}"], engine[f"answer of {c}"] = told, self._told[c]
        compare_views(engine, model)


class GroupCommitBinding(EngineBinding):
    """The engine compared with GroupCommit, for `./dev walk`."""

    rebuilds = frozenset({"HostCrash"})

    def can_be_built(self, state: int) -> bool:
        return not self.value(state, "queue")

    def world(self, state: int) -> GroupCommitWorld:
        return GroupCommitWorld(self, state)
