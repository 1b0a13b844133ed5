"""The pytest plugin runs the suite's cases as tests, and does nothing without its option."""

from __future__ import annotations

import html
import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from conformance.languages import python_adapter
from lychgate_conformance.runner.known_failures import SCHEMA
from lychgate_tools.cli import main

OVERRIDE = """
import pytest
from lychgate_conformance.mutants.stores.control import Control

@pytest.fixture(scope="session")
def lychgate_backend():
    return lambda **options: Control(**options)
"""


def run_pytest(where: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run pytest in a separate directory, with only this plugin and xdist."""
    plugins = ["-p", "lychgate_conformance.plugin", "-p", "xdist.plugin", "-p", "no:cacheprovider"]
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-W", "error", *plugins, *words],
        cwd=where,
        env={
            **os.environ,
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTHONPATH": os.pathsep.join(sys.path),
        },
        capture_output=True,
        text=True,
    )


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "test_of_theirs.py").write_text("def test_theirs(): pass\n")
    return tmp_path


def test_loading_it_imports_pytest_and_the_standard_library_only() -> None:
    script = (
        "import sys, pytest; before = {*sys.modules, *sys.stdlib_module_names};"
        "import lychgate_conformance.plugin;"
        "names = {name.partition('.')[0] for name in {*sys.modules} - before};"
        "print(sorted(name for name in names if not name.startswith('_')),"
        "sorted(name for name in sys.modules if name.startswith('lychgate')))"
    )
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    done = subprocess.run(
        [sys.executable, "-S", "-c", script], env=env, capture_output=True, text=True
    )
    wanted = "['lychgate_conformance'] ['lychgate_conformance', 'lychgate_conformance.plugin']"
    assert done.stdout.strip() == wanted, done.stderr


def test_it_is_inert_without_its_option(project: Path) -> None:
    done = run_pytest(project, "-v")
    assert done.returncode == 0 and "1 passed" in done.stdout and "lychgate::" not in done.stdout


def test_cases_are_tests_with_ids_of_their_own(project: Path) -> None:
    done = run_pytest(project, "--lychgate-backend=disk", "--collect-only", "-q")
    listed = done.stdout.splitlines()
    assert "lychgate::L0-ADD-001" in listed and "lychgate::L1-KILL-001" in listed
    below = project / "below"
    below.mkdir()
    again = run_pytest(below, "--lychgate-backend=disk", "--collect-only", "-q").stdout.splitlines()
    assert [it for it in again if it.startswith("lychgate::")] == [
        it for it in listed if it.startswith("lychgate::")
    ]


@pytest.mark.slow
def test_it_runs_in_parallel_beside_other_tests(project: Path) -> None:
    which = "L0-ADD or L1-KILL-001 or theirs"
    done = run_pytest(project, "--lychgate-backend=disk", "-k", which, "-n", "2")
    assert done.returncode == 0 and "11 passed" in done.stdout, done.stdout + done.stderr


def test_a_failure_shows_the_case_and_its_replay(project: Path) -> None:
    backend = "lychgate_conformance.mutants:first-wins"
    done = run_pytest(
        project, f"--lychgate-backend={backend}", "--lychgate-level=0", "-k", "ADD-005"
    )
    assert done.returncode == 1
    assert "adding an id again replaces its payload and time" in done.stdout
    assert f"replay: lychgate conform {backend} --case L0-ADD-005 --seed 0" in done.stdout


def test_all_forms_of_the_report_say_the_same(project: Path) -> None:
    """Each form has the summary, the bugs, and the optional methods that no case has called."""
    backend, ids = "lychgate_conformance.mutants:first-wins", ("L0-ADD-005", "L0-OPT-001")
    cases = [f"--case={it}" for it in ids]
    assert main(["conform", backend, *cases, "--jobs=1", "--report", str(project)]) == 1
    forms = {it.suffix: html.unescape(it.read_text()) for it in project.glob("conform-*")}
    said = json.loads(forms.pop(".json"))
    done = run_pytest(project, f"--lychgate-backend={backend}", "-k", " or ".join(ids))
    lines = forms[".txt"].splitlines()[:3]
    assert lines[1].startswith("bug 1, calls: the retried task") and len(said["bugs"]) == 1
    assert lines[2] == "optional methods that this run did not call: stats, sync"
    assert said["unexercised"] == ["stats", "sync"]
    for text in (forms[".html"], forms[".xml"], done.stdout):
        assert [it for it in lines if it not in text] == []


def test_the_fixture_can_be_overridden(project: Path) -> None:
    """An unsupported case is skipped. An unmeasured case fails, unless an option allows it."""
    (project / "conftest.py").write_text(OVERRIDE)
    which = "L0-ADD-001 or DMG-001 or L1-KILL-001"
    words = ("--lychgate-backend=disk", "-k", which, "-rs")
    done = run_pytest(project, *words)
    assert done.returncode == 1 and "1 failed, 1 passed, 1 skipped" in done.stdout
    done = run_pytest(project, *words, "--lychgate-allow-unmeasured")
    assert done.returncode == 0 and "1 passed, 2 skipped" in done.stdout
    assert "not supported: disk_layout" in done.stdout and "NOT MEASURED" in done.stdout


@pytest.mark.slow
def test_an_adapter_with_capabilities_and_known_failures(project: Path) -> None:
    """Several processes produce one summary. A known failure that passes counts as a failure."""
    known = [("L0-ADD-005", "issue 12"), ("L0-ADD-001", "issue 13")]
    failures = [{"id": case_id, "reason": why} for case_id, why in known]
    said = {"schema": SCHEMA, "backend": "theirs", "failures": failures}
    (project / "known.json").write_text(json.dumps(said))
    command = python_adapter("lychgate_conformance.mutants:first-wins").words
    done = run_pytest(
        project,
        f"--lychgate-backend=-- {shlex.join(command)}",
        "-k",
        "L0-ADD or THR-001",
        "-n2",
        "--lychgate-capability=caller_ids=no",
        "--lychgate-expect=known.json",
        "-rs",
    )
    assert "not supported: caller_ids" in done.stdout, done.stdout
    assert "L0-ADD-001 was expected to fail (issue 13): pass" in done.stdout
    assert "L0-ADD-005 was expected to fail (issue 12): not supported" in done.stdout
    assert done.returncode == 1 and "calls: safe" in done.stdout


@pytest.mark.parametrize(
    ("backend", "said"),
    [("dsik", "no backend named 'dsik'"), ("nowhere:x", "cannot load nowhere:x")],
)
def test_a_backend_that_does_not_load_ends_the_run(project: Path, backend: str, said: str) -> None:
    done = run_pytest(project, f"--lychgate-backend={backend}", "-k", "ADD-001")
    assert done.returncode == 3 and said in done.stdout and "Traceback" not in done.stdout
