"""The pytest plugin makes each guarantee a test, and does nothing without its option."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from model_tests.conformance.inner_pytest import run_pytest
from model_tests.harness.languages import python_adapter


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
    ours = [f"lychgate_conformance{name}" for name in ("", ".arguments", ".plugin")]
    assert done.stdout.strip() == f"['lychgate_conformance'] {ours}", done.stderr


def test_it_is_inert_without_its_option(project: Path) -> None:
    done = run_pytest(project, "-v")
    assert done.returncode == 0 and "1 passed" in done.stdout and "lychgate::" not in done.stdout


def test_each_guarantee_is_a_test_beside_the_others(project: Path) -> None:
    done = run_pytest(project, "--lychgate-backend=disk", "-n", "2", "-k", "files or test_")
    assert "2 passed" in done.stdout and "2 runs" in done.stdout, done.stdout


@pytest.mark.slow
def test_a_failure_shows_its_finding_unless_it_is_known(project: Path) -> None:
    words = [
        "--lychgate-backend=model_tests.conformance.small_stores:Untidy",
        "-k",
        "space or pause",
    ]
    done = run_pytest(project, *words)
    assert "1 failed, 1 skipped" in done.stdout and "space size wrong-result" in done.stdout
    (project / "known").write_text("space size wrong-result\n")
    done = run_pytest(project, *words, "--lychgate-known=known")
    assert done.returncode == 0 and "1 xfailed" in done.stdout


@pytest.mark.slow
def test_a_guarantee_that_cannot_be_tested_fails(project: Path) -> None:
    backend = shlex.join(["--", *python_adapter("model_tests.conformance.small_stores:Folder")])
    words = ["--lychgate-capability=uses_path=no", "-k", "power-cut"]
    done = run_pytest(project, f"--lychgate-backend={backend}", *words)
    assert done.returncode == 1 and "not tested: " in done.stdout


def test_a_backend_that_does_not_load_fails(project: Path) -> None:
    done = run_pytest(project, "--lychgate-backend=no_such_module:Store", "-k", "calls")
    assert done.returncode == 1 and "No module named 'no_such_module'" in done.stdout


def test_a_malformed_name_is_refused_before_xdist_starts_a_worker(project: Path) -> None:
    """xdist 3.8 would hide the error of a worker."""
    (project / "conftest.py").write_text("def pytest_configure_node(): open('began', 'w').close()")
    done = run_pytest(project, "--lychgate-backend=shop.store.Store", "-n", "1")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR and "'shop.store.Store'" in done.stderr
    assert not (project / "began").exists()


@pytest.mark.slow
@pytest.mark.parametrize("workers", ["0", "1"])
def test_a_capability_from_a_nested_conftest_is_tested(workers: str, project: Path) -> None:
    """pytest loads such a file only during collection. Without it, the test would be skipped."""
    nested = project / "tests" / "storage"
    nested.mkdir(parents=True)
    (nested / "conftest.py").write_text(
        "def pytest_configure(config):\n"
        "    config.option.lychgate_capability = ['uses_path=yes', 'private_files=yes']\n"
    )

    backend = "model_tests.conformance.small_stores:SaysNothingOfFiles"
    done = run_pytest(project, f"--lychgate-backend={backend}", "-k", "files", "-n", workers)
    assert done.returncode == 1 and "files modes wrong-result" in done.stdout, done.stdout


NOISY_STORE = """
import logging
from model_tests.conformance.small_stores import Folder

logging.getLogger("shop").addHandler(logging.FileHandler("shop.log"))

class Noisy(Folder):
    def put(self, file, text):
        descriptors = [open("data", "a") for _ in range(50)]
        logging.getLogger("shop").warning("a task is stored")
        for descriptor in descriptors:
            descriptor.close()
        super().put(file, text)
"""


@pytest.mark.slow
@pytest.mark.parametrize("option", ["-s", "--lychgate-preload"])
def test_no_inherited_log_handler_writes_to_a_file_of_the_store(option: str, project: Path) -> None:
    """The store opens a file so often that it would get the number of any closed descriptor."""
    (project / "noisy.py").write_text(NOISY_STORE)
    done = run_pytest(project, "--lychgate-backend=noisy:Noisy", "-k", "files", option)
    assert done.returncode == 0, done.stdout
    assert (project / "data").read_text() == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    "setup",
    [
        "for _ in range(1100): os.dup(0)",
        "os.dup2(0, 2000); setrlimit(RLIMIT_NOFILE, (1024, 4096))",
        "setrlimit(RLIMIT_NOFILE, (256, 1024))",
    ],
)
def test_a_store_gets_its_descriptors_whatever_pytest_has(setup: str, project: Path) -> None:
    (project / "conftest.py").write_text(
        "import os\n"
        "from resource import RLIMIT_NOFILE, setrlimit\n"
        f"setrlimit(RLIMIT_NOFILE, (4096, 4096))\n{setup}\n"
    )
    (project / "greedy.py").write_text(
        "import os\n"
        "from model_tests.conformance.small_stores import Folder\n"
        "descriptors = [os.dup(2) for _ in range(900)]\n"
    )
    done = run_pytest(project, "--lychgate-backend=greedy:Folder", "-k", "files")
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    ("file", "text", "words"),
    [
        ("unused", "", ["--lychgate-backend", "minimal"]),
        ("pytest.ini", "[pytest]\naddopts = --lychgate-backend=minimal", []),
        ("conftest.py", "def pytest_configure(config): config.option.lychgate_backend = 'a:B'", []),
    ],
)
def test_a_second_backend_does_not_hide_the_first(file, text, words, project):
    (project / file).write_text(text)
    done = run_pytest(project, *words, "--lychgate-backend=disk", "--collect-only")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR and "more than one" in done.stderr


SLEEPY_STORE = """
import time
from model_tests.conformance.small_stores import Folder

class Sleepy(Folder):
    def remove_task(self, task_id):
        time.sleep(600)
"""


@pytest.mark.slow
def test_files_modules_and_the_call_limit_are_those_of_the_command(project, monkeypatch):
    """As under the script `pytest`, the directory is not on the path. A conftest.py leaves it."""
    monkeypatch.setenv("PYTHONSAFEPATH", "1")
    tests = project / "tests"
    tests.mkdir()
    (tests / "conftest.py").write_text("import os; os.chdir('tests')")
    (project / "test_of_theirs.py").unlink()
    (project / "sleepy.py").write_text(SLEEPY_STORE)
    (project / "known").write_text("space size wrong-result\n")

    backend = "--lychgate-backend=sleepy:Sleepy"
    options = ["--lychgate-known=known", "--lychgate-call-limit=0.5s"]
    done = run_pytest(project, backend, backend, *options, "-k", "space")
    assert "no reply has come within 0.5 s" in done.stdout, done.stdout + done.stderr
