"""The comparison of real crash states with those that the file-system models allow."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import cache
from typing import NamedTuple

from lychgate_conformance.powercut.models import PORTABLE, VERDICT_MODELS
from lychgate_conformance.powercut.state import CrashState
from lychgate_dev.real_disks.filesystems import FileSystem
from lychgate_dev.real_disks.jobs import VariantResult
from lychgate_tools.litmus.program import Litmus, shown, simulate


@dataclass(frozen=True, slots=True)
class Outside:
    """A real state that a file-system model does not allow."""

    model: str
    variant: str
    steps_done: int
    """The number of steps of the program that had returned."""
    state: str
    writes_kept: str
    allowed: tuple[str, ...]
    """The states that the model allows, or the first few if there are many."""


@dataclass(slots=True)
class LitmusVerdict:
    """The results of one program on one file system, in all variants."""

    litmus: Litmus
    system: FileSystem
    images: int = 0
    mounts: int = 0
    untried: int = 0
    seen: set[str] = field(default_factory=set)
    """The states that were seen after the last step."""
    modelled: set[str] = field(default_factory=set)
    """The states that the file-system model allows after the last step."""
    unseen: set[str] = field(default_factory=set)
    """The modelled states that were never seen."""
    outside: list[Outside] = field(default_factory=list)


class _Rejection(NamedTuple):
    """A file-system model, a state that it forbids, and some that it allows."""

    model: str
    state: str
    allowed: tuple[str, ...]


class Judge:
    """A checker of the real crash states of one program against the file-system models."""

    _SHOWN_MAX = 12

    def __init__(self, litmus: Litmus, system: FileSystem) -> None:
        self.verdict = LitmusVerdict(litmus, system)
        self._own_model = VERDICT_MODELS[system.name]

        simulation = simulate(litmus)
        self._step_count = len(simulation.ends) - 1  # `ends` also has an entry for the start.
        self._allowed_after = cache(simulation.allowed_after)

        self._seen: set[CrashState] = set()
        self._outside: dict[tuple[str, str], Outside] = {}  # The key is a model and a state.

    def take(self, result: VariantResult) -> None:
        """Compare the states of one variant with the file-system models."""
        verdict = self.verdict
        verdict.images += result.images
        verdict.mounts += result.mounts
        verdict.untried += result.untried

        # Crashes at several moments may leave one state, and the models must allow it at each.
        for state in result.states:
            for steps_done, writes_kept in state.moments.items():
                if steps_done == self._step_count and isinstance(state.files, CrashState):
                    self._seen.add(state.files)
                for model, text, allowed in self._rejections(state.files, steps_done):
                    found = Outside(model, result.variant, steps_done, text, writes_kept, allowed)
                    self._outside.setdefault((model, text), found)  # One example is enough.

    def end(self) -> LitmusVerdict:
        """Return the verdict, which compares the seen and the allowed states after the last step.

        Call this after the last result.
        """
        allowed = self._allowed_after(self._step_count, self._own_model)
        self.verdict.seen = {shown(image) for image in self._seen}
        self.verdict.modelled = {shown(image) for image in allowed}
        self.verdict.unseen = {shown(image) for image in allowed - self._seen}
        self.verdict.outside = list(self._outside.values())
        return self.verdict

    def _rejections(self, files: CrashState | str, steps_done: int) -> Iterator[_Rejection]:
        """Yield a rejection for each model in which no crash after these steps leaves `files`."""
        if isinstance(files, str):  # The image could not be read, which no model allows.
            yield _Rejection("any", files, allowed=())
            return

        for model in (self._own_model, PORTABLE):
            # It takes long to list every torn write, and most states need none.
            if files in self._allowed_after(steps_done, replace(model, torn_prefixes=False)):
                continue

            allowed = self._allowed_after(steps_done, model)
            if files not in allowed:
                texts = sorted({shown(state) for state in allowed})
                yield _Rejection(model.name, shown(files), tuple(texts[: self._SHOWN_MAX]))
