"""Keeps the connections of one backend. Every transaction begins and ends in this file.

    take -> BEGIN -> statements -> COMMIT -> give back
                        └ error: ROLLBACK, definite        └ no response: not definite

A connection serves one transaction at a time, so threads never share one. Each `Lane` has its
own connections. When all of them are in use, its callers wait in the order of their arrival.
If the server gives us no further connection, the lanes share those that we have.

An error before COMMIT is definite, so we may repeat the transaction. We do that after a conflict
such as a deadlock, and when only a new connection can help, as after a restart or a failover of the
server. In the second case we also close all idle connections. A connection whose state is in
doubt is always closed.

An interrupt such as Ctrl-C can end a call wherever Python calls a function or repeats a loop. So
the pool counts nothing. It has one list of calls, from which all else follows, and a call gives up
its place by a plain assignment, which no interrupt can skip. Any later call can `_tidy` up.

A server ends the session of a silent client, and the news may never reach us. So on a connection
that has been idle for long, even a single statement gets a BEGIN, whose failure is definite.

A forked child neither uses nor closes its parent's connections, because any message on the shared
socket would break the parent's session. For SQLite, `fork.py` closes them before the fork.
"""

from __future__ import annotations

import enum
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from types import TracebackType
from typing import Any, TypeVar

from lychgate.clock import Clock
from lychgate.errors import ClosedError, LychgateError, Refused
from lychgate.sql.driver import Connection, Driver, apply_command, silence_limit
from lychgate.sql.errors import SchemaError, SqlError
from lychgate.sql.fork import is_inherited, watch
from lychgate.threads import OsThreads, Threads

R = TypeVar("R")

Intercept = Callable[[str, Callable[[], Any]], Any]
"""A test wraps each transaction in this hook. It gets the step's name, and a function that runs the
whole transaction and returns its result. The hook holds no lock. It may wait or raise before or
after it calls the function, or keep the function and call it later, as a late commit."""

_TRIES = 6
"""We begin a transaction at most this many times."""

_LOOKS = 30
"""A call checks this many times for a free place, since interrupts can cost its notification."""

_FORK_WAIT_S = 60.0
"""A fork waits at most this many seconds for the transactions that are under way."""


def translated(driver: Driver, error: Exception, step: str, definite: bool) -> Exception:
    """Return our error for one of the client library. Return any other error unchanged."""
    if isinstance(error, LychgateError):
        return error
    failure = driver.failure(error)
    if failure is None:
        return error

    if failure.refused:
        return Refused(f"the database cannot store this ({failure.text}): {failure.remedy}")
    if failure.schema:
        return SchemaError(
            f"{failure.text} ({failure.code}) in {step}: nothing was changed; "
            f"run {apply_command(driver)}"
        )
    return SqlError(step, failure.code, failure.text, failure.remedy, definite)


class _Unfinished(Exception):
    """A transaction failed before its commit and may be tried again."""

    def __init__(self, cause: Exception) -> None:
        super().__init__(cause)
        self.cause = cause


class Lane(enum.Enum):
    """Names the purpose of a connection. No lane can use up the places of another."""

    MAIN = enum.auto()
    KEYS = enum.auto()  # A put with a key may wait for a transaction of the application.
    HEARTBEAT = enum.auto()
    WRITER = enum.auto()  # SQLite has one writer, and a queue here is faster than its polling.


@dataclass(slots=True, eq=False)
class _Call:
    """One try of a transaction. When it is over, it keeps its connection for a later one."""

    lane: Lane
    has_begun: bool = False  # It has waited for its place in the lane.
    is_borrowing: bool = False  # It could not connect, and waits for the connection of another.
    is_over: bool = False
    connection: Connection | None = None
    is_sound: bool = False  # The connection is known to be fit for another transaction.
    used_at: float = 0.0
    unfinished_connect: TracebackType | None = None

    @property
    def is_running(self) -> bool:
        return self.has_begun and not self.is_over

    @property
    def is_idle(self) -> bool:
        return self.is_over and self.is_sound and self.connection is not None

    def take_over(self, idle: _Call) -> None:
        """Move a connection. This calls nothing, so no interrupt can leave it with two owners."""
        self.connection, idle.connection = idle.connection, None
        self.used_at = idle.used_at
        self.is_borrowing = False


class Pool:
    """Runs transactions on a limited number of connections."""

    def __init__(
        self,
        driver: Driver,
        size: int,
        clock: Clock,
        threads: Threads = OsThreads(),
        intercept: Intercept = lambda step, transaction: transaction(),
    ) -> None:
        self.driver = driver
        self.intercept = intercept
        self.location: str | None = None  # This is the latest result of `Dialect.location`.
        self._sizes = dict.fromkeys(Lane, size) | {Lane.WRITER: 1}
        self._clock = clock
        self._threads = threads
        self._is_embedded = driver.dialect.is_embedded
        self._closed = False
        self._start()

        if self._is_embedded and isinstance(threads, OsThreads):  # Simulated threads never fork.
            watch(self)  # This closes our connections to SQLite before each fork.

    def _start(self) -> None:
        """Begin without connections, in a new pool or in a forked child."""
        # A child must not use SQLite if it has inherited an open connection to the same file.
        self._has_inherited = is_inherited(self.driver.shown)

        self._free = self._threads.condition()  # This lock guards the following fields.
        self._calls: list[_Call] = []  # They are in the order of their arrival.
        self._is_forking = False
        self._location_at_rest: str | None = None
        self._owner_pid = self._clock.pid()

    def _notice_fork(self) -> None:
        """Start anew after a fork. Keep the parent's connections, so no finalizer closes them."""
        if self._clock.pid() != self._owner_pid:
            _ABANDONED.append(self._calls)
            self._start()

    def has_inherited(self, database: str) -> bool:
        is_child = self._clock.pid() != self._owner_pid
        was_open = self._has_inherited or (is_child and self.open_count > 0)
        return was_open and database == self.driver.shown

    def rest(self) -> None:
        """Before a fork, wait for the transactions that are under way, and close everything."""
        self._notice_fork()
        with self._free:
            self._is_forking = True  # No transaction begins until `go_on`.
            self._free.wait_for(lambda: not any(it.is_running for it in self._calls), _FORK_WAIT_S)
            self._location_at_rest = self.location
            self.close_idle()

    def go_on(self) -> None:
        """After the fork, let the parent open connections again."""
        with self._free:
            self._is_forking = False
            self._free.notify_all()

    def guard_again(self) -> None:
        """After `go_on`, open a connection if one has guarded the application's transactions.

        Such a transaction may still be open with a task in it, and only our connections have locks
        that survive a copy of the file. Only an enqueue within it sets `location` on SQLite.
        """

        def restore_location(connection: Connection) -> None:
            self.location = self._location_at_rest

        if self._location_at_rest is not None:
            with suppress(LychgateError):  # A fork cannot fail, and the next call tries again.
                self.read("locate", restore_location)

    def forget_stopped_threads(self) -> None:
        """At Python's exit, take a new lock, because a daemon thread may have kept the old one."""
        self._free = self._threads.condition()

    def check_open(self) -> None:
        if self._closed:
            raise ClosedError("this backend was closed; open a new one")

    def read(self, step: str, work: Callable[[Connection], R], lane: Lane = Lane.MAIN) -> R:
        """Run one statement that changes nothing."""
        return self.transact(step, work, write=False, lane=lane, single=True)

    def transact(
        self,
        step: str,
        work: Callable[[Connection], R],
        write: bool = True,
        *,
        lane: Lane = Lane.MAIN,
        single: bool = False,
    ) -> R:
        """Run `work` in one transaction, and repeat it after a conflict or a broken connection.

        `step` names the call in errors, and `lane` chooses the connections that it may use.
        `single` says that `work` sends one statement, which a server then commits by itself.
        Raises SqlError, SchemaError, Refused and ClosedError.
        """
        if self._is_embedded:  # On SQLite we always send BEGIN, and writers share one connection.
            single = False
            if write:
                lane = Lane.WRITER

        def transaction() -> R:
            self._notice_fork()
            for tries_left in reversed(range(_TRIES)):
                call = _Call(lane)
                try:
                    self._take(step, call)
                    return self._once(step, work, write, call, single)
                except _Unfinished as unfinished:
                    if tries_left == 0:
                        cause = unfinished.cause
                        raise translated(self.driver, cause, step, definite=True) from cause
                finally:
                    call.is_over = True  # This must come first.
                    try:
                        self._give()
                    except BaseException:  # Do not leave a lock of the database to the next call.
                        self._give()
                        raise
            raise AssertionError("the last try gives a result or raises")

        result: R = self.intercept(step, transaction)  # Except in tests, this just calls it.
        return result

    def _once(
        self, step: str, work: Callable[[Connection], R], write: bool, call: _Call, single: bool
    ) -> R:
        """Try a transaction once. Raise `_Unfinished` if it had no effect and is worth repeating.

        `may_commit` says that a commit may have reached the database, so that an error leaves the
        outcome unknown.
        """
        is_reused = may_commit = False
        try:
            if call.connection is not None and call.connection.has_hung_up():
                # If the server has ended a session before its time, it has probably ended them all.
                if not self._may_have_expired(call):
                    self.close_idle()
                self._disconnect(call)
            is_reused = call.connection is not None
            connection = call.connection or self._connect_or_borrow(call)

            # If a session has ended unnoticed, a BEGIN fails, and we can safely try again. A single
            # statement would fail with an unknown outcome.
            if single and self._may_have_expired(call):
                single = False

            if single:
                may_commit = write
                result = work(connection)
            else:
                connection.begin(write)
                result = work(connection)
                may_commit = write
                connection.commit()
            call.is_sound = True
            return result
        except Exception as error:
            failure = self.driver.failure(error)
            if failure is not None and failure.lost:  # Only a new connection can help.
                self.close_idle()
                # An old connection may have broken while it was idle, so a new one is worth a try.
                if is_reused and not may_commit and not failure.timed_out:
                    raise _Unfinished(error) from error
            elif call.connection is not None:
                call.is_sound = self._rolled_back(call.connection)
                if single and failure is not None:
                    may_commit = False  # The server has rejected the statement.

            if failure is not None and failure.again:  # Nothing was committed, so try again.
                raise _Unfinished(error) from error
            raise translated(self.driver, error, step, not may_commit) from error
        finally:
            call.used_at = self._clock.elapsed()

    def _may_have_expired(self, call: _Call) -> bool:
        """Return True if the server could end this idle session before a request gets there."""
        idle_s = self._clock.elapsed() - call.used_at
        deadline = self.driver.deadline
        return idle_s + deadline > silence_limit(deadline)

    def _connect_or_borrow(self, call: _Call) -> Connection:
        """Give the call a new connection, or one of ours when it is free if the server is full."""
        try:
            call.connection = self.driver.connect()
            call.used_at = self._clock.elapsed()
        except Exception:
            # A put with a key could keep the last connection for as long as it waits.
            if not self._is_embedded and call.lane is not Lane.KEYS:
                self._borrow(call)
            if call.connection is None:
                raise
        except BaseException as interrupt:
            call.unfinished_connect = interrupt.__traceback__
            raise
        return call.connection

    def _borrow(self, call: _Call) -> None:
        """Wait until `_tidy` has given the call a connection of any lane, or the deadline."""

        def is_decided() -> bool:
            has_lender = any(it.has_begun and not it.is_borrowing for it in self._calls)
            return call.connection is not None or self._closed or not has_lender

        with self._free:
            call.is_borrowing = True
            self._tidy()
            self._free.notify_all()  # The other borrowers may have been waiting for us.
            self._free.wait_for(is_decided, self.driver.deadline)
            call.is_borrowing = False

    def _rolled_back(self, connection: Connection) -> bool:
        try:
            connection.rollback()
        except Exception:  # The connection will be closed, which rolls back as well.
            return False
        return True

    def _take(self, step: str, call: _Call) -> None:
        """Wait for a place in the call's lane, and give it an idle connection if there is one."""
        size = self._sizes[call.lane]

        def is_ready() -> bool:
            line = (it for it in self._calls if it.lane is call.lane and not it.is_over)
            return self._closed or (call in islice(line, size) and not self._is_forking)

        with self._free:
            self._calls.append(call)
            wait_s = self.driver.deadline / _LOOKS
            is_in_time = any(self._free.wait_for(is_ready, wait_s) for _ in range(_LOOKS))

            self.check_open()
            if self._has_inherited:
                what = "a connection to SQLite was open when this process was forked"
                remedy = "use the queue only after the fork (uWSGI: --lazy-apps)"
                raise SqlError(step, "fork", what, remedy, definite=True)
            if not is_in_time:
                what = f"all {size} connections were in use for {self.driver.deadline:g} s"
                remedy = "end the transaction that blocks them, or raise pool_size"
                raise SqlError(step, "pool", what, remedy, definite=True)

            self._tidy()  # An interrupted call may have left its transaction open.
            call.has_begun = True
            for other in reversed(self._calls):
                if other.lane is call.lane and other.is_idle:
                    call.take_over(other)
                    return

    def _give(self) -> None:
        """Tidy up after the calls that are over, and wake those that wait."""
        with self._free:
            self._tidy()
            self._free.notify_all()

    def _tidy(self) -> None:
        """Close, lend or keep the connection of each call that is over. The caller holds the lock.

        This may be cut short anywhere, because running it again does what is left.
        """
        borrowers = [it for it in self._calls if it.is_borrowing and not it.is_over]
        remaining = []
        for call in self._calls:
            if not call.is_over:
                remaining.append(call)
            elif call.connection is None:
                # A shell keeps a traceback, whose variables may own a socket or a directory's lock.
                traceback.clear_frames(call.unfinished_connect)
            elif self._closed or not call.is_sound:
                self._disconnect(call)
            elif borrowers:
                borrowers.pop(0).take_over(call)
            else:
                remaining.append(call)
        self._calls = remaining

    def _disconnect(self, call: _Call) -> None:
        """Close a connection, and forget it only then, so that an interrupted close is repeated."""
        # Only an open connection of ours guards SQLite's log. So the next enqueue within the
        # application's transaction must ask for the location again, which opens one.
        if self._is_embedded and not any(it.connection for it in self._calls if it is not call):
            self.location = None

        if call.connection is not None:
            with suppress(Exception):  # We will never use it again, so no error matters.
                call.connection.close()
        call.connection = None

    def close_idle(self) -> None:
        with self._free:
            for call in self._calls:
                if call.is_over:
                    call.is_sound = False
            self._give()

    def close(self) -> None:
        """Close the idle connections now, and the others when their calls end."""
        self._notice_fork()
        with self._free:
            self._closed = True
            self._give()

    @property
    def open_count(self) -> int:
        return sum(call.is_running or call.connection is not None for call in self._calls)


_ABANDONED: list[object] = []
"""A forked child keeps its parent's connections here, so that the collector never closes them."""
