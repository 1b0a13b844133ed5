"""An author names a store by its file, and a finding points at that store's own line."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from lychgate_conformance.adapter.python_adapter import text_of
from model_tests.conformance.inner_pytest import run_pytest

STORE = """import json
from .settings import BROKEN

class Store:
    capabilities = dict(survives_restart=False)

    def __init__(self, path): self.items = {}
    def put(self, key, text): self.items[key] = text
    def get(self, key): return self.items.get(key)
    def delete(self, key): json.loads(BROKEN)
    def list(self): return list(self.items)
    def close(self): pass
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """Write a package with a broken store, and a namesake that cannot even be imported."""
    for folder, store in (("my src/shop", STORE), ("shop", "raise SystemError")):
        package = tmp_path / folder
        package.mkdir(parents=True)
        (package / "__init__.py").touch()
        (package / "settings.py").write_text("BROKEN = '{'")
        (package / "store.py").write_text(store)
    return tmp_path


def _lychgate(where: Path, *words: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "lychgate_tools.cli", *words]
    return subprocess.run(command, cwd=where, capture_output=True, text=True)


@pytest.mark.slow
def test_the_command_of_a_finding_tests_the_same_file(project: Path) -> None:
    options = ["--only=calls", "--fail-fast", "--jobs=1", "--json"]
    first = _lychgate(project, "conform", "my src/shop/store.py:Store", *options)
    finding = json.loads(first.stdout)["findings"][0]
    again = _lychgate(project, *shlex.split(finding["command"])[1:])
    assert again.returncode == 1 and "(at store.py:10)" in again.stdout


@pytest.mark.slow
def test_a_missing_module_gets_advice(tmp_path: Path) -> None:
    """With its setting `pythonpath`, pytest prints a command that cannot import the store."""
    done = _lychgate(tmp_path, "conform", "shop.store:Store")
    assert done.returncode == 3 and "PYTHONPATH=src" in done.stderr


@pytest.mark.slow
def test_the_plugin_takes_a_path_too(project: Path) -> None:
    options = ["-k", "calls", "--lychgate-time-limit=5s"]
    done = run_pytest(project, "--lychgate-backend=my src/shop/store.py::Store", *options)
    assert done.returncode == 1 and "store.py:10" in done.stdout

    done = run_pytest(project, "--lychgate-backend=store.py::Store")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR and "no Python file" in done.stderr


def test_a_module_of_the_same_name_is_never_tested(tmp_path: Path) -> None:
    (tmp_path / "queue.py").write_text("class Queue: ...")
    done = _lychgate(tmp_path.parent, "conform", f"{tmp_path}/queue.py:Queue")
    assert done.returncode == 3 and "rename your file" in done.stderr
    assert "installed copy of your file, give queue:Queue instead" in " ".join(done.stderr.split())


def test_a_file_with_a_dot_in_its_name_is_refused(tmp_path: Path) -> None:
    (tmp_path / "store.v2.py").write_text("class Store: ...")
    done = _lychgate(tmp_path, "conform", "store.v2.py:Store")
    assert done.returncode == 3 and "cannot have a dot" in " ".join(done.stderr.split())


@pytest.mark.parametrize("folder", ["/home/ada/src", "/venv/lib/site-packages"])
@pytest.mark.parametrize("driver", ["/venv/lib/site-packages/driver/cursor.py", "driver/wait.pyx"])
def test_an_error_inside_a_driver_has_the_line_of_the_store(folder: str, driver: str) -> None:
    library = {"__name__": "driver.cursor", "json": json}
    exec(compile("def execute(): json.loads('{')", driver, "exec"), library)
    store = {"__name__": "shop.store", "execute": library["execute"]}
    source = "def run(): execute()\ntry: run()\nexcept ValueError as error: caught = error"
    exec(compile(source, f"{folder}/shop/store.py", "exec"), store)

    caught = store["caught"]
    assert isinstance(caught, ValueError) and text_of(caught).endswith("(at store.py:1)")
