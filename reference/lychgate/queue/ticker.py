"""Calls a backend's `tick` in a thread, because a backend owns no timer.

The thread exists only while the backend is being changed, or has something to do later.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from lychgate.clock import Clock
from lychgate.queue.errors import no_thread
from lychgate.queue.outage_log import OutageLog
from lychgate.stats import Stats
from lychgate.threads import Threads

PAUSE_S = 0.01
"""The changes of this many seconds share one tick, unless the backend asks for an earlier one."""

ERROR_PAUSE_S = 1.0

LINGER_S = 1.0
"""The thread waits this long for a change before it ends, because a new thread is expensive."""


class Ticker:
    def __init__(
        self, tick: Callable[[float], float | None], clock: Clock, threads: Threads, stats: Stats
    ) -> None:
        self._tick = tick
        self._clock = clock
        self._threads = threads
        self._stats = stats
        self._outage_log = OutageLog("The backend's tick", clock, threads)
        self._state = threads.condition()
        self._has_thread = False
        self._has_changed = False
        self._is_closed = False

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Ask for a tick after a block that changes the backend, even if the block fails."""
        try:
            yield
        finally:
            with self._state:
                if not self._has_changed:
                    self._has_changed = True
                    self._state.notify_all()
                if not self._has_thread:
                    self._start_thread()

    def _start_thread(self) -> None:
        try:
            self._threads.start(self._tick_while_needed, "tick")
        except RuntimeError as error:
            raise no_thread(error) from error
        self._has_thread = True

    def close(self) -> None:
        if sys.is_finalizing():  # Python has stopped our thread, which may have kept the lock.
            return
        with self._state:
            self._is_closed = True
            self._state.notify_all()

    def _tick_while_needed(self) -> None:
        """Call the backend's `tick` after changes and when due, until it is idle or closed."""
        while True:
            now = self._clock.now()
            began = self._clock.elapsed()
            try:
                due_at = self._tick(now)
                pause = PAUSE_S
                self._outage_log.report_success()
            except Exception as error:
                if not self._is_closed:
                    self._outage_log.report_failure(error)
                    self._stats.count("queue_store_errors")
                due_at = now + ERROR_PAUSE_S
                pause = ERROR_PAUSE_S

            spent = self._clock.elapsed() - began
            due_in = None if due_at is None else due_at - now - spent
            if not self._wait(pause, due_in):
                return

    def _wait(self, pause: float, due_in: float | None) -> bool:
        """Wait for the next tick. Return False if none is needed, so that the thread must end.

        A tick is due in `due_in` seconds, unless that is None. A change of the backend brings it
        forward, but not into the first `pause` seconds, so that many changes share one tick.
        """
        seconds = LINGER_S if due_in is None else max(0.0, due_in)
        with self._state:
            self._state.wait_for(lambda: self._is_closed, min(pause, seconds))
            if seconds > pause:
                self._state.wait_for(lambda: self._is_closed or self._has_changed, seconds - pause)

            needs_tick = self._has_changed or due_in is not None
            self._has_thread = needs_tick and not self._is_closed
            self._has_changed = False
            return self._has_thread
