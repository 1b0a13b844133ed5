"""Workloads: the calls of each worker, with a text form, and how all of them are generated.

    text     start ; frequency ; worker / worker        e.g.  two;0;add:a,list|find:a/remove:p
    worker   thread | thread
    thread    step , step

Steps (the part behind `:` is a task id):

    add remove list find         the dead-task store
    task done pending sync tick  the WAL
    giveup                       the calls of `core/handoff.py` (U3)
    retry                        find, add_task under a fresh id, sync, remove_dead_tasks (U4)
    reopen                       close, and open again in the same process
    wait                         a second passes: a batch of the WAL falls due
    lose-lock                    somebody deletes the lock file while nobody holds it (D24)
    lose-wal                     somebody deletes the WAL files of all workers (D37)
    unlock-file                  the same at any time: no part of the campaign, for no check helps
    fork                         a child that goes on with the same backend: add:c, task:k, pending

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
"""Steps that are no call of the backend."""
CLOCK_SET = {"set-back": -3600.25, "set-ahead": 3600.25}
"""Seconds, by which these events set the wall clock."""

STEPS_WITH_ID = frozenset(("add", "remove", "find", "task", "done", "giveup", "retry"))
STEPS_WITHOUT_ID = frozenset(
    ("list", "pending", "sync", "tick", "reopen", "fork", "wait", "lose-lock", "unlock-file")
    + ("set-back", "set-ahead", "lose-wal")
)


@dataclass(frozen=True, slots=True, order=True)
class WorkloadStep:
    """One step of a thread."""

    kind: str
    key: str = ""

    def __str__(self) -> str:
        return f"{self.kind}:{self.key}" if self.key else self.kind


ThreadSteps = tuple[WorkloadStep, ...]
Worker = tuple[ThreadSteps, ...]


@dataclass(frozen=True, slots=True)
class Workload:
    """What stands on the disk at first, how often the WAL is fsynced, and what everybody does."""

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
    """The workload behind its text; ValueError when it is none."""
    parts = text.split(";")
    if len(parts) != 3:
        raise ValueError(f"a workload is 'start;frequency;steps', not {text!r}")
    start, frequency, rest = parts
    workers = tuple(
        tuple(steps_of(thread) for thread in worker.split("|")) for worker in rest.split("/")
    )
    return Workload(start, float(frequency), workers)


@cache
def steps_of(text: str) -> ThreadSteps:
    """The steps behind their text; ValueError when one of them is none."""
    return tuple(_step(word) for word in text.split(",") if word)


def _step(word: str) -> WorkloadStep:
    kind, _, key = word.strip().partition(":")
    if kind not in (STEPS_WITH_ID if key else STEPS_WITHOUT_ID):
        raise ValueError(f"unknown step {word.strip()!r}")
    return WorkloadStep(kind, key)


DEAD_STEPS = ("add:a", "add:b", "remove:a", "remove:p", "list", "find:a")
WAL_STEPS = ("task:t", "task:u", "done:t", "done:u", "pending", "sync")
HAND_STEPS = ("task:t", "giveup:t", "giveup:u", "retry:p", "remove:p", "sync")
ALL_STEPS = tuple(dict.fromkeys((*DEAD_STEPS, *WAL_STEPS, *HAND_STEPS, "reopen")))


def sequences(alphabet: tuple[str, ...], length: int) -> Iterator[ThreadSteps]:
    """All sequences of exactly this length that are worth a run: they end with a change or a read
    that follows one, and `b` comes after `a`."""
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
    """All workloads of `length` steps in all, over these shapes and starts; small shapes first."""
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
    """The threads put into workers; None when the result makes no sense or is a mirror image."""
    found: list[Worker] = []
    rest = list(parts)
    for count in shape:
        worker, rest = tuple(rest[:count]), rest[count:]
        if count > 1 and any(step.kind == "reopen" for thread in worker for step in thread):
            return None  # the other thread would find its backend closed
        if list(worker) != sorted(worker):
            return None
        found.append(worker)
    if len(set(shape)) == 1 and found != sorted(found):
        return None
    return tuple(found) if _owners_are_plain(found) else None


def _owners_are_plain(workers: list[Worker]) -> bool:
    """Whether no task id is written by two threads: who owns which version stays decidable."""
    seen: dict[str, int] = {}
    threads = [thread for worker in workers for thread in worker]
    for number, thread in enumerate(threads):
        for step in thread:
            if step.kind in ("task", "done", "giveup"):
                if seen.setdefault(step.key, number) != number:
                    return False
                if step.key == "u" and len(workers) > 1:
                    return False  # any worker may have taken over the task of the starting files
    return True
