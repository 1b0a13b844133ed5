"""All crash states of one moment of a small run, for the simulator and the litmus programs.

This module has no rule of its own. It asks `timeline` and `listing`, which also give the verdicts.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from lychgate_conformance.powercut.cuts import Cut, Replayer
from lychgate_conformance.powercut.listing import EXHAUSTIVE_MAX, Cuts
from lychgate_conformance.powercut.micro_ops import Recorder
from lychgate_conformance.powercut.models import PORTABLE, Model
from lychgate_conformance.powercut.state import CrashState
from lychgate_conformance.powercut.timeline import Timeline


class Moment:
    """A crash after `at` micro-ops, or after all of them."""

    def __init__(self, disk: Recorder, model: Model = PORTABLE, at: int | None = None) -> None:
        self._at = len(disk.log) if at is None else at
        self._replay = Replayer(disk)
        self._timeline = Timeline(self._replay, model)

    def states(self) -> list[CrashState]:
        """Return every state that the crash may leave."""
        # States are equal even if they hide different bytes beyond the end of a file. Of equal
        # states we prefer one that hides some, because a second crash may expose them.
        states: dict[CrashState, CrashState] = {}
        for cut in self._cuts(self._timeline.numbers):
            state = self._replay.files(cut)
            if state.hidden or state not in states:
                states[state] = state
        return list(states.values())

    def contents(self, inode: int, budget: int | None = None) -> set[bytes]:
        """Return every content that a file may have, whatever happens to its names.

        With a `budget`, try only that many cuts, which are the most revealing ones.
        """
        cuts = self._cuts(self._replay.of_file[inode], budget)
        return {self._bytes(inode, cut) for cut in cuts}

    def entries(self, directory: int, *names: str) -> list[dict[str, int]]:
        """Return every way in which a directory may hold these names, or all of its names."""
        wanted = [(directory, name) for name in names or self._replay.names[directory]]
        numbers = {number for entry in wanted for number in self._replay.of_entry[entry]}
        return [self._entries(wanted, cut) for cut in self._cuts(numbers)]

    def durable_content(self, inode: int) -> bytes:
        """Return the content of a file after a crash that loses all that it can."""
        return self._bytes(inode, self._timeline.losing(self._at, self._replay.of_file[inode]))

    def durable_entries(self, directory: int) -> dict[str, int]:
        """Return the entries of a directory after a crash that loses all that it can."""
        wanted = [(directory, name) for name in sorted(self._replay.names[directory])]
        return self._entries(wanted, self._timeline.losing(self._at, self._timeline.numbers))

    def _cuts(self, numbers: Iterable[int], budget: int | None = None) -> Iterable[Cut]:
        """Return the distinct power cuts that lose only changes with these numbers."""
        part = self._timeline.only(numbers)
        assert budget or len(part.pending(self._at)) <= EXHAUSTIVE_MAX, "the run is small"
        return dict.fromkeys(cut for _, cut in islice(Cuts(part, [self._at]), budget))

    def _entries(self, wanted: list[tuple[int, str]], cut: Cut) -> dict[str, int]:
        """Map those of the wanted directory entries that survive a power cut to their inodes."""
        inodes = {}
        for directory, name in wanted:
            inode = self._replay.inode_of((directory, name), cut)
            if inode is not None:
                inodes[name] = inode
        return inodes

    def _bytes(self, inode: int, cut: Cut) -> bytes:
        content = self._replay.content(self._replay.image_of(inode, cut))
        assert isinstance(content, bytes), "the inode is a file"
        return content
