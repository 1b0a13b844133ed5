"""Callers of one process take turns in the order in which they came, and share writes (D14, D41).

    turns = Turns(facts, write, NAPS_MAX)
    await turns.take(body)      # runs `body()` when it is this caller's turn
    await turns.share(item)     # returns when `write` has made the item, or several, durable

The first caller in the queue has the turn. When it shares, it is the leader: it takes along the
items of all others that share, so that they cost one write and one fsync (GroupCommit.tla).

Rules of this file
  * A caller is acknowledged after its own item is durable, never before.
  * The next turn waits briefly until the callers of the last write have left. Those that call again
    at once then share it. Otherwise two groups would alternate, with twice as many fsyncs.
  * An error of `write` is the error of each item in it. An interrupt or a time-out is the leader's
    alone: the others keep their places in the queue, and the next one leads.
  * The leader takes `claim` from a turn to write its item, and its caller takes it to give up.
    Taking it is a single call of the interpreter, so only one succeeds.
  * An interrupt may come at any instruction. What must be undone is therefore undone in `finally`
    by single calls, and a caller that nobody woke looks for itself after a while (`NAP_S`).
  * A signal handler that calls the store which it has interrupted would wait for ever. It gets an
    error instead.
  * The queue is the process's: a forked child begins with an empty one (W13).
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from threading import get_ident
from typing import Generic, TypeVar

from lychgate.delivery.programs.fs import Facts
from lychgate.delivery.programs.mutex import Bell
from lychgate.delivery.programs.op import Program
from lychgate.delivery.programs.steps import Sleep
from lychgate.errors import DeadTasksLockTimeout, LychgateError, StorageError

T = TypeVar("T")
R = TypeVar("R")

NAP_S = 1.0
"""A caller that nobody wakes looks at the queue this often; less often among thousands."""

NAPS_MAX = 5
"""Sleeps after which a call on the dead-letter store times out (D14)."""

LEAVE_S = 0.01
"""The longest wait for acknowledged callers to leave: their thread or loop may be held up."""

SHARED_MAX = 1000
"""The most items in one write."""

Write = Callable[[list[T], Callable[[], None]], Program[None]]
"""Makes items durable. It calls the function once they are, and may then go on."""


class Turn(Generic[T]):
    """One caller in the queue."""

    def __init__(self, items: list[T]) -> None:
        self.items = items
        """What it shares, and what it takes along; empty if it needs the turn for itself."""
        self.bell = Bell()
        self.thread = get_ident()
        self.claim = {"free": True}
        self.leader: Turn[T] | None = None
        """The caller that writes the item, if that is another one."""
        self.group: list[Turn[T]] = []  # the callers that it has taken along
        self.is_next = False  # it only waits for acknowledged callers to leave
        self.is_done = False  # its write has ended
        self.error: LychgateError | None = None
        self.has_left = False
        self.may_be_written = False  # by a leader that was interrupted

    def tell_group(self, error: LychgateError | None = None) -> None:
        """Tell those that this leader took along what became of their items, unless they know."""
        self.is_done = True
        for other in self.group:
            if not other.is_done:
                other.error, other.is_done = error and copy(error), True
                other.bell.ring()

    def take_along(self, leader: Turn[T]) -> bool:
        """Whether this item is the leader's to write from now on."""
        if not self.items or not self.claim:
            return False
        self.leader = leader
        return self.take_claim()

    def take_claim(self) -> bool:
        return self.claim.pop("free", False)

    def check_leader(self) -> None:
        """Claim the item again if the leader has left without writing it."""
        if self.leader is not None and self.leader.has_left and not self.is_done:
            self.leader, self.claim = None, {"free": True}


class Turns(Generic[T]):
    """The queue of one store, as one backend object uses it. `take` and `share` are programs."""

    def __init__(self, facts: Facts, write: Write[T], naps_max: int | None = None) -> None:
        self._facts = facts
        self._write = write
        self._naps_max = naps_max
        self._by_process: dict[int, list[Turn[T]]] = {}

    async def take(self, body: Callable[[], Program[R]]) -> R:
        """Run `body` in this caller's turn. Raises DeadTasksLockTimeout when it does not come."""
        return await self._in_turn(Turn([]), lambda queue, turn: body())

    async def share(self, *items: T) -> None:
        """Have items written together, by this caller or another. Raises what `write` raises."""
        assert items, "a caller without items would write nothing in its turn"
        turn = Turn(list(items))
        try:
            await self._in_turn(turn, self._lead)
        except LychgateError as error:
            if not (error.definite and turn.may_be_written):
                raise
            cause = OSError(getattr(error, "errno", 0), "an interrupted write was not repeated")
            raise StorageError("Sleep", cause, "", definite=False) from error

    async def _in_turn(
        self, turn: Turn[T], body: Callable[[list[Turn[T]], Turn[T]], Program[R]]
    ) -> R:
        queue = self._by_process.setdefault(self._facts.pid(), [])
        ahead = queue[-1:]  # a slice, because another thread may empty the queue
        try:
            queue.append(turn)
            if len(queue) > 1:
                await self._wait(queue, turn, ahead)
            return await body(queue, turn)
        finally:
            turn.has_left = True
            try:
                queue.remove(turn)
            except ValueError:
                pass  # the next caller has not waited for this one
            if queue:
                _wake(queue, turn)

    async def _wait(self, queue: list[Turn[T]], turn: Turn[T], ahead: list[Turn[T]]) -> None:
        """Until it is first in the queue, or its item is written."""
        naps = 0
        while not turn.is_done and not _is_first(queue, turn, ahead):
            if naps == self._naps_max and turn.take_claim():
                raise DeadTasksLockTimeout(
                    f"other calls of this process used the store for {naps * NAP_S:g} s; call again"
                )
            # Thousands that wake each second would stop all work, unless they time out soon.
            longer = 0 if self._naps_max else len(queue) // SHARED_MAX
            await Sleep(NAP_S * (1 + longer), turn.bell)
            turn.check_leader()
            if turn.bell.has_blocked and not turn.is_done:
                _check_thread(queue, turn)
            naps += 1
        turn.is_next = True
        if queue[:1] != [turn] and not turn.is_done:
            await Sleep(LEAVE_S, turn.bell)
            while (late := queue[0]) is not turn and late.is_done:
                with suppress(ValueError):  # it is leaving just now
                    queue.remove(late)

    async def _lead(self, queue: list[Turn[T]], turn: Turn[T]) -> None:
        if turn.is_done:
            if turn.error is not None:
                raise turn.error
            return
        turn.leader = None  # an earlier one may have left just now
        for other in queue[1:SHARED_MAX]:
            if other.take_along(turn):
                turn.group.append(other)
                turn.items += other.items
        try:
            await self._write(turn.items, turn.tell_group)
            turn.tell_group()
        except DeadTasksLockTimeout:
            raise
        except LychgateError as error:
            if not turn.is_done:
                turn.tell_group(error)
                raise
        except BaseException:
            for other in turn.group:
                other.may_be_written = True
            raise


def _first(queue: list[Turn[T]]) -> Turn[T] | None:
    """The caller that has the turn. Those whose items another one wrote only have to leave."""
    if (head := queue[:1]) and not head[0].is_done:
        return head[0]
    return next((turn for turn in list(queue) if not turn.is_done or turn.leader is None), None)


def _is_first(queue: list[Turn[T]], turn: Turn[T], ahead: list[Turn[T]]) -> bool:
    """While the caller that came before (`ahead`) still waits, no search is needed."""
    return (not ahead or ahead[0].is_done or ahead[0].has_left) and _first(queue) is turn


def _check_thread(queue: list[Turn[T]], turn: Turn[T]) -> None:
    """Raises StorageError if this caller blocks the thread of the one that it waits for."""
    first = _first(queue)
    if first is not None and first is not turn and first.thread == turn.thread:
        cause = OSError(errno.EDEADLK, "this thread is in another call on the same store")
        raise StorageError("Sleep", cause, "", definite=turn.take_claim())


def _wake(queue: list[Turn[T]], turn: Turn[T]) -> None:
    """After a caller has left: wake the next one, and all for whom it was to write and did not."""
    for other in turn.group:
        if not other.is_done:
            other.bell.ring()
    if turn.is_done and turn.leader is not None:  # the next leader waits until these have left
        if (head := queue[:1]) and not head[0].is_done:
            head[0].bell.ring()
    elif (first := _first(queue)) and (not first.is_next or queue[:1] == [first]):
        first.bell.ring()
