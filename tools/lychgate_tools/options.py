"""Parsers of options, so that all commands read a duration, a size or a count alike."""

from __future__ import annotations

import argparse
import re

_SECONDS_IN = {None: 1, "s": 1, "m": 60, "h": 3600}


def duration_or_zero(text: str) -> float:
    """Return the seconds of a duration such as `90`, `90s`, `15m` or `2h`."""
    match = re.fullmatch(r"(\d+(?:\.\d+)?(?:e[-+]?\d\d?)?)\s*([smh])?", text)
    if match is None:
        raise argparse.ArgumentTypeError(f"{text!r} is not a duration such as 90s, 15m or 2h")
    number, unit = match.groups()
    return float(number) * _SECONDS_IN[unit]


def duration(text: str) -> float:
    """Return the seconds of a duration that is longer than zero."""
    seconds = duration_or_zero(text)
    if seconds == 0:
        raise argparse.ArgumentTypeError("the duration must be more than 0 seconds")
    return seconds


def memory(text: str) -> str:
    """Return a size such as `900m` or `2g` unchanged, because Java reads this form."""
    if re.fullmatch(r"\d+[mgMG]", text) is None:
        raise argparse.ArgumentTypeError(f"{text!r} is not a size such as 900m or 2g")
    return text


def positive(text: str) -> int:
    """Return a whole number of at least 1."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of at least 1")
    return int(text)
