"""Read the list of known failures. Each line has a signature, and after `#` the reason.

    power-cut add_task lost     # issue 12

A signature names no file and no scenario, so it stays valid when either changes.
"""

from __future__ import annotations

from pathlib import Path

from lychgate_conformance.errors import UsageError
from lychgate_conformance.finding import Kind, Signature
from lychgate_conformance.judge import Effect


def read_known(path: Path) -> dict[Signature, str]:
    """Return the reason for each known failure. Raise UsageError if the file is not valid."""
    try:
        lines = path.read_text(encoding="utf-8").splitlines()
    except (OSError, UnicodeDecodeError) as error:
        raise UsageError(f"the known failures in {path} cannot be read: {error}") from None
    known = {}
    for number, line in enumerate(lines, 1):
        text, _, reason = line.partition("#")
        if not text.strip():
            continue
        try:
            kind, operation, effect = text.strip().removeprefix("FAILED").split()
            known[Signature(Kind(kind), operation, Effect(effect))] = reason.strip()
        except ValueError:
            raise UsageError(
                f"line {number} of {path} must have a kind, an operation and an effect, as in "
                "`kill add_task lost  # issue 12`. Copy them from the title of a finding."
            ) from None
    return known
