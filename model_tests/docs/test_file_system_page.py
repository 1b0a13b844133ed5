"""Plain TLC gives the results that the README of spec/file-system describes."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from lychgate_tools.cli import main
from lychgate_tools.tlc import java, toolchain
from model_tests.harness.paths import ROOT

PAGE = (ROOT / "spec" / "file-system" / "README.md").read_text("utf-8")
(EXAMPLE,) = re.findall(r"(?s)```tla\n(.*?)```", PAGE)
(CONFIGURATION,) = re.findall(r"`(INIT .*?)`", PAGE)

pytestmark = pytest.mark.slow


def _save(module: str, folder: Path) -> None:
    shutil.copy(ROOT / "spec" / "FileSystem.tla", folder)
    (folder / "Log.tla").write_text(module, "utf-8")
    (folder / "Log.cfg").write_text(CONFIGURATION, "utf-8")


def _tlc_says(module: str, folder: Path) -> str:
    _save(module, folder)
    tools, words = toolchain.find(), ["tlc2.TLC", "Log.tla"]
    done = java.run([str(tools.java)], tools.jar, folder, words, toolchain.environment(), 120)
    return done.stdout.decode()


def test_records_can_be_cells_under_instance(tmp_path: Path) -> None:
    assert "No error has been found" in _tlc_says(EXAMPLE, tmp_path)


def test_the_example_loses_an_entry_without_its_fsync(tmp_path: Path) -> None:
    module = EXAMPLE.replace('FsSync(fs, "f")', "fs")
    assert "Invariant NoLoss is violated" in _tlc_says(module, tmp_path)


@pytest.mark.parametrize(("sync", "code"), [('FsSync(fs, "f")', 0), ("fs", 1)])
def test_lychgate_check_takes_the_configuration_as_it_is(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], sync: str, code: int
) -> None:
    _save(EXAMPLE.replace('FsSync(fs, "f")', sync), tmp_path)
    assert main(["check", "--spec", str(tmp_path), "Log"]) == code
    assert ("Log violates NoLoss, but should hold" in capsys.readouterr().out) == bool(code)


def test_too_few_inodes_give_advice(tmp_path: Path) -> None:
    """The deleted log keeps the only inode, because it is still open."""
    replace = """fs' = FsCreate(FsUnlink(fs, "log"), "f", "log") /\\ UNCHANGED synced"""
    module = EXAMPLE.replace("Next == Write", f"Next == ({replace})")
    assert "FsCreate found no free inode, so make Inodes larger" in _tlc_says(module, tmp_path)
