"""A host carries requests to a Python backend, in this process or in another one.

Each request has a time limit. A host that exceeds it is stuck, so it is killed and never used
again. This module ends every process that it has started, and no other.

Requests may be sent ahead. The process writes each reply before it reads the next request. So after
a kill, the replies that can still be read are exactly its acknowledgements, and only the first
request without a reply may have had an effect.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Protocol

from lychgate_conformance.adapter.fork_server import ForkServer, environment
from lychgate_conformance.adapter.pipes import Pipes, Process, Start
from lychgate_conformance.adapter.resolve import Factory
from lychgate_conformance.adapter.server import BackendServer
from lychgate_conformance.adapter.session import START_LIMIT_S, Command
from lychgate_conformance.adapter.stdio import StdioHost
from lychgate_conformance.adapter.wire import ASKED, Json, dump_line
from lychgate_conformance.verdict import AdapterError, BackendDied


class Host(Protocol):
    """A host takes requests and returns replies."""

    def ask(self, request: Json, limit_s: float) -> Json:
        """Return the reply to a request. Raise BackendDied or Inconclusive if none comes."""

    def end(self) -> None:
        """End the host, and leave nothing of it behind."""

    def errors(self) -> str:
        """Return the last part of what its process has written to standard error."""


class LocalHost:
    """Runs the backend in this process. Coverage sees it, but a hanging call blocks the suite."""

    def __init__(self, factory: Factory) -> None:
        self._server = BackendServer(factory)

    def ask(self, request: Json, limit_s: float) -> Json:
        ASKED.add(request["do"])
        return self._server.answer(request)

    def end(self) -> None:
        self._server.answer({"do": "reset"})

    def errors(self) -> str:
        return ""


class KillableHost(Host, Protocol):
    """Runs the backend in a process that can be killed, and that accepts requests in advance."""

    @property
    def pid(self) -> int: ...

    @property
    def output(self) -> str:
        """Return the name that Linux gives to the pipe of its standard output."""

    def send(self, request: Json) -> None:
        """Queue a request. What does not fit into the pipe is written during later waits."""

    def take(self, limit_s: float) -> Json:
        """Wait for the next reply and return it."""

    def has_reply(self) -> bool:
        """Tell whether the next reply has arrived already."""

    def drain(self, limit_s: float = 10.0) -> list[Json]:
        """Return the replies that a killed process had written."""

    def kill(self) -> None:
        """Send SIGKILL and wait for the end. The replies so far can still be taken."""

    def exit(self, limit_s: float) -> None:
        """Let the process exit normally, without closing its backends."""


class ProcessHost:
    """Runs a Python backend in a new process, which may come from a fork server."""

    def __init__(self, spec: str, start: Start | None = None) -> None:
        self.spec = spec
        self._pipes = Pipes(start or partial(_start, subprocess.Popen, (), spec))
        self._unanswered = 0
        self._greeted = False

    @classmethod
    def prefixed(cls, spec: str, prefix: Sequence[str]) -> ProcessHost:
        """Start a host with `prefix` in front of its command. A kill also hits its children."""
        return cls(spec, partial(_start, _Group, prefix, spec))

    @property
    def pid(self) -> int:
        return self._pipes.process.pid

    @property
    def output(self) -> str:
        return self._pipes.output

    def ask(self, request: Json, limit_s: float) -> Json:
        assert self._unanswered == 0, "a reply to an earlier request was not taken"
        self.send(request)
        return self.take(limit_s)

    def send(self, request: Json) -> None:
        ASKED.add(request["do"])
        self._unanswered += 1
        self._pipes.write(dump_line(request))

    def take(self, limit_s: float) -> Json:
        deadline = time.monotonic() + limit_s
        if not self._greeted:
            self._greet(time.monotonic() + max(limit_s, START_LIMIT_S))
        reply = self._next(deadline)
        if reply is None:
            words = self._pipes.last_words()
            raise BackendDied(f"the process that held the backend ended: {words}")
        return reply

    def has_reply(self) -> bool:
        return self._pipes.has_line()

    def drain(self, limit_s: float = 10.0) -> list[Json]:
        self._pipes.forget_unwritten()
        deadline = time.monotonic() + limit_s
        return list(iter(partial(self._next, deadline), None))

    def kill(self) -> None:
        self._pipes.kill()

    def exit(self, limit_s: float) -> None:
        self.send({"do": "exit"})
        deadline = time.monotonic() + limit_s
        while self._next(deadline) is not None:
            continue
        self._pipes.process.wait()

    def end(self) -> None:
        self._pipes.close()

    def errors(self) -> str:
        return self._pipes.errors()

    def _greet(self, deadline: float) -> None:
        self._greeted = True
        line = self._pipes.next_line(deadline)
        if line is None:
            words = self._pipes.last_words()
            raise AdapterError(f"no process can be started for {self.spec}: {words}")
        hello = json.loads(line)
        if "error" in hello:
            raise AdapterError(hello["error"]["text"], hello["error"]["trace"])

    def _next(self, deadline: float) -> Json:
        """Return the next reply, or None at the end of the output."""
        if not self._greeted:
            self._greeted = True
            self._pipes.next_line(deadline)
        line = self._pipes.next_line(deadline)
        self._unanswered -= line is not None
        return None if line is None else json.loads(line)


class HostPool:
    """Provides the processes for the cases of one run, and starts a few of them in advance.

    Each process is handed out once. The unused ones are ended with the run.
    """

    def __init__(self, backend: str | Command) -> None:
        self._backend = backend
        self._ahead = 1 if isinstance(backend, Command) else 2
        self._ready: list[KillableHost] = []
        self._fork_servers: dict[tuple[str, ...], ForkServer] = {}

    def take(self) -> KillableHost:
        """Return a process that no case has used yet."""
        while len(self._ready) <= self._ahead:
            self._ready.append(self.new_process())
        return self._ready.pop(0)

    def new_process(self, prefix: tuple[str, ...] = ()) -> KillableHost:
        """Start a process now. Processes with the same `prefix` may share one fork server."""
        backend = self._backend
        if isinstance(backend, Command):
            return StdioHost(replace(backend, words=(*prefix, *backend.words)))
        if sys.platform != "linux":
            return ProcessHost(backend, partial(_start, subprocess.Popen, prefix, backend))
        if prefix not in self._fork_servers:
            self._fork_servers[prefix] = ForkServer(prefix)
        return ProcessHost(backend, partial(self._fork_servers[prefix].start, backend))

    def end(self) -> None:
        while self._ready:
            self._ready.pop().end()
        while self._fork_servers:
            self._fork_servers.popitem()[1].end()


class _Group(subprocess.Popen[bytes]):
    """Kills a whole process group, because the child of strace survives a kill of strace alone."""

    def kill(self) -> None:
        if self.poll() is None:
            try:
                os.killpg(self.pid, signal.SIGKILL)
            except (ProcessLookupError, PermissionError):  # The group has no members any more.
                super().kill()


def _start(
    popen: Callable[..., Process], prefix: Sequence[str], spec: str, *streams: int
) -> Process:
    stdin, stdout, stderr = streams
    return popen(
        [*prefix, sys.executable, "-m", "lychgate_conformance.adapter.child", spec],
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        env=environment(),
        start_new_session=True,  # The suite decides what Ctrl-C does to this process.
    )
