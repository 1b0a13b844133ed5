"""Threads that wait at the same time share one write and one fsync.

While one batch is being written, the next one collects the items of all callers that arrive. The
first of these callers is the *leader* of that batch: it waits for its turn and writes. The others
are *followers*, who wait for the leader and get its result. The idea is that of `DBImpl::Write` in
LevelDB. Specification: spec/wal/GroupCommit.tla, whose actions the comments name.

An interrupt such as Ctrl-C may end a leader anywhere. So followers wait for a lock that the leader
holds in a `with` block, and need no message from it.
"""

from __future__ import annotations

import enum
import errno
import sys
from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Generic, TypeVar

from lychgate.errors import DeadTasksLockTimeout, LychgateError, StorageError
from lychgate.threads import Lock, Locks

A = TypeVar("A")
T = TypeVar("T")
R = TypeVar("R")


class State(enum.Enum):
    COLLECTING = "collecting"
    WRITING = "writing"
    ENDED = "ended"  # The items are durable, unless the batch has an error.
    ABANDONED = "abandoned"  # The leader was interrupted before it began to write.


class Batch(Generic[T]):
    """The items of one write."""

    def __init__(self, led: Lock) -> None:
        self.led = led  # The leader holds this lock until it leaves.
        self.items: list[T] = []
        self.state = State.COLLECTING
        self.error: LychgateError | None = None


class GroupCommit(Generic[T]):
    """Gives the threads of one process their turns at one store.

    `write` stores a list of items, or raises a `LychgateError`. A caller that has waited
    `wait_seconds` for its turn gets `DeadTasksLockTimeout`; with -1 it waits for ever.
    """

    def __init__(
        self, threads: Locks, write: Callable[[list[T]], None], wait_seconds: float = -1
    ) -> None:
        self._threads = threads
        self._write = write
        self._wait_seconds = wait_seconds
        self._turn = threads.lock()
        self._joining = threads.lock()  # Nobody joins a batch while its leader closes it.
        self._newest: Batch[T] | None = None
        self._callers: set[int] = set()

    def submit(self, items: list[T]) -> None:
        """Return when this thread or another one has written the items, or raise its error."""
        self._unless_nested(self._submit, items)

    def alone(self, function: Callable[[], R]) -> R:
        """Call a function while no other thread has the turn."""
        return self._unless_nested(self._in_turn, function)

    def _submit(self, items: list[T]) -> None:
        """Lead a new batch, or join one and wait. Start again if its leader has never written."""
        while True:
            # A leader holds the lock `led` of its batch from before anybody can join it.
            mine: Batch[T] = Batch(self._threads.lock())
            with mine.led:
                batch = self._join(items, mine)  # Join
                if batch is mine:
                    return self._lead(batch)

            # We are a follower. The lock becomes free when the leader leaves, for whatever reason.
            with batch.led:  # Wake
                if batch.state is State.COLLECTING:
                    batch.state = State.ABANDONED

            if batch.state is State.WRITING:  # The leader has left in the middle of its write.
                cause = OSError(errno.EINTR, "the thread that wrote for this one was interrupted")
                raise StorageError("a shared write", cause, "", definite=False)
            if batch.state is State.ENDED:
                if batch.error is not None:
                    raise copy(batch.error)  # Each thread needs a traceback of its own.
                return None
            # Nothing of an abandoned batch was written, so its items join another one.

    def _join(self, items: list[T], mine: Batch[T]) -> Batch[T]:
        """Add the items to the batch that is collecting, or else to `mine`. Return that batch."""
        with self._joining:
            if self._newest is None or self._newest.state is not State.COLLECTING:
                self._newest = mine
            self._newest.items += items
            return self._newest

    def _lead(self, batch: Batch[T]) -> None:
        """Write a batch, and leave the result in it for the threads that have joined it."""
        try:
            self._in_turn(partial(self._close_and_write, batch))
        except LychgateError as error:  # Fail, TimeOut
            batch.error = error
            batch.state = State.ENDED
            raise
        batch.state = State.ENDED

    def _close_and_write(self, batch: Batch[T]) -> None:
        with self._joining:
            batch.state = State.WRITING  # Begin
        self._write(batch.items)  # Write, Fsync

    def _in_turn(self, function: Callable[[], R]) -> R:
        """Call a function under the lock `_turn`, for which we wait at most `_wait_seconds`."""
        # Python may have stopped a daemon thread in its turn. To the store, that is an interrupt.
        if sys.is_finalizing():
            return function()

        try:
            if not self._turn.acquire(timeout=self._wait_seconds):
                raise DeadTasksLockTimeout(
                    f"other threads used the store for {self._wait_seconds:g} s; call again"
                )
            return function()
        finally:
            # An interrupt may hide whether we have got the lock, but the lock knows its holder.
            # `suppress` would run Python code first, in which an interrupt could skip the release.
            try:  # noqa: SIM105
                self._turn.release()
            except RuntimeError:
                pass

    def _unless_nested(self, function: Callable[[A], R], argument: A) -> R:
        """Call `function(argument)`, unless this thread is already in a call on this store.

        That happens if a signal handler has interrupted one call, and makes another.
        """
        caller = self._threads.current()
        if caller in self._callers:
            cause = OSError(errno.EDEADLK, "this thread is in another call on the same store")
            raise StorageError("a nested call", cause, "", definite=True)

        try:
            self._callers.add(caller)
            return function(argument)
        finally:
            self._callers.discard(caller)
