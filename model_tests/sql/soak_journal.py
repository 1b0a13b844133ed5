"""Keeps the journal to which all processes of a soak append events, and turns it into a history.

A line has the time, the name of an event, and its fields. The processes share a machine, so their
monotonic clock orders the lines. Two kinds of lines are not events: `Id` gives the label of a task
id, and `Heartbeat` says that a heartbeat which began at this time has reached the database.
"""

from __future__ import annotations

import json
import os
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import asdict, replace
from itertools import pairwise
from pathlib import Path

from model_tests.harness import events
from model_tests.harness.events import (
    Enqueued,
    Event,
    Heard,
    Killed,
    Silent,
    Started,
    Stopped,
    Time,
)

LEASE_S = 1.5


class Journal:
    def __init__(self, path: Path) -> None:
        self.path = path

    def record(self, event: Event, at: float | None = None) -> None:
        self.note(type(event).__name__, at, **asdict(event))

    def note(self, kind: str, at: float | None = None, **fields: object) -> None:
        line = json.dumps([time.monotonic() if at is None else at, kind, fields])
        fd = os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        try:
            os.write(fd, f"{line}\n".encode())
        finally:
            os.close(fd)

    def history(self) -> list[Event]:
        """Return the events in their order. Call this only when no process writes any more."""
        timed: list[tuple[float, Event]] = []
        labels: dict[str, str] = {}
        signs_of_life: dict[str, list[float]] = defaultdict(list)
        for line in self.path.read_text("ascii").splitlines():
            at, kind, fields = json.loads(line)
            if kind == "Id":
                labels[fields["task_id"]] = fields["task"]
            elif kind != "Heartbeat":
                timed.append((at, getattr(events, kind)(**fields)))
            if kind in ("Heartbeat", Started.__name__, Stopped.__name__, Killed.__name__):
                signs_of_life[fields["worker"]].append(at)
        for worker, times in signs_of_life.items():
            for at in _times_at_risk(times):
                timed += [(at, Silent(worker)), (at, Heard(worker))]
        history: list[Event] = []
        for at, event in sorted(timed, key=lambda pair: pair[0]):
            if isinstance(event, Enqueued) and event.suppressed_by is not None:
                label = labels.get(event.suppressed_by, event.suppressed_by)
                event = replace(event, suppressed_by=label)
            history += [Time(at), event]
        return history


def _times_at_risk(signs_of_life: list[float]) -> Iterator[float]:
    """Yield moments such that every claim that may have expired contains one of them.

    Such a claim has lasted for a whole lease without a heartbeat. The judge thus learns of every
    measured silence, including one that an overloaded machine has caused.
    """
    for earlier, later in pairwise(sorted(signs_of_life)):
        if later - earlier > LEASE_S / 2:
            at = earlier + LEASE_S / 2
            while at < later:
                yield at
                at += LEASE_S / 2
