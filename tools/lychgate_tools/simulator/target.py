"""Selects the *target* of a run, which is the engine or a mutant of it.

A run needs few attempts on the lock and a small WAL, or it would be too long to explore. The
context manager `constants` sets those limits, and restores the engine's own afterwards.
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
    """Stands for the engine, or the mutant with this name. An unknown name raises UserError."""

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
        """This is True if a child closes its parent's descriptors, as the real port does (D23)."""

    @contextmanager
    def constants(self) -> Iterator[None]:
        """Apply the small limits and the mutant's bug while the context lasts."""
        before = lock.ATTEMPTS_MAX, wal.ROTATE_BYTES
        lock.ATTEMPTS_MAX, wal.ROTATE_BYTES = self.lock_attempts, self.rotate_bytes
        try:
            with injected(self.mutant) if self.mutant else nullcontext():
                yield
        finally:
            lock.ATTEMPTS_MAX, wal.ROTATE_BYTES = before


CLOCK = 1_700_000_000.0
"""The wall clock shows this time when a run begins."""


def dead_record(dead: DeadTask) -> tuple[str, int]:
    """Return the id and serial of a dead task. The serial is -1 if no run has written it."""
    failed_at = min(max(dead.failed_at, CLOCK), CLOCK + 100.0)
    expected = DeadTask(dead.task_id, DEAD_CLASS, dead.attempts, None, "", "", failed_at, None)
    return dead.task_id, dead.attempts if dead == expected else -1


def task_record(pending: tuple[str, object, float | None]) -> tuple[str, int]:
    """Return the id and serial of a waiting task. The serial is -1 if no run has written it."""
    key, task, publish_at = pending
    return key, task if type(task) is int and publish_at is None else -1
