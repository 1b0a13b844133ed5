"""Defines the files with which a run can start: intact, torn, empty and damaged ones.

Each *start* is a crash state and its records, which count as acknowledged and must never be lost.
The engine itself writes the files on a simulated disk, and the functions here then damage them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import cache

from lychgate import Disk
from lychgate.disk.format import wal_add_line, wal_remove_line
from lychgate.disk.names import dead_data_name, dead_lock_name, is_wal_name, temporary_name
from lychgate.disk.os_fs import ResolvingFs
from lychgate.records import JSON
from lychgate_conformance.crash.micro_ops import BLOCK_BYTES
from lychgate_conformance.crash.state import (
    DIRECTORY,
    Content,
    CrashState,
    cached_state,
    crash_state_of,
)
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine
from lychgate_tools.simulator.oracle import Record
from lychgate_tools.simulator.threads import SimThreads
from lychgate_tools.simulator.workload import CLOCK_SET

PATH = "/s"
PREFIX = "p-"
DEAD_CLASS = "T"
BOOT = "boot-1"
"""A run takes place in this boot."""

_DIR = PATH.strip("/")
DATA = f"{_DIR}/{dead_data_name(PREFIX)}"
LOCK = f"{_DIR}/{dead_lock_name(PREFIX)}"
OTHER = f"{_DIR}/other"
TEMPORARY = f"{_DIR}/{temporary_name(dead_data_name(PREFIX))}"


@dataclass(frozen=True, slots=True)
class Start:
    """Holds a crash state, and the records that it contains."""

    state: CrashState
    dead: tuple[Record, ...] = ()
    tasks: tuple[Record, ...] = ()


def open_disk(fs: ResolvingFs, frequency: float) -> Disk:
    """Open the simulated store as a worker does, which adopts all orphans."""
    disk = Disk(PATH, PREFIX, frequency, fs=fs, threads=SimThreads())
    disk.read_tasks([])
    return disk


def _made(boot: str, dead: tuple[Record, ...], tasks: tuple[Record, ...]) -> Start:
    machine = Machine(boot=boot)
    machine.pids = 500  # With these process ids, the WAL names differ from those of any run.
    with open_disk(SimFs(machine), 0.0) as disk:
        for key, serial in dead:
            disk.add_dead_task(key, None, None, DEAD_CLASS, serial)
        for key, serial in tasks:
            disk.add_task(serial, None, key)
    return Start(cached_state(machine.disk), dead, tasks)


_LEFT_BYTES = 20
"""The start `edge` leaves this many bytes free in the last block, which is less than a line."""

_P: Record = ("p", 1)
_Q: Record = ("q", 2)
_U: Record = ("u", 3)
_V: Record = ("v", 4)


def _sound(boot: str = BOOT) -> Start:
    return _made(boot, (_P, _Q), (_U, _V))


def _changed(start: Start, **changes: Callable[[bytes], bytes | None]) -> Start:
    """Change the data, lock, temporary or wal file of a start. A result of None deletes it."""
    files: dict[str, Content] = dict(start.state.files())
    wals = [path for path in files if part_is_wal(path)]
    paths = {"data": [DATA], "lock": [LOCK], "temporary": [TEMPORARY], "wal": wals}
    for name, change in changes.items():
        for path in paths[name]:
            old = files.pop(path, b"")
            new = change(old if isinstance(old, bytes) else b"")
            if new is not None:
                files[path] = new
    return replace(start, state=crash_state_of(files))


def _torn(data: bytes) -> bytes:
    return data + data[: len(data) // 4]


def _damaged(data: bytes) -> bytes:
    """Add a shifted line, NULs, and a line that would be another record if its CRC matched."""
    first, rest = data.split(b"\n", 1)
    flipped = rest.split(b"\n", 1)[0].translate(bytes.maketrans(b"24", b"97"))
    return b"%b\nx%b\n%b\n%b%b\n" % (first, first, bytes(300), rest, flipped)


def _at_an_edge(data: bytes) -> bytes:
    """Put a damaged line first, so that the next appended line crosses the edge of a block."""
    return b"%b\n%b" % (b"x" * (BLOCK_BYTES - _LEFT_BYTES - len(data) - 1), data)


def _aligned(data: bytes) -> bytes:
    """Put a damaged line first, so that the next appended line ends at a 512-byte boundary.

    A failed fsync may then lose exactly that line, including its newline (W9).
    """
    line = data.index(b"\n") + 2  # The next record has one more digit than the first.
    return b"%b\n%b" % (b"x" * (512 - line - len(data) - 1), data)


def _twins() -> Start:
    """Make two WALs. A task waits in one, and was added and removed in the other (W12)."""
    start = _sound()
    files: dict[str, Content] = dict(start.state.files())
    (wal,) = [path for path in files if part_is_wal(path)]
    line = wal_add_line(JSON, _U[0], 9, None)
    files[f"{wal[:-16]}{'f' * 16}"] = line + wal_remove_line(_U[0])
    return replace(start, state=crash_state_of(files))


def part_is_wal(path: str) -> bool:
    """Return True if a path of a start names a WAL."""
    return path not in (DATA, LOCK, TEMPORARY, OTHER)


def _hiding(start: Start) -> Start:
    """Hide whole lines past the end of the dead-letter file and the WAL, as a crash may (D29).

    Their records were never acknowledged, so none of them may appear.
    """
    lost = _made("boot-0", (("lost", 8),), (("lost", 9),)).state
    mine = dict(start.state.files())
    hidden = {DATA: lost.files()[DATA]}
    wals = [path for path in mine if part_is_wal(path)]
    for path, data in lost.files().items():
        if part_is_wal(path):
            hidden[wals[0]] = data
    return replace(start, state=crash_state_of(mine, hidden))


STARTS: dict[str, Callable[[], Start]] = {
    "none": lambda: Start(crash_state_of({})),
    "new": lambda: Start(crash_state_of({OTHER: b"foreign\n"})),
    "clean": lambda: _made(BOOT, (_P,), ()),
    "two": _sound,
    "old": lambda: _sound("boot-0"),
    "torn": lambda: _changed(_sound(), data=_torn, wal=_torn),
    "torn-old": lambda: _changed(_sound("boot-0"), data=_torn, wal=_torn),
    "damaged": lambda: _changed(_sound(), data=_damaged, wal=_damaged),
    "empty": lambda: Start(
        _changed(_sound(), data=lambda _: b"", lock=lambda _: b"", wal=lambda _: b"").state
    ),
    "orphan": lambda: _changed(_sound("boot-0"), temporary=lambda _: b"half of a li"),
    "edge": lambda: _changed(_sound(), data=_at_an_edge, wal=_at_an_edge),
    "aligned": lambda: _changed(_made(BOOT, (_P,), ()), data=_aligned),
    "long-tail": lambda: _changed(_sound(), data=lambda data: data + b"y" * 5000),
    "twins": _twins,
    "hidden": lambda: _hiding(_sound("boot-0")),
    "no-lock": lambda: _changed(_sound(), lock=lambda _: None),
    "no-data": lambda: Start(_changed(_sound(), data=lambda _: None).state, (), (_U, _V)),
}
"""These functions make the starts, whose names a workload uses."""


@cache
def find_start(name: str) -> Start:
    """Return the start with this name, or raise ValueError."""
    if name not in STARTS:
        raise ValueError(f"unknown start {name!r}; known: {', '.join(STARTS)}")
    return STARTS[name]()


def machine_with(files: Mapping[str, bytes], boot: str = BOOT, unit: int = BLOCK_BYTES) -> Machine:
    """Return a machine with these files in the store's directory."""
    inside = {f"{_DIR}/{name}": data for name, data in files.items()}
    return Machine(crash_state_of({_DIR: DIRECTORY, **inside}), boot=boot, unit=unit)


def files_on(machine: Machine) -> dict[str, bytes]:
    """Return the files in the store's directory, as every process sees them."""
    entries = machine.directory(PATH).entries
    return {name: bytes(machine.disk.nodes[inode].data) for name, inode in entries.items()}


def happen(machine: Machine, event: str) -> None:
    """Change a machine as one of the `workload.EVENTS` does."""
    lock = machine.look_up(f"/{LOCK}")
    if event == "wait":
        machine.clock += 1.0371
    elif event in CLOCK_SET:
        machine.clock += CLOCK_SET[event]
        machine.wrong += CLOCK_SET[event]
    elif event == "lose-wal":
        for name in list(machine.directory(PATH).entries):
            if is_wal_name(PREFIX, name):
                machine.unlink(f"{PATH}/{name}")
    elif lock is not None and (event == "unlock-file" or lock.number not in machine.locks):
        machine.unlink(f"/{LOCK}")
