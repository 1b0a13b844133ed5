"""The limit on the nesting of a new task.

Python's JSON parser is recursive. Without a limit, a caller near the top of its stack could store a
value that a caller further down cannot read.
"""

from __future__ import annotations

from typing import Any

NESTING_MAX = 128
"""A value has at most this many levels of lists and dictionaries."""

TOO_DEEP = (
    f"the value has more than {NESTING_MAX} levels of lists and dictionaries, or contains itself"
)

CONTAINERS = (list, tuple, dict)


def with_methods(value: dict[Any, Any]) -> dict[Any, Any]:
    """Return a dictionary, or a plain copy if its keys are attributes that hide its methods."""
    if callable(value.items) and callable(value.values):
        return value
    return dict(dict.items(value))


def check_nesting(value: object, outer: tuple[int, ...] = ()) -> None:
    """Raise ValueError if a value is nested too deeply. `outer` has the ids of those around it."""
    if not isinstance(value, CONTAINERS):
        return
    if len(outer) == NESTING_MAX or id(value) in outer:
        raise ValueError(TOO_DEEP)

    parts = with_methods(value).values() if isinstance(value, dict) else value
    for part in parts:
        if isinstance(part, CONTAINERS):
            check_nesting(part, (*outer, id(value)))
