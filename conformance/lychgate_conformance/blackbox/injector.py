"""Makes calls of a whole process fail, whichever thread makes them.

    adapter ── its call ── kernel ── listener ── `Injector`: go on, fail or die

strace can inject errors too, but it counts the calls of each thread separately. In Go, Java or a
thread pool, another thread makes the same call in the next run. So we count all calls of one name
together, and only those on the files of the store or on connections. For that the adapter must be
started through `seccomp`, by putting `Injector.words` in front of its command.

A call with an injected error is never made, so its connection would go on working. A real kernel
behaves like that only for EINTR. The socket is therefore really shut down before the call returns.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import signal
import socket
import struct
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.blackbox.ptrace import duplicate, on_connection, paths, taken
from lychgate_conformance.powercut import syscalls
from lychgate_conformance.powercut.listener import AS_USUAL, HeldCall, Listener
from lychgate_conformance.powercut.strace import Event, Syscall
from lychgate_conformance.verdict import NotMeasured

_SERVER_S = 0.5
_CHUNK_BYTES = 1 << 16
_IOVEC = struct.Struct("QQ")
SHORT_READS = ("read", "pread64", "readv", "preadv", "preadv2")
"""These calls can be cut short."""


@dataclass(frozen=True, slots=True)
class Strike:
    """Says what happens to one call. Without an error, a result or a kill, it is made as usual."""

    name: str
    when: int
    """This is the number of the call among the calls of this name."""
    error: str = ""
    result: int | None = None
    stays: bool = False
    """This says whether every later call of this name is struck, too."""
    disconnects: bool = False
    kills: bool = False
    reads: int = 0
    """A short read returns this many bytes."""


@dataclass(frozen=True, slots=True)
class Counted:
    """Describes one call about the store that was counted."""

    tid: int
    time_ns: int
    place: int


class Injector:
    """Sees each call of one adapter, from its start to its end."""

    def __init__(self, names: Collection[str]) -> None:
        """Watch the calls with these names. Each watched call takes a little longer."""
        numbers = syscalls.numbers(failing=True)
        self._calls = {number: it for number, it in numbers.items() if it[0] in names}
        self._lock = threading.Lock()
        self._store: Path | None = None
        self._armed: Collection[str] = ()
        self._strikes: dict[str, Strike] = {}
        self._counts: Counter[str] = Counter()
        self._place: Callable[[], int] = int
        self.after_strike: Callable[[], None] | None = None
        """This is called before each call that follows a strike."""
        self.counted: list[Counted] = []
        self.struck: list[Counted] = []
        self._listener = Listener(self._calls, self._answer)
        self.words = self._listener.words
        """These arguments must stand in front of the adapter's command."""

    @property
    def problem(self) -> str:
        """Return the reason why calls cannot be watched here, or "" if they can."""
        return self._listener.problem

    def arm(
        self, store: Path | None, strikes: Iterable[Strike], place: Callable[[], int] = int
    ) -> None:
        """Count the calls below `store`, or on connections if it is None, and apply the strikes.

        `place` returns the number of the adapter's current word, which is noted with each call.
        """
        if self.problem:
            raise NotMeasured(f"calls of a process cannot be made to fail here: {self.problem}")
        with self._lock:
            self._store, self._place = store, place
            self._strikes = {it.name: it for it in strikes}
            self._armed = set(self._strikes) or {name for name, _ in self._calls.values()}
            self._counts.clear()
            self.counted, self.struck = [], []

    def disarm(self) -> None:
        """Stop counting calls and injecting errors."""
        with self._lock:
            self._armed, self.after_strike = (), None

    def end(self) -> None:
        """Release the listener. Call this after the adapter has ended."""
        self._listener.end()

    # --- the thread -----------------------------------------------------------------------------

    def _answer(self, held: HeldCall) -> None:
        """Tell the kernel whether a held call goes on, fails, or returns another result."""
        tid, args = held.tid, held.args
        name, files = self._calls[held.number]
        with self._lock:
            if self.struck and self.after_strike is not None:
                self.after_strike()
            counts = name in self._armed and self._is_about_store(tid, name, files, args)
            answer = self._count(tid, name, args) if counts else AS_USUAL
            # A signal has interrupted the call, so it does not count.
            if not held.answer(answer) and counts:
                self._counts[name] -= 1
                self.counted.pop()

    def _is_about_store(self, tid: int, name: str, files: syscalls.Files, args: list[int]) -> bool:
        try:
            if self._store is None:
                return on_connection(tid, name, args)
            return any(f"{it}/".startswith(f"{self._store}/") for it in paths(tid, files, args))
        except OSError:  # The thread has been killed.
            return False

    def _count(self, tid: int, name: str, args: list[int]) -> tuple[int, int, int]:
        """Count a call, and strike if it is its turn. Return the response for the kernel."""
        self._counts[name] += 1
        self.counted.append(Counted(tid, time.time_ns(), self._place()))
        strike, count = self._strikes.get(name), self._counts[name]
        if strike is None or count < strike.when or (count > strike.when and not strike.stays):
            return AS_USUAL
        if strike.reads:
            try:
                done = _read_for(tid, name, args, strike.reads)
            except OSError:  # The read goes on as usual, and the injected error counts as missed.
                return AS_USUAL
            self.struck.append(self.counted[-1])
            return done, 0, 0
        self.struck.append(self.counted[-1])
        if strike.kills:
            os.kill(tid, signal.SIGKILL)
            return (
                0,
                -errno.EINTR,
                0,
            )  # If we let the call go on, it would be made despite the kill.
        if strike.disconnects:
            disconnect(tid, args[0], name in syscalls.RECEIVES)
        if strike.error:
            return 0, -getattr(errno, strike.error), 0
        return AS_USUAL if strike.result is None else (strike.result, 0, 0)


def _read_for(tid: int, name: str, args: list[int], count: int) -> int:
    """Read at most `count` bytes on behalf of another process. Return how many it got.

    A listener cannot change the arguments of a call. So we read from a copy of the descriptor,
    which shares its offset, and put the bytes into the buffer of the caller.
    """
    with (
        open(duplicate(tid, args[0] & 0xFFFFFFFF), "rb", buffering=0) as file,
        open(f"/proc/{tid}/mem", "r+b", buffering=0) as memory,
    ):
        address, size = args[1], args[2]
        if "v" in name:
            address, size = _IOVEC.unpack(os.pread(memory.fileno(), _IOVEC.size, address))
        if name.startswith("p") and args[3] < 1 << 63:  # preadv2 takes -1 for the current offset.
            data = os.pread(file.fileno(), min(count, size), args[3])
        else:
            data = os.read(file.fileno(), min(count, size))
        return os.pwrite(memory.fileno(), data, address)


def disconnect(tid: int, fd: int, receives: bool) -> None:
    """End a connection of another process, for both sides.

    Before a receive fails, the server gets a moment to reply, and its reply is thrown away. The
    request was then executed, but the client cannot know that.
    """
    # The process may have ended already.
    with contextlib.suppress(OSError), taken(tid, fd) as ours:
        if receives:
            select.select([ours], [], [], _SERVER_S)
            with contextlib.suppress(BlockingIOError):
                while ours.recv(_CHUNK_BYTES, socket.MSG_DONTWAIT):
                    continue
        ours.shutdown(socket.SHUT_RDWR)


def in_trace(counted: Iterable[Counted], events: Sequence[Event]) -> Iterator[Syscall]:
    """Find the counted calls in a trace. strace sees a call just before the injector does."""
    calls = [it for it in events if isinstance(it, Syscall)]
    for one in counted:
        if begun := [it for it in calls if it.pid == one.tid and it.entered <= one.time_ns]:
            yield begun[-1]
