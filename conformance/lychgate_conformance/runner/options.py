"""Options of a run, and the cases that they select."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from lychgate_conformance.crash.models import VERDICT_MODELS
from lychgate_conformance.harness.case import LEVELS, QUICK, Case, all_cases
from lychgate_conformance.harness.context import CALL_LIMIT_S
from lychgate_conformance.runner.result import Known
from lychgate_conformance.verdict import UsageError


@dataclass(frozen=True, slots=True)
class Options:
    """What to run, and how."""

    levels: tuple[int, ...] = ()
    """Empty: all."""
    case_ids: tuple[str, ...] = ()
    """Empty: all of the levels."""
    profile: str | None = None
    """Of which profile the levels are; None: of all. A run takes the backend's."""
    skip: Mapping[str, str] = field(default_factory=dict)
    """Case id: the user's reason."""
    seed: int = 0
    path: str | None = None
    """Where the files go; None: the system's temporary directory."""
    replay_options: tuple[str, ...] = ()
    """What a replay command needs besides case and seed, such as overridden claims."""
    call_limit_s: float = CALL_LIMIT_S
    """How long one call may take; longer is inconclusive."""
    budget_s: float | None = None
    """After this many seconds no further case is begun."""
    expected: Mapping[str, Known] = field(default_factory=dict)
    """Case id: the failure that is known."""
    unmeasured_ok: bool = False
    """What is claimed and cannot be measured here does not fail the run."""
    quick: bool = False
    """Only the few cases that answer for each guarantee."""
    jobs: int = 1
    """How many cases run at a time. More than one need a backend that other processes can load."""
    fail_fast: bool = False
    """Begin no case after the first that fails."""
    model: str = "portable"
    """The file-system model of power cuts: a key of `crash.models.VERDICT_MODELS`."""
    schedule: str = ""
    """The one schedule that a case of level 5 plays; empty: all of its own."""
    probe: bool = False
    """Try claims that are lower than they could be, once the cases are done."""


def select(options: Options) -> list[Case]:
    """The cases that the options name. UsageError for what does not exist."""
    cases = {case.id: case for case in all_cases()}
    for case_id in [*options.case_ids, *options.skip]:
        if case_id not in cases:
            raise UsageError(f"no case named {case_id!r}")
    for level in options.levels:
        if level not in LEVELS:
            raise UsageError(f"no level {level}; there are: {', '.join(map(str, LEVELS))}")
    if options.model not in VERDICT_MODELS:
        names = ", ".join(VERDICT_MODELS)
        raise UsageError(f"no file-system model named {options.model!r}; there are: {names}")
    if options.case_ids:
        return [cases[case_id] for case_id in sorted(set(options.case_ids))]
    return [
        it
        for it in cases.values()
        if (not options.levels or it.level in options.levels)
        and (not options.quick or it.id in QUICK)
        and options.profile in (None, it.profile)
    ]
