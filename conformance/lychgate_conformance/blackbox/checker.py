"""Lets the backend read crash states. One long-lived adapter reads thousands of them.

Each crash state is written into a directory of its own. That directory is in memory if possible,
because real syncs would only cost time. The adapter opens the store, lists its waiting and dead
tasks, and closes it. It does so with the single request `crash_check` if it supports that. Requests
are sent ahead, and the outcome of each state is remembered, so that no state is read twice.

`further` tests one state more closely, on a fresh copy: adding tasks must work, and a store that
is opened again must show both the old and the new tasks.

A power cut is followed by a reboot, so the adapter gets a new boot id if mounts are allowed here.

A store behind a connection has no crash states, so it is read in place. Its server may still be
executing a request of a dead client. We therefore read until two readings agree.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import secrets
import shutil
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from lychgate_conformance.adapter.adapter_errors import ProtocolError
from lychgate_conformance.adapter.host import HostPool, KillableHost
from lychgate_conformance.adapter.served import ServerPlace
from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.blackbox.dialect import call_of, offered, parse_words
from lychgate_conformance.blackbox.reboot import reboot_words
from lychgate_conformance.blackbox.script import Script, canonical
from lychgate_conformance.harness.store import StoreCall, value_of
from lychgate_conformance.harness.target import Target
from lychgate_conformance.oracle.after_crash import View
from lychgate_conformance.oracle.task_history import result_of
from lychgate_conformance.oracle.tasks import Rules
from lychgate_conformance.powercut.state import CrashState
from lychgate_conformance.verdict import BackendDied, Failed, Inconclusive

_AHEAD = 12
_LOOKS_MAX = 20
_LIMIT_S = 30.0


@dataclass(frozen=True, slots=True)
class Reading:
    """Holds what the backend showed. `error` is empty if the store could be opened and read."""

    view: View
    error: str = ""


Left = CrashState | Path
"""A run leaves a crash state of its files or, if its store is on a server, only its world."""

_LATER = parse_words("dead:after-the-crash task:after-the-crash list pending")


@dataclass(slots=True)
class _AskedState:
    """Holds a crash state, and the directory in which it is being read unless it is known."""

    crash_state: CrashState
    directory: Path | None


class Checker:
    """Judges crash states for one target and one set of options."""

    NOTHING: ClassVar[View] = View((), frozenset())
    READS: ClassVar[Mapping[str, str]] = {"pending": "pending_tasks", "dead": "list_dead_tasks"}
    """Maps each field of the reply to `crash_check` to the method that returns the same."""

    def __init__(self, target: Target, script: Script, boot: int = 0) -> None:
        """Prepare to open stores with the options of this script."""
        self._target = target
        self._script = script
        self._methods = [it for it in (*self.READS.values(), "close") if it in target.methods]
        self._rules = Rules.of(target.capabilities)
        self.base = memory_directory("lychgate-crash-states-")
        self._boot = boot
        self._host: KillableHost | None = None
        self._made = 0
        self._verbs: list[str] = []
        self._known: dict[CrashState, Reading] = {}
        self._used: dict[CrashState, str] = {}
        self.done = 0
        """An adapter has really read this many crash states."""
        self.pool: HostPool | None = None
        """If there is a pool, it starts the adapters, which is faster."""
        self.server: ServerPlace | None = None
        """If the files are those of a server, the server is started here on each crash state."""

    @property
    def host(self) -> KillableHost:
        if self._host is None:
            prefix = self.server.prefix if self.server else reboot_words(self._boot)
            self._host = (self.pool or self._target).new_process(prefix)
        return self._host

    def _end_host(self) -> None:
        if self._host is not None:
            self._host.end()
            self._host = None

    def end(self) -> None:
        """End the adapter and remove its directories."""
        self._end_host()
        shutil.rmtree(self.base, ignore_errors=True)

    # --- many crash states -----------------------------------------------------------------------

    def outcomes(self, crash_states: Iterable[CrashState]) -> Iterator[tuple[CrashState, Reading]]:
        """Yield the outcome of each crash state, in order. Known states are not read again."""
        if self.server is not None:
            yield from ((it, self.outcome(it)) for it in crash_states)
            return
        waiting: deque[_AskedState] = deque()
        for crash_state in crash_states:
            directory = None if crash_state in self._known else self._ask(crash_state)
            waiting.append(_AskedState(crash_state, directory))
            if len(waiting) >= _AHEAD:
                yield self._next(waiting)
        while waiting:
            yield self._next(waiting)

    def outcome(self, left: Left) -> Reading:
        """Return the outcome of one crash state, or of a store on a server."""
        if isinstance(left, Path):
            return self._settled(left)
        if self.server is not None and left not in self._known:
            with self._served(self.server, left) as reading:
                self._known[left] = reading
        if left not in self._known:
            list(self.outcomes([left]))
        return self._known[left]

    @contextlib.contextmanager
    def _served(self, server: ServerPlace, crash_state: CrashState) -> Iterator[Reading]:
        """Run the server on a crash state, and yield what the backend sees there."""
        crash_state.write_to(server.directory)
        try:
            server.start()
            yield self.wait_for_server()
        finally:
            server.stop()
            shutil.rmtree(server.directory)

    def wait_for_server(self) -> Reading:
        """Return what the backend sees once the server that was just started is ready."""
        server, readings = self.server, []
        assert server is not None, "only a server can be waited for"

        def problem_of_use() -> str:
            try:
                readings.append(self._seen(server.base))
            except Inconclusive as error:  # The server accepts connections, and hangs.
                self._end_host()
                return str(error)
            return readings[-1].error

        if problem := server.wait_until(problem_of_use):
            return Reading(self.NOTHING, f"the store could not be opened on its server: {problem}")
        return readings[-1]

    def _settled(self, world: Path) -> Reading:
        before = self._seen(world)
        for _ in range(_LOOKS_MAX):
            found = self._seen(world)
            if found == before:
                break
            before = found
        return before

    def _seen(self, world: Path) -> Reading:
        try:
            self._made += 1
            self._look(world)
            return self._answer()
        except (BackendDied, ProtocolError) as error:
            self._end_host()
            return Reading(self.NOTHING, f"while the store was being opened: {error}")

    def forget(self) -> None:
        """Forget all outcomes, so that every crash state is read again."""
        self._known.clear()
        self._used.clear()

    def _next(self, waiting: deque[_AskedState]) -> tuple[CrashState, Reading]:
        asked = waiting.popleft()
        if asked.directory is None:
            return asked.crash_state, self._known[asked.crash_state]
        try:
            found = self._answer()
        except (BackendDied, ProtocolError) as error:  # The adapter worked until it saw this state.
            found = Reading(self.NOTHING, f"while the store was being opened: {error}")
            self._end_host()
            for left in waiting:
                if left.directory is not None:
                    shutil.rmtree(left.directory, ignore_errors=True)
                    left.directory = self._ask(left.crash_state)
        self.done += 1
        _remove(str(asked.directory))
        self._known[asked.crash_state] = found
        return asked.crash_state, found

    def _ask(self, crash_state: CrashState) -> Path:
        """Write a crash state into a new directory, and ask the adapter to read it."""
        self._made += 1
        directory = self.base / str(self._made)
        crash_state.write_to(directory)
        self._look(directory)
        return directory

    def _look(self, directory: Path) -> None:
        """Send the requests that open, read and close the store in a directory."""
        requests = self._requests(self._made % 9000 + 1, directory)
        self._verbs = [it["do"] for it in requests]
        for request in requests:
            self.host.send(request)

    def _requests(self, handle: int, directory: Path) -> list[Json]:
        opened = self._script.opening(handle, directory)
        if "crash_check" in self._target.methods:
            return [{"do": "crash_check", "path": opened["path"], "options": opened["options"]}]
        return [opened, *(StoreCall(handle, it).request() for it in self._methods)]

    def _answer(self) -> Reading:
        """Take the replies to the requests of one `_look`."""
        replies = [(verb, self.host.take(_LIMIT_S)) for verb in self._verbs]
        for verb, reply in replies:
            if "error" in reply:
                what = "opening and reading the store" if verb == "crash_check" else verb
                return Reading(self.NOTHING, f"{what} raised {_shown(reply)}")
        try:
            return Reading(self._read(replies))
        except Failed as error:
            return Reading(self.NOTHING, str(error))

    def _read(self, replies: Sequence[tuple[str, Json]]) -> View:
        """Return the view that the replies to one `_look` show."""
        verb, first = replies[0]
        if verb == "crash_check":
            return self._view({it: {"ok": first["ok"][name]} for name, it in self.READS.items()})
        return self._view(dict(replies))

    def _view(self, replies: Mapping[str, Json]) -> View:
        """Build a view from the reply of each method. A backend may lack `list_dead_tasks`."""
        verbs = self.READS.values()
        values = (value_of(StoreCall(0, it), replies.get(it, {"ok": []})) for it in verbs)
        tasks, records = map(result_of, values)
        assert isinstance(tasks, tuple) and isinstance(records, tuple)
        if len(set(tasks)) != len(tasks):
            raise Failed(f"pending_tasks shows a task twice: {tasks}")
        return canonical(View(records, frozenset(tasks)), self._rules)

    # --- one crash state, more closely -----------------------------------------------------------

    def further(self, left: Left, view: View) -> str:
        """Use the store after its recovery. Return what goes wrong, or "" if nothing does."""
        if isinstance(left, Path):
            return self._further(left, view)
        if left not in self._used and self.server is not None:
            with self._served(self.server, left) as reading:
                self._used[left] = reading.error or self._further(self.server.base, view)
        elif left not in self._used:
            copy = self.base / f"further-{self._made}"
            left.write_to(copy)
            try:
                self._used[left] = self._further(copy, view)
            finally:
                shutil.rmtree(copy, ignore_errors=True)
        return self._used[left]

    def _further(self, directory: Path, view: View) -> str:
        self._made += 1
        try:
            problem = self._write_and_look(directory, view)
        except (BackendDied, ProtocolError) as error:
            problem = f"the recovered store failed when it was used: {error}"
        if problem:  # The store may still be open.
            self._end_host()
        return problem

    def _write_and_look(self, directory: Path, view: View) -> str:
        handle = self._made % 9000 + 1
        answered = self.host.ask(self._script.opening(handle, directory), _LIMIT_S)
        if "error" in answered:
            return f"open raised {_shown(answered)}"
        seen = self._use(handle, view)
        if isinstance(seen, str):
            return seen
        self._look(directory)
        again = self._answer()
        if again.error or again.view != seen:
            return f"after reopening, the store shows {again.error or again.view}, not {seen}"
        return ""

    def _use(self, handle: int, view: View) -> View | str:
        """Add tasks to an open store and close it. Return its last view, or what is wrong."""
        replies: dict[str, Json] = {}
        for word in offered(_LATER, self._target.methods):
            call = call_of(word, 77, handle)
            reply = replies[call.method] = self.host.ask(call.request(), _LIMIT_S)
            if "error" in reply:
                return f"in the recovered store, {word} raised {_shown(reply)}"
        seen = self._view(replies)
        has_dead = len(seen.dead) - len(view.dead) == ("add_dead_task" in replies)
        sees_all = self._rules.pending_scope != "due_unclaimed"
        has_task = len(seen.pending - view.pending) == 1 or not sees_all
        if not (_is_within(view, seen, self._rules) and has_dead and has_task):
            return f"the recovered store showed {view}, but after adding tasks it shows {seen}"
        if "close" in self._methods:
            self.host.ask(StoreCall(handle, "close").request(), _LIMIT_S)
        else:
            self.host.ask({"do": "forget", "store": handle}, _LIMIT_S)
            self._end_host()
        return seen


def _is_within(view: View, seen: View, rules: Rules) -> bool:
    dead = seen.dead[: len(view.dead)] if rules.list_order == "file" else seen.dead
    inside = set(view.dead) <= set(dead)
    return inside and (rules.pending_scope == "due_unclaimed" or view.pending <= seen.pending)


def _remove(directory: str) -> None:
    """Remove a tree of our own, with fewer system calls than `shutil.rmtree`."""
    with contextlib.suppress(OSError):  # `Checker.end` removes what is left.
        for entry in list(os.scandir(directory)):
            if entry.is_dir(follow_symlinks=False):
                _remove(entry.path)
            else:
                os.unlink(entry.path)
        os.rmdir(directory)


def _shown(reply: Json) -> str:
    error = reply["error"]
    return f"{error['type']}: {error['text'][:200]}"


def memory_directory(prefix: str) -> Path:
    """Create a directory, on a file system in memory if there is one.

    It is removed when this process exits at the latest, because an interrupt may arrive before the
    caller has taken charge of it.
    """
    memory = "/dev/shm"
    base = memory if os.access(memory, os.W_OK) else None
    path = Path(base or tempfile.gettempdir()) / f"{prefix}{secrets.token_hex(8)}"
    atexit.register(shutil.rmtree, path, ignore_errors=True)
    path.mkdir(0o700)
    return path.resolve()
