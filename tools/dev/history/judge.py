"""Judges a history of the queue by the specification."""

from __future__ import annotations

from collections.abc import Sequence

from dev.history.events import Event, Rules


class Rejected(AssertionError):
    """The specification allows no such history."""


def judge(history: Sequence[Event], rules: Rules = Rules()) -> None:
    """Raise Rejected unless the specification allows the history, which may be unfinished."""
    raise NotImplementedError
