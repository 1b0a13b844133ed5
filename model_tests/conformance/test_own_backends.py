"""Our own backends and the plain stores of the examples pass samples of the suite.

`./run --all` runs the whole suite on both engines and on the delivery queue.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import cast

import pytest

from examples.plain_sqlite import Fifo
from lychgate_conformance import Options, Target, run
from lychgate_conformance.adapter.plain_store import ServedQueue, mapped
from lychgate_conformance.report.text import as_text
from model_tests.harness.needs import needs_strace


@pytest.mark.parametrize(
    ("backend", "scenario"),
    [("minimal", "random-3,swarm-3"), ("disk", "random-3,swarm-3"), ("delivery", "swarm-3")],
)
def test_the_engine_passes_random_calls_and_kills(backend: str, scenario: str) -> None:
    report = run(Target(backend), Options(scenario=scenario))
    assert report.exit_code == 0, as_text(report)


@pytest.mark.slow
@needs_strace
@pytest.mark.parametrize("store", ["KeyValue", pytest.param("Fifo", marks=pytest.mark.weekly)])
@pytest.mark.parametrize(
    "scenario", ["random-1", "remove-task", pytest.param("first-use", marks=pytest.mark.weekly)]
)
def test_plain_stores(store: str, scenario: str) -> None:
    """A store needs only `put`, `get`, `delete` and `list`, or `push` and `pop` (F2)."""
    report = run(Target(f"examples.plain_sqlite:{store}"), Options(scenario=scenario))
    assert report.exit_code == 0, as_text(report)


def test_a_plain_queue_without_files_is_not_read_from_files(tmp_path: Path) -> None:
    items: list[str] = []

    class Elsewhere:
        capabilities = {"uses_path": False}

        def __init__(self, path: str) -> None:
            """Ignore the path, so that every path names the same queue."""

        def push(self, text: str) -> None:
            items.append(text)

        def pop(self) -> str:
            return items.pop(0)

    backend = mapped(Elsewhere)
    assert backend is not None
    first, second = (cast(ServedQueue, backend(str(tmp_path), "jobs-")) for _ in range(2))
    ids = [first.add_task(number) for number in range(3)]
    first.pop()
    assert second.pending_tasks() == first.pending_tasks() == [(ids[1], 1, None), (ids[2], 2, None)]


def test_a_plain_queue_without_files_gets_no_id_twice(tmp_path: Path) -> None:
    class Elsewhere(Fifo):
        capabilities = {"uses_path": False}

        def __init__(self, path: str) -> None:
            super().__init__(str(tmp_path / path.replace("/", "-")))

    report = run(Target(Elsewhere), Options(["calls"], "task:b exit task:b"))
    assert report.exit_code == 0, as_text(report)


def test_a_worker_runs_no_finalizer_of_the_program_that_calls_the_suite(tmp_path: Path) -> None:
    """Only exit handlers refer to these objects, so a worker may neither run nor drop those."""
    program = f"""
import atexit, os, tempfile
from lychgate_conformance import Options, Target, run

atexit.register(tempfile.TemporaryDirectory(dir={str(tmp_path)!r}).cleanup)
atexit.register(tempfile.NamedTemporaryFile(dir={str(tmp_path)!r}).close)
run(Target("disk"), Options(["calls"], "task:a"))
assert len(os.listdir({str(tmp_path)!r})) == 2, "a worker has deleted one of them"
"""
    subprocess.run([sys.executable, "-c", program], check=True)
