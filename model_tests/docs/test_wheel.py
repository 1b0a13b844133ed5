"""The wheel installs only our packages, and works outside the checkout."""

from __future__ import annotations

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from lychgate_tools.tlc.spec_dir import Spec
from model_tests.harness.paths import ROOT


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    place = tmp_path_factory.mktemp("wheel")
    # We call the build backend ourselves, because an environment that uv has made has no pip.
    done = subprocess.run(
        [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(place)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    (built,) = place.glob("*.whl")
    return built


def test_four_packages_and_nothing_else(wheel: Path) -> None:
    """No generic name may reach a user's site-packages. The specification is included."""
    names = zipfile.ZipFile(wheel).namelist()
    tops = {name.partition("/")[0] for name in names}
    packages = {"lychgate_core", "lychgate", "lychgate_conformance", "lychgate_tools"}
    assert {top for top in tops if not top.endswith(".dist-info")} == packages
    assert {f"{package}/py.typed" for package in packages} <= set(names)
    shipped = {name for name in names if name.startswith("lychgate_tools/_spec/")}
    suite = {name for name in names if name.startswith("lychgate_conformance/")}
    assert {it.rpartition(".")[2] for it in suite}.isdisjoint({"c", "mjs", "rb"})
    assert "lychgate_conformance/docs/reference/protocol.md" in suite
    spec = Spec(ROOT / "spec")
    for path in (*spec.paths().values(), *spec.configs().values()):
        assert f"lychgate_tools/_spec/{path.relative_to(spec.root)}" in shipped


def test_the_wheel_works_away_from_the_checkout(wheel: Path, tmp_path: Path) -> None:
    """The packaged spec is found, the engine keeps a task, and the suite finds a mutant."""
    site = tmp_path / "site"
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(site)
    script = (
        "import lychgate, lychgate_tools.cli, sys\n"
        "assert lychgate.__file__.startswith(sys.argv[1]), lychgate.__file__\n"
        "disk = lychgate.Disk(path='storage')\n"
        "disk.add_task({'a': 1})\n"
        "assert [task for _, task, _ in disk.pending_tasks()] == [{'a': 1}]\n"
        "disk.close()\n"
        "mutant = ['conform', '--mutant', 'first-wins', '--scenario', 'task:a task:a']\n"
        "assert lychgate_tools.cli.main(mutant) == 1\n"
        "assert lychgate_tools.cli.main(['conform', '--mutant', 'queue-unlocked']) == 4\n"
        "sys.exit(lychgate_tools.cli.main(['check', '--list']))\n"
    )
    done = subprocess.run(
        [sys.executable, "-S", "-c", script, str(site)],
        capture_output=True,
        text=True,
        cwd=tmp_path,
        env={"PYTHONPATH": str(site), "PATH": os.environ["PATH"]},
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "Lock" in done.stdout
    assert "`pip install -e .` in a clone adds the others" in done.stderr
    assert Spec(site / "lychgate_tools" / "_spec").modules() == Spec(ROOT / "spec").modules()
