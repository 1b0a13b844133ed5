"""Start the process of an adapter, and end it together with everything that it has started.

    suite ── adapter (leader of a session of its own) ── whatever it forks

The leader is not reaped before the end, so that the system cannot reuse its id while we send
signals. The group is killed as a whole. On Linux, a process that has left the group is found by a
variable in its environment, which it inherits from the adapter.

An exit handler kills whatever is left, because Ctrl-C may come at any moment. A limit on the size
of files keeps an adapter from filling the disk.
"""

from __future__ import annotations

import atexit
import os
import secrets
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress

_MARK = "LYCHGATE_ADAPTER"
DISK_BYTES_MAX = 2 * 1024**3
"""Neither a file nor a store of an adapter may grow beyond this size."""


class ProcessGroup:
    """Gives a whole process group the methods of `subprocess.Popen` that `Pipes` needs."""

    def __init__(
        self, command: Sequence[str], umask: int, disk_bytes_max: int, *streams: int
    ) -> None:
        """Start the command. Raise OSError if it does not exist."""
        self.mark = f"{_MARK}={os.getpid()}-{secrets.token_hex(8)}"
        name, _, value = self.mark.partition("=")
        _marks.add(self.mark)
        stdin, stdout, stderr = streams
        self._popen = subprocess.Popen(
            command,
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            env={**os.environ, name: value},
            start_new_session=True,  # The suite decides what Ctrl-C does to this process.
            umask=umask,
        )
        self.pid = self._popen.pid
        _limit_files(self.pid, disk_bytes_max)
        self._code: int | None = None
        self._swept = False

    def poll(self) -> int | None:
        """Return the leader's exit code, which is negative for a signal, or None while it runs."""
        return self._look(os.WNOHANG)

    def _look(self, how: int) -> int | None:
        """Return the leader's exit code, without reaping it where the system allows that."""
        if not all(hasattr(os, name) for name in ("waitid", "WNOWAIT", "CLD_EXITED")):
            # Python 3.11 and 3.12 on macOS can only reap. The id of the group is still safe to
            # signal, because the system gives it to nobody else while a member is alive.
            return self._popen.poll() if how else self._popen.wait()
        if self._code is None:
            found = os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT | how)
            if found is not None:
                exited = found.si_code == os.CLD_EXITED
                self._code = found.si_status if exited else -found.si_status
        return self._code

    def kill(self) -> None:
        """Send SIGKILL to the group and to every process that has left it."""
        if self._swept:
            return
        # The group is empty (macOS says EPERM).
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, signal.SIGKILL)
        self.wait()
        _kill_marked(self.mark)
        self._swept = True

    def kill_leader(self) -> None:
        """Send SIGKILL to the adapter alone, and wait until it has ended."""
        if self.poll() is None:
            # The process is not reaped yet, so the id is still its own.
            os.kill(self.pid, signal.SIGKILL)
            self.wait()

    def wait(self, timeout: float | None = None) -> int:
        deadline = 0.0 if timeout is None else time.monotonic() + timeout
        while (code := self._look(0 if timeout is None else os.WNOHANG)) is None:
            if time.monotonic() > deadline:
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0.0)
            time.sleep(0.001)
        return code

    def leftovers(self) -> list[int]:
        """Return the processes that the adapter has started and that still run."""
        return [pid for pid in _marked(self.mark) if pid != self.pid]

    def reap(self) -> None:
        """Kill whatever is left, and reap the leader."""
        self.kill()
        self._popen.wait()
        _marks.discard(self.mark)


_marks: set[str] = set()
"""The groups with these environment variables may still have processes."""


@atexit.register
def end_all() -> None:
    """Kill the groups that nobody has ended, because Ctrl-C came right after their start."""
    while _marks:
        _kill_marked(_marks.pop())


def _kill_marked(mark: str) -> None:
    """Kill the marked processes. Repeat until none is found, because they may fork meanwhile."""
    for _ in range(50):
        left = _marked(mark)
        for pid in left:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        if not left:
            return
        time.sleep(0.002)


def _marked(mark: str) -> list[int]:
    word = mark.encode() + b"\0"
    return [pid for pid in _processes() if _has(pid, word)]


def _limit_files(pid: int, size: int) -> None:
    try:
        import resource

        resource.prlimit(pid, resource.RLIMIT_FSIZE, (size, size))
    # Only Linux has prlimit, and the process may have ended.
    except (ImportError, AttributeError, OSError):
        return


def _processes() -> list[int]:
    try:
        return [int(name) for name in os.listdir("/proc") if name.isdigit()]
    except OSError:
        return []


def _has(pid: int, word: bytes) -> bool:
    """Tell whether a living process has the word in its environment."""
    try:
        with open(f"/proc/{pid}/environ", "rb", buffering=0) as environment:
            return word in environment.readall() + b"\0"  # The environment of a zombie is empty.
    except OSError:  # The process has ended, or belongs to another user.
        return False


def size_of(directory: str) -> int:
    """Return the bytes that a directory takes on the disk. Holes in files take none."""
    total = 0
    stack = [directory]
    while stack:
        try:
            with os.scandir(stack.pop()) as entries:
                for entry in entries:
                    if entry.is_dir(follow_symlinks=False):
                        stack.append(entry.path)
                    else:
                        total += entry.stat(follow_symlinks=False).st_blocks * 512
        except OSError:  # The directory was removed meanwhile.
            continue
    return total
