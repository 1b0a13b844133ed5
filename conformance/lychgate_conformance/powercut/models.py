"""The file-system models, which say what a crash may keep and what a sync makes durable.

Each model has one of these orders:

    free        Nothing is ordered, which is all that POSIX promises. `portable` adds torn writes
                and an atomic rename.
    journal     A crash keeps a prefix of all metadata changes, except that a file's growth into
                new blocks may come later (ext4).
    dependency  Metadata changes that share a directory or an inode are ordered (xfs).
    object      Metadata changes that share a name or an inode are ordered (btrfs).
    all         Only the process dies, so nothing is lost, but its last write may be cut short.
    prefix      Everything is ordered. No file system promises that, so it serves for comparison.

A verdict uses `portable`. The models of real file systems say where a bug can happen. Options may
follow the name of a model, as in `portable+512` or `xfs+lying`:

    512, 1    The device writes this many bytes atomically, instead of 4096.
    lying     A sync makes nothing durable. Every store must then fail, which tests the suite.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from lychgate_conformance.powercut.micro_ops import BLOCK_BYTES, Change, MicroOp, Sync

NUL = b"\0"


class Order(enum.Enum):
    """The order in which metadata micro-ops reach the disk."""

    FREE = "free"
    JOURNAL = "journal"
    DEPENDENCY = "dependency"
    OBJECT = "object"
    ALL = "all"
    PREFIX = "prefix"


@dataclass(frozen=True, slots=True)
class Model:
    """One file-system model. `./dev litmus` compares it with the real file system."""

    name: str
    order: Order
    data_before_size: bool = False
    """Whether the bytes of a write are durable before its size."""
    torn_prefixes: bool = False
    """Whether a file's last unsynced write may end at any byte, with its data or without."""
    logs_size_after_writeback: bool = False
    """Whether even growth inside an allocated block enters the journal only after writeback."""
    zero_before_cut: bool = True
    """Whether a truncation zeroes the tail of the last kept block before its size is durable."""
    atomic_truncate: bool = False
    """Whether the bytes that a truncation changes, and later ones, appear only together with it."""
    split_cross_rename: bool = False
    """Whether a rename between directories is two independent steps."""
    replace_flushes: bool = False
    """Whether a rename over an existing name waits for the bytes of what it moves."""
    replace_allocates: bool = False
    """Whether such a rename waits only for the size of the file, whose bytes may still be NULs."""
    unit: int = BLOCK_BYTES
    lying_flush: bool = False
    noop_fsync_after_error: bool = False
    """Whether the sync of a directory may return 0 and do nothing, after one that failed."""

    def durable_from(self, sync: Sync, log: Sequence[MicroOp]) -> int | None:
        """Return the moment from which the changes that a sync covers are durable, if there is one.

        Once the sync of a directory has really failed, ext4, XFS and Btrfs accept no change. So a
        crash may lose the directory's names only until the next change in the log. For the same
        reason, a sync cannot have been a no-op if a change follows it.
        """
        if self.lying_flush:
            return None
        if sync.failed:
            return _after_next_change(log, sync.index)
        may_be_noop = sync.may_be_noop and self.noop_fsync_after_error
        if may_be_noop and _after_next_change(log, sync.index) is None:
            return None
        return sync.index + 1  # A moment is a length of the log, so this is just after the sync.


def _after_next_change(log: Sequence[MicroOp], start: int) -> int | None:
    """Return the moment just after the first change from `log[start]` on, if there is one."""
    for index in range(start, len(log)):
        if isinstance(log[index], Change):
            return index + 1
    return None


PORTABLE = Model(
    "portable",
    Order.FREE,
    torn_prefixes=True,
    split_cross_rename=True,
    zero_before_cut=False,
    noop_fsync_after_error=True,
)

MODELS: dict[str, Model] = {
    model.name: model
    for model in (
        PORTABLE,
        # A new block is an unwritten extent until its bytes are there, and its size need not wait
        # for that. So NULs can appear inside a new length, as `./dev litmus` has measured.
        # Before a rename over an existing file, ext4 allocates the blocks of the new file
        # (auto_da_alloc), but it need not write them.
        Model("ext4", Order.JOURNAL, replace_allocates=True),
        Model("xfs", Order.DEPENDENCY, data_before_size=True, logs_size_after_writeback=True),
        Model(
            "btrfs",
            Order.OBJECT,
            data_before_size=True,
            logs_size_after_writeback=True,
            zero_before_cut=False,  # We measured that growing the file again shows the old tail.
            atomic_truncate=True,
            split_cross_rename=True,
            replace_flushes=True,
            noop_fsync_after_error=True,
        ),
        Model("process-kill", Order.ALL),
        Model("prefix", Order.PREFIX),
    )
}
"""The file-system models by name."""

FILE_SYSTEMS = {name: MODELS[name] for name in ("ext4", "xfs", "btrfs")}
"""The models that say on which real file systems a bug can happen."""

VERDICT_MODELS = {PORTABLE.name: PORTABLE, **FILE_SYSTEMS}
"""The values of the option `--model`."""


OPTIONS: dict[str, dict[str, Any]] = {
    "512": {"unit": 512},
    "1": {"unit": 1},
    "lying": {"lying_flush": True},
}
"""The fields of a file-system model that each option changes."""


def find_model(name: str) -> Model:
    """Return the file-system model for a name such as `xfs+512`. Raise ValueError if unknown."""
    base, *options = name.split("+")
    if base not in MODELS:
        raise ValueError(f"unknown file-system model {base!r}; choose from {', '.join(MODELS)}")
    model = MODELS[base]
    for option in options:
        if option not in OPTIONS:
            raise ValueError(
                f"unknown option {option!r} of a model; choose from {', '.join(OPTIONS)}"
            )
        model = replace(model, **OPTIONS[option])
    return replace(model, name=name)
