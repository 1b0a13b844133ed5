"""Reports an outage of the store in a few lines, although many threads keep repeating their calls.

The pause between two logged errors doubles. It does not depend on their text, which may differ each
time. A recovery only shortens it, because a store may fail every second call.
"""

from __future__ import annotations

import math

from lychgate.clock import Clock
from lychgate.log import queue_log as log
from lychgate.threads import Locks

PAUSE_S_MIN = 1.0
PAUSE_S_MAX = 60.0
PAUSE_S_AFTER_RECOVERY = 8.0

QUIET_S = 120.0
"""An error that comes after this many seconds without one begins a new outage."""


class OutageLog:
    """The log of a call that is repeated until it succeeds. `subject` begins each line."""

    def __init__(self, subject: str, clock: Clock, locks: Locks) -> None:
        self._subject = subject
        self._clock = clock

        self._lock = locks.lock()  # This lock guards the following fields.
        self._failing_callers: set[int] = set()
        self._error_classes: set[type[Exception]] = set()
        self._failed_at = -math.inf
        self._logged_at = -math.inf
        self._pause = PAUSE_S_MIN
        self._is_last_line_an_error = False

    def report_failure(self, error: Exception, caller: int = 0) -> None:
        """Log an outage's first error of each class with its traceback, and others after a pause.

        If several callers repeat their calls at the same time, each needs a number of its own.
        """
        with self._lock:
            now = self._clock.elapsed()
            if now - self._failed_at >= QUIET_S:
                self._error_classes.clear()
            self._failed_at = now
            self._failing_callers.add(caller)

            is_first = type(error) not in self._error_classes
            self._error_classes.add(type(error))
            if not is_first and now - self._logged_at < self._pause:
                return

            self._logged_at = now
            self._pause = PAUSE_S_MIN if is_first else min(2 * self._pause, PAUSE_S_MAX)
            self._is_last_line_an_error = True
            text = "%s failed, and will be repeated: %s"
            log.error(text, self._subject, error, exc_info=error if is_first else None)

    def report_success(self, caller: int = 0) -> None:
        """Log the recovery, once every caller that has failed has succeeded."""
        if caller not in self._failing_callers:  # No other caller changes that, so we need no lock.
            return

        with self._lock:
            self._failing_callers.discard(caller)
            if self._is_last_line_an_error and not self._failing_callers:
                self._is_last_line_an_error = False
                self._pause = min(self._pause, PAUSE_S_AFTER_RECOVERY)
                # Without a configuration, Python would not show a lower level.
                log.warning("%s works again.", self._subject)
