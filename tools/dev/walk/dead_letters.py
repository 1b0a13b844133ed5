"""Compares core/lock.py and core/dead_letters.py with the modules Lock and DeadTasks.

Each call of the model is a thread that runs the real core, and that stops before every system call.
After each step, the next system call of each thread must be the one that the model names. The
files, descriptors and locks must agree as well, and so must the result of a call that returns.

What a crash or a failed fsync leaves is taken from the model, because the core cannot influence it.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Mapping
from functools import cache
from typing import Any, cast

from dev.walk.compare import EngineBinding, InodeLabels, Mismatch, changed, compare_views
from dev.walk.graph import Graph
from lychgate.core.dead_letters import DeadLetters, Removal
from lychgate.core.fs import Fs, OpenMode, closing
from lychgate.core.lines import chunks, seal
from lychgate.core.lock import DIRTY_FLAG, WAIT_SECONDS, LockFile, LockTimeout, clean_flag
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.starts import PATH, files_on, machine_with
from lychgate_tools.simulator.stepping import SteppedThread, SteppingFs
from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.values import Fn

CELL_BYTES = 16
"""A record of the model is a line of two cells, such as `a<` and `a>`. The cell `0` is zeros."""

FILES = {"live": "live", "tmp": "live.tmp", "lock": "lock"}
LIVE, COPY, LOCK = (f"{PATH}/{name}" for name in FILES.values())

SYSTEM_CALLS = {
    "OpenLock": ("open", LOCK),
    "Lock": ("try_lock", LOCK),
    "CheckLock": ("is_named", LOCK),
    "Sleep": ("sleep", ""),
    "Unlock": ("unlock", LOCK),
    "CloseLock": ("close", LOCK),
    "ReadFlag": ("read", LOCK),
    "SetFlag": ("overwrite", LOCK),
    "ClearFlag": ("overwrite", LOCK),
    "OpenLive": ("open", LIVE),
    "StatLive": ("status", LIVE),
    "ReadTail": ("read", LIVE),
    "Repair": ("truncate", LIVE),
    "ReadLive": ("read", LIVE),
    "Write": ("append", LIVE),
    "Fsync": ("fsync", LIVE),
    "CloseLive": ("close", LIVE),
    "CreateCopy": ("open", COPY),
    "UnlinkCopy": ("unlink", COPY),
    "SetOwner": ("set_owner", COPY),
    "Copy": ("append", COPY),
    "FsyncCopy": ("fsync", COPY),
    "Rename": ("rename", COPY),
    "FsyncDir": ("fsync_dir", PATH),
    "CloseCopy": ("close", COPY),
}
"""This maps each step of the model to the method of the port and the file that it touches."""

_RAISING = ("Fail", "FailToLock", "FsyncFails")
_FAILURES = (*_RAISING, "FailToUnlock", "FailToTidy")

Cells = tuple[str, ...]


def line_of(record: str) -> bytes:
    return seal(record.encode("ascii") * (2 * CELL_BYTES - len(seal(b""))))


@cache
def bytes_of(cells: Cells) -> bytes:
    halves = {"<": slice(CELL_BYTES), ">": slice(CELL_BYTES, None)}
    return b"".join(
        bytes(CELL_BYTES) if cell == "0" else line_of(cell[0])[halves[cell[1]]] for cell in cells
    )


class _Port:
    """This port serves one call. It remembers what the call has open, and can disturb one step."""

    def __init__(self, fs: SimFs, attempts: int) -> None:
        self._fs = fs
        self._attempts = attempts
        self._clock_readings = -1
        self.descriptors: dict[str, int] = {}
        self.bytes_max: int | None = None
        self.close_fails = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._fs, name)

    def elapsed(self) -> float:
        """Return a time that reaches the deadline of the lock at the model's last attempt."""
        self._clock_readings += 1
        return WAIT_SECONDS * (self._clock_readings // self._attempts)

    def open(self, path: str, mode: OpenMode) -> int:
        self.descriptors[path] = self._fs.open(path, mode)
        return self.descriptors[path]

    def close(self, fd: int) -> None:
        self._fs.close(fd)
        self.descriptors = {path: it for path, it in self.descriptors.items() if it != fd}
        if self.close_fails:
            raise OSError(errno.EIO, "the model lets this close fail")

    def read(self, fd: int, offset: int, size: int) -> bytes:
        return self._fs.read(fd, offset, size)[: self.bytes_max]

    def append(self, fd: int, data: bytes) -> int:
        return self._fs.append(fd, data[: self.bytes_max])


def _run(fs: Fs, kind: str, record: str) -> object:
    """Make the call that the model names."""
    store = DeadLetters(fs, LIVE, LOCK)
    if kind == "hold":
        with LockFile(fs, LOCK) as lock, lock.held():
            pass
    elif kind == "prepare":
        store.prepare()
    elif kind == "add":
        store.add(line_of(record))
    elif kind == "remove":
        return store.remove(lambda line: line == line_of(record))
    elif (snapshot := store.snapshot()) is None:
        return b""
    else:
        with closing(fs, snapshot.fd):
            return b"".join(chunks(fs, snapshot.fd, snapshot.end))
    return None


class _Call:
    """Holds one call of the core, which is paused before its next system call."""

    def __init__(self, fs: SimFs, attempts: int, job: Mapping[str, Any]) -> None:
        self.port = _Port(fs, attempts)
        stepping = cast(Fs, SteppingFs(cast(Fs, self.port)))
        self.thread = SteppedThread(lambda: _run(stepping, job["op"], job["rec"]))
        self.expected_removal: Removal | None = None

    def take(self, action: str, step: str) -> None:
        """Make the system call of `step`, in the way that `action` says."""
        if action == "ShortRead" and step == "ReadTail":
            self.port.bytes_max = 1  # The model does not count what this read has got so far.
        elif action in ("ShortRead", "ShortWrite", "KillInWrite"):
            self.port.bytes_max = CELL_BYTES
        fails = action in _FAILURES
        self.port.close_fails = fails and step.startswith("Close")  # It still closes the file.
        is_refused = fails and not self.port.close_fails
        self.thread.step(OSError(errno.EIO, "the model lets this fail") if is_refused else None)
        self.port.bytes_max, self.port.close_fails = None, False

    def check_result(self, job: Mapping[str, Any], has_raised: bool) -> None:
        error = self.thread.error
        if error is not None and not isinstance(error, OSError):
            raise error
        outcome = "timeout" if isinstance(error, LockTimeout) else "error" if error else "ok"
        results = {"list": bytes_of(job["there"]), "remove": self.expected_removal}
        expected = "error" if has_raised else job["outcome"]
        result = results.get(job["op"]) if expected == "ok" else None
        compare_views(
            {"outcome": outcome, "result": repr(self.thread.result)},
            {"outcome": expected, "result": repr(result)},
        )


def _content(fs: Fn, name: str) -> Cells | None:
    return fs["ino"][fs["dir"][name] - 1]["mem"] if fs["dir"][name] else None


def _removal(fs: Fn, record: str) -> Removal:
    """Return what a removal that has just taken the lock must report."""
    lines = re.findall("[^>]*>", "".join(_content(fs, "live") or ()))
    chosen = lines.count(f"{record}<{record}>")
    if chosen == 0 and _content(fs, "lock") == ("clean",):
        return Removal(0, 0)
    return Removal(chosen, sum(line != f"{line[0]}<{line[0]}>" for line in lines))


class _World:
    """Holds the core in one state of the graph."""

    def __init__(self, model: DeadLettersBinding, state: int) -> None:
        self._model, self._value = model, model.value
        # The core must treat a clean flag from an earlier boot as dirty, so we use it for "dirty".
        flags = {(): b"", ("clean",): clean_flag("now"), ("dirty",): clean_flag("earlier")}
        files = {
            file: flags[cells] if name == "lock" else bytes_of(cells)
            for name, file in FILES.items()
            if (cells := _content(self._value(state, "fs"), name)) is not None
        }
        self._machine = machine_with(files, "now", CELL_BYTES)
        self._workers = {worker: SimFs(self._machine) for worker in self._value(state, "pc")}
        self._calls: dict[tuple[str, str], _Call] = {}

    def close(self) -> None:
        for call in self._calls.values():
            call.thread.kill()

    def step(self, source: int, action: str, target: int) -> None:
        if action == "DeleteLock":
            self._machine.unlink(LOCK)
        elif action == "Fork":
            self._fork(source, target)
        elif action == "DropInherited":
            self._child.kill()
        elif action == "Kill":
            self._kill(*changed(self._value(source, "pc"), self._value(target, "pc")))
        elif action == "Call":
            worker, fiber = self._model.caller(source, action, target)
            job = self._value(target, "job")[worker][fiber]
            self._calls[worker, fiber] = _Call(self._workers[worker], self._model.attempts, job)
        else:
            self._step_of_call(source, action, target)

    def _step_of_call(self, source: int, action: str, target: int) -> None:
        worker, fiber = self._model.caller(source, action, target)
        call = self._calls[worker, fiber]
        step, job = (self._value(source, name)[worker][fiber] for name in ("pc", "job"))
        if step == "ReadFlag":
            call.expected_removal = _removal(self._value(source, "fs"), job["rec"])
        call.take(action, step)
        if action == "KillInWrite":
            self._kill(worker)
        elif call.thread.next_call is None:
            self._calls.pop((worker, fiber)).check_result(job, action in _RAISING)
        elif action == "FsyncFails" and step != "FsyncDir":
            self._revert("live" if step == "Fsync" else "tmp", target)

    def _revert(self, name: str, state: int) -> None:
        """Give a file the content that the failed fsync has left in the model."""
        inode = self._machine.directory(PATH).entries[FILES[name]]
        self._machine.disk.truncate(inode, 0)
        self._machine.disk.write(inode, 0, bytes_of(_content(self._value(state, "fs"), name) or ()))

    def _kill(self, worker: str) -> None:
        for caller in [it for it in self._calls if it[0] == worker]:
            self._calls.pop(caller).thread.kill()
        self._workers[worker].kill()
        self._workers[worker] = SimFs(self._machine)

    def _fork(self, source: int, target: int) -> None:
        inherited, locks = self._value(target, "inherited"), self._value(source, "lock")
        [parent] = [worker for worker in locks if inherited & set(locks[worker].values())]
        self._child = self._workers[parent].fork(closes=False)

    def compare(self, state: int) -> None:
        compare_views(self._view_of_core(), self._view_of_model(state))

    def _view_of_core(self) -> dict[str, object]:
        view: dict[str, object] = {"locks": len(self._machine.locks)}
        inodes, files = InodeLabels(), files_on(self._machine)
        entries = self._machine.directory(PATH).entries
        flags = {clean_flag("now"): "clean", clean_flag("earlier"): "dirty", DIRTY_FLAG: "dirty"}
        for name, file in FILES.items():
            if file in files:
                flag = flags.get(files[file]) if name == "lock" else None
                view[name] = inodes.of(entries[file]), flag or repr(files[file])
        for (worker, fiber), call in sorted(self._calls.items()):
            assert call.thread.next_call is not None
            view[f"next call of {worker}.{fiber}"] = call.thread.next_call[:2]
            descriptions = self._workers[worker].descriptors()
            for path, fd in sorted(call.port.descriptors.items()):
                is_locked = descriptions[fd] in self._machine.locks.values()
                inode = inodes.of(descriptions[fd].node.number)
                view[f"{path} in {worker}.{fiber}"] = inode, is_locked
        view["descriptors"] = sum(fs.open_descriptors() for fs in self._workers.values())
        return view

    def _view_of_model(self, state: int) -> dict[str, object]:
        fs, steps, locks = (self._value(state, name) for name in ("fs", "pc", "lock"))
        view: dict[str, object] = {"locks": len(fs["lk"])}
        inodes, count = InodeLabels(), 0
        for name in FILES:
            if (cells := _content(fs, name)) is not None:
                shown = cells[0] if name == "lock" and cells else repr(bytes_of(cells))
                view[name] = inodes.of(fs["dir"][name]), shown
        for worker, fiber in self._model.callers:
            if steps[worker][fiber] == "idle":
                continue
            view[f"next call of {worker}.{fiber}"] = SYSTEM_CALLS[steps[worker][fiber]]
            fds = {LIVE: f"{worker}{fiber}d", COPY: f"{worker}{fiber}s", LOCK: locks[worker][fiber]}
            for path, fd in sorted(fds.items()):
                if fs["fd"].get(fd):
                    view[f"{path} in {worker}.{fiber}"] = inodes.of(fs["fd"][fd]), fd in fs["lk"]
                    count += 1
        return {**view, "descriptors": count}


class DeadLettersBinding(EngineBinding):
    """This binding connects the core with a model of Lock or DeadTasks."""

    rebuilds = frozenset(("PowerCut", "Remount"))

    def __init__(self, graph: Graph, config: str) -> None:
        super().__init__(graph, config)
        self.attempts = int(cfg.constant(config, "MaxTries") or 1)
        steps = self.value(graph.initial[0], "pc")
        self.callers = sorted((worker, fiber) for worker in steps for fiber in steps[worker])

    def caller(self, source: int, action: str, target: int) -> tuple[str, str]:
        """Return the worker and the fiber that take the step of an edge."""
        steps, jobs = self.value(source, "pc"), self.value(source, "job")
        next_steps, next_jobs = self.value(target, "pc"), self.value(target, "job")
        found = [
            (w, f)
            for w, f in self.callers
            if (steps[w][f], jobs[w][f]) != (next_steps[w][f], next_jobs[w][f])
        ]
        if action == "KillInWrite":  # The other fibers of the worker die as well.
            found = [(w, f) for w, f in found if steps[w][f] in ("Write", "Copy")]
        elif action == "ShortRead" and not found:
            found = [(w, f) for w, f in self.callers if steps[w][f] == "ReadTail"]
        if len(found) != 1:
            raise Mismatch(f"{action} is the step of {len(found)} callers, and not of one")
        return found[0]

    def can_be_built(self, state: int) -> bool:
        """Return True between calls. The core remembers nothing then, so the files are enough."""
        steps = self.value(state, "pc")
        is_idle = all(steps[worker][fiber] == "idle" for worker, fiber in self.callers)
        return is_idle and not self.value(state, "inherited")

    def world(self, state: int) -> _World:
        return _World(self, state)
