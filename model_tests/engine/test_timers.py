"""The fsync and the hand-over of a log happen in time, also after errors and clock changes."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lychgate import Disk, StorageError
from lychgate.disk.os_fs import OsFs
from lychgate.disk.tasks import HAND_OVER_S, Timer

SECONDS = st.integers(0, 40).map(lambda quarters: quarters / 4)


@given(period=SECONDS, starts=st.lists(SECONDS, min_size=1))
def test_a_timer_is_due_one_period_after_any_start(period: float, starts: list[float]) -> None:
    """With a period of 0, every change is fsynced at once, whatever the clock does (W9)."""
    timer = Timer(period)
    for now in starts:
        timer.start(now)
        assert timer.is_due(now) or timer.is_due(now + period)


class FailingFsync(OsFs):
    fails = False

    def now(self) -> float:
        return 1000.0

    def fsync(self, fd: int) -> None:
        if self.fails:
            raise OSError(errno.EIO, "the device has failed")
        super().fsync(fd)


def test_a_producer_hands_over_a_task_whose_first_fsync_has_failed(tmp_path: Path) -> None:
    """The task stays in the producer's log, so a later `tick` must release that log (U10)."""
    fs = FailingFsync()
    with Disk(tmp_path, fsync_frequency=0, fs=fs) as producer, Disk(tmp_path) as worker:
        producer.set_running(False)
        create_log = fs.fsync_dir

        def fail_from_now_on(path: str) -> None:
            create_log(path)
            fs.fails = True

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(fs, "fsync_dir", fail_from_now_on)
            with pytest.raises(StorageError, match="may or may not have happened"):
                producer.add_task(1, None, "a")
        fs.fails = False
        producer.tick(1000 + HAND_OVER_S)
        assert [task_id for task_id, _, _ in worker.adopt_tasks()] == ["a"]
