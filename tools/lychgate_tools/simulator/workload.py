"""Parses and generates workloads. A *workload* says which calls each worker makes.

    workload   start ; frequency ; worker / worker        e.g.  two;0;add:a,list|find:a/remove:p
    worker     thread | thread
    thread     step , step

`start` names the files that exist at first (`starts.py`), and `frequency` is `fsync_frequency`.
These are the steps. The text after a `:` is a task id.

    add remove list find         call the dead-letter store
    task done pending sync tick  call the WAL
    giveup                       moves a task to the dead tasks, as `core/handoff.py` does (U3)
    retry                        finds a dead task, adds its successor, syncs, and removes it (U4)
    reopen                       closes the backend, and opens it again in the same process
    wait                         lets a second pass, so that an fsync of the WAL becomes due
    set-back set-ahead           set the wall clock back or ahead by an hour
    lose-lock                    deletes the lock file, unless a worker holds it (D24)
    lose-wal                     deletes the WALs of all workers (D37)
    unlock-file                  deletes the lock file even if it is held; no design survives this
    fork                         starts a child, which runs add:c,task:k,pending on the same backend

A worker opens its backend before its first step. Every record carries the number of the step that
wrote it, so that no two are alike.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from itertools import product

EVENTS = {
    "wait": "a second passes",
    "set-back": "somebody sets the wall clock back by an hour",
    "set-ahead": "somebody sets the wall clock ahead by an hour",
    "lose-wal": "somebody deletes the WAL files",
    "lose-lock": "somebody deletes the lock file, unless it is held",
    "unlock-file": "somebody deletes the lock file",
}
"""These steps are not calls of the backend."""
CLOCK_SET = {"set-back": -3600.25, "set-ahead": 3600.25}
"""These events move the wall clock by this many seconds."""

STEPS_WITH_ID = frozenset(("add", "remove", "find", "task", "done", "giveup", "retry"))
STEPS_WITHOUT_ID = frozenset(
    ("list", "pending", "sync", "tick", "reopen", "fork", "wait", "lose-lock", "unlock-file")
    + ("set-back", "set-ahead", "lose-wal")
)


@dataclass(frozen=True, slots=True, order=True)
class WorkloadStep:
    """Holds one step of a thread."""

    kind: str
    key: str = ""

    def __str__(self) -> str:
        return f"{self.kind}:{self.key}" if self.key else self.kind


ThreadSteps = tuple[WorkloadStep, ...]
Worker = tuple[ThreadSteps, ...]


@dataclass(frozen=True, slots=True)
class Workload:
    """Holds the starting files, the WAL's `fsync_frequency`, and the steps of every thread."""

    start: str
    frequency: float
    workers: tuple[Worker, ...]

    def __str__(self) -> str:
        workers = "/".join(
            "|".join(",".join(map(str, thread)) for thread in worker) for worker in self.workers
        )
        return f"{self.start};{self.frequency:g};{workers}"


@cache
def parse_workload(text: str) -> Workload:
    """Parse the text form of a workload. Raises ValueError."""
    parts = text.split(";")
    if len(parts) != 3:
        example = "two;0;add:a/remove:p"
        raise ValueError(f"a workload is 'start;frequency;steps', like {example!r}, not {text!r}")
    start, frequency, rest = parts
    workers = tuple(
        tuple(steps_of(thread) for thread in worker.split("|")) for worker in rest.split("/")
    )
    return Workload(start, float(frequency), workers)


@cache
def steps_of(text: str) -> ThreadSteps:
    """Parse steps that are separated by commas. Raises ValueError."""
    return tuple(_step(word) for word in text.split(",") if word)


def _step(word: str) -> WorkloadStep:
    kind, _, key = word.strip().partition(":")
    if kind not in (STEPS_WITH_ID if key else STEPS_WITHOUT_ID):
        known = sorted(f"{name}:ID" for name in STEPS_WITH_ID) + sorted(STEPS_WITHOUT_ID)
        raise ValueError(f"unknown step {word.strip()!r}; known: {', '.join(known)}")
    return WorkloadStep(kind, key)


DEAD_STEPS = ("add:a", "add:b", "remove:a", "remove:p", "list", "find:a")
WAL_STEPS = ("task:t", "task:u", "done:t", "done:u", "pending", "sync")
HAND_STEPS = ("task:t", "giveup:t", "giveup:u", "retry:p", "remove:p", "sync")
ALL_STEPS = tuple(dict.fromkeys((*DEAD_STEPS, *WAL_STEPS, *HAND_STEPS, "reopen")))


def sequences(alphabet: tuple[str, ...], length: int) -> Iterator[ThreadSteps]:
    """Yield the sequences of this length that are worth a run.

    Several reads without a change show nothing new. The ids `a` and `b` are interchangeable, so `a`
    is always added first.
    """
    steps = [_step(word) for word in alphabet]
    for sequence in product(steps, repeat=length):
        keys = [step.key for step in sequence if step.kind == "add"]
        if "b" in keys and "a" not in keys[: keys.index("b")]:
            continue
        if all(step.kind in ("list", "find", "pending") for step in sequence) and length > 1:
            continue
        yield sequence


def generate(
    alphabet: tuple[str, ...],
    length: int,
    shapes: tuple[tuple[int, ...], ...],
    starts: tuple[str, ...],
    frequency: float,
) -> Iterator[Workload]:
    """Yield all workloads with `length` steps in total, for each of these shapes and starts."""
    for shape in shapes:
        for lengths in product(range(1, length + 1), repeat=sum(shape)):
            if sum(lengths) != length:
                continue
            for parts in product(*(list(sequences(alphabet, n)) for n in lengths)):
                workers = _distribute(parts, shape)
                if workers is not None:
                    for start in starts:
                        yield Workload(start, frequency, workers)


def _distribute(
    parts: tuple[ThreadSteps, ...], shape: tuple[int, ...]
) -> tuple[Worker, ...] | None:
    """Group the threads into workers. Return None if that is invalid or mirrors another result."""
    found: list[Worker] = []
    rest = list(parts)
    for count in shape:
        worker, rest = tuple(rest[:count]), rest[count:]
        if count > 1 and any(step.kind == "reopen" for thread in worker for step in thread):
            return None  # The other thread would find its backend closed.
        if list(worker) != sorted(worker):
            return None
        found.append(worker)
    if len(set(shape)) == 1 and found != sorted(found):
        return None
    return tuple(found) if _owners_are_plain(found) else None


def _owners_are_plain(workers: list[Worker]) -> bool:
    """Return True if no two threads write one task id, so that the oracle knows its owner."""
    seen: dict[str, int] = {}
    threads = [thread for worker in workers for thread in worker]
    for number, thread in enumerate(threads):
        for step in thread:
            if step.kind in ("task", "done", "giveup"):
                if seen.setdefault(step.key, number) != number:
                    return False
                if step.key == "u" and len(workers) > 1:
                    return False  # Any worker may have adopted this task from the starting files.
    return True
