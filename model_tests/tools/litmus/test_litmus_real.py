"""Run litmus programs on real file systems, and check that they always clean up (F1).

These tests need root, loop devices, FUSE and mkfs. The number of images that a run reaches depends
on the machine, so the tests assert only that the models allow those that it reached.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lychgate_conformance.linux import procfs
from lychgate_dev.real_disks import jobs
from lychgate_dev.real_disks.filesystems import FILE_SYSTEMS, FileSystem
from lychgate_dev.real_disks.judge import Judge
from lychgate_tools.litmus.programs import LITMUS
from lychgate_tools.ui.errors import ExitCode
from model_tests.harness.processes import children_of, fields_of_stat

pytestmark = pytest.mark.slow

PROGRAMS = [
    "append-in-block",
    "replace-no-fsync",
    "dlq-new-block-unlink-wal",
    "tail-repair",
    "fdatasync-after-rename",
    "move-fsyncdir-target",
    "sync-everything",
]
BUDGET_S = 6.0
GONE_S = 20.0

possible = [
    pytest.param(
        system,
        id=system.name,
        marks=pytest.mark.skipif(bool(jobs.missing(system)), reason=jobs.missing(system) or "-"),
    )
    for system in FILE_SYSTEMS.values()
]


def loops_on(place: str) -> list[str]:
    """Return the files below this directory that are attached to a loop device."""
    found = []
    for node in Path("/sys/block").glob("loop*/loop/backing_file"):
        try:
            found.append(node.read_text().strip())
        except OSError:  # The device was detached meanwhile.
            continue
    return [path for path in found if place in path]


def processes_of(session: int) -> list[int]:
    """Return the ids of the running processes of a session."""
    return [pid for pid, it in fields_of_stat() if it[0] != b"Z" and int(it[3]) == session]


@pytest.mark.parametrize("system", possible)
@pytest.mark.timed
def test_real_states_are_in_their_models(
    system: FileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The simulator's models allow everything that ext4, xfs and btrfs leave after a crash (F1)."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    judges = {p.name: Judge(p, system) for p in LITMUS if p.name in PROGRAMS}
    for _, result in jobs.run([system], list(judges), BUDGET_S, 1):
        if isinstance(result, jobs.VariantResult):
            judges[result.program].take(result)
        elif result.error is not None:
            assert result.error.code == ExitCode.INCONCLUSIVE, result.error.message
            pytest.skip(result.error.message)
    verdicts = [judge.end() for judge in judges.values()]
    assert [outside for verdict in verdicts for outside in verdict.outside] == []
    assert any(verdict.images for verdict in verdicts)
    assert list(tmp_path.iterdir()) == [] and loops_on(str(tmp_path)) == []


@pytest.mark.weekly
@pytest.mark.parametrize("system", possible[:1])
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_nothing_is_left_when_it_is_ended(
    system: FileSystem, number: signal.Signals, tmp_path: Path
) -> None:
    """No mount, loop device, process or file is left, even after SIGKILL.

    The kernel tells the driver when its parent dies.
    """
    child = subprocess.Popen(
        [sys.executable, "-m", "lychgate_dev.cli", "litmus", "--fs", system.name],
        env={**os.environ, "TMPDIR": str(tmp_path)},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        start_new_session=True,
    )
    try:
        until(lambda: bool(loops_on(str(tmp_path))))
        sessions = drivers_of(child.pid)
        assert sessions, "the driver runs in a session of its own"
        child.send_signal(number)
        child.wait(GONE_S)
    finally:
        child.kill()
        _, said = child.communicate()
    if number != signal.SIGKILL:
        assert child.returncode == 130 and b"interrupted" in said
        # The files are gone as soon as the command has ended.
        assert list(tmp_path.iterdir()) == []
    until(lambda: not loops_on(str(tmp_path)))
    until(lambda: not any(processes_of(session) for session in sessions))
    assert str(tmp_path) not in Path("/proc/self/mounts").read_text()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.weekly
@pytest.mark.parametrize("system", possible[:1])
def test_nothing_is_left_when_the_driver_is_killed(
    system: FileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel releases the mounts and loop devices, and the command reports a tool error."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    for _, result in jobs.run([system], ["append-in-block"], 30.0, 1):
        if isinstance(result, jobs.VariantResult):
            for pid in drivers_of(os.getpid()):
                os.kill(pid, signal.SIGKILL)
        else:
            assert result.error is not None and "ended early" in result.error.message
    until(lambda: not loops_on(str(tmp_path)))
    assert list(tmp_path.iterdir()) == []


def drivers_of(parent: int) -> list[int]:
    """Return the ids of the drivers that this process has started."""
    children = children_of(parent)
    commands = procfs.of_every_process("cmdline")
    return [pid for pid, it in commands if pid in children and b"real_disks.driver" in it]


def until(holds: object) -> None:
    """Wait until a condition holds, and fail if that takes too long."""
    assert callable(holds)
    patience = time.monotonic() + GONE_S
    while not holds():
        assert time.monotonic() < patience, "it did not come about"
        time.sleep(0.02)
