"""Make a finding easy to act on: shrink its scenario, prove its fix, and name its file systems."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import replace

from lychgate_conformance.backend import Backend
from lychgate_conformance.crashes import BadState, Crashes
from lychgate_conformance.finding import Finding, Kind
from lychgate_conformance.judge import Effect
from lychgate_conformance.options import Options
from lychgate_conformance.powercut.fix import prove
from lychgate_conformance.powercut.models import FILE_SYSTEMS
from lychgate_conformance.powercut.replay import Cut
from lychgate_conformance.powercut.timeline import Missing, Timeline
from lychgate_conformance.script import Scenario, Words
from lychgate_conformance.trial import crash_states_max, try_crashes, try_history

Evidence = tuple[Finding, BadState | None]

_SHRINKS_MAX = 200
"""The suite tries this many shorter scenarios."""
_SHRINKS_WITH_CRASHES_MAX = 12
_PROOF_STATES = 100
"""The proof of a fix tries this many more crash states than the search did."""


def diagnose(backend: Backend, finding: Finding, options: Options) -> Finding:
    """Return the finding with the shortest scenario that was found, and for a power cut its fix."""
    if finding.scenario is None or finding.effect is Effect.HANGS:  # Each hang takes long.
        return finding
    has_crash, original = finding.crashes > 0, finding.scenario

    def is_same(other: Finding) -> bool:
        has_cause = other.cause.trigger is finding.cause.trigger
        return (
            has_cause and other.signature == finding.signature and other.crashes <= finding.crashes
        )

    def again(scenario: Scenario) -> Evidence | None:
        if has_crash:  # A shorter scenario must not get more crash states, which would be slow.
            states_max = crash_states_max(backend, original, options)
            trial = try_crashes(
                backend, finding.kind, finding.name, scenario, options, (), is_same, states_max
            )
        else:
            trial = try_history(backend, finding.name, scenario)
        for place, it in enumerate(trial.findings):
            if is_same(it):
                return replace(it, others=finding.others), trial.bad_states.get(place)
        return None

    has_server = has_crash and backend.target.server is not None
    try:
        with backend.own_server() if has_server else nullcontext():
            evidence = again(finding.scenario)
            if evidence is None:
                return replace(finding, is_repeatable=False)
            most = 0 if has_server else _SHRINKS_WITH_CRASHES_MAX if has_crash else _SHRINKS_MAX
            shrunk, bad = _shrunk(finding.scenario, evidence, again, most)
            if bad is None or finding.kind is not Kind.POWER_CUT:
                return shrunk
            most = crash_states_max(backend, original, options) + _PROOF_STATES * options.samples
            shrunk = replace(shrunk, file_systems=_file_systems(bad, most, options))
            return _with_fix(shrunk, bad, most, options)
    finally:
        backend.end_workers()


def _shrunk(
    scenario: Scenario, evidence: Evidence, again: Callable[[Scenario], Evidence | None], most: int
) -> Evidence:
    """Leave out halves, quarters and so on of each part, as long as the same failure stays."""
    for part in ("after", "before", "during"):
        size = len(getattr(scenario, part))
        while size:
            end = len(getattr(scenario, part))
            while end > 0 and most > 0:
                words: Words = getattr(scenario, part)
                left = words[: max(0, end - size)] + words[end:]
                shorter = replace(scenario, **{part: left})  # type: ignore[arg-type]  # The field varies.
                if left or part != "during":
                    most -= 1
                    if (found := again(shorter)) is not None:
                        scenario, evidence = shorter, found
                end -= size
            size = 0 if size == 1 else (size + 1) // 2
    return evidence


def _file_systems(bad: BadState, most: int, options: Options) -> tuple[str, ...]:
    """Return the real file systems under whose models the same cause does harm."""
    if options.model in FILE_SYSTEMS:
        return (options.model,)
    crashes = bad.crashes

    def has_the_cause(timeline: Timeline) -> bool:
        causes = (it.cause for it in crashes.search(timeline, most, options.seed, bad.cut))
        return any((it.trigger, it.file) == (bad.cause.trigger, bad.cause.file) for it in causes)

    timelines = {name: Timeline(crashes.replay, it) for name, it in FILE_SYSTEMS.items()}
    return tuple(name for name, timeline in timelines.items() if has_the_cause(timeline))


def _with_fix(finding: Finding, bad: BadState, most: int, options: Options) -> Finding:
    """Add the fsyncs that the scenario lacks, but only if no bad state remains with them."""
    if bad.habit is None:
        return finding
    crashes = bad.crashes

    def search(timeline: Timeline) -> tuple[list[Cut], int]:
        cuts = list(crashes.cuts(timeline, most, options.seed))
        return [it for it in cuts if crashes.is_bad(it)], len(cuts)

    fix, states = prove(crashes.timeline, [bad.cut], crashes.is_bad, search)
    if not states:
        return finding
    sentences = dict.fromkeys(_sentences(crashes, fix.syncs))
    return replace(finding, fix=tuple(sentences), proof_states=states)


def _sentences(crashes: Crashes, syncs: tuple[Missing, ...]) -> Iterator[str]:
    for sync in syncs:
        method, step = crashes.maker(sync.at).method, crashes.recording.step_of(sync.at)
        if step is None:
            yield f"fsync {crashes.file_text(sync)} before {method} returns"
        else:
            yield f"fsync {crashes.file_text(sync)} in {method}, before its {step.call.name}"
