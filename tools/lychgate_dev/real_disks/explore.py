"""The search through the crash states of a block log, within a time limit."""

from __future__ import annotations

import time
from collections.abc import Iterator
from itertools import chain, zip_longest

from lychgate_conformance.powercut.state import CrashState
from lychgate_dev.real_disks.blocklog import (
    Blocks,
    Entry,
    Piece,
    Window,
    WriteBounds,
    durable_blocks,
    overlay,
    pieces,
    rounds,
    windows,
)
from lychgate_dev.real_disks.fuse import BlockServer
from lychgate_dev.real_disks.jobs import SeenState, VariantResult
from lychgate_dev.real_disks.machine import LoopDisk

Choice = tuple[Window, tuple[Piece, ...]]
"""The writes between two flushes, and the parts of them that a crash keeps."""
Files = CrashState | str
"""The files in a disk image, or the reason why the file system cannot read it."""


class Exploration:
    """A resumable search through the subsets of a log's writes that a crash may keep.

    Mounting is slow, and the files that a mount shows depend only on the blocks that it reads. So
    an image is not mounted if it equals an earlier image in every block that its mount has read.
    """

    def __init__(self, machine: LoopDisk, log: list[Entry], bounds: WriteBounds) -> None:
        """Prepare the search through the disk images that a crash during `log` may leave."""
        log_windows = windows(log)
        self._machine = machine
        self._left: Iterator[Choice] = _choices(log_windows, bounds)
        self._mounts = 0

        self._seen: dict[frozenset[tuple[int, bytes]], Files] = {}
        """The files of each image that was tried, by its blocks."""
        self._moments: dict[Files, dict[int, str]] = {}
        """After how many steps a crash can leave these files, and which writes it then keeps."""
        self._known: Blocks = {}
        """A cache of the blocks as they were when the program started."""
        self._shown: dict[frozenset[int], dict[tuple[bytes | None, ...], Files]] = {}
        """The files of each mount, by the numbers of the blocks it read and by their content."""

        # Every image has the blocks that were durable before the program began. They go beneath
        # the device once, so that an image needs only the blocks that have changed since.
        durable = {0: {}, **dict(durable_blocks(log, self._beneath))}
        self._first = durable[log_windows[0].durable]
        self._durable = {count: _changed(blocks, self._first) for count, blocks in durable.items()}
        self._known.update(self._first)

        # Images differ only in these blocks, so only reads of them can tell two mounts apart.
        at_last_flush = self._durable[max(self._durable)]
        written = set(at_last_flush)
        for window in log_windows:
            for write in window.writes:
                written.update(piece.block for piece in pieces(write))
        self._watched = frozenset(written)

    def _beneath(self, number: int) -> bytes:
        """Return a block as it was when the program started, and cache it."""
        if number not in self._known:
            self._known[number] = self._machine.device.ask(BlockServer.block, number)
        return self._known[number]

    def _recall(self, blocks: Blocks) -> Files | None:
        """Return the files of an image if an earlier mount determines them, or else None."""
        for reads, shown in self._shown.items():
            found = shown.get(tuple(blocks.get(number) for number in sorted(reads)))
            if found is not None:
                return found
        return None

    def _mount(self, blocks: Blocks) -> Files:
        """Mount an image and return its files."""
        files = self._machine.state(blocks)
        self._mounts += 1

        # Any image that agrees with this one in the blocks that were read has the same files.
        # `_recall` looks them up here, and so saves a mount.
        reads = self._machine.device.ask(BlockServer.reads)
        content = tuple(blocks.get(number) for number in sorted(reads))
        self._shown.setdefault(reads, {})[content] = files
        return files

    def go(self, deadline: float) -> bool:
        """Try choices of the writes that a crash keeps. Return True if all are tried in time.

        The very first choice is tried even after the deadline, so that no program has no result.
        The device must hold the files with which the program starts.
        """
        self._machine.device.ask(BlockServer.under, self._first, self._watched)
        for window, kept in self._left:
            may_mount = not self._seen or time.monotonic() <= deadline
            if not self._try(window, kept, may_mount):
                self._left = chain([(window, kept)], self._left)  # The next call resumes here.
                return False
        return True

    def stop(self, program: str, variant: str) -> VariantResult:
        """Return what was found, including the remaining choices that need no mount."""
        untried = 0
        for window, kept in self._left:
            if not self._try(window, kept, may_mount=False):
                untried += 1

        states = tuple(SeenState(files, moments) for files, moments in self._moments.items())
        return VariantResult(program, variant, len(self._seen), self._mounts, untried, states)

    def _try(self, window: Window, kept: tuple[Piece, ...], may_mount: bool) -> bool:
        """Note the files that a crash leaves if it keeps only `kept` of a window's writes.

        Return False if that needs a mount and `may_mount` forbids it.
        """
        blocks = overlay(kept, self._durable[window.durable], self._beneath)
        image = frozenset(blocks.items())

        # Mounting is slow, so use the files of an equal or equivalent image if there was one.
        known = self._seen.get(image) or self._recall(blocks)
        if known is None and not may_mount:
            return False
        files = known or self._mount(blocks)
        self._seen[image] = files

        # A moment is a number of finished steps. The report needs one example of a crash for each.
        moments = self._moments.setdefault(files, {})
        for moment in window.moments(kept):
            if moment not in moments:
                moments[moment] = _evidence(window, kept)
        return True


def _changed(blocks: Blocks, base: Blocks) -> Blocks:
    """Return the blocks that differ from those of `base`."""
    return {number: data for number, data in blocks.items() if base.get(number) != data}


def _choices(log_windows: list[Window], bounds: WriteBounds) -> Iterator[Choice]:
    """Yield the first round of every window, last window first, then the second, and so on."""
    order = log_windows[::-1]
    for round_by_window in zip_longest(*(rounds(window, bounds) for window in order)):
        for window, subsets in zip(order, round_by_window, strict=True):
            for kept in subsets or ():
                yield window, kept


def _evidence(window: Window, kept: tuple[Piece, ...]) -> str:
    """Describe which block writes a crash has kept, and whether one of them was torn."""
    places = sorted({piece.write for piece in kept})
    text = f"{window.durable} durable writes, then of {len(window.writes)} in the cache: "
    text += ", ".join(f"#{place} at {window.writes[place].offset}" for place in places) or "none"

    bytes_written = sum(len(window.writes[place].data) for place in places)
    bytes_kept = sum(len(piece.data) for piece in kept)
    if bytes_kept != bytes_written:
        text += " (cut)"
    return text
