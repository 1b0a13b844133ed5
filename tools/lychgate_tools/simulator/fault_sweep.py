"""Lists the errors to inject into a workload: each call fails in every way that it can.

One run without errors finds the calls. The list is complete for one worker with one thread, because
the number of a call then identifies it. With several workers, only calls of the first one fail.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator

from lychgate_tools.simulator.faults import (
    CALL_ERRORS,
    SHORT_CALLS,
    SYNC_CALLS,
    Lasting,
    Loss,
    SimulatedFault,
)
from lychgate_tools.simulator.plan import RunPlan
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.steps import Step
from lychgate_tools.simulator.target import SimulatedEngine
from lychgate_tools.simulator.workload import Workload

_LASTING = (errno.EIO, errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EMFILE)
"""These errors may persist, so the sweep also lets every later call fail with them."""

_HEADER = 9
"""This many bytes precede the body of a line. A short write is tried on both sides of them."""


def calls_made(target: SimulatedEngine, workload: Workload) -> list[tuple[str, int, str]]:
    """Return the name, size and step of each call that the first worker makes without errors."""
    made: list[tuple[str, int]] = []
    with target.constants():
        run = SimulatedRun(target, RunPlan(workload))
        run.workers[0].fs.listen(lambda name, size: made.append((name, size)))
        while run.enabled():
            run.take(0)
        run.abandon()
    steps = [action for who, action, what in run.trace if who == 0 and isinstance(what, Step)]
    return [(name, size, step) for (name, size), step in zip(made, steps, strict=True)]


def faults_of(
    target: SimulatedEngine,
    workload: Workload,
    errors: tuple[int, ...] | None = None,
    focus: frozenset[str] = frozenset(),
) -> Iterator[SimulatedFault]:
    """Yield the errors to inject. `errors` limits the errno values, and `focus` the steps."""
    if errors == ():
        return
    for number, (name, size, step) in enumerate(calls_made(target, workload), 1):
        if focus and step not in focus:
            continue
        for code in CALL_ERRORS[name]:
            if errors is None or code in errors:
                yield from _variants(number, name, code, size)
        if errors is None:
            yield from _cancellations(number, name)
        if name in SHORT_CALLS:
            for keep in _lengths(size):
                if keep or name == "read":
                    yield SimulatedFault(number, 0, keep)


def _variants(number: int, name: str, code: int, size: int) -> Iterator[SimulatedFault]:
    if name in SYNC_CALLS and code == errno.EIO:
        for loss in Loss:
            yield SimulatedFault(number, code, loss=loss)
            yield SimulatedFault(number, code, lasting=Lasting.CALL, loss=loss)
        yield SimulatedFault(number, code, lost=1)
        yield SimulatedFault(number, code, lost=2)
    else:
        yield SimulatedFault(number, code, loss=Loss.KEPT)
    if code in _LASTING:
        yield SimulatedFault(number, code, lasting=Lasting.ALL)
    if name in ("append", "overwrite") and code == errno.ENOSPC:
        for keep in _lengths(size):
            yield SimulatedFault(number, code, keep, Lasting.CALL)
            if keep:
                yield SimulatedFault(number, code, keep)


def _cancellations(number: int, name: str) -> Iterator[SimulatedFault]:
    """Yield cancellations of the caller, during a call that succeeds and during one that fails."""
    yield SimulatedFault(number, cancels=True)
    if name in SYNC_CALLS:
        for loss in Loss:
            yield SimulatedFault(number, errno.EIO, loss=loss, cancels=True)
    elif name not in ("open", "sleep"):
        yield SimulatedFault(number, CALL_ERRORS[name][0], loss=Loss.KEPT, cancels=True)


def _lengths(size: int) -> list[int]:
    """Return the lengths of a short read or write that lie at the edges of a line's parts."""
    return sorted({k for k in (0, 1, _HEADER - 1, _HEADER, size - 1) if 0 <= k < size})
