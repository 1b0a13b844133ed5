"""Tasks that this release of the program cannot load, and another one may (U12).

During a rolling release, old and new workers share a store, and each may meet a task that only the
other knows. It is not dead: it is left alone and looked at again, later each time, and only after
`Limits.unloadable_timeout` dead-lettered.

    in a store that hands out claims   it goes back, so that another worker gets it
    on disk                            it stays with this process, and goes on when that ends

The run loop alone uses this, so there is no lock. Its memory holds nothing that the store has not.
"""

from __future__ import annotations

from lychgate.queue.clock import Clock, DueTime

_WAIT_S_MIN, _WAIT_S_MAX = 1.0, 60.0


class Unloadables:
    """The tasks that one queue has met and could not load."""

    def __init__(self, timeout: float, clock: Clock, time: DueTime) -> None:
        self._timeout = timeout
        self._clock = clock
        self._time = time
        self.since: dict[str, float] = {}  # when each was due and could not be loaded

    def leave(self, task_id: str, publish_at: float | None) -> float | None:
        """When it is to be tried again, None if it has waited long enough."""
        now, early_s = self._time.now(), max(0.0, (publish_at or 0.0) - self._clock.now())
        waited_s = now - self.since.setdefault(task_id, now + early_s)
        if waited_s >= self._timeout:
            del self.since[task_id]
            return None
        return self._clock.now() + max(early_s, min(max(waited_s, _WAIT_S_MIN), _WAIT_S_MAX))
