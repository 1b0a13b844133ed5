"""What a test of a deliberate bug may accept as the result of a state-graph test."""

from __future__ import annotations

from dev.walk.compare import Mismatch
from dev.walk.tour import TourResult


def mismatch_of(done: TourResult) -> str:
    """Return how the engine differed from the model, or "" if it took every edge.

    Any other exception is raised again. A stub with a wrong signature also ends a walk, but that
    does not show that the walk would notice the bug for which the stub stands.
    """
    if done.error is None:
        assert done.complete, f"only {done.walked} of {done.edges} edges were taken"
        return ""
    if not isinstance(done.error, Mismatch):
        raise done.error
    return str(done.error)
