"""Pauses a worker before any of its calls on the store, and tells whether other workers wait.

A pause counts only if `ptrace` reports it. If a worker replies before it has reached the chosen
call, the caller is told that it was not paused.

Another worker may wait for a lock that the paused one holds. We assume that it waits if the kernel
shows all its threads asleep several times in a row. A wrong guess does no harm, because the two
workers then run side by side, which is a valid schedule too. A client of a server sleeps during
every request, so it must sleep for longer before it counts as waiting.

The tracer is ended before the workers, because a worker that it holds could not end.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import time
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lychgate_conformance.adapter.fork_server import start_helper
from lychgate_conformance.adapter.host import HostPool, KillableHost
from lychgate_conformance.blackbox.checker import memory_directory
from lychgate_conformance.blackbox.ptrace import tree
from lychgate_conformance.harness.target import Target
from lychgate_conformance.powercut import syscalls
from lychgate_conformance.verdict import NotMeasured

_PROGRAM = Path(__file__).with_name("ptrace.py")
_MESSAGE_BYTES = 1 << 20
_LOOK_S = 0.0005
_LOOKS = 3
"""A worker counts as waiting if all its threads are seen asleep this many times in a row."""
ANSWER = -1
"""This stop comes before the reply is written, when the work is done but not acknowledged."""


@dataclass(frozen=True, slots=True)
class Stop:
    """Says where a worker is paused: the number of its next call, and all calls up to that one."""

    number: int
    calls: tuple[str, ...]
    """These are the calls as text. The worker is paused before the last one."""


class Tracer:
    """Controls the process that pauses workers, one worker at a time."""

    def __init__(self) -> None:
        self._calls = syscalls.numbers()
        if not self._calls:
            machine = os.uname().machine
            raise NotMeasured(f"the suite does not know the numbers of system calls on {machine}")
        self._process, self._socket = start_helper("-S", "-E", str(_PROGRAM))
        self.holds = False
        """This says whether a worker is paused and waits for `go` or `kill`."""
        self._traces = False

    def attach(
        self,
        host: KillableHost,
        base: Path | None,
        limit_s: float,
        only: Container[str] | None = None,
    ) -> None:
        """Trace a worker that has started. Raise NotMeasured if that is not allowed here.

        The calls on files below `base` count, or only those of them that `only` names. Without a
        base, all calls on connections count.
        """
        if base is None:
            only = syscalls.ON_CONNECTIONS
        calls = {nr: it for nr, it in self._calls.items() if only is None or it[0] in only}
        while self._traces:  # The previous worker must end first.
            self._traces = self._take(limit_s)["at"] != "gone"
        self.holds = False
        below = "" if base is None else f"{base}/"
        self._send(do="attach", pid=host.pid, base=below, output=host.output, calls=calls)
        said = self._take(limit_s)
        if said["at"] == "failed":
            raise NotMeasured(
                f"a running process cannot be traced here ({said['why']}): run as root, or set "
                "kernel.yama.ptrace_scope to 0"
            )
        assert said["at"] == "attached", said
        self._traces = True

    def arm(self, stops: Sequence[int]) -> None:
        """Stop the worker before these calls of its next request, counted from 1."""
        self._send(do="arm", stops=stops)

    def wait(self, host: KillableHost, limit_s: float) -> Stop | None:
        """Return the worker's next stop, or None if it replies, dies or runs out of time first."""
        end = time.monotonic() + limit_s
        while time.monotonic() < end:
            if select.select([self._socket], [], [], _LOOK_S)[0]:
                said = self._take(1.0)
                if said["at"] == "gone":
                    self._traces = False
                    return None
                self.holds = True
                return Stop(said["number"], tuple(said["calls"]))
            if host.has_reply():
                return None
        return None

    def go(self) -> None:
        """Let the held worker go on."""
        assert self.holds, "nobody is held"
        self.holds = False
        self._send(do="go")

    def kill(self, host: KillableHost, limit_s: float) -> None:
        """Kill the paused worker before it makes its call."""
        assert self.holds, "nobody is held"
        self.holds = False
        self._send(do="kill")
        while self._traces:
            self._traces = self._take(limit_s)["at"] != "gone"
        host.kill()

    def end(self) -> None:
        """End the tracer. The kernel then kills any worker that it still traces."""
        self._process.kill()
        self._process.wait()
        self._socket.close()

    def _send(self, **message: object) -> None:
        try:
            self._socket.send(json.dumps(message).encode())
        except OSError as error:
            raise NotMeasured(f"the process that pauses workers has ended: {error}") from error

    def _take(self, limit_s: float) -> Mapping[str, Any]:
        self._socket.settimeout(limit_s)
        try:
            data = self._socket.recv(_MESSAGE_BYTES)
        except TimeoutError:
            raise NotMeasured("the process that pauses workers does not respond") from None
        if not data:
            raise NotMeasured("the process that pauses workers has ended")
        found: Mapping[str, Any] = json.loads(data)
        return found


class TracedWorkers:
    """Holds the workers of one target by number. Worker 1 is traced, so that it can be paused."""

    def __init__(self, target: Target, pool: HostPool, left: Callable[[], float]) -> None:
        self.target = target
        self.left = left
        self.base = memory_directory("lychgate-workers-")
        self.remote = not target.capabilities.uses_path
        """If this is true, the store lies behind a connection, and paths only name stores."""
        self.tracer = Tracer()
        self._pool = pool
        self._hosts: dict[int, KillableHost] = {}
        self.made = 0

    def host(self, worker: int) -> KillableHost:
        """Return the process of a worker, and start it if necessary."""
        if worker not in self._hosts:
            host = self._pool.take()
            self._hosts[worker] = host
            host.ask({"do": "memory"}, self.left())
            if worker == 1:
                self.attach(host)
        return self._hosts[worker]

    def drop(self, worker: int) -> None:
        """End the process of a worker, so that it is not used again."""
        host = self._hosts.pop(worker, None)
        if host is None:
            return
        if worker == 1:
            self.tracer.end()  # This comes first, because a paused process cannot end.
            self.tracer = Tracer()
        host.end()

    def drop_all(self) -> None:
        for worker in list(self._hosts):
            self.drop(worker)

    def end(self) -> None:
        """End the tracer and all workers, and remove their directories."""
        self.tracer.end()
        for host in self._hosts.values():
            host.end()
        self._hosts.clear()
        shutil.rmtree(self.base, ignore_errors=True)

    def attach(self, host: KillableHost, only: Container[str] | None = None) -> None:
        self.tracer.attach(host, None if self.remote else self.base, self.left(), only)

    def kill_held(self, limit_s: float) -> None:
        """Kill worker 1 where it is paused."""
        self.tracer.kill(self._hosts[1], limit_s)
        self._hosts.pop(1).end()

    def world(self) -> Path:
        """Create an empty directory for one run."""
        self.made += 1
        world = self.base / f"world-{self.made}"
        world.mkdir()
        return world


def waits(host: KillableHost, patience_s: float, still_s: float = 0.0) -> bool:
    """Return False as soon as a worker replies, or True if it sleeps or `patience_s` has passed.

    The worker must sleep for `still_s` seconds without a break.
    """
    end = time.monotonic() + patience_s
    asleep, since, before = 0, time.monotonic(), ""
    while not host.has_reply():
        if time.monotonic() > end:
            return True
        now = _asleep(host.pid)
        if not now or now != before:
            asleep, since, before = 0, time.monotonic(), now
        asleep += bool(now)
        if asleep >= _LOOKS and time.monotonic() - since >= still_s:
            return not host.has_reply()
        time.sleep(_LOOK_S)
    return False


def _asleep(pid: int) -> str:
    """Return how often each thread of a worker and its children has gone to sleep, as text.

    Return "" unless all these threads are in an interruptible wait.
    """
    found = []
    try:
        for tid in tree(pid):
            status = Path(f"/proc/{tid}/status").read_text(encoding="ascii", errors="replace")
            fields = dict(it.split(":\t", 1) for it in status.splitlines() if ":\t" in it)
            if fields["State"][0] not in ("S", "Z"):
                return ""
            found.append(f"{tid}:{fields.get('voluntary_ctxt_switches')}")
    except (OSError, KeyError):  # The process has ended, which the caller learns from its output.
        return ""
    return " ".join(found)
