"""Calls a backend's `tick` in a thread, because a backend owns no timer (D1).

The thread exists only while the backend is being changed, or has something to do later.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from lychgate.clock import Clock
from lychgate.log import queue_log as log
from lychgate.stats import Stats
from lychgate.threads import Threads

SOON_S = 1.0
"""A tick that is due within this many seconds is soon enough for every change until then."""


class Ticker:
    def __init__(
        self, tick: Callable[[float], float | None], clock: Clock, threads: Threads, stats: Stats
    ) -> None:
        self._tick = tick
        self._clock = clock
        self._threads = threads
        self._stats = stats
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
                    self._threads.start(self._tick_while_needed, "tick")
                    self._has_thread = True

    def close(self) -> None:
        with self._state:
            self._is_closed = True
            self._state.notify_all()

    def _tick_while_needed(self) -> None:
        seconds: float | None = 0.0
        while self._wait(seconds):
            now, began = self._clock.now(), self._clock.elapsed()
            try:
                due_at = self._tick(now)
            except Exception:
                if not self._is_closed:
                    log.exception("The backend's tick failed, and will be repeated.")
                    self._stats.count("queue_store_errors")
                seconds = SOON_S
            else:
                seconds = None if due_at is None else due_at - now - (self._clock.elapsed() - began)

    def _wait(self, seconds: float | None) -> bool:
        """Wait until the next tick is due. Return False if the thread is no longer needed."""
        with self._state:
            if seconds is not None and seconds <= SOON_S:
                self._state.wait_for(lambda: self._is_closed, max(0.0, seconds))
            elif seconds is not None:
                self._state.wait_for(lambda: self._is_closed or self._has_changed, seconds)
            if self._is_closed or (seconds is None and not self._has_changed):
                self._has_thread = False
                return False
            self._has_changed = False
            return True
