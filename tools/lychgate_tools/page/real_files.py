"""Repeats the steps of a trace on real files with real system calls.

    a run of the simulator      every step of every worker, performed on the engine's own port; each
                          worker has descriptors of its own, so that locks behave as they do
                          between processes; what the simulator answered is compared
    a trace of TLC        per step whatever changed in `fs`: create, write, rename, unlink, lock
    a litmus program      its calls

A power failure cannot be made with calls: where a trace has one, the files that it left are written
as they would be found. Nothing outside the directory is touched; it must be empty.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

from lychgate.core.fs import OpenMode, Status
from lychgate.disk.os_fs import OsFs
from lychgate_conformance.crash.state import cached_state
from lychgate_tools.litmus.on_disk import RealDirectory
from lychgate_tools.litmus.program import Litmus
from lychgate_tools.page.file_contents import bytes_said
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.steps import Step
from lychgate_tools.tlc.output import TraceState
from lychgate_tools.tlc.values import mapping
from lychgate_tools.ui import ExitCode, UserError

Say = Callable[[str], None]
LIVE, AFTER = "live", "after-crash"


def prepared(path: Path) -> Path:
    """The directory for it, made if it is missing; `UserError` if it is of no use."""
    try:
        path.mkdir(parents=True, exist_ok=True)
        if any(path.iterdir()):
            raise UserError(f"{path} is not empty: name another directory", ExitCode.USAGE)
        (path / LIVE).mkdir()
    except OSError as error:
        raise UserError(f"cannot use {path}: {error.strerror}") from error
    return path


# --- runs of the simulator --------------------------------------------------------------------


class _RealPort:
    """The port of one process: the simulator's paths and descriptor numbers on real files."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.fs = OsFs()
        self.fds: dict[int, int] = {}

    def _path(self, path: str) -> str:
        return f"{self.root}{path}".rstrip("/")

    def open(self, path: str, mode: OpenMode) -> int:
        real = self.fs.open(self._path(path), mode)
        number = 3
        while number in self.fds:  # as the simulator numbers them
            number += 1
        self.fds[number] = real
        return number

    def close(self, fd: int) -> None:
        self.fs.close(self.fds.pop(fd))

    def __getattr__(self, name: str) -> Any:
        """Any other call, on the real path or descriptor."""
        method = getattr(self.fs, name)

        def call(where: int | str, *rest: Any) -> Any:
            first = self.fds[where] if isinstance(where, int) else self._path(where)
            return method(first, *(self._path(it) if isinstance(it, str) else it for it in rest))

        return call

    def set_owner(self, fd: int, mode: int, uid: int, gid: int) -> None:
        """Modes only: who runs this may not give files away."""
        self.fs.set_owner(self.fds[fd], mode, os.getuid(), os.getgid())

    def sleep(self, seconds: float) -> None:
        """Nobody is waited for: the order of steps is given."""

    def copied(self) -> _RealPort:
        """After a fork that keeps descriptors: copies of the same descriptions."""
        child = _RealPort(self.root)
        for number, fd in self.fds.items():
            child.fds[number] = fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, 3)
            child.fs._fds.add(child.fds[number])
            child.fs._places[child.fds[number]] = self.fs._places[fd]
            child.fs._sizes[child.fds[number]] = self.fs._sizes[fd]
        return child


def run_again(run: SimulatedRun, root: Path, say: Say) -> None:
    """Take every step of a run on real files; UserError if they end up unlike the simulator's."""
    run.start.write_to(root)
    workers: dict[int, _RealPort] = {}
    for number, action, what in run.trace:
        worker = workers.setdefault(number, _RealPort(root))
        if isinstance(what, Step):
            say(f"worker {number + 1}  {_took(worker, what)}")
        elif action.startswith("SIGKILL"):
            worker.fs.close_all()
            say(f"worker {number + 1}  {action}: its descriptors are closed")
        elif action.startswith("fork") and not run.target.closes_at_fork:
            workers[int(action.rpartition(" ")[2])] = worker.copied()
    for worker in workers.values():
        worker.fs.close_all()
    expected = cached_state(run.machine.disk).files()
    found = {str(it.relative_to(root)): it.read_bytes() for it in root.rglob("*") if it.is_file()}
    if found != expected and run.fault is None:
        other = sorted({it for it in {*found, *expected} if found.get(it) != expected.get(it)})
        raise UserError(f"real files differ from the simulator's: {', '.join(other)}")


def _took(worker: _RealPort, step: Step) -> str:
    try:
        result = getattr(worker, step.call.name)(*step.call.arguments)
    except OSError as error:
        return f"{step.action}: {errno.errorcode.get(error.errno or 0, '?')}"
    said = "" if result is None or isinstance(result, (bytes, Status)) else f": {result}"
    return f"{step.action}{said}"


# --- traces of TLC ----------------------------------------------------------------------------


class _RealInodes:
    """Inodes of the spec as real files; one descriptor each keeps them while they have no name."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.fds: dict[int, int] = {}
        self.holders: dict[str, int] = {}

    def close(self) -> None:
        for fd in (*self.fds.values(), *self.holders.values()):
            os.close(fd)
        self.fds.clear()
        self.holders.clear()

    def make(self, number: int, name: str) -> None:
        if number in self.fds:
            os.close(self.fds[number])
        flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        self.fds[number] = os.open(self.root / name, flags, 0o600)

    def fill(self, number: int, old: tuple[str, ...], new: tuple[str, ...]) -> str:
        fd, before, after = self.fds[number], _bytes(old), _bytes(new)
        if after[: len(before)] == before:
            os.pwrite(fd, after[len(before) :], len(before))
            return f"write {bytes_said(len(after) - len(before))}"
        os.ftruncate(fd, 0)
        os.pwrite(fd, after, 0)
        return f"cut, and write {bytes_said(len(after))}"

    def lock(self, holder: str, number: int) -> bool:
        """With an open file description of its own, as the spec has it."""
        if holder not in self.holders:
            path = f"/proc/self/fd/{self.fds[number]}"
            self.holders[holder] = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        try:
            fcntl.flock(self.holders[holder], fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def unlock(self, holder: str) -> None:
        if holder in self.holders:
            os.close(self.holders.pop(holder))


def _bytes(cells: tuple[str, ...]) -> bytes:
    """Cells as text: a front is `a<`, a back `a>` and a newline."""
    return b"".join(
        b"\0" if it == "0" else f"{it}\n".encode() if it.endswith(">") else it.encode()
        for it in cells
    )


def states_again(states: tuple[TraceState, ...], root: Path, say: Say) -> None:
    """Make every change of `fs` on real files; compare at the end."""
    with closing(_RealInodes(root)) as cells:
        before: Mapping[str, Any] = {}
        for state in states:
            fs: Any = state.values["fs"]
            afresh = not before or "HostCrash" in state.action or state.action == "PowerCut"
            done = _rebuild(cells, fs) if afresh else _change(cells, before["fs"], fs)
            if state.action == "Lock" and not done:
                done = _asked(cells, before, state.values)
            say(f"{state.action}{': ' if done else ''}{'; '.join(done)}")
            before = state.values
        _compare(root, before["fs"])


def _rebuild(cells: _RealInodes, fs: Any) -> list[str]:
    cells.close()
    for path in cells.root.iterdir():
        path.unlink()
    inodes = mapping(fs["ino"])
    for name, number in sorted(fs["dir"].items()):
        if number:
            cells.make(number, name)
            cells.fill(number, (), inodes[number]["mem"])
    return ["the files as they are found"]


def _change(cells: _RealInodes, before: Any, fs: Any) -> list[str]:
    done: list[str] = []
    old, new = before["dir"], fs["dir"]
    taken = {number: name for name, number in old.items() if number}
    for name, number in sorted(new.items()):
        if number == old[name]:
            continue
        if number and number in taken and new[taken[number]] != number:
            os.rename(cells.root / taken[number], cells.root / name)
            done.append(f"rename {taken[number]} {name}")
        elif number:
            cells.make(number, name)
            done.append(f"create {name}")
    for name, number in sorted(old.items()):
        if number and not new[name] and number not in new.values():
            os.unlink(cells.root / name)
            done.append(f"unlink {name}")
    then, inodes = mapping(before["ino"]), mapping(fs["ino"])
    for number in sorted(cells.fds):
        if then[number]["mem"] != inodes[number]["mem"] and _kept(fs, number):
            done.append(cells.fill(number, then[number]["mem"], inodes[number]["mem"]))
        elif then[number]["disk"] != inodes[number]["disk"] and len(inodes[number]["disk"]) == 1:
            os.fsync(cells.fds[number])
            done.append("fsync")
    for holder in sorted(fs["lk"] - before["lk"]):
        done.append(f"flock: {cells.lock(holder, fs['fd'][holder])}")
    for holder in sorted(before["lk"] - fs["lk"]):
        cells.unlock(holder)
        done.append("unlock")
    return done


def _asked(cells: _RealInodes, before: Mapping[str, Any], values: Mapping[str, Any]) -> list[str]:
    """An attempt on a lock that changed nothing: refused, or granted to the holder."""
    for worker, held in sorted(values["lock"].items()):
        for fiber in (
            it for it, at in values["pc"][worker].items() if at != before["pc"][worker][it]
        ):
            holder = held if isinstance(held, str) else held[fiber]  # SharedLock has one for all.
            return [f"flock: {cells.lock(holder, values['fs']['fd'][holder])}"]
    return []


def _kept(fs: Any, number: int) -> bool:
    """Whether anything still leads to an inode; else the spec has freed it."""
    return number in fs["dir"].values() or number in fs["fd"].values()


def _compare(root: Path, fs: Any) -> None:
    inodes = mapping(fs["ino"])
    expected = {n: _bytes(inodes[i]["mem"]) for n, i in fs["dir"].items() if i}
    found = {it.name: it.read_bytes() for it in root.iterdir()}
    if found != expected:
        raise UserError(f"real files differ from TLC's: {found} in the place of {expected}")


# --- litmus programs --------------------------------------------------------------------------


def litmus_again(litmus: Litmus, root: Path, say: Say) -> None:
    """The program's calls on real files."""
    litmus.start().write_to(root)
    with closing(RealDirectory(root)) as real:
        for text, step in zip(litmus.steps.split(";"), litmus.program(), strict=True):
            real.take(step)
            say(text.strip())
