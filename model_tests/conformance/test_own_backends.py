"""The engine's own backends Disk and Nil pass every level that applies to them."""

from __future__ import annotations

import os
from pathlib import Path
from typing import cast

import pytest

from lychgate_conformance import Options, Report, Verdict, all_cases, load_target, run
from lychgate_conformance.adapter.plain_store import ServedQueue, mapped
from lychgate_conformance.blackbox.examination import Bounds
from lychgate_conformance.cases.support import crash
from lychgate_conformance.powercut.strace import strace_path

AREAS = [
    pytest.param(area, marks=[] if area[1] == "0" else [pytest.mark.slow])
    for area in sorted({case.id[:-4] for case in all_cases() if case.profile == "tasks"})
]
QUIET = (Verdict.PASS, Verdict.NOT_SUPPORTED)
FEWER = Bounds(states_max=1000, again_max=150)
"""These bounds apply to each recording. `lychgate conform disk` uses larger ones."""


def trouble(report: Report) -> list[str]:
    return [f"{it.case.id}: {it.message}" for it in report.results if it.verdict not in QUIET]


@pytest.mark.parametrize("area", AREAS)
def test_disk(area: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Disk supports and passes every case, except those for Nil (D1 to D34, W1 to W14, F2)."""
    if area[1] in "234" and strace_path() is None:
        pytest.skip("strace is not installed: apt install strace")
    ids = tuple(case.id for case in all_cases() if case.id[:-4] == area)
    if "LYCHGATE_EXAMPLES" not in os.environ:
        monkeypatch.setattr(crash, "BOUNDS", FEWER)
    report = run(load_target("disk", in_process=area[1] in "01"), Options(case_ids=ids))
    assert trouble(report) == []
    left = [it for it in report.results if it.verdict is Verdict.NOT_SUPPORTED]
    assert area == "L0-NIL" or all(it.message.startswith("nothing to try") for it in left)


def test_aio_disk() -> None:
    """The cases use asyncio tasks in place of threads, and one of them forks (D31)."""
    ids = ("L1-THR-001", "L1-THR-004", "L1-THR-005", "L1-FORK-001", "L1-KILL-001", "L0-SEQ-002")
    report = run(load_target("lychgate.aio:Disk.open"), Options(case_ids=ids))
    assert [it.verdict for it in report.results] == [Verdict.PASS] * len(ids), trouble(report)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("store", "case_ids"),
    [
        ("KeyValue", ("L0-ADD-005", "L0-REM-001", "L1-KILL-001", "L1-OPEN-001", "L3-WAL-001")),
        ("Fifo", ("L0-ADD-001", "L1-KILL-001", "L1-OPEN-001", "L3-WAL-001", "L4-OPEN-002")),
    ],
)
def test_plain_stores(store: str, case_ids: tuple[str, ...]) -> None:
    """A store needs only `put`, `get`, `delete` and `list`, or `push` and `pop` (F2)."""
    if strace_path() is None:
        pytest.skip("strace is not installed: apt install strace")
    target = load_target(f"examples.plain_sqlite:{store}")
    report = run(target, Options(case_ids=case_ids, jobs=2))
    assert [it.verdict for it in report.results] == [Verdict.PASS] * len(case_ids), trouble(report)
    again = run(target, Options(case_ids=("L0-ADD-005",)))
    assert store == "KeyValue" or "cannot replace an item" in again.results[0].message


def test_a_plain_queue_without_files_is_not_read_from_files(tmp_path: Path) -> None:
    items: list[str] = []

    class Elsewhere:
        claims = {"uses_path": False}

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
    second.remove_task(ids[0])
    assert second.pending_tasks() == first.pending_tasks() == [(ids[1], 1, None), (ids[2], 2, None)]


def test_nil() -> None:
    """Nil passes exactly the cases for a backend that stores nothing (D4)."""
    report = run(load_target("nil"), Options())
    assert trouble(report) == []
    passed = [it.case.id for it in report.results if it.verdict is Verdict.PASS]
    assert passed == [it.id for it in all_cases() if "not stores" in it.needs]
