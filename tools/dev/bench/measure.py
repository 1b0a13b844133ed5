"""Compares two *sides* for `./dev bench`. A side is a function that returns the seconds it took.

The sides take turns in rounds, and the ratio is the median over the rounds, so a load that comes
and goes slows down both. A side does its preparation before it starts its clock.

Peak memory is measured in a child process. It comes from VmHWM in /proc, because an exec resets
that value, and from ru_maxrss on other systems.
"""

from __future__ import annotations

import json
import os
import platform
import resource
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from subprocess import PIPE, Popen
from typing import Any

from lychgate_tools.operate.doctor.mounts import mount_of
from lychgate_tools.ui import UserError

Side = Callable[[], float]

CHILD_TIMEOUT_S = 900.0


@dataclass(frozen=True, slots=True)
class Figure:
    """A figure is one line of the table. Both of its values are in `unit` (seconds or bytes)."""

    what: str
    value: float
    reference: str
    reference_value: float
    ratio: float
    unit: str = "s"
    goal: float | None = None
    note: str = ""


@dataclass(frozen=True, slots=True)
class Comparison:
    """Holds the median seconds of both sides, and the median ratio of the rounds."""

    first: float
    second: float
    ratio: float

    def row(self, what: str, reference: str, goal: float | None = None, note: str = "") -> Figure:
        return Figure(what, self.first, reference, self.second, self.ratio, "s", goal, note)


def timed(action: Callable[[], object]) -> Side:
    """Return a side that times the whole of `action`."""

    def side() -> float:
        start = time.perf_counter()
        action()
        return time.perf_counter() - start

    return side


def compare(first: Side, second: Side, rounds: int, each: int = 1) -> Comparison:
    """Run each side `each` times in every round. The sides alternate in going first."""
    assert rounds > 0 and each > 0
    times: tuple[list[float], list[float]] = ([], [])
    ratios: list[float] = []
    for number in range(rounds):
        taken: list[list[float]] = [[], []]
        for which in (0, 1) if number % 2 == 0 else (1, 0):
            side = (first, second)[which]
            taken[which] = [side() for _ in range(each)]
        times[0].extend(taken[0])
        times[1].extend(taken[1])
        ratios.append(statistics.median(taken[0]) / statistics.median(taken[1]))
    return Comparison(
        statistics.median(times[0]), statistics.median(times[1]), statistics.median(ratios)
    )


def together(action: Callable[[], object], callers: int, calls: int) -> tuple[float, list[float]]:
    """Spread calls over `callers` threads. Return the seconds per call, and each call's wait."""
    start: list[float] = []
    ready = threading.Barrier(callers, lambda: start.append(time.perf_counter()))

    def work(_: int) -> list[float]:
        ready.wait()
        return [timed(action)() for _ in range(max(1, calls // callers))]

    with ThreadPoolExecutor(callers) as pool:
        waits = [seconds for some in pool.map(work, range(callers)) for seconds in some]
        return (time.perf_counter() - start[0]) / len(waits), waits


# --- children ---------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ChildRun:
    """Holds the time and the peak memory that a child process reports for its job."""

    seconds: float
    peak_bytes: int


def in_child(job: str, *arguments: str) -> ChildRun:
    """Run one job of `child` in a process of its own."""
    command = [sys.executable, "-m", "dev.bench.child", job, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=CHILD_TIMEOUT_S)
    if done.returncode != 0:
        last = done.stderr.strip().splitlines()[-1:] or [f"exit code {done.returncode}"]
        raise UserError(f"the child process that measures {job!r} failed: {last[0]}")
    said = json.loads(done.stdout)
    return ChildRun(float(said["seconds"]), int(said["peak_bytes"]))


def at_once(processes: int, *arguments: str, **env: str) -> tuple[float, list[Any]]:
    """Run Python in several processes. Return the seconds that all took, and each one's report.

    A child prints a line when it is ready, and waits for one. Then it works, and prints a JSON
    object with `start` and `end`.
    """
    with ExitStack() as stack:
        command, children = [sys.executable, *arguments], []
        for _ in range(processes):
            child = Popen(command, stdin=PIPE, stdout=PIPE, env=os.environ | env)
            children.append(stack.enter_context(child))
            stack.callback(child.kill)
            assert child.stdout is not None
            child.stdout.readline()
        for child in children:
            assert child.stdin is not None
            os.write(child.stdin.fileno(), b"\n")
        said = [json.loads(it.communicate(timeout=CHILD_TIMEOUT_S)[0]) for it in children]
    return max(it["end"] for it in said) - min(it["start"] for it in said), said


def peak_bytes() -> int:
    """Return the most memory that this process has held at one time."""
    try:
        with open("/proc/self/status", encoding="ascii", errors="replace") as file:
            for line in file:
                if line.startswith("VmHWM:"):
                    return int(line.split()[1]) * 1024
    except OSError:
        pass
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024


# --- where ------------------------------------------------------------------------------------


def surroundings(directory: str, arguments: Sequence[str]) -> dict[str, str]:
    """Describe the machine and the command, which a reader needs in order to judge the numbers."""
    mount = mount_of(directory)
    return {
        "machine": f"{_cpu()}, {os.cpu_count()} cores, {platform.machine()}",
        "load": f"{os.getloadavg()[0]:.1f} processes in the last minute",
        "kernel": f"{platform.system()} {platform.release()}",
        "file system": "unknown" if mount is None else f"{mount.kind} ({mount.options})",
        "python": f"{platform.python_implementation()} {platform.python_version()}",
        "lychgate": version_of("lychgate") or "from a checkout",
        "command": " ".join(["./dev", "bench", *arguments]),
    }


def version_of(package: str) -> str | None:
    """Return the installed version of a distribution, or None."""
    try:
        return version(package)
    except PackageNotFoundError:
        return None


def _cpu() -> str:
    try:
        with open("/proc/cpuinfo", encoding="utf-8", errors="replace") as file:
            for line in file:
                if line.startswith("model name"):
                    return line.partition(":")[2].strip()
    except OSError:
        pass
    return platform.processor() or "unknown processor"
