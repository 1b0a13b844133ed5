"""Defines the result of one check of `lychgate doctor`."""

from __future__ import annotations

from dataclasses import dataclass

OK, NOTE, WARNING, FAILS, UNKNOWN = "ok", "note", "warning", "FAILS", "unknown"
"""These are the states of a check. A note or a warning does not change the exit code."""


@dataclass(frozen=True, slots=True)
class Check:
    """Holds the name and state of a check, what it found, and the suggested fix for a problem."""

    name: str
    state: str
    text: str
    fix: str = ""
