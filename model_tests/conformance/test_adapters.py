"""The example adapters pass the cases for their capabilities, over standard input and output."""

from __future__ import annotations

import sqlite3
import subprocess
import threading
from pathlib import Path

import pytest

from conformance.languages import LANGUAGES, STORE, adapter, python_adapter
from examples import EXAMPLES
from lychgate_conformance import Options, Report, Verdict, all_cases, load_target, run
from lychgate_conformance.adapter.session import Command
from lychgate_conformance.backends import sqlite_store
from lychgate_conformance.cases.support import faults
from lychgate_conformance.harness.target import load_command
from lychgate_conformance.runner.smoke import smoke

QUIET = (Verdict.PASS, Verdict.NOT_SUPPORTED)
SLOW = (
    *("L0-ROT", "L0-TEXT-008", "L0-TEXT-009", "L0-DEAD-018", "L0-ADD-003", "L0-DEAD-025"),
    *("L0-REM-006", "L0-FILE-005", "L0-FILE-006", "L0-TEXT-010", "L1-KILL-004", "L1-KILL-006"),
    *("L1-KILL-009", "L1-KILL-010", "L1-KILL-011", "L1-OPEN-008", "L1-RACE-002", "L1-RACE-003"),
    *("L1-RACE-004", "L1-RACE-009", "L1-THR"),
)
"""These cases are large or slow, so they run in only one language."""


def trouble(report: Report) -> list[str]:
    return [f"{it.case.id}: {it.message}" for it in report.results if it.verdict not in QUIET]


@pytest.mark.parametrize(
    "language",
    [it if it == "c" else pytest.param(it, marks=pytest.mark.slow) for it in LANGUAGES],
)
@pytest.mark.parametrize("level", [0, 1])
def test_example_has_its_capabilities(language: str, level: int, tmp_path: Path) -> None:
    """The example passes levels 0 and 1 in every language.

    See requirements D2, D12, D16, D17, D25, D26, W3, W4 and W8.
    """
    slow = () if language == "c" else SLOW
    cases = (it for it in all_cases() if it.profile == "tasks" and it.level == level)
    ids = tuple(it.id for it in cases if not it.id.startswith(slow))
    report = run(load_command(adapter(language, tmp_path)), Options(case_ids=ids))
    assert trouble(report) == []
    passed = sum(it.verdict is Verdict.PASS for it in report.results)
    assert passed >= (50 if level == 0 else 12)


CRASHES = ("L2-CUT-001", "L2-CUT-006", "L3-DLQ-001", "L3-INIT-001", "L3-TWO-001", "L3-WAL-001")


@pytest.mark.slow
def test_example_survives_kills_and_host_crashes(tmp_path: Path) -> None:
    """The C example passes levels 2 and 3.

    The other examples write the same file format (D9, D11, D17, D22, D28, D31, D32).
    """
    report = run(load_command(adapter("c", tmp_path)), Options(case_ids=CRASHES))
    assert trouble(report) == []
    assert all(it.verdict is Verdict.PASS for it in report.results)


FAULTS = ("L4-DEAD-001", "L4-LOCK-001", "L4-SHORT-003", "L4-STAY-002")


def test_example_tolerates_injected_errors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The C example passes a sample of the cases of level 4 (F2)."""
    monkeypatch.setattr(faults, "FAULTS_MAX", 6)
    report = run(load_command(adapter("c", tmp_path)), Options(case_ids=FAULTS))
    assert trouble(report) == []
    assert all(it.verdict is Verdict.PASS for it in report.results)


def test_an_adapter_that_trusts_its_files_fails(tmp_path: Path) -> None:
    """An adapter without checksums prints a torn line, and the suite blames the backend.

    See requirements D28 and F3.
    """
    words = adapter("c", tmp_path).words  # This skips the test if there is no compiler.
    source = (EXAMPLES / "c_adapter.c").read_text(encoding="utf-8")
    trusting = source.replace("if (size < SUM) return 0;", "return size >= SUM;")
    assert trusting != source
    (tmp_path / "trusting.c").write_text(trusting, encoding="utf-8")
    program = f"{words[0]}-trusting"
    subprocess.run(["cc", "-O1", "-o", program, str(tmp_path / "trusting.c")], check=True)
    report = run(load_command(Command((program,))), Options(case_ids=("L3-DLQ-003",)))
    assert report.results[0].verdict is Verdict.FAIL
    assert "[noise-on-stdout]" in report.results[0].message


DISK = (
    *("survives_host_crash=yes", "uses_path=yes", "disk_layout=yes", "multi_thread=yes"),
    "fork_safe=yes",
)


@pytest.mark.slow
def test_the_engine_over_stdio() -> None:
    """Ownership, working directories, umasks, threads and forks can be tested through an adapter.

    See requirements W2, W14, D15, D23 and D27.
    """
    ids = (
        *("L0-FILE-001", "L0-FILE-003", "L0-FILE-008", "L0-FILE-011", "L0-SEQ-003", "L0-OPT-001"),
        *("L1-OWN-002", "L1-OWN-007", "L1-THR-001", "L1-THR-004", "L1-MEM-001", "L1-RACE-009"),
        *("L1-FORK-002", "L1-FORK-004", "L1-FORK-005", "L1-FORK-006", "L1-FORK-007"),
    )
    worker = python_adapter("lychgate_conformance.backends.disk_worker:Disk", *DISK)
    report = run(load_command(worker), Options(case_ids=ids))
    assert trouble(report) == []
    assert all(it.verdict is Verdict.PASS for it in report.results)


def test_what_an_adapter_cannot_do_is_not_measured(tmp_path: Path) -> None:
    """This adapter cannot fork on command. A capability that was not tested never passes (D23)."""
    target = load_command(adapter("c", tmp_path), {"fork_safe": True})
    ids = ("L1-FORK-001", "L1-FORK-006")
    report = run(target, Options(case_ids=ids))
    assert [it.verdict for it in report.results] == [Verdict.NOT_MEASURED] * 2
    assert report.exit_code == 2


MUTANTS = {
    "lychgate_conformance.mutants:first-wins": "L0-ADD-005",
    "lychgate_conformance.mutants:newest-first": "L0-DEAD-005",
}


@pytest.mark.parametrize("spec", MUTANTS)
def test_a_bug_of_a_backend_shows_over_stdio_as_well(spec: str) -> None:
    """The same case fails as in process, and its replay command names the adapter (U2, D16)."""
    report = run(load_command(python_adapter(spec)), Options(case_ids=(MUTANTS[spec],)))
    (result,) = report.results
    assert result.verdict is Verdict.FAIL
    assert result.replay[:4] == ("lychgate", "conform", "--case", MUTANTS[spec])
    assert result.replay[result.replay.index("--") + 1 :][-1] == spec


@pytest.mark.slow
def test_example_in_python_tolerates_a_failed_fsync() -> None:
    """This includes the fsync of the parent directory, and those of the switch to WAL mode (F2)."""
    target = load_target("lychgate_conformance.backends.sqlite_store:Wal")
    assert trouble(run(target, Options(case_ids=("L4-SYNC-002",)))) == []


@pytest.mark.timed
def test_example_in_python_opens_while_another_process_writes(tmp_path: Path) -> None:
    """The switch to WAL mode must wait, and not fail at once with "database is locked" (D31)."""
    other = sqlite3.connect(tmp_path / "db", isolation_level=None, check_same_thread=False)
    other.execute("BEGIN IMMEDIATE")
    (end := threading.Timer(0.2, other.close)).start()
    sqlite_store.Wal(str(tmp_path), "").close()
    end.join()


def test_smoke_leaves_out_what_is_not_supported() -> None:
    found = smoke(python_adapter(STORE, "survives_restart=no")).outcomes
    others = {it.check: it.verdict for it in found if it.verdict != "ok"}
    assert others == {"restarts": "left out", "crash-check": "left out"}
