"""A `Context` gives a case its own directory, processes, random numbers and time limit.

Nothing outlives the case. The context kills every process that the case started, closes every
object that it opened, and removes its directory.
"""

from __future__ import annotations

import random
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from lychgate_conformance.adapter.host import Host, HostPool, KillableHost, ProcessHost
from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.clock_behind import behind
from lychgate_conformance.harness.delivery_queue import BEGIN_MS, OpenQueue
from lychgate_conformance.harness.store import OPTIONS, Store, StoreCall, ok_of, open_request
from lychgate_conformance.harness.target import Target
from lychgate_conformance.harness.undisturbed import UndisturbedHost
from lychgate_conformance.powercut.models import PORTABLE, Model
from lychgate_conformance.verdict import Inconclusive, NotMeasured, NotSupported

_UNTIL_INPUT_ENDS = """
import select, time
if hasattr(select, "poll"):
    wait = select.poll()
    wait.register(0, 0)
    wait.poll()
else:
    time.sleep(60)
"""
BYSTANDER = (sys.executable, "-S", "-c", _UNTIL_INPUT_ENDS)
"""This unrelated program does nothing until our end of its standard input closes."""

CALL_LIMIT_S = 30.0
"""A call that takes longer than this makes its case inconclusive."""


class CaseClock:
    """Keeps track of the time that a case has left."""

    def __init__(
        self, limit_s: float, call_limit_s: float = CALL_LIMIT_S, share_s: float | None = None
    ) -> None:
        """`share_s` is the case's share of the budget, or None if the run has no budget."""
        now = time.monotonic()
        with_share_s = 0.0 if share_s is None else share_s + call_limit_s
        self._end = now + max(limit_s, with_share_s)
        self._call_limit_s = call_limit_s
        self._share_end = now + (share_s or 0.0)

    def has_share(self) -> bool:
        """Tell whether the budget leaves time for a larger sample."""
        return time.monotonic() < self._share_end

    def left(self) -> float:
        """Return the seconds that the next wait may take. Raise Inconclusive if none are left."""
        left = self._end - time.monotonic()
        if left <= 0:
            raise Inconclusive("the case did not end within its time")
        return min(left, self._call_limit_s)


class CaseWorker:
    """A worker holds backend objects, in the shared host or in a process of its own."""

    def __init__(self, host: Host, clock: CaseClock, path: Path, target: Target) -> None:
        self.host = host
        self.methods = target.methods
        self.clock = clock
        self.path = path
        self.target = target
        self._handles = 0
        self.undisturbed = False
        """This is true in a control run, in which nobody is killed and no calls overlap."""

    def ask(self, request: Json) -> Json:
        return self.host.ask(request, self.clock.left())

    def _do(self, verb: str, **fields: Json) -> Json:
        return ok_of(verb, self.ask({"do": verb, **fields}))

    def open(self, path: Path | str | None = None, **options: object) -> Store:
        """Open the backend. Raise CallError if the factory raises."""
        ok_of("open", self.ask(self._open_request(path, **options)))
        return Store(self, self._handles)

    def open_queue(
        self, path: Path | None = None, now_ms: int = BEGIN_MS, **options: object
    ) -> OpenQueue:
        """Open a delivery queue with its clock at `now_ms`. Raise CallError if that fails."""
        request = self._queue_request(path, now_ms, **options)
        ok_of("open", self.ask(request))
        return OpenQueue(self, self._handles, request["options"].get("now_ms"))

    def _queue_request(
        self, path: Path | None = None, now_ms: int = BEGIN_MS, **options: object
    ) -> Json:
        """Return the request that opens a queue under the next handle."""
        self._handles += 1
        clock = {"now_ms": now_ms} if self.target.clock else {}
        return open_request(self._handles, path or self.path, **options, **clock)

    def _open_request(self, path: Path | str | None = None, **options: object) -> Json:
        """Return the request that opens a store under the next handle."""
        self._handles += 1
        usual = OPTIONS["tasks"]
        return open_request(self._handles, self.path if path is None else path, **usual | options)

    def chdir(self, path: Path) -> None:
        self._do("chdir", path=str(path))

    def umask(self, mask: int) -> int:
        return int(self._do("umask", mask=mask))

    def parallel(self, plans: Sequence[Sequence[StoreCall]]) -> list[list[Json]]:
        """Run all plans at once, each in a thread of its own, and return the replies of each."""
        if self.undisturbed:
            return [[self.ask(call.request()) for call in plan] for plan in plans]
        return list(self._do("parallel", plans=[[call.request() for call in it] for it in plans]))


class ProcessWorker(CaseWorker):
    """This worker has a process of its own, so a case can kill it."""

    def __init__(self, host: KillableHost, clock: CaseClock, path: Path, target: Target) -> None:
        super().__init__(host, clock, path, target)
        self.process = host

    def send(self, call: StoreCall) -> None:
        """Send a call without waiting. `take` returns the replies in order."""
        self.process.send(call.request())

    def take(self) -> Json:
        return self.process.take(self.clock.left())

    def begin_open(self) -> Store:
        """Begin to open a store. The case must call `end_open` before it uses the store."""
        self.process.send(self._open_request())
        return Store(self, self._handles)

    def begin_queue(self, path: Path | None = None) -> None:
        """Begin to open a queue. `end_open` waits for the result."""
        self.process.send(self._queue_request(path))

    def end_open(self) -> None:
        ok_of("open", self.take())

    def kill(self) -> list[Json]:
        """Send SIGKILL, and return the replies that the process had written, in order."""
        self.process.kill()
        return self.process.drain()

    def exit(self) -> None:
        """End like an ordinary program that forgot to close."""
        self.process.exit(self.clock.left())

    def fork(
        self, theirs: Sequence[StoreCall], mine: Sequence[StoreCall] = (), linger: bool = False
    ) -> tuple[list[Json], list[Json]]:
        """Fork, and return the replies to the child's calls `theirs` and the parent's `mine`.

        The child then ends, or stays idle if `linger` is true.
        """
        plans = [[call.request() for call in plan] for plan in (mine, theirs)]
        ours, others = self._do("fork", plans=plans, linger=linger)
        return others, ours

    def peak_memory(self) -> int:
        """Return the peak memory of the process so far, in bytes."""
        return int(self._do("memory"))

    def start_bystander(self) -> None:
        """Start an unrelated program from within this worker. It lives until the case ends."""
        self._do("spawn", words=list(BYSTANDER))


class Context(CaseWorker):
    """A context holds all that one case works with. It is also the worker on the shared host."""

    def __init__(
        self,
        target: Target,
        host: Host,
        pool: HostPool | None,
        base: str,
        seed: str,
        clock: CaseClock,
    ) -> None:
        self._pool = pool
        self.capabilities: Capabilities = target.capabilities
        self.notes: list[str] = []
        """The report shows these notes next to a pass, for example how much the case tried."""
        self.known_bugs: set[str] = set()
        """The run has found these signatures already, so a case need not shrink their examples."""
        self.partial: list[str] = []
        """Each entry describes a sample, where the case did not try everything."""
        self.model: Model = PORTABLE
        """The power fails under this file-system model."""
        self.schedule = ""
        """If this is set, a case of level 5 runs only this schedule."""
        self.replay: tuple[str, ...] = ()
        """With these further options, a replay runs only the part of the case that failed."""
        self.crash_state: Json = None
        """The report keeps this crash state, which made the case fail (`blackbox.failed_state`)."""
        self.rng = random.Random(seed)
        self.root = Path(tempfile.mkdtemp(prefix="lychgate-case-", dir=base)).resolve()
        super().__init__(host, clock, self.root / "store", target)
        self._processes: list[KillableHost] = []

    def reopen_queue(self, queue: OpenQueue) -> OpenQueue:
        """Close and open again, in the same process, at the same time of its clock."""
        now_ms = queue.now_ms
        queue.close()
        return self.open_queue(now_ms=now_ms)

    def reopen(self, store: Store) -> Store:
        """Close and open again, in the same process."""
        store.close()
        return self.open()

    @property
    def pool(self) -> HostPool:
        """Return the pool of processes. Raise NotMeasured if they cannot load the backend."""
        if self._pool is None:
            raise NotMeasured("no other process can import this factory: name it as module:factory")
        return self._pool

    def worker(self) -> ProcessWorker:
        """Return a worker in a new process."""
        return self._worker(self.pool.take())

    def worker_behind(self) -> ProcessWorker:
        """Return a worker whose wall clock is a day behind. Raise NotSupported for an adapter."""
        if self.target.spec is None:
            raise NotSupported("only a backend in Python can be given a clock that is behind")
        return self._worker(ProcessHost(behind(self.target.spec)))

    def _worker(self, process: KillableHost) -> ProcessWorker:
        self._processes.append(process)
        if self.undisturbed:
            process = UndisturbedHost(process, "close" in self.methods)
        worker = ProcessWorker(process, self.clock, self.path, self.target)
        worker.undisturbed = self.undisturbed
        return worker

    def workers(self, count: int) -> list[ProcessWorker]:
        return [self.worker() for _ in range(count)]

    def wait(self, seconds: float) -> None:
        """Sleep, for a case that depends on the passing of time."""
        time.sleep(min(seconds, self.clock.left()))

    def errors(self) -> str:
        """Return the last part of what each process of the case wrote to standard error."""
        texts = [host.errors() for host in (self.host, *self._processes)]
        return "\n".join(filter(None, texts))

    def end(self, reset: bool) -> None:
        """Remove all that the case has left. If `reset` is true, prepare the host for reuse."""
        for process in self._processes:
            process.end()
        try:
            if reset:
                self.ask({"do": "reset"})
        finally:
            shutil.rmtree(self.root, ignore_errors=True)
