"""What an observer sees of the tasks WAL: the files of the directory as cells, by label.

A label is `f1`, `f2`, … in the order in which names were first seen. A record is a line of two
cells; `+t` adds the task t and `-t` removes it, as in spec/wal/Wal.tla.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from random import Random
from typing import Any

from dev.trace.format import Seen
from dev.trace.recorder import TraceRecorder
from dev.walk.dead_tasks_cells import UNKNOWN
from dev.walk.wal_cells import wal_cells
from lychgate.delivery.programs import steps
from lychgate.delivery.programs.op import Op, Program
from lychgate.disk.backend import DiskPrograms
from lychgate.disk.names import is_wal_name
from lychgate_tools.simulator.starts import PREFIX


class WalRecorder(TraceRecorder):
    """Callers add tasks, remove those that they have, and sync now and then."""

    module, constants, first = "Wal", {"Eager": True}, "start"
    spared = ("ReadWal", "CopyWal", "CloseWal")  # pieces (`wal_coarse_steps`), and the last step

    def __init__(self, look: Callable[[], Mapping[str, bytes]], boot: Callable[[], str]) -> None:
        super().__init__(look, boot)
        self._labels: dict[str, str] = defaultdict(lambda: f"f{len(self._labels) + 1}")

    @staticmethod
    def calls(chance: Random, name: str) -> Iterator[tuple[str, str]]:
        name, live, added = f"{name}n{chance.randrange(1 << 20)}n", list[str](), 0
        while True:
            op = chance.choice(("add", "add", "remove", "sync"))
            if op == "remove" and live:
                yield op, live.pop(chance.randrange(len(live)))
            elif op == "sync":
                yield op, ""
            else:
                added += 1
                live.append(f"{name}{added}")
                yield "add", live[-1]

    @staticmethod
    def program(store: DiskPrograms, op: str, record: str) -> Program[Any]:
        if op == "add":
            return store.add_task(None, task_id=record)
        if op == "remove":
            return store.remove_task(record)
        return {"start": store._tasks.start, "sync": store.sync, "close": store._wal.close}[op]()

    def seen(self) -> Seen:
        files = self.look()
        return {self._labels[it]: wal_cells(files[it]) for it in files if is_wal_name(PREFIX, it)}

    def arguments(self, worker: str, op: Op[Any], error: str) -> dict[str, Any] | None:
        match op:
            case steps.ClaimOpen() | steps.CreateWal():
                return {"file": self._labels[op.path.rpartition("/")[2]]}
            case steps.AppendWal() | steps.CopyWal():
                cells, whole = wal_cells(op.data), self.short.get(worker, b"")
                is_rest = cells == (UNKNOWN,) and whole.endswith(op.data)  # the back of a line
                return {"data": wal_cells(whole)[-1:] if is_rest else cells}
            case steps.TruncateWal():
                return {"size": op.size}
        return {} if op.action in WAL_ACTIONS else None

    def result(self, op: Op[Any], result: Any) -> Any:
        match op:
            case steps.ListWals():
                return [self._labels[name] for name in result if is_wal_name(PREFIX, name)]
            case steps.ReadWal():
                return wal_cells(result)
            case steps.ClaimTry() | steps.ClaimCheck() | steps.OwnTry() | steps.OwnCheck():
                return bool(result)
        return True if isinstance(op, steps.ClaimOpen) else None


WAL_ACTIONS = frozenset(
    (
        "ListWals",
        "ClaimOpen",
        "ClaimTry",
        "ClaimCheck",
        "ReadWal",
        "CreateWal",
        "OwnTry",
        "OwnCheck",
        "AppendWal",
        "TruncateWal",
        "CopyWal",
        "FsyncWal",
        "FsyncWalDir",
        "UnlinkWal",
        "CloseWal",
    )
)
"""The engine's steps that Wal.tla models."""
