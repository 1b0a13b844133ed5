"""Parsers of options, so that all commands read a size or a count alike."""

from __future__ import annotations

import argparse
import re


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
