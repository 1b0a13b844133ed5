"""Tell a real difference between engine and model from any other failure of a state-graph test."""

from __future__ import annotations

from dev.walk.compare import Mismatch
from dev.walk.tour import TourResult


def mismatch_of(done: TourResult) -> str:
    """Return how the engine differed from the model, or "" if it took every edge.

    Any other exception is raised again. A deliberate bug with a wrong signature also ends a walk,
    but that does not show that the walk would notice the bug itself.
    """
    if done.error is None:
        assert done.complete, f"only {done.walked} of {done.edges} edges were taken"
        return ""
    if not isinstance(done.error, Mismatch):
        raise done.error
    return str(done.error)
