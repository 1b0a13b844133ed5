"""A fork server starts processes quickly, because it has loaded Python and this suite already.

    suite ── socket ── fork server (`python -m lychgate_conformance.adapter.fork_server`)
                          ├─ process of a case: loads the backend after the fork, by its name
                          └─ …

A run needs hundreds of processes, and starting an interpreter is most of their cost. The server
imports the standard library, the suite and the engine, which is safe to fork. It imports no other
backend, so each process runs the backend's import code again, as a real program would.

The fork server is the parent of the processes, so their ids stay valid until it reaps them. When
the suite ends for any reason, the server kills all of them.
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

from lychgate_conformance.adapter import child

_REQUEST_BYTES_MAX = 65536
_PRELOADED = ("asyncio", "random", "sqlite3", "tempfile", "uuid", "lychgate")
"""The server imports these modules before it forks."""


class ForkServer:
    """The suite talks to the fork server through this object."""

    def __init__(self, prefix: Sequence[str] = ()) -> None:
        """Start the server, with `prefix` in front of its command."""
        self._process, self._socket = start_helper("-m", __name__, prefix=prefix)

    def start(self, spec: str, stdin: int, stdout: int, stderr: int) -> ForkedProcess:
        """Start a process that serves `spec` on these descriptors."""
        pid = self._ask({"do": "start", "spec": spec}, [stdin, stdout, stderr])
        assert isinstance(pid, int)
        return ForkedProcess(self, pid)

    def ask(self, verb: str, pid: int) -> int | None:
        """Send `kill` or `poll`. Return the exit status, or None while the process runs."""
        return self._ask({"do": verb, "pid": pid}, [])

    def _ask(self, request: dict[str, object], fds: list[int]) -> int | None:
        socket.send_fds(self._socket, [json.dumps(request).encode()], fds)
        reply = self._socket.recv(_REQUEST_BYTES_MAX)
        if not reply:
            raise OSError("the fork server of the suite has ended")
        result: int | None = json.loads(reply)
        return result

    def end(self) -> None:
        self._socket.close()
        self._process.wait()


class ForkedProcess:
    """Gives a child of the fork server the methods of `subprocess.Popen` that a host needs."""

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
    """Return an environment in which a new process finds the same modules as this one."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join(it or os.getcwd() for it in sys.path)}


def start_helper(
    *words: str, kind: int = socket.SOCK_SEQPACKET, prefix: Sequence[str] = ()
) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Start Python in a session of its own. Its last argument is the other end of the socket."""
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
    """Serve until the suite ends. A forked child serves its backend and returns its exit code."""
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
            reply: int | None = pid
        else:
            reply = _status(request["pid"], kill=request["do"] == "kill")
            if reply is not None:
                running.discard(request["pid"])
        channel.send(json.dumps(reply).encode())
    for pid in running:
        _status(pid, kill=True)
    return 0


def _begin(spec: str, fds: list[int]) -> int:
    """Set up the standard streams of a forked child, and serve the backend."""
    os.setsid()
    for target, fd in enumerate(fds):
        os.dup2(fd, target)
        os.close(fd)
    return child.main(spec)


def _status(pid: int, kill: bool) -> int | None:
    """Return the exit code of a child as `subprocess` would, or None while the child runs."""
    if kill:
        os.kill(pid, signal.SIGKILL)
    found, status = os.waitpid(pid, 0 if kill else os.WNOHANG)
    return os.waitstatus_to_exitcode(status) if found else None


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for name in _PRELOADED:
        import_module(name)
    gc.freeze()  # Otherwise each child would copy these pages when it collects garbage.
    sys.exit(serve(socket.socket(fileno=int(sys.argv[1]))))
