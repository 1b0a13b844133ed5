"""What a power cut may do to a file, judged without knowing the program (F1).

The programs here are given as calls on a simulated disk, so that no strace is needed.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from lychgate_conformance.crash.micro_ops import ROOT, Recorder, Scope
from lychgate_conformance.crash.rewrite import Parts
from lychgate_conformance.crash.state import crash_state_of
from lychgate_conformance.program.cure import cure_of
from lychgate_conformance.program.judge import FileSystems, Judged, changed_files, judge

OLD, NEW = b"old version\n", b"a new version\n"


def _run(program: Callable[[Recorder], None], reports: bool = True) -> tuple[Judged, Recorder]:
    """Judge what a program does to the file `f`."""
    disk = crash_state_of({"f": OLD, "other": b"left alone"}).mount()
    program(disk)
    if reports:
        disk.ack("exit code 0")
    files = changed_files(disk)
    assert list(files) == ["f"]
    parts = Parts(disk)
    part = parts.only(files["f"])
    judged = judge(part.disk, "f")
    FileSystems(parts.changed()).name(judged, part)
    return judged, part.disk


def _damages(judged: Judged) -> set[tuple[str, bool]]:
    return {(it.damage, it.is_reported) for it in judged.findings}


def _replace(*, syncs_file: bool, syncs_directory: bool) -> Callable[[Recorder], None]:
    def program(disk: Recorder) -> None:
        new = disk.create(ROOT, "f.tmp")
        disk.write(new.number, 0, NEW)
        if syncs_file:
            disk.sync(Scope.FILE, new.number)
        disk.rename(ROOT, "f.tmp", ROOT, "f")
        if syncs_directory:
            disk.sync(Scope.DIR, ROOT)

    return program


def test_a_safe_replacement_has_no_finding() -> None:
    judged, _ = _run(_replace(syncs_file=True, syncs_directory=True))
    assert judged.findings == [] and judged.states > 4


def test_a_rename_without_fsync_may_leave_an_empty_file() -> None:
    """On XFS, as measured. On ext4 it has its length, and NULs; btrfs writes the bytes first."""
    judged, disk = _run(_replace(syncs_file=False, syncs_directory=True))
    assert ("EMPTY", False) in _damages(judged)
    empty = next(it for it in judged.findings if it.damage == "EMPTY")
    assert empty.file_systems == ["xfs"]
    assert [it.damage for it in judged.findings if "ext4" in it.file_systems] == ["DAMAGED"]
    cure = cure_of(judged, disk)
    assert cure is not None and [it.scope for it in cure.missing] == [Scope.FILE]


def test_a_rename_without_fsync_of_the_directory_may_be_undone() -> None:
    """That is damage only once the program has reported success."""
    program = _replace(syncs_file=True, syncs_directory=False)
    judged, disk = _run(program)
    assert _damages(judged) == {("OLD", True)}
    cure = cure_of(judged, disk)
    assert cure is not None and [it.scope for it in cure.missing] == [Scope.DIR]
    assert _run(program, reports=False)[0].findings == []


def test_a_file_that_is_rewritten_in_place_may_be_empty() -> None:
    """No sync helps: the cure is to replace it."""

    def program(disk: Recorder) -> None:
        inode = disk.nodes[ROOT].entries["f"]
        disk.truncate(inode, 0)
        disk.write(inode, 0, NEW)
        disk.sync(Scope.FILE, inode)

    judged, disk = _run(program)
    assert ("EMPTY", False) in _damages(judged)
    assert judged.findings[0].file_systems == ["ext4", "xfs", "btrfs"]
    cure = cure_of(judged, disk)
    assert cure is not None and cure.missing == () and cure.states > 4


def test_removing_the_old_version_first_leaves_a_moment_without_a_file() -> None:
    def program(disk: Recorder) -> None:
        new = disk.create(ROOT, "f.tmp")
        disk.write(new.number, 0, NEW)
        disk.sync(Scope.FILE, new.number)
        disk.unlink(ROOT, "f")
        disk.rename(ROOT, "f.tmp", ROOT, "f")
        disk.sync(Scope.DIR, ROOT)

    assert _damages(_run(program)[0]) == {("MISSING", False)}


def test_a_log_may_lose_its_end_until_that_was_reported() -> None:
    def program(disk: Recorder) -> None:
        inode = disk.nodes[ROOT].entries["f"]
        disk.write(inode, len(OLD), b"one more line\n")

    assert _run(program, reports=False)[0].findings == []
    assert ("OLD", True) in _damages(_run(program)[0])


def test_a_file_that_is_changed_in_the_middle_needs_a_checker() -> None:
    def program(disk: Recorder) -> None:
        disk.write(disk.nodes[ROOT].entries["f"], 2, b"X")

    assert _run(program)[0].versions.in_place


@pytest.mark.parametrize("directory", ["", "deep/er/"])
def test_a_file_in_a_directory_that_is_renamed_is_judged_under_its_new_path(directory: str) -> None:
    """As package managers do it: unpack beside, then rename the directory."""
    disk = crash_state_of({f"{directory}new/a": OLD}).mount()
    parent = ROOT
    for name in filter(None, directory.split("/")):
        parent = disk.nodes[parent].entries[name]
    disk.rename(parent, "new", parent, "now")
    disk.ack("exit code 0")
    files = changed_files(disk)
    assert list(files) == [f"{directory}new/a", f"{directory}now/a"]
    judged = judge(Parts(disk).only(files[f"{directory}now/a"]).disk, f"{directory}now/a")
    assert _damages(judged) == {("MISSING", True)}
