"""The comparison of real crash states with those that the file-system models allow."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import cache

from lychgate_conformance.powercut.models import PORTABLE, VERDICT_MODELS
from lychgate_conformance.powercut.state import CrashState
from lychgate_dev.real_disks.filesystems import FileSystem
from lychgate_dev.real_disks.jobs import VariantResult
from lychgate_tools.litmus.program import Litmus, LitmusRun, shown, simulate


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


class Judge:
    """A checker of the real crash states of one program against the file-system models."""

    _SHOWN_MAX = 12

    def __init__(self, litmus: Litmus, system: FileSystem) -> None:
        self.verdict = LitmusVerdict(litmus, system)
        self._run: LitmusRun = simulate(litmus)
        self._models = [VERDICT_MODELS[system.name], PORTABLE]
        self._states = cache(self._run.allowed_after)
        self._seen: set[CrashState] = set()
        self._outside: dict[tuple[str, str], Outside] = {}  # The key is a model and a state.

    def take(self, result: VariantResult) -> None:
        """Compare the states of one variant with the file-system models."""
        verdict = self.verdict
        verdict.images += result.images
        verdict.mounts += result.mounts
        verdict.untried += result.untried
        for state in result.states:
            for done, kept in state.moments.items():
                if done == len(self._run.ends) - 1 and isinstance(state.files, CrashState):
                    self._seen.add(state.files)
                for model, text, allowed in self._rejections(state.files, done):
                    found = Outside(model, result.variant, done, text, kept, allowed)
                    self._outside.setdefault((model, text), found)

    def end(self) -> LitmusVerdict:
        """Return the verdict, which compares the seen and the allowed states after the last step.

        Call this after the last result.
        """
        # `ends` has one entry for the start and one for each step. The first of `_models` is that
        # of the file system under test, and the second is the portable one.
        allowed = self._states(len(self._run.ends) - 1, self._models[0])
        self.verdict.seen = {shown(image) for image in self._seen}
        self.verdict.modelled = {shown(image) for image in allowed}
        self.verdict.unseen = {shown(image) for image in allowed - self._seen}
        self.verdict.outside = list(self._outside.values())
        return self.verdict

    def _rejections(
        self, files: CrashState | str, done: int
    ) -> Iterator[tuple[str, str, tuple[str, ...]]]:
        """Yield each model that forbids this state, the state, and the allowed ones."""
        if isinstance(files, str):
            yield "any", files, ()
            return
        for model in self._models:
            if files in self._states(done, replace(model, torn_prefixes=False)):
                continue  # It takes long to list every torn write, and most states need none.
            if files not in (allowed := self._states(done, model)):
                names = tuple(sorted(set(map(shown, allowed)))[: self._SHOWN_MAX])
                yield model.name, shown(files), names
