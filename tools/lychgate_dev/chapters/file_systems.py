"""The file systems on which a counterexample of TLC can happen.

The specification allows whatever POSIX allows. So we make the system calls of a counterexample on a
simulated disk, and ask the model of each real file system what a power cut may then leave. These
are the models that give the verdicts of the conformance suite, and that `./dev litmus` measures.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import Any

from lychgate_conformance.crash_tester.findings import listed
from lychgate_conformance.powercut.micro_ops import BLOCK_BYTES, ROOT, Recorder, Scope
from lychgate_conformance.powercut.models import FILE_SYSTEMS, PORTABLE, Model
from lychgate_conformance.powercut.moment import Moment
from lychgate_conformance.powercut.paths import dirty_units
from lychgate_conformance.powercut.state import CrashState, cached_state, crash_state_of
from lychgate_tools.traces.from_dead_letter import Behaviour, breaks_a_guarantee

_NAMES = {"ext4": "ext4", "xfs": "XFS", "btrfs": "Btrfs"}
_SMALL_RECORD_BYTES = 100
_AT_PAGE_END = ", but only if a record ends exactly at the end of a page"
_EVERYWHERE = "This can happen on every file system, even without a power cut."


def where(behaviour: Behaviour, violated: str) -> str:
    """Say on which file systems a counterexample to the property `violated` can happen."""
    # Only these two properties depend on what a power cut leaves.
    if violated not in ("NoLoss", "RemovalIsDurable"):
        return _EVERYWHERE

    # Replay the counterexample on a simulated disk. Some damage needs records that fill a page.
    small_records = _Run(behaviour, _SMALL_RECORD_BYTES)
    page_records = _Run(behaviour, BLOCK_BYTES)
    if small_records.is_damaged_in_the_cache():
        return _EVERYWHERE

    for run, condition in ((small_records, ""), (page_records, _AT_PAGE_END)):
        names = [_NAMES[name] for name, model in FILE_SYSTEMS.items() if run.may_be_damaged(model)]
        if not names:
            continue
        sentence = f"This can happen on {listed(names)}{condition}."
        others = [name for name in _NAMES.values() if name not in names]
        if others:
            sentence += f" We did not find it on {listed(others, 'or')}."
        return sentence

    assert small_records.may_be_damaged(PORTABLE), "the replay shows what the specification shows"
    return f"POSIX allows this, but we did not find it on {listed(_NAMES.values(), 'or')}."


def _tasks_being_added(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    """Return the tasks that the caller who takes the step between two TLA+ states wants to add."""
    # `todo` has the remaining steps of each caller, so it changes for the one who moves.
    for caller, todo in before["todo"].items():
        if after["todo"][caller] != todo:
            return list(before["job"][caller]["add"])
    return []


class _Run:
    """A replay of a TLC behaviour as system calls on a simulated disk, with records of one size."""

    def __init__(self, behaviour: Behaviour, size: int) -> None:
        """Replay a behaviour of DeadLetter.tla on an empty file, with records of `size` bytes."""
        self._size = size
        self._last = behaviour.states[-1]
        self._disk: Recorder = crash_state_of({"dead": b""}).mount()

        steps = zip(behaviour.actions, pairwise(behaviour.states), strict=True)
        for action, (before, after) in steps:
            is_kept = before["live"] == after["live"]
            assert action != "PowerCut" or is_kept, "we follow only power cuts that lose nothing"

            added = _tasks_being_added(before, after)
            in_temporary_file = after["copy"]["file"]["recs"]
            self._take(action, self._lines(added), self._lines(in_temporary_file))

    def _lines(self, tasks: Iterable[str]) -> bytes:
        """Return one record for each task, filled with the task's one-letter name."""
        return b"".join(task.encode() * (self._size - 1) + b"\n" for task in sorted(tasks))

    def _take(self, action: str, added: bytes, copied: bytes) -> None:
        """Make the system calls of one TLA+ action, which appends `added` or copies `copied`."""
        disk = self._disk
        names = disk.nodes[ROOT].entries
        live = disk.nodes[names["dead"]]

        # These steps need no case, because they leave both files as they are: "Lock", "Unlock",
        # "ReadFlag", "SetFlag", "ClearFlag", "RemoveFromWal" and "TakeOver".
        match action:
            case "Repair" if live.data and not live.data.endswith(b"\n"):
                disk.truncate(live.number, live.data.rfind(b"\n") + 1)
            case "Write":
                disk.write(live.number, len(live.data), added)
            case "KillInWrite" | "WriteFails":
                disk.write(live.number, len(live.data), added[: len(added) // 2])
            case "Fsync":
                disk.sync(Scope.FILE, live.number)
            case "FsyncFails":
                disk.sync_failed(live.number, frozenset(dirty_units(disk, live.number)))
            case "Copy":
                if "copy" in names:
                    disk.unlink(ROOT, "copy")
                disk.write(disk.create(ROOT, "copy").number, 0, copied)
            case "FsyncCopy":
                disk.sync(Scope.FILE, names["copy"])
            case "Rename":
                disk.rename(ROOT, "copy", ROOT, "dead")
            case "FsyncDir":
                disk.sync(Scope.DIR, ROOT)
            case "PowerCut":
                disk.sync(Scope.ALL)  # We replay only power cuts that lose nothing.

    def is_damaged_in_the_cache(self) -> bool:
        return self._is_damaged(cached_state(self._disk))

    def may_be_damaged(self, model: Model) -> bool:
        """Say whether a power cut may now violate a guarantee under a file-system model."""
        return any(map(self._is_damaged, Moment(self._disk, model).states()))

    def _is_damaged(self, state: CrashState) -> bool:
        lines = state.files()["dead"].splitlines(keepends=True)
        records = {task for task in self._last["wal"] if self._lines([task]) in lines}
        return breaks_a_guarantee(records, self._last)
