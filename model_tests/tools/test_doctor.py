"""Test what `lychgate doctor` detects and reports, and that it leaves no file behind (F1)."""

from __future__ import annotations

import fcntl
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from lychgate import Disk
from lychgate_tools.cli import main
from lychgate_tools.operate.doctor import probe, system
from lychgate_tools.operate.doctor.check import FAILS, NOTE, OK, UNKNOWN, WARNING, Check
from lychgate_tools.operate.doctor.command import examine, judge
from lychgate_tools.operate.doctor.mounts import Mount, mount_of, parse_mountinfo


def _by_name(checks: list[Check]) -> dict[str, Check]:
    return {check.name: check for check in checks}


def test_an_ordinary_directory(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Every probe runs, the last line is the verdict, and no file is left behind (F1)."""
    code = main(["doctor", str(tmp_path)])
    lines = capsys.readouterr().out.splitlines()
    assert code in (0, 1, 2)  # The exit code depends on the machine's file system.
    assert lines[-1].startswith(f"{tmp_path}: ")
    found = _by_name(examine(str(tmp_path)))
    for name in probe.PROBES:
        assert found[name].state == OK, found[name]
    assert list(tmp_path.iterdir()) == []


def test_json(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The JSON output has the checks and the exit code (F1)."""
    code = main(["doctor", str(tmp_path), "--json"])
    said = json.loads(capsys.readouterr().out)
    assert said["exit_code"] == code
    assert {"name", "state", "text", "fix"} == set(said["checks"][0])


def test_a_directory_that_is_not_there(tmp_path: Path) -> None:
    """The doctor probes the nearest existing parent, and creates nothing (F1, D22)."""
    found = _by_name(examine(str(tmp_path / "a" / "b")))
    assert f"will create it below {tmp_path}," in found["path"].text
    assert found["rename"].state == OK
    assert list(tmp_path.iterdir()) == []


def test_through_a_symlink(tmp_path: Path) -> None:
    """The doctor examines the directory to which the link points (W14)."""
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to("real")
    assert "through a symlink" in _by_name(examine(str(tmp_path / "link")))["path"].text


@pytest.mark.parametrize("path", ["", "a\0b", "{file}", "{file}/below", "{loop}"])
def test_no_directory(path: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A path that can never be a directory fails with a clear message (F3)."""
    (tmp_path / "file").touch()
    (tmp_path / "loop").symlink_to("loop")
    shown = path.format(file=tmp_path / "file", loop=tmp_path / "loop")
    assert main(["doctor", shown]) == 1
    assert "FAILS    path" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("kind", "options", "state"),
    [
        ("ext4", "rw,relatime", OK),
        ("xfs", "rw", OK),
        ("ext4", "rw,nobarrier", FAILS),
        ("ext4", "rw,barrier=0", FAILS),
        ("ext4", "rw,relatime,data=writeback", FAILS),
        ("ext4", "rw,relatime,data=journal", OK),
        ("tmpfs", "rw", FAILS),
        ("vfat", "rw", FAILS),
        ("overlay", "rw,volatile", FAILS),
        ("overlay", "rw,upperdir=/x", UNKNOWN),
        ("nfs4", "rw", UNKNOWN),
        ("cifs", "rw", UNKNOWN),
        ("9p", "rw", UNKNOWN),
        ("fuse.sshfs", "rw", UNKNOWN),
        ("fuseblk", "rw", UNKNOWN),
        ("newfs9", "rw", UNKNOWN),
    ],
)
def test_kinds_of_file_systems(kind: str, options: str, state: str) -> None:
    """The verdict depends on the type of file system, and an unknown type does not pass (F1)."""
    assert system.judge_mount(Mount("/m", kind, "/dev/x", options, "8:1")).state == state


def test_mountinfo() -> None:
    """The parser handles both lists of options, escaped spaces, optional fields and other lines.

    See requirement F1.
    """
    lines = [
        "36 35 98:0 /mnt1 /a\\040b rw,noatime master:1 - ext3 /dev/root rw,errors=continue\n",
        "37 35 0:5 / /c rw - tmpfs tmpfs rw\n",
        "nonsense\n",
    ]
    first, second = parse_mountinfo(lines)
    assert first == Mount("/a b", "ext3", "/dev/root", "rw,noatime,errors=continue", "98:0")
    assert (second.point, second.kind) == ("/c", "tmpfs")


@pytest.mark.skipif(not os.path.exists("/proc/self/mountinfo"), reason="only Linux has this file")
def test_mount_of_this_directory(tmp_path: Path) -> None:
    """The mount that is found contains the directory (F1)."""
    mount = mount_of(str(tmp_path))
    assert mount is not None and str(tmp_path.resolve()).startswith(mount.point)


@pytest.mark.parametrize(
    ("states", "code"),
    [((OK, NOTE), 0), ((OK, WARNING), 0), ((UNKNOWN, WARNING), 2), ((UNKNOWN, FAILS), 1)],
)
def test_verdict(states: tuple[str, ...], code: int) -> None:
    """One failed check decides the verdict, and an unknown result is not a pass (F1)."""
    assert judge([Check("x", state, "", "do this") for state in states])[0] == code


# --- The files in the directory ------------------------------------------------------------------


def test_a_store_in_use(tmp_path: Path) -> None:
    """The doctor reports sizes, the dirty flag and owned WAL files without taking any lock.

    See requirement D33.
    """
    with Disk(tmp_path, "a-") as disk:
        disk.add_task({"n": 1})
        disk.add_dead_task("d", {}, ValueError("x"), "t", 1)
        check = _by_name(examine(str(tmp_path)))["store 'a-'"]
        assert "bytes of dead tasks" in check.text and "1 WAL file" in check.text
        if os.path.exists("/proc/locks") and os.path.exists(system._BOOT_ID):
            assert check.state == OK and "finished and durable" in check.text
            assert "no owner" not in check.text


@pytest.mark.skipif(not os.path.exists("/proc/locks"), reason="only Linux has this file")
def test_leftovers(tmp_path: Path) -> None:
    """The doctor reports a temporary file, orphaned logs, foreign files and a dirty flag.

    See requirements D18 and W2.
    """
    with Disk(tmp_path) as disk:
        disk.add_task({"n": 1})
    (tmp_path / "deferred-dead_tasks-0.tmp").touch()
    (tmp_path / "deferred-dead_tasks.lock").write_bytes(b"unfinished")
    (tmp_path / "notes.txt").touch()
    found = _by_name(examine(str(tmp_path)))
    text = found["store 'deferred-'"].text
    assert "no owner" in text and "temporary file" in text and "left unfinished" in text
    assert found["store 'deferred-'"].state == NOTE
    assert "notes.txt" in found["other files"].text


@pytest.mark.skipif(not os.path.exists("/proc/locks"), reason="only Linux has this file")
def test_a_store_under_change(tmp_path: Path) -> None:
    """While a worker holds the lock, its temporary file is not reported as a leftover (D13)."""
    with Disk(tmp_path):
        (tmp_path / "deferred-dead_tasks-0.tmp").touch()
        with open(tmp_path / "deferred-dead_tasks.lock", "r+b") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            check = _by_name(examine(str(tmp_path)))["store 'deferred-'"]
    assert "holds its lock now" in check.text and "temporary file" not in check.text


def test_things_in_the_place_of_files(tmp_path: Path) -> None:
    """A directory or a dangling link in place of a file fails, and a missing lock file warns.

    See requirement F3.
    """
    (tmp_path / "x-dead_tasks-0").mkdir()
    (tmp_path / "y-dead_tasks.lock").symlink_to("nowhere")
    (tmp_path / "z-dead_tasks-0").touch()
    found = _by_name(examine(str(tmp_path)))
    assert found["file 'x-dead_tasks-0'"].state == FAILS
    assert found["file 'y-dead_tasks.lock'"].state == FAILS
    assert found["store 'z-'"].state == WARNING


def test_files_that_others_can_change(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Each such file gives exit code 1, and the suggested command repairs it (F3)."""
    with Disk(tmp_path) as disk:
        disk.add_dead_task("d", {}, ValueError("x"), "t", 1)
    data, name = tmp_path / "deferred-dead_tasks-0", "file 'deferred-dead_tasks-0'"
    data.chmod(0o666)
    check = _by_name(examine(str(tmp_path)))[name]
    assert check.state == FAILS and main(["doctor", str(tmp_path)]) == 1
    assert f"fix: {check.fix}" in capsys.readouterr().out
    subprocess.run(check.fix, shell=True, check=True)
    assert name not in _by_name(examine(str(tmp_path)))
    os.link(data, tmp_path / "copy")
    assert _by_name(examine(str(tmp_path)))[name].state == FAILS
    (tmp_path / "copy").unlink()
    if os.geteuid() == 0:
        os.chown(data, 12345, -1)
        assert _by_name(examine(str(tmp_path)))[name].state == FAILS


def test_a_database_has_a_command_of_its_own(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", "sqlite:///tasks.db"]) == 4
    assert "lychgate sql status sqlite:///tasks.db" in capsys.readouterr().err


def test_a_mode_that_lets_others_delete(tmp_path: Path) -> None:
    """Any user who may delete the lock file can break mutual exclusion (D24)."""
    # The sticky bit does not keep other users from adding a link (D38).
    for mode in (0o777, 0o1777):
        tmp_path.chmod(mode)
        assert _by_name(examine(str(tmp_path)))["permissions"].state == FAILS
    tmp_path.chmod(0o755)
    assert _by_name(examine(str(tmp_path)))["permissions"].state == OK


# --- Assumptions that do not hold ----------------------------------------------------------------


def test_a_lock_that_excludes_nobody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The doctor notices a `flock` that always succeeds (F1)."""
    monkeypatch.setattr(probe, "_takes", lambda fd: True)
    found = _by_name(examine(str(tmp_path)))
    assert found["flock"].state == FAILS and found["flock between processes"].state == FAILS


def test_an_fsync_that_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An fsync that fails for the doctor would also fail for the engine (F2)."""

    def refuse(fd: int) -> None:
        raise OSError(22, "Invalid argument")

    monkeypatch.setattr(probe, "_fsync", refuse)
    found = _by_name(examine(str(tmp_path)))
    assert found["fsync of a file"].state == FAILS
    assert found["fsync of a directory"].text == "Invalid argument"
    assert list(tmp_path.iterdir()) == []


def test_a_rename_that_copies(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The doctor notices a rename that creates a new inode (F1)."""

    def copying(old: str, new: str) -> None:
        subprocess.run(["cp", old, new], check=True)
        os.unlink(old)

    monkeypatch.setattr(os, "rename", copying)
    assert _by_name(examine(str(tmp_path)))["rename"].state == FAILS


def test_no_second_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A check that could not run is reported as unknown (F1)."""
    monkeypatch.setattr(sys, "executable", "/no/such/python")
    checks = examine(str(tmp_path))
    assert _by_name(checks)["flock between processes"].state == UNKNOWN


def test_windows_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """On Windows the doctor fails, and says that `flock` is missing (F1)."""
    monkeypatch.setattr(sys, "platform", "win32")
    (check,) = examine("C:/queue")
    assert check.state == FAILS and "flock" in check.text
