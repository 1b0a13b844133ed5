"""Finds the real states that a file-system model forbids, and the modelled ones never seen."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cache

from dev.litmus.filesystems import FileSystem
from dev.litmus.jobs import VariantResult
from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.models import find_model
from lychgate_conformance.crash.state import CrashState
from lychgate_conformance.crash.state_sets import SetLimits
from lychgate_tools.litmus.program import Litmus, LitmusRun, matches, outside, shown, simulate

_LIMITS = SetLimits(states_max=200_000, torn_files_max=2)


@dataclass(frozen=True, slots=True)
class Outside:
    """Describes a real state that a file-system model does not allow."""

    model: str
    variant: str
    steps_done: int
    """This many steps of the program had returned."""
    state: str
    writes_kept: str
    allowed: tuple[str, ...]
    """These are the states that the model allows, or the first few if there are many."""
    model_bounded: str
    """This says what was left out of the model's states, if anything."""


@dataclass(slots=True)
class LitmusVerdict:
    """Holds the results of one program on one file system, in all variants."""

    litmus: Litmus
    system: FileSystem
    images: int = 0
    mounts: int = 0
    untried: int = 0
    seen: set[str] = field(default_factory=set)
    """These are the states that were seen after the last step."""
    modelled: set[str] = field(default_factory=set)
    """These are the states that the file-system model allows after the last step."""
    unseen: set[str] = field(default_factory=set)
    """These are the modelled states that were never seen."""
    outside: list[Outside] = field(default_factory=list)


class Judge:
    """Takes the results of one program on one file system."""

    _SHOWN_MAX = 12

    def __init__(self, litmus: Litmus, system: FileSystem) -> None:
        self.verdict = LitmusVerdict(litmus, system)
        self._run: LitmusRun = simulate(litmus)
        self._models = [
            Enumerator(find_model(name), _LIMITS)
            for name in (system.model, *(("portable",) if system.in_portable else ()))
        ]
        self._states = cache(self._allowed)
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
                for model, text, allowed, partial in self._rejections(state.files, done):
                    found = Outside(model, result.variant, done, text, kept, allowed, partial)
                    self._outside.setdefault((model, text), found)

    def end(self) -> LitmusVerdict:
        """Return the verdict. Call this after the last result."""
        model = find_model(self.verdict.system.model)
        allowed, _ = self._states(self._models[0], len(self._run.ends) - 1)
        odd = self._seen - allowed  # These can only match modelled states that contain garbage.
        unseen = [
            image
            for image in allowed - self._seen
            if not any(matches(real, image, model) for real in odd)
        ]
        self.verdict.seen = {shown(image) for image in self._seen}
        self.verdict.modelled = {shown(image) for image in allowed}
        self.verdict.unseen = {shown(image) for image in unseen}
        self.verdict.outside = list(self._outside.values())
        return self.verdict

    def _allowed(self, enumerator: Enumerator, done: int) -> tuple[set[CrashState], str]:
        found = self._run.allowed_after(done, enumerator)
        return set(found.states()), found.partial

    def _rejections(
        self, files: CrashState | str, done: int
    ) -> Iterator[tuple[str, str, tuple[str, ...], str]]:
        """Yield each model that forbids this state, the state, the allowed ones, and any limit."""
        if isinstance(files, str):
            yield "any", files, (), ""
            return
        for enumerator in self._models:
            allowed, partial = self._states(enumerator, done)
            if outside(files, allowed, enumerator.model):
                names = tuple(sorted(set(map(shown, allowed)))[: self._SHOWN_MAX])
                yield enumerator.model.name, shown(files), names, partial
