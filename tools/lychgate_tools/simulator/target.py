"""The system that a run drives: the engine, or a mutant of it.

The constants that a run needs small (attempts on a lock, the size at which a WAL is rotated) are
set while `constants` is entered and put back afterwards.
"""

from __future__ import annotations

import json
import logging
import zlib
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
        """Small limits, a silent queue and the mutant's fault, for as long as a run lasts."""
        log = logging.getLogger("lychgate.queue")
        before = lock.ATTEMPTS_MAX, wal.ROTATE_BYTES
        was_silent, log.disabled = log.disabled, True
        lock.ATTEMPTS_MAX, wal.ROTATE_BYTES = self.lock_attempts, self.rotate_bytes
        try:
            with injected(self.mutant) if self.mutant else nullcontext():
                yield
        finally:
            lock.ATTEMPTS_MAX, wal.ROTATE_BYTES = before
            log.disabled = was_silent


CLOCK = 1_700_000_000.0
"""When every run begins."""


def dead_record(dead: DeadTask) -> tuple[str, int]:
    """(id, serial) of a record that is exactly what a run wrote; serial -1 for any other."""
    failed_at = min(max(dead.failed_at, CLOCK), CLOCK + 100.0)
    expected = DeadTask(dead.task_id, DEAD_CLASS, dead.attempts, None, "", "", failed_at, None)
    if dead == expected:
        return dead.task_id, dead.attempts
    if dead.context is None:
        return dead.task_id, -1
    return dead.task_id, serial_of([dead.context, dead.task_class, dead.attempts])


def task_record(pending: tuple[str, object, float | None]) -> tuple[str, int]:
    """(id, serial) of a live task; serial -1 for one that no run wrote."""
    key, task, publish_at = pending
    if type(task) is int:
        return key, task if publish_at is None else -1
    return key, serial_of(task)


def serial_of(value: object) -> int:
    """What the oracle tells values by: a number is its own serial; a job, or what is left of one,
    has a digest; -1 for what cannot be a value of a run."""
    if type(value) is int:
        return value
    try:
        text = json.dumps(value, sort_keys=True)
    except (TypeError, ValueError):
        return -1
    return _SERIALS + zlib.crc32(text.encode("ascii"))


_SERIALS = 10**9
"""Above every number of a step."""
