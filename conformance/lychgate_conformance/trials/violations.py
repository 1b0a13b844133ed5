"""The check of a finished run against the model, which every kind of test uses."""

from __future__ import annotations

from lychgate_conformance.contract.linearizability import (
    QUICK_SEARCH_ONLY,
    CheckGivenUp,
    Model,
    States,
    Violation,
    judge,
)
from lychgate_conformance.execution.run import Run
from lychgate_conformance.execution.target import BackendUnderTest


def violation_of(
    backend: BackendUnderTest, run: Run, start: States, model: Model | None = None
) -> Violation | None:
    """Return what is wrong with a run on a store that began in one of these states, if anything.

    A time limit must not hide a violation, so it then lets the current step of the search finish.
    `model` replaces that of the backend. Raises CheckGivenUp if the history is too hard to check,
    unless the run was stopped, which is a violation in any case.
    """
    # The swarm has many histories, so none may take long.
    deadline = QUICK_SEARCH_ONLY if run.scenario.is_of_swarm else backend.deadline.at

    violation = run.stopped
    try:
        judge(model or backend.model, run.history, start, deadline)
    except CheckGivenUp:
        if violation is None:
            raise
    except Violation as wrong_result:
        violation = wrong_result

    if violation is not None:
        backend.deadline.note_failure()
    return violation
