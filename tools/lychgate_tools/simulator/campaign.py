"""Defines the campaign: which workloads `./dev explore` tries, within which bounds.

The campaign consists of parts. A part tries all its workloads of length 1, then those of length 2,
and so on. It shuffles the workloads of one length, so that with another seed a time budget cuts off
other workloads. A part that was cut short is reported as PARTIAL, with what it left out.
"""

from __future__ import annotations

import errno
import random
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from lychgate_conformance.crash.models import PORTABLE, Model, find_model
from lychgate_conformance.crash.state_sets import SetLimits
from lychgate_tools.simulator.explorer import EngineExplorer, ExplorerBounds, Totals
from lychgate_tools.simulator.fault_sweep import faults_of
from lychgate_tools.simulator.starts import STARTS
from lychgate_tools.simulator.target import ENGINE, ROTATE_NEVER, SimulatedEngine
from lychgate_tools.simulator.workload import (
    ALL_STEPS,
    DEAD_STEPS,
    HAND_STEPS,
    WAL_STEPS,
    Workload,
    WorkloadStep,
    generate,
)

_STARTS = tuple(STARTS)
_FEW_STARTS = ("two", "torn-old", "orphan")
_SMALL_WAL = 35  # With this limit in bytes, the second record causes a rotation.


@dataclass(frozen=True, slots=True)
class CampaignPart:
    """Describes one family of workloads: all sequences of `alphabet`, spread over processes and
    threads.
    """

    name: str
    alphabet: tuple[str, ...]
    shapes: tuple[tuple[int, ...], ...]
    """Each shape gives the number of threads in each process."""
    starts: tuple[str, ...] = _STARTS
    frequency: float = 0.0
    bounds: ExplorerBounds = ExplorerBounds()
    faults: tuple[int, ...] | None = ()
    """These are the errno values to inject. None means every error that each call can return."""
    rotate_bytes: int = ROTATE_NEVER
    length_max: int = 3
    lock_attempts: int = 3
    knob: str = ""
    """This is a suffix for the name of the file-system model (`crash.models.KNOBS`)."""
    only: Workload | None = None
    """If this is set, the part consists of this one workload."""

    def workloads(self, length: int) -> Iterator[Workload]:
        """Return all workloads with this number of steps."""
        if self.only is not None:
            return iter((self.only,))
        return generate(self.alphabet, length, self.shapes, self.starts, self.frequency)


_REVIVED = (WorkloadStep("list"), WorkloadStep("add", "z"), WorkloadStep("list"))
_FORK_STEPS = ("fork", "add:a", "task:t", "done:t", "remove:p", "list", "pending")
_ONE = ExplorerBounds(preemptions=1)
_KILLED = ExplorerBounds(kills=1, revival=_REVIVED)
_HARD = (errno.EIO, errno.ENOSPC)

_Part = CampaignPart
_ALONE, _TWO_THREADS, _TWO_PROCESSES = ((1,),), ((2,),), ((1, 1),)
_LARGER = (2, 1), (1, 1, 1)
_CLOCK = "tick", "wait", "set-back", "reopen"
_BYTES = ExplorerBounds(limits=SetLimits(states_max=300, sample=50))
_BESIDE = ExplorerBounds(preemptions=1, kills=1)
_ERRORS_SMALL = "add:a", "add:b", "remove:p", "task:t", "done:t", "list"
_NEW, _TWO = ("new",), ("new", "two")

PARTS: tuple[CampaignPart, ...] = (
    _Part("dead", (*DEAD_STEPS, "reopen"), _ALONE),
    _Part("wal", (*WAL_STEPS, "reopen"), _ALONE),
    _Part("wal-batched", (*WAL_STEPS, *_CLOCK), _ALONE, frequency=0.5),
    _Part("rotation", WAL_STEPS, _ALONE, _FEW_STARTS, rotate_bytes=_SMALL_WAL, length_max=5),
    _Part(
        "rotation-batched",
        (*WAL_STEPS, "wait"),
        _ALONE,
        _FEW_STARTS,
        0.5,
        rotate_bytes=_SMALL_WAL,
        length_max=4,
    ),
    _Part("handoff", HAND_STEPS, _ALONE),
    _Part("small-units", ALL_STEPS, _ALONE, ("two", "torn-old", "edge"), knob="+512"),
    _Part("byte-units", ALL_STEPS, _ALONE, ("clean",), bounds=_BYTES, length_max=2, knob="+1"),
    _Part("garbage", ALL_STEPS, _ALONE, ("two", "torn-old", "edge"), knob="+garbage"),
    _Part("second-crash", ALL_STEPS, _ALONE, bounds=ExplorerBounds(depth=2), length_max=2),
    _Part("fork", _FORK_STEPS, _ALONE, (*_TWO, "old"), bounds=_ONE),
    _Part("fork-kills", _FORK_STEPS, _ALONE, _TWO, bounds=_BESIDE, length_max=2),
    _Part("threads", DEAD_STEPS, _TWO_THREADS, _FEW_STARTS),
    _Part("threads-wal", WAL_STEPS, _TWO_THREADS, _FEW_STARTS),
    _Part("workers", DEAD_STEPS, _TWO_PROCESSES, _FEW_STARTS),
    _Part(
        "time-outs", DEAD_STEPS, ((2,), (1, 1), (2, 1)), _FEW_STARTS, bounds=_ONE, lock_attempts=1
    ),
    _Part("lock-file", (*DEAD_STEPS, "lose-lock", "reopen"), ((1,), (1, 1)), ("two", "old")),
    _Part("wal-file", (*WAL_STEPS, "lose-wal"), _ALONE, _FEW_STARTS),
    _Part("workers-wal", WAL_STEPS, _TWO_PROCESSES, _FEW_STARTS, bounds=_ONE),
    _Part("workers-wal-batched", WAL_STEPS, _TWO_PROCESSES, _FEW_STARTS, 0.5, _ONE),
    _Part("workers-hand", HAND_STEPS, _TWO_PROCESSES, _FEW_STARTS, bounds=_ONE),
    _Part("workers-and-threads", DEAD_STEPS, _LARGER, ("two", "old"), bounds=_ONE, length_max=4),
    _Part("workers-and-threads-wal", WAL_STEPS, _LARGER, ("two",), bounds=_ONE, length_max=4),
    _Part("kills", ALL_STEPS, _ALONE, bounds=_KILLED, length_max=2),
    _Part("kills-beside-workers", DEAD_STEPS, _TWO_PROCESSES, _FEW_STARTS, bounds=_BESIDE),
    _Part(
        "rotation-kills", WAL_STEPS, _ALONE, _FEW_STARTS, bounds=_KILLED, rotate_bytes=_SMALL_WAL
    ),
    _Part(
        "rotation-workers",
        WAL_STEPS,
        _TWO_PROCESSES,
        _FEW_STARTS,
        bounds=_ONE,
        rotate_bytes=_SMALL_WAL,
    ),
    _Part("errors", ALL_STEPS, _ALONE, faults=None),
    _Part("errors-batched", (*WAL_STEPS, "wait"), _ALONE, frequency=0.5, faults=None),
    _Part(
        "errors-small-units",
        _ERRORS_SMALL,
        _ALONE,
        ("aligned", "edge"),
        faults=(errno.EIO,),
        knob="+512",
    ),
    _Part("errors-rotation", WAL_STEPS, _ALONE, _FEW_STARTS, faults=None, rotate_bytes=_SMALL_WAL),
    _Part("errors-workers", ALL_STEPS, _TWO_PROCESSES, _FEW_STARTS, bounds=_ONE, faults=_HARD),
    _Part("errors-threads", ALL_STEPS, _TWO_THREADS, _FEW_STARTS, bounds=_ONE, faults=_HARD),
    _Part("errors-kills", ALL_STEPS, _ALONE, bounds=_KILLED, faults=_HARD, length_max=2),
)
"""These are all parts of the campaign, in the order in which they run."""


@dataclass(slots=True)
class PartResult:
    """Holds what the exploration of one part did and found."""

    part: CampaignPart
    target: SimulatedEngine
    finished: dict[int, int] = field(default_factory=dict)
    planned: dict[int, int] = field(default_factory=dict)
    totals: Totals = field(default_factory=Totals)
    seconds: float = 0.0
    interrupted: bool = False

    @property
    def partial(self) -> list[str]:
        """Return what was left out, which is nothing if the part was explored completely."""
        cut = [
            f"{self.finished.get(n, 0)} of {planned} workloads of length {n}"
            for n, planned in self.planned.items()
            if self.finished.get(n, 0) < planned
        ]
        lengths = range(1, self.part.length_max + 1)
        longer = [f"nothing of length {n}" for n in lengths if n not in self.planned]
        return cut + longer + sorted(self.totals.partial)


@dataclass(frozen=True, slots=True)
class Search:
    """Holds the settings that all parts of one exploration share."""

    model: Model = PORTABLE
    seed: int = 1
    """This seed shuffles the workloads of each length."""
    target: str = ENGINE
    distinct: set[int] | None = None
    """If this is set, it collects a hash of each crash state, to count the distinct ones."""
    watch: Callable[[PartResult], None] = lambda _result: None
    """This is called after every workload."""


def run_part(
    part: CampaignPart, search: Search, seconds: float, workloads_max: int | None = None
) -> PartResult:
    """Explore one part until it is done, runs out of time, is interrupted, or meets `stop_at`."""
    target = SimulatedEngine(search.target, part.lock_attempts, part.rotate_bytes)
    bounds = replace(part.bounds, seconds=seconds)
    model = find_model(search.model.name + part.knob)
    explorer = EngineExplorer(target, model, bounds, search.distinct)
    result = PartResult(part, target, totals=explorer.totals)
    began = time.monotonic()
    try:
        for length in range(1, part.length_max + 1):
            if explorer.is_over:
                break
            workloads = list(part.workloads(length))
            result.planned[length] = len(workloads)
            random.Random(search.seed).shuffle(workloads)
            for number, workload in enumerate(workloads[:workloads_max]):
                explorer.explore(workload, faults_of(target, workload, part.faults, bounds.focus))
                if explorer.is_over:
                    break
                result.finished[length] = number + 1
                result.seconds = time.monotonic() - began
                search.watch(result)
    except KeyboardInterrupt:
        result.interrupted = True
        explorer.totals.partial["interrupted"] += 1
    result.seconds = time.monotonic() - began
    return result


def run_parts(
    parts: Sequence[CampaignPart], search: Search, seconds: float
) -> Iterator[PartResult]:
    """Explore the parts in order. Time that one part does not use goes to the later ones."""
    deadline = time.monotonic() + seconds
    for number, part in enumerate(parts):
        left = max(0.0, deadline - time.monotonic())
        result = run_part(part, search, left / (len(parts) - number))
        yield result
        if result.interrupted:
            return


def find_part(name: str) -> CampaignPart:
    """Return the part with this name, or raise ValueError."""
    for part in PARTS:
        if part.name == name:
            return part
    raise ValueError(f"unknown part {name!r}; known: {', '.join(part.name for part in PARTS)}")
