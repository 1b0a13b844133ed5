"""What an observer sees of the dead-task store: three files as cells, calls as the spec names them.

A record is a line of two cells, its front `r<` and its back `r>`, as in FileSystem.tla; `r` is
its id. A front alone is the beginning of a line without its newline.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from random import Random
from typing import Any

from dev.trace.format import Seen
from dev.trace.recorder import TRIES, TraceRecorder
from dev.walk.dead_tasks_cells import FILES, dead_cells, store_cells
from lychgate.delivery.programs import steps
from lychgate.delivery.programs.lock import clean_mark
from lychgate.delivery.programs.op import Op, Program
from lychgate.disk import turns
from lychgate.disk.backend import DiskPrograms


class DeadTasksRecorder(TraceRecorder):
    """Callers add, remove and list a handful of records."""

    module, constants = "DeadTasks", {"MaxTries": TRIES, "CrashModel": False}
    first, last, restarts = "prepare", "", True
    cells: Callable[[bytes], tuple[str, ...]] = staticmethod(dead_cells)

    @staticmethod
    def calls(chance: Random, name: str) -> Iterator[tuple[str, str]]:
        while True:
            op = chance.choice(("add", "add", "remove", "list"))
            yield op, f"r{chance.randrange(8)}" if op != "list" else ""

    @staticmethod
    def program(store: DiskPrograms, op: str, record: str) -> Program[Any]:
        if op == "add":
            return store.add_dead_task(record, {"n": record}, ValueError("no"), "Task", 3)
        if op == "remove":
            return store.remove_dead_tasks([record])
        return store.list_dead_tasks() if op == "list" else store._dead.prepare()

    def seen(self) -> Seen:
        return store_cells(self.look(), self.cells, self.boot())

    def arguments(self, worker: str, op: Op[Any], error: str) -> dict[str, Any] | None:
        match op:
            case steps.Sleep() if op.bell and op.seconds != turns.NAP_S:
                return None  # it waits neither for the file lock nor for its turn
            case steps.AppendRecord() | steps.WriteStaging() if not error:
                return {"data": self.cells(op.data)}
            case steps.TruncateTail() if not error:
                return {"size": self._length(op.size)}
        return {} if op.action in DEAD_ACTIONS else None

    def result(self, op: Op[Any], result: Any) -> Any:
        match op:
            case steps.LockTry() | steps.CheckLock():
                return bool(result)
            case steps.OpenData() | steps.CreateStaging():
                return True
            case steps.ReadMark():
                return "clean" if result == clean_mark(self.boot()) else "dirty"
            case steps.ReadTail():
                return not result.endswith(b"\n")
            case steps.ReadLive():
                return self.cells(result)
        return self._length(result.size) if isinstance(op, steps.StatData) else None

    def _length(self, size: int) -> int:
        """A size in cells; -1 if that is not where a cell of the live file ends."""
        live = self.look().get(FILES["live"], b"")
        return len(self.cells(live[:size])) if size <= len(live) else -1


DEAD_ACTIONS = frozenset(
    (
        "OpenLock",
        "LockTry",
        "CheckLock",
        "ReadMark",
        "SetMark",
        "ClearMark",
        "Unlock",
        "CloseLock",
        "Sleep",
        "OpenData",
        "StatData",
        "ReadTail",
        "TruncateTail",
        "AppendRecord",
        "FsyncData",
        "CloseData",
        "ReadLive",
        "CreateStaging",
        "UnlinkStaging",
        "MatchOwner",
        "WriteStaging",
        "FsyncStaging",
        "CloseStaging",
        "RenameStaging",
        "FsyncDir",
    )
)
"""The engine's steps that DeadTasks.tla and Lock.tla model."""
