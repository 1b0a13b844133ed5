"""Two correct queues on files, which refuse every call that their users would not make.

Each keeps its tasks in memory, and reads its files again after an error. Neither survives a power
cut. `queues.txt` has their bugs.
"""

from __future__ import annotations

import json
import os
import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, ClassVar, NamedTuple

from lychgate import ClaimLost

GARBAGE_BYTES_MAX = 30_000
SEGMENT_BYTES = 5000


def append(file: Path, value: object) -> int:
    """Append a line, and return its length. Its first character ends any line that was torn."""
    with file.open("a") as stream:
        return stream.write(f"\n{json.dumps(value)}")


def lines_of(file: Path) -> Iterator[Any]:
    for line in file.read_text().splitlines():
        with suppress(ValueError):  # A torn line was never acknowledged.
            yield json.loads(line)


class Job(NamedTuple):
    task: object
    due: float
    """When the job can be claimed or, if it is claimed, when a sweep may free it."""
    owner: str = ""


class JobLog:
    """A queue with fixed leases in one log, of which each line has the jobs that a call changes."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "uses_path": True,
        "multi_process": False,
        "pending_scope": "claimed",
        "heartbeats": False,
        "close_frees": False,
        "caller_ids": False,
        "held_ids": True,
        "any_text": False,
    }

    def __init__(
        self, path: str, prefix: str, fsync_frequency: float, batch_size: int, stale_threshold: int
    ) -> None:
        self.name, self.batch_size, self.lease_s = secrets.token_hex(4), batch_size, stale_threshold
        self.log = Path(path, f"{prefix}log")
        self.copy = Path(path, f"{prefix}copy")
        os.makedirs(path, exist_ok=True)
        self.copy.unlink(missing_ok=True)
        self.load()

    def load(self) -> None:
        self.jobs: dict[str, Job] = {}
        with suppress(FileNotFoundError):
            for changes in lines_of(self.log):
                self.apply(changes)
        self.written = 0
        self.is_current = True

    def apply(self, changes: Mapping[str, Any]) -> None:
        for job_id, job in changes.items():
            if job is None:
                self.jobs.pop(job_id, None)
            else:
                self.jobs[job_id] = Job(*job)

    def current(self) -> dict[str, Job]:
        if not self.is_current:
            self.load()
        return self.jobs

    def change(self, changes: Mapping[str, Job | None]) -> None:
        if not changes:
            return
        self.current()
        self.is_current = False
        self.written += append(self.log, changes)
        self.apply(changes)
        self.is_current = True

    def compact(self) -> None:
        with self.copy.open("w") as stream:
            stream.write(json.dumps(self.jobs))
        self.copy.rename(self.log)
        self.written = 0

    def held(self, job_id: str) -> Job:
        job = self.current().get(job_id)
        if job is None or job.owner != self.name:
            raise ClaimLost(job_id)
        return job

    def add_task(self, task: object, *, publish_at: float | None, task_id: str | None) -> str:
        if task_id is None:
            task_id = secrets.token_hex(8)
        else:
            self.held(task_id)
        self.change({task_id: Job(task, publish_at or 0)})
        return task_id

    def pending_tasks(self) -> list[tuple[str, object, None]]:
        now = time.time()
        free = [item for item in self.current().items() if not item[1].owner and item[1].due <= now]
        batch = free[: self.batch_size]
        self.change({key: Job(job.task, int(now) + self.lease_s, self.name) for key, job in batch})
        return [(key, job.task, None) for key, job in batch]

    def remove_task(self, task_id: str) -> None:
        self.held(task_id)
        self.change({task_id: None})
        if self.written > GARBAGE_BYTES_MAX:
            self.compact()

    def tick(self, now: float) -> None:
        claimed = [item for item in self.current().items() if item[1].owner]
        self.change({key: Job(job.task, 0) for key, job in claimed if job.due <= time.time()})

    def age(self, seconds: int) -> None:
        jobs = self.current()
        self.change({key: job._replace(due=job.due - seconds) for key, job in jobs.items()})

    def close(self) -> None:
        pass  # Nothing stays open between two calls.


class SegmentQueue:
    """A plain queue in segments of numbered items, with a file that has the number of the next."""

    def __init__(self, path: str) -> None:
        self.folder = Path(path)
        self.folder.mkdir(exist_ok=True)
        self.load()

    def load(self) -> None:
        self.head = 0
        with suppress(FileNotFoundError):
            self.head = int((self.folder / "head").read_text())

        self.items: list[tuple[int, str]] = []
        self.segments = sorted(int(name) for name in os.listdir(self.folder) if name.isdigit())
        for first in self.segments:
            self.items += [item for item in lines_of(self.segment(first)) if item[0] >= self.head]
        self.written = self.segment(self.segments[-1]).stat().st_size if self.segments else 0
        self.is_current = True

    def segment(self, first: int) -> Path:
        return self.folder / str(first)

    @contextmanager
    def changing(self) -> Iterator[None]:
        if not self.is_current:
            self.load()
        self.is_current = False
        yield
        self.is_current = True

    def push(self, text: str) -> None:
        with self.changing():
            number = max((number + 1 for number, _ in self.items), default=self.head)
            is_full = self.written > SEGMENT_BYTES and number > self.segments[-1]
            if is_full or not self.segments:
                self.segments.append(number)
                self.written = 0
            self.written += append(self.segment(self.segments[-1]), [number, text])
            self.items.append((number, text))

    def pop(self) -> str | None:
        with self.changing():
            while len(self.segments) > 1 and self.segments[1] <= self.head:
                self.segment(self.segments.pop(0)).unlink()
            if not self.items:
                return None

            number, text = self.items.pop(0)
            self.move_head(number + 1)
            return text

    def move_head(self, number: int) -> None:
        (self.folder / "new-head").write_text(str(number))
        (self.folder / "new-head").rename(self.folder / "head")
        self.head = number

    def close(self) -> None:
        pass  # Nothing stays open between two calls.
