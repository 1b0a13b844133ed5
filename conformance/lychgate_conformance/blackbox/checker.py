"""Reads a crash state with a new process. One long-lived adapter checks thousands of them.

Rules of this file
  * A crash state is written into a directory of its own, on a file system in memory where there is
    one: what a sync costs there says nothing about a crash state.
  * The adapter opens it, lists waiting and dead tasks, and closes it: by its verb `crash_check`
    where it has one, else call by call. Requests are sent ahead.
  * The outcome of a crash state is remembered by its content. `further` tries one crash state more
    closely, on a fresh copy: adding works, and the next process sees the same and the
    added.
  * After a host crash the boot is another one: where mounts are allowed, the adapter finds another
    boot id.
  * A store behind a connection has no crash states: it is looked at where it is, until two looks
    agree, since its server may still be doing what somebody has asked for who is gone.
"""

from __future__ import annotations

import atexit
import os
import secrets
import shutil
import tempfile
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.blackbox.reboot import can_reboot, reboot_words
from lychgate_conformance.blackbox.script import canonical
from lychgate_conformance.blackbox.words import Word, call_of, offered, parse_words
from lychgate_conformance.crash.state import CrashState, Directory, Symlink
from lychgate_conformance.harness.store import PREFIX, Call, CallError, open_request, value_of
from lychgate_conformance.harness.target import Target
from lychgate_conformance.oracle.after_crash import View
from lychgate_conformance.oracle.task_history import result_of
from lychgate_conformance.oracle.tasks import Rules
from lychgate_conformance.protocol.adapter_faults import Finding
from lychgate_conformance.protocol.host import KillableHost
from lychgate_conformance.protocol.wire import Json
from lychgate_conformance.verdict import BackendDied, Failed

STORE = "store"
"""The store's directory below the world."""

_AHEAD = 12
_LOOKS_MAX = 20
_LIMIT_S = 30.0


@dataclass(frozen=True, slots=True)
class Outcome:
    """What was seen. `error` is empty when the store could be opened and read."""

    view: View
    error: str = ""


Left = CrashState | Path
"""What somebody leaves: a crash state of the files, or the world whose store lies on a server."""

_NOTHING = View((), frozenset())
_LATER = parse_words("dead:after-the-crash task:after-the-crash list pending")
Key = tuple[object, ...]


@dataclass(slots=True)
class _Asked:
    """A crash state whose outcome is known, or is being looked for in a directory."""

    crash_state: CrashState
    key: Key
    directory: Path | None
    known: Outcome | None


class Checker:
    """Judges crash states for one target and one set of options."""

    def __init__(self, target: Target, frequency: float, boot: int = 0) -> None:
        self._target = target
        self._frequency = frequency
        self._rules = Rules.of(target.claims)
        self.base = memory_directory("lychgate-crash-states-")
        self._boot = boot
        self._host: KillableHost | None = None
        self._made = 0
        self._known: dict[Key, Outcome] = {}
        self.done = 0
        """Crash states that an adapter has really looked at."""
        self.seconds = 0.0

    @property
    def host(self) -> KillableHost:
        if self._host is None:
            self._host = self._target.new_process(self.prefix())
        return self._host

    def prefix(self) -> tuple[str, ...]:
        """The words in front of the adapter's command: another boot, where that can be had."""
        if not self._boot or not can_reboot():
            return ()
        file = self.base / "boot_id"
        file.write_text(f"{self._boot:08x}-0000-4000-8000-000000000000\n", encoding="ascii")
        return reboot_words(file)

    def _end_host(self) -> None:
        if self._host is not None:
            self._host.end()
            self._host = None

    def end(self) -> None:
        """Leave nothing behind."""
        self._end_host()
        shutil.rmtree(self.base, ignore_errors=True)

    # --- many crash states -----------------------------------------------------------------------

    def outcomes(self, crash_states: Iterable[CrashState]) -> Iterator[tuple[CrashState, Outcome]]:
        """The outcome of each crash state, in order. Known ones cost nothing."""
        waiting: deque[_Asked] = deque()
        for crash_state in crash_states:
            begun = time.monotonic()
            key = (crash_state.paths, crash_state.contents, crash_state.groups)
            known = self._known.get(key)
            directory = self._ask(crash_state) if known is None else None
            waiting.append(_Asked(crash_state, key, directory, known))
            found = self._next(waiting) if len(waiting) >= _AHEAD else None
            self.seconds += time.monotonic() - begun
            if found is not None:
                yield found
        while waiting:
            begun = time.monotonic()
            found = self._next(waiting)
            self.seconds += time.monotonic() - begun
            yield found

    def outcome(self, left: Left) -> Outcome:
        """The outcome of one crash state, or of the store of a world itself."""
        if isinstance(left, Path):
            return self._settled(left)
        ((_, found),) = self.outcomes([left])
        return found

    def _settled(self, world: Path) -> Outcome:
        before = self._seen(world)
        for _ in range(_LOOKS_MAX):
            found = self._seen(world)
            if found == before:
                break
            before = found
        return before

    def _seen(self, world: Path) -> Outcome:
        try:
            self._made += 1
            for request in self._look(world):
                self.host.send(request)
            return self._answer()
        except (BackendDied, Finding) as error:
            self._end_host()
            return Outcome(_NOTHING, f"the adapter, opening the store: {error}")

    def forget(self) -> None:
        """Look at every crash state anew, also at those whose outcome is known."""
        self._known.clear()

    def _next(self, waiting: deque[_Asked]) -> tuple[CrashState, Outcome]:
        asked = waiting.popleft()
        if asked.directory is None:
            return asked.crash_state, asked.known or self._known[asked.key]
        try:
            found = self._answer()
        except (BackendDied, Finding) as error:  # all was well before it saw this one
            found = Outcome(_NOTHING, f"the adapter, opening the store: {error}")
            self._end_host()
            for left in waiting:
                if left.directory is not None:
                    shutil.rmtree(left.directory, ignore_errors=True)
                    left.directory = self._ask(left.crash_state)
        self.done += 1
        shutil.rmtree(asked.directory, ignore_errors=True)
        self._known[asked.key] = found
        return asked.crash_state, found

    def _ask(self, crash_state: CrashState) -> Path:
        """Write a crash state and ask for it to be looked at."""
        self._made += 1
        directory = self.base / str(self._made)
        write_crash_state(crash_state, directory)
        for request in self._look(directory):
            self.host.send(request)
        return directory

    def _look(self, directory: Path) -> list[Json]:
        """The requests of one look."""
        handle = self._made % 9000 + 1
        opened = self._open(handle, directory)
        if self.offers("crash_check"):
            return [{"do": "crash_check", "path": opened["path"], "options": opened["options"]}]
        return [opened, *(call.request() for call in self._calls(handle))]

    def _calls(self, handle: int) -> list[Call]:
        """What one look asks an open store."""
        words = [Word(1, "pending"), Word(1, "list"), Word(1, "close")]
        return [call_of(it, 0, handle) for it in self._offered(words)]

    def _offered(self, words: Sequence[Word]) -> tuple[Word, ...]:
        return offered(words, self._target.methods)

    def _open(self, handle: int, directory: Path) -> Json:
        return request_to_open(handle, directory, self._frequency)

    def _answer(self) -> Outcome:
        """The replies of one look."""
        first = self.host.take(_LIMIT_S)
        if self.offers("crash_check"):
            if "error" in first:
                return Outcome(_NOTHING, f"opened and read it raised {_shown(first)}")
            pending, dead = ({"ok": first["ok"][name]} for name in ("pending", "dead"))
        else:
            names = ("pending_tasks", "list_dead_tasks", "close")
            replies = {it: self.host.take(_LIMIT_S) for it in names if self.offers(it)}
            if "error" in first:
                return Outcome(_NOTHING, f"open raised {_shown(first)}")
            for what, reply in replies.items():
                if "error" in reply:
                    return Outcome(_NOTHING, f"{what} raised {_shown(reply)}")
            pending, dead = (replies.get(it, {"ok": []}) for it in names[:2])
        try:
            return Outcome(self._view(pending, dead))
        except (Failed, CallError) as error:
            return Outcome(_NOTHING, str(error))

    def _view(self, pending: Json, dead: Json) -> View:
        tasks = result_of(value_of(call_of(Word(1, "pending"), 0, 0), pending))
        records = result_of(value_of(call_of(Word(1, "list"), 0, 0), dead))
        assert isinstance(tasks, tuple) and isinstance(records, tuple)
        if len(set(tasks)) != len(tasks):
            raise Failed(f"pending_tasks shows a task twice: {tasks}")
        return canonical(View(records, frozenset(tasks)), self._rules)

    def offers(self, method: str) -> bool:
        """Whether the backend has this method."""
        return method in self._target.methods

    # --- one crash state, more closely -----------------------------------------------------------

    def further(self, left: Left, view: View) -> str:
        """What goes wrong when the store is used after its recovery; empty when nothing does."""
        self._made += 1
        copy = self.base / str(self._made)
        if not isinstance(left, Path):
            write_crash_state(left, copy)
        try:
            return self._further(left if isinstance(left, Path) else copy, view)
        except (BackendDied, Finding) as error:
            self._end_host()
            return f"used after its recovery: {error}"
        finally:
            shutil.rmtree(copy, ignore_errors=True)

    def _further(self, directory: Path, view: View) -> str:
        handle = self._made % 9000 + 1
        answered = self.host.ask(self._open(handle, directory), _LIMIT_S)
        if "error" in answered:
            return f"open raised {_shown(answered)}"
        replies: dict[str, Json] = {"list": {"ok": []}}
        for word in self._offered(_LATER):
            reply = self.host.ask(call_of(word, 77, handle).request(), _LIMIT_S)
            if "error" in reply:
                return f"after its recovery {word} raised {_shown(reply)}"
            replies[word.kind] = reply
        seen = self._view(replies["pending"], replies["list"])
        added = len(seen.dead) - len(view.dead), len(seen.pending - view.pending)
        kept = _is_within(view, seen, self._rules)
        if not kept or added[0] != ("dead" in replies) or (added[1] != 1 and self._sees_all):
            both = f"{_ids(seen)}, not {_ids(view)} and those"
            return f"after its recovery and two more adds it shows {both}"
        if self.offers("close"):
            self.host.ask(call_of(Word(1, "close"), 0, handle).request(), _LIMIT_S)
        else:
            self.host.ask({"do": "forget", "store": handle}, _LIMIT_S)
            self._end_host()
        for request in self._look(directory):
            self.host.send(request)
        again = self._answer()
        if again.error or again.view != seen:
            return f"opened again it shows {again.error or _ids(again.view)}, not {_ids(seen)}"
        return ""

    @property
    def _sees_all(self) -> bool:
        return self._rules.pending_scope != "due_unclaimed"


def _is_within(view: View, seen: View, rules: Rules) -> bool:
    dead = seen.dead[: len(view.dead)] if rules.list_order == "file" else seen.dead
    inside = set(view.dead) <= set(dead)
    return inside and (rules.pending_scope == "due_unclaimed" or view.pending <= seen.pending)


def _ids(view: View) -> str:
    dead, tasks = [it.task_id for it in view.dead], sorted(it[0] for it in view.pending)
    return f"dead={dead} waiting={tasks}"


def _shown(reply: Json) -> str:
    error = reply["error"]
    return f"{error['type']}: {error['text'][:200]}"


def request_to_open(handle: int, directory: Path, frequency: float) -> Json:
    """The request that opens the store of a world."""
    return open_request(handle, directory / STORE, prefix=PREFIX, fsync_frequency=frequency)


def memory_directory(prefix: str) -> Path:
    """A new directory, on a file system in memory where there is one. It goes with this process at
    the latest: an interrupt may come where nobody has taken charge of it yet."""
    memory = "/dev/shm"
    base = memory if os.access(memory, os.W_OK) else None
    path = Path(base or tempfile.gettempdir()) / f"{prefix}{secrets.token_hex(8)}"
    atexit.register(shutil.rmtree, path, ignore_errors=True)
    path.mkdir(0o700)
    return path.resolve()


def write_crash_state(crash_state: CrashState, directory: Path) -> None:
    """Put a crash state into a directory that this makes: `CrashState.write_to` without its
    niceties."""
    base = str(directory)
    os.mkdir(base, 0o700)
    shared = {
        crash_state.paths[member]: group[0] for group in crash_state.groups for member in group
    }
    for place, (path, content) in enumerate(
        zip(crash_state.paths, crash_state.contents, strict=True)
    ):
        target = f"{base}/{path}"
        first = shared.get(path, place) if shared else place
        if first != place:
            os.link(f"{base}/{crash_state.paths[first]}", target)
        elif isinstance(content, Symlink):
            os.symlink(content.target, target)
        elif isinstance(content, Directory):
            os.mkdir(target, 0o700)
        else:
            fd = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            try:
                view = memoryview(content)
                while view:
                    view = view[os.write(fd, view) :]
            finally:
                os.close(fd)
