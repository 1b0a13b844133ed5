"""What core/wal.py must do under faults that last, which the models of the log leave out."""

from __future__ import annotations

import errno

import pytest

from lychgate.core.lines import seal
from lychgate.core.wal import Wal
from lychgate_conformance.crash.state import DIRECTORY, crash_state_of
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine


class ProtectingFs(SimFs):
    """A process that may not delete one file."""

    protected = ""

    def unlink(self, path: str) -> None:
        if path == self.protected:
            raise PermissionError(errno.EPERM, "the file is immutable", path)
        super().unlink(path)


def test_a_file_that_cannot_be_deleted_does_not_fill_the_disk() -> None:
    """Each call tries a rewrite, and must delete the copy that the call before it has left (F2)."""
    fs = ProtectingFs(Machine(crash_state_of({"store": DIRECTORY})))
    wal = Wal(fs, "/store", "log-")
    wal.append([seal(b"add:first:")])
    wal.close()
    [fs.protected] = wal.paths()
    wal.adopt(fs.protected)
    for _ in range(10):
        with pytest.raises(PermissionError):
            wal.append([seal(b"add:second:")])
    assert len(wal.paths()) == fs.open_descriptors() == 2

    fs.protected = ""
    wal.append([seal(b"add:second:")])
    assert len(wal.paths()) == 1
    assert list(wal.waiting) == [b"first", b"second"]
