"""The options of a run select its cases and say how to run them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from lychgate_conformance.harness.case import LEVELS, QUICK, Case, all_cases
from lychgate_conformance.harness.context import CALL_LIMIT_S
from lychgate_conformance.powercut.models import VERDICT_MODELS
from lychgate_conformance.runner.result import Known
from lychgate_conformance.verdict import UsageError


@dataclass(frozen=True, slots=True)
class Options:
    """The options say which cases to run, and how."""

    levels: tuple[int, ...] = ()
    """Only these levels are run. If this is empty, all levels are."""
    case_ids: tuple[str, ...] = ()
    """Only these cases are run. If this is empty, `levels` decides."""
    profile: str | None = None
    """Only cases of this profile are selected. `run` sets it to the profile of the backend."""
    skip: Mapping[str, str] = field(default_factory=dict)
    """This maps the id of each skipped case to the user's reason."""
    seed: int = 0
    path: str | None = None
    """The files go into this directory, or into the system's temporary directory if it is None."""
    replay_options: tuple[str, ...] = ()
    """A replay command needs these options besides the case and the seed."""
    call_limit_s: float = CALL_LIMIT_S
    """A call that takes longer than this makes its case inconclusive."""
    budget_s: float | None = None
    """After this many seconds no further case is begun."""
    expected: Mapping[str, Known] = field(default_factory=dict)
    """This maps case ids to their known failures."""
    unmeasured_ok: bool = False
    """If this is true, a capability that cannot be measured here does not fail the run."""
    quick: bool = False
    """Run only a few representative cases for each guarantee."""
    jobs: int = 1
    """This many cases run at a time. More than one need a backend that other processes can load."""
    fail_fast: bool = False
    """Begin no case after the first that fails."""
    model: str = "portable"
    """Power cuts follow this file-system model, which is a key of `crash.models.VERDICT_MODELS`."""
    schedule: str = ""
    """A case of level 5 runs only this schedule. If this is empty, it runs all of its own."""
    probe: bool = False
    """After the cases, look for capabilities that the backend has but does not declare."""


def select(options: Options) -> list[Case]:
    """Return the cases that the options select. Raise UsageError for an unknown name."""
    cases = {case.id: case for case in all_cases()}
    for case_id in [*options.case_ids, *options.skip]:
        if case_id not in cases:
            raise UsageError(f"no case named {case_id!r}")
    for level in options.levels:
        if level not in LEVELS:
            raise UsageError(f"no level {level}; choose from: {', '.join(map(str, LEVELS))}")
    if options.model not in VERDICT_MODELS:
        names = ", ".join(VERDICT_MODELS)
        raise UsageError(f"no file-system model named {options.model!r}; choose from: {names}")
    if options.case_ids:
        return [cases[case_id] for case_id in sorted(set(options.case_ids))]
    return [
        it
        for it in cases.values()
        if (not options.levels or it.level in options.levels)
        and (not options.quick or it.id in QUICK)
        and options.profile in (None, it.profile)
    ]
