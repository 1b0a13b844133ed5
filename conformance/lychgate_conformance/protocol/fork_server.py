"""Processes that start at once: forked from one that has the interpreter and this suite ready.

    suite ── socket ── fork server (`python -m lychgate_conformance.protocol.fork_server`)
                          ├─ process of a case: loads the backend after the fork, by its name
                          └─ …

A run needs a hundred processes and starting an interpreter is most of what one costs. This server
has imported the standard library, the suite and the engine, which is made to be forked. It imports
no other backend: what that does at import happens anew in every process, as when a program starts.

The fork server is the parent of the processes, so it kills and reaps them, by ids
that are still its own. When the suite goes away, however, so do all of them.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from importlib import import_module

from lychgate_conformance.protocol import child

_REQUEST_BYTES_MAX = 65536
_PRELOADED = ("asyncio", "random", "sqlite3", "tempfile", "uuid", "lychgate")
"""Modules that forked processes find loaded."""


class ForkServer:
    """The suite's side."""

    def __init__(self, prefix: Sequence[str] = ()) -> None:
        """`prefix`: words in front of its command."""
        self._process, self._socket = start_helper("-m", __name__, prefix=prefix)

    def start(self, spec: str, stdin: int, stdout: int, stderr: int) -> ForkedProcess:
        """A process that serves `spec` on these descriptors."""
        pid = self._ask({"do": "start", "spec": spec}, [stdin, stdout, stderr])
        assert isinstance(pid, int)
        return ForkedProcess(self, pid)

    def ask(self, verb: str, pid: int) -> int | None:
        """`kill` (gives the exit status) or `poll` (gives it, or None while it runs)."""
        return self._ask({"do": verb, "pid": pid}, [])

    def _ask(self, request: dict[str, object], fds: list[int]) -> int | None:
        socket.send_fds(self._socket, [json.dumps(request).encode()], fds)
        answer = self._socket.recv(_REQUEST_BYTES_MAX)
        if not answer:
            raise OSError("the process that starts processes has ended")
        result: int | None = json.loads(answer)
        return result

    def end(self) -> None:
        self._socket.close()
        self._process.wait()


class ForkedProcess:
    """A process of the fork server, with the part of `subprocess.Popen` that a host needs."""

    def __init__(self, fork_server: ForkServer, pid: int) -> None:
        self._fork_server = fork_server
        self.pid = pid
        self.returncode: int | None = None

    def poll(self) -> int | None:
        if self.returncode is None:
            self.returncode = self._fork_server.ask("poll", self.pid)
        return self.returncode

    def kill(self) -> None:
        if self.poll() is None:
            self.returncode = self._fork_server.ask("kill", self.pid)

    def wait(self, timeout: float | None = None) -> int:
        deadline = None if timeout is None else time.monotonic() + timeout
        while (code := self.poll()) is None:
            if deadline is not None and time.monotonic() > deadline:
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout or 0.0)
            time.sleep(0.002)
        return code


def environment() -> dict[str, str]:
    """For a new process, which then finds the same modules as this one."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join(it or os.getcwd() for it in sys.path)}


def start_helper(
    *words: str, kind: int = socket.SOCK_SEQPACKET, prefix: Sequence[str] = ()
) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Starts Python in a session of its own. Its last argument is the other end of the socket."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, kind)
    with theirs:
        process = subprocess.Popen(
            [*prefix, sys.executable, *words, str(theirs.fileno())],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            env=environment(),
            pass_fds=[theirs.fileno()],
            start_new_session=True,
        )
    return process, ours


# --- the fork server's side -----------------------------------------------------------------------


def serve(channel: socket.socket) -> int:
    """Serve until the suite goes away. In a forked process: serve its backend, give its code."""
    running: set[int] = set()
    while True:
        data, fds, _, _ = socket.recv_fds(channel, _REQUEST_BYTES_MAX, 3)
        if not data:
            break
        request = json.loads(data)
        if request["do"] == "start":
            pid = os.fork()
            if pid == 0:
                channel.close()
                return _begin(request["spec"], fds)
            for fd in fds:
                os.close(fd)
            running.add(pid)
            answer: int | None = pid
        else:
            answer = _status(request["pid"], kill=request["do"] == "kill")
            if answer is not None:
                running.discard(request["pid"])
        channel.send(json.dumps(answer).encode())
    for pid in running:
        _status(pid, kill=True)
    return 0


def _begin(spec: str, fds: list[int]) -> int:
    """In the forked process: take the descriptors of a program and become one."""
    os.setsid()
    for target, fd in enumerate(fds):
        os.dup2(fd, target)
        os.close(fd)
    return child.main(spec)


def _status(pid: int, kill: bool) -> int | None:
    """A child's exit code as `subprocess` has it; None while it runs."""
    if kill:
        os.kill(pid, signal.SIGKILL)
    found, status = os.waitpid(pid, 0 if kill else os.WNOHANG)
    return os.waitstatus_to_exitcode(status) if found else None


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for name in _PRELOADED:
        import_module(name)
    gc.freeze()  # else each child copies these pages when it collects garbage
    sys.exit(serve(socket.socket(fileno=int(sys.argv[1]))))
