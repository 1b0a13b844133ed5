"""Test which specification a command uses, also inside a copy of ours."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import Spec, locate, own_spec
from lychgate_tools.ui import UserError


@pytest.fixture
def copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of our specification in which the symbolic links have become files."""
    monkeypatch.delenv("LYCHGATE_SPEC", raising=False)
    return Path(shutil.copytree(own_spec().root, tmp_path / "project" / "spec"))


@pytest.mark.parametrize(
    ("standing_in", "taken"),
    [(".", "spec"), ("notes/today", "spec"), ("spec", "spec"), ("spec/wal", "spec/wal")],
)
def test_the_current_directory_decides(
    copy: Path, monkeypatch: pytest.MonkeyPatch, standing_in: str, taken: str
) -> None:
    (copy.parent / standing_in).mkdir(parents=True, exist_ok=True)
    monkeypatch.chdir(copy.parent / standing_in)
    assert locate().root == copy.parent / taken


def test_a_copy_may_have_any_name(copy: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    mine = copy.rename(copy.with_name("mine"))
    monkeypatch.chdir(mine)
    assert locate().root == mine


def test_the_files_of_other_programs_are_not_a_specification(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "spec").mkdir()
    (tmp_path / "spec" / "user_spec.rb").touch()
    (tmp_path / "manifest.toml").touch()
    monkeypatch.chdir(tmp_path)
    assert locate() == own_spec()


def test_modules_without_a_manifest_are_not_passed_over(
    copy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for path in Spec(copy).manifests():
        path.unlink()
    monkeypatch.chdir(copy.parent)
    with pytest.raises(UserError, match="has modules but no manifest.toml"):
        locate()


def test_a_copy_is_the_same_until_its_shared_modules_differ(copy: Path) -> None:
    assert Spec(copy).modules() == own_spec().modules()
    assert manifest.load(Spec(copy)) == manifest.load(own_spec())
    (copy / "wal" / "FileSystem.tla").write_text("edited")
    with pytest.raises(UserError, match="wal/FileSystem.tla differ"):
        Spec(copy).modules()
