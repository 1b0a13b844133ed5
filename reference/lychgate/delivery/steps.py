"""The steps of the delivery queue that the stores have not got (spec/delivery/Delivery.tla).

Rules as in `programs/steps.py`: one class, one action of the spec, one call on the port. The
lock and its dirty flag have the same steps as those of the dead-task store. *Meta* stands for
the two small files, the manifest and the format marker, which are only ever replaced by a
rename.
"""

from __future__ import annotations

from lychgate.core.fs import OpenMode
from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.op import Op, step
from lychgate.delivery.programs.steps import (
    _Append,
    _Close,
    _Fsync,
    _FsyncDir,
    _Open,
    _Read,
    _Unlink,
)


@step
class ListQueue(Op[list[str]]):
    path: str

    def perform(self, fs: Fs) -> list[str]:
        return fs.list_dir(self.path)


class FsyncQueueDir(_FsyncDir):
    """Makes names durable: those of segments before they count, a selection, an end (L10, L12)."""


# --- manifest and format marker ---------------------------------------------------------------


class OpenMeta(_Open): ...


class ReadMeta(_Read): ...


class CreateMeta(_Open):
    """A new inode every time, beside the file that it will replace."""

    _mode = OpenMode.CREATE_NEW


class UnlinkMeta(_Unlink):
    """Removes what a publication that ended early has left."""


class WriteMeta(_Append): ...


class FsyncMeta(_Fsync): ...


class CloseMeta(_Close): ...


@step
class RenameMeta(Op[None]):
    """Selects a generation, or says that the directory holds a queue (L10)."""

    old: str
    new: str

    def perform(self, fs: Fs) -> None:
        fs.rename(self.old, self.new)


# --- segments ---------------------------------------------------------------------------------


class OpenSegment(_Open):
    _mode = OpenMode.APPEND


class CreateSegment(_Open):
    _mode = OpenMode.CREATE_NEW


class ReadSegment(_Read): ...


class AppendEvent(_Append):
    """Writes one record: an item, a claim, a retry, an ack, a quarantine (L2, L5)."""


class CopyItems(_Append):
    """Writes items into a segment of the next generation (L7)."""


class FsyncSegment(_Fsync): ...


class CloseSegment(_Close): ...


class UnlinkSegment(_Unlink):
    """Removes a segment of a generation that is not selected."""
