"""Tests the system calls that the engine relies on (F1), in a temporary directory.

Each probe takes that directory, and either returns a sentence about what works or raises
`ProbeFailed`. An `OSError` also fails the probe, because the engine would get the same error.
"""

from __future__ import annotations

import errno
import fcntl
import os
import secrets
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from lychgate_tools.operate.doctor.check import FAILS, OK, UNKNOWN, Check
from lychgate_tools.operate.doctor.system import StorePlace

_FIX = "keep the store on a local file system such as ext4, XFS or Btrfs"
_PREFIX = ".lychgate-doctor-"
_CHILD_TIMEOUT_S = 20.0
_FSYNCS = 7
_F_FULLFSYNC = 51  # The value is from <sys/fcntl.h> of macOS.


class ProbeFailed(Exception):
    """An assumption does not hold."""


class NotTried(Exception):
    """A probe could not be run, so its result is unknown."""


def probe(place: StorePlace) -> list[Check]:
    """Run the probes in a new subdirectory, and remove it afterwards."""
    directory = os.path.join(place.directory, f"{_PREFIX}{os.getpid()}-{secrets.token_hex(4)}")
    try:
        os.mkdir(directory, 0o700)
    except OSError as error:
        fix = f"let this user write into {place.directory}, or run this as the user of the program"
        return [Check("probe", FAILS, f"a test directory cannot be made: {error.strerror}", fix)]
    try:
        return [_try(name, attempt, directory) for name, attempt in PROBES.items()]
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _try(name: str, attempt: Callable[[str], str], directory: str) -> Check:
    try:
        return Check(name, OK, attempt(directory))
    except ProbeFailed as error:
        return Check(name, FAILS, str(error), _FIX)
    except NotTried as error:
        return Check(name, UNKNOWN, str(error), "run the command again")
    except OSError as error:
        fix = "free some space" if error.errno in (errno.ENOSPC, errno.EDQUOT) else _FIX
        return Check(name, FAILS, f"{error.strerror or error}", fix)


@contextmanager
def _opened(path: str, flags: int = os.O_RDWR | os.O_CREAT) -> Iterator[int]:
    fd = os.open(path, flags | os.O_CLOEXEC, 0o600)
    try:
        yield fd
    finally:
        os.close(fd)


def _fsync(fd: int) -> None:
    if sys.platform == "darwin":
        fcntl.fcntl(fd, _F_FULLFSYNC)
    else:
        os.fsync(fd)


# --- locks ------------------------------------------------------------------------------------


def _takes(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _flock_here(directory: str) -> str:
    path = os.path.join(directory, "lock")
    with _opened(path) as one, _opened(path) as other:
        if not _takes(one):
            raise ProbeFailed("a lock on a new file was rejected")
        if _takes(other):
            raise ProbeFailed("a file that was opened twice can be locked twice at once")
        fcntl.flock(one, fcntl.LOCK_UN)
        if not _takes(other):
            raise ProbeFailed("a lock that was released cannot be taken again")
    return "a file that was opened twice can be locked only once"


_CHILD = """
import fcntl, sys
with open(sys.argv[1], "r+b") as file:
    for _ in sys.stdin:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            print("held", flush=True)
        except BlockingIOError:
            print("busy", flush=True)
"""


def _flock_between(directory: str) -> str:
    path = os.path.join(directory, "lock2")
    with _opened(path) as fd:
        command = [sys.executable, "-I", "-S", "-c", _CHILD, path]
        try:
            child = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                text=True,
            )
        except OSError as error:
            raise NotTried(f"no second process could be started: {error.strerror}") from error
        try:
            return _ask_child(fd, child)
        finally:
            child.kill()
            child.communicate()


def _ask_child(fd: int, child: subprocess.Popen[str]) -> str:
    assert child.stdin is not None and child.stdout is not None
    answers: list[str] = []
    _takes(fd)
    for _ in range(2):  # The child tries while we hold the lock, and again after we release it.
        try:
            child.stdin.write("try\n")
            child.stdin.flush()
        except BrokenPipeError:
            pass
        answers.append(child.stdout.readline().strip())
        fcntl.flock(fd, fcntl.LOCK_UN)
    if "" in answers:
        raise NotTried("the second process ended early")
    if answers[0] == "held":
        raise ProbeFailed("two processes hold the same lock at once")
    if answers[1] == "busy" or _takes(fd):
        raise ProbeFailed("a lock that one process released cannot be taken by another")
    child.kill()
    child.wait(timeout=_CHILD_TIMEOUT_S)
    for _ in range(100):
        if _takes(fd):
            return "a lock excludes other processes, and is released when its holder is killed"
        time.sleep(0.01)
    raise ProbeFailed("the lock of a killed process is not released")


# --- files and names --------------------------------------------------------------------------


def _exclusive(directory: str) -> str:
    path = os.path.join(directory, "new")
    flags = os.O_RDWR | os.O_CREAT | os.O_EXCL
    with _opened(path, flags):
        pass
    try:
        with _opened(path, flags):
            raise ProbeFailed("O_EXCL opened a file that existed")
    except FileExistsError:
        return "O_EXCL rejects a name that exists"


def _append(directory: str) -> str:
    path = os.path.join(directory, "data")
    with _opened(path, os.O_RDWR | os.O_CREAT | os.O_APPEND) as fd:
        os.write(fd, b"one\ntwo\nthr")
        os.ftruncate(fd, 8)
        os.write(fd, b"new\n")
        if os.pread(fd, 100, 0) != b"one\ntwo\nnew\n":
            raise ProbeFailed("what was appended after a truncation reads back differently")
    return "a file reads back correctly after an append and a truncation"


def _rename(directory: str) -> str:
    old, new = os.path.join(directory, "temporary"), os.path.join(directory, "live")
    for path, text in ((new, b"before"), (old, b"after")):
        with _opened(path) as fd:
            os.write(fd, text)
    with _opened(new, os.O_RDONLY) as before, _opened(old, os.O_RDONLY) as after:
        os.rename(old, new)
        if not os.path.samestat(os.stat(new), os.fstat(after)):
            raise ProbeFailed("after a rename the name does not lead to the renamed file")
        if os.path.exists(old):
            raise ProbeFailed("after a rename the old name is still there")
        if os.pread(before, 100, 0) != b"before":
            raise ProbeFailed("a process that has a replaced file open can no longer read it")
    return "a rename replaces a file, and a process that has the old file open can still read it"


def _fsync_file(directory: str) -> str:
    times: list[float] = []
    with _opened(os.path.join(directory, "synced")) as fd:
        for _ in range(_FSYNCS):
            os.write(fd, b"x" * 256)
            start = time.perf_counter()
            _fsync(fd)
            times.append(time.perf_counter() - start)
    call = "F_FULLFSYNC" if sys.platform == "darwin" else "fsync"
    return f"{call} takes {statistics.median(times) * 1e6:,.0f} µs (median of {_FSYNCS})"


def _fsync_directory(directory: str) -> str:
    for path in (directory, os.path.dirname(directory)):
        with _opened(path, os.O_RDONLY | os.O_DIRECTORY) as fd:
            _fsync(fd)
    return "a directory and its parent can be fsynced"


PROBES: dict[str, Callable[[str], str]] = {
    "flock": _flock_here,
    "flock between processes": _flock_between,
    "exclusive creation": _exclusive,
    "append and truncate": _append,
    "rename": _rename,
    "fsync of a file": _fsync_file,
    "fsync of a directory": _fsync_directory,
}
