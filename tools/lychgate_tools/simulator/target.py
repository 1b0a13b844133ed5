"""The system that a run drives: the engine, or a mutant of it.

The constants that a run needs small (attempts on a lock, the size at which a WAL is rotated) are
set while `constants` is entered and put back afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

from lychgate.core import lock, wal
from lychgate.records import DeadTask
from lychgate_tools.simulator.mutant import find_mutant, injected
from lychgate_tools.simulator.starts import DEAD_CLASS

ROTATE_NEVER = 1 << 40
ATTEMPTS = 3
ENGINE = "engine"


class SimulatedEngine:
    """The engine as it is, or the mutant of this name. Raises UserError if there is none."""

    def __init__(
        self,
        name: str = ENGINE,
        lock_attempts: int = ATTEMPTS,
        rotate_bytes: int = ROTATE_NEVER,
    ) -> None:
        self.name = name
        self.lock_attempts = lock_attempts
        self.rotate_bytes = rotate_bytes
        self.mutant = None if name == ENGINE else find_mutant(name)
        self.closes_at_fork = self.mutant is None or self.mutant.closes_at_fork
        """Whether a child drops its parent's descriptors, as the real port's hook does (D23)."""

    @contextmanager
    def constants(self) -> Iterator[None]:
        """Small limits and the mutant's fault, for as long as a run lasts."""
        before = lock.ATTEMPTS_MAX, wal.ROTATE_BYTES
        lock.ATTEMPTS_MAX, wal.ROTATE_BYTES = self.lock_attempts, self.rotate_bytes
        try:
            with injected(self.mutant) if self.mutant else nullcontext():
                yield
        finally:
            lock.ATTEMPTS_MAX, wal.ROTATE_BYTES = before


CLOCK = 1_700_000_000.0
"""When every run begins."""


def dead_record(dead: DeadTask) -> tuple[str, int]:
    """(id, serial) of a record that is exactly what a run wrote; serial -1 for any other."""
    failed_at = min(max(dead.failed_at, CLOCK), CLOCK + 100.0)
    expected = DeadTask(dead.task_id, DEAD_CLASS, dead.attempts, None, "", "", failed_at, None)
    return dead.task_id, dead.attempts if dead == expected else -1


def task_record(pending: tuple[str, object, float | None]) -> tuple[str, int]:
    """(id, serial) of a live task; serial -1 for one that no run wrote."""
    key, task, publish_at = pending
    return key, task if type(task) is int and publish_at is None else -1
