"""The options of a run say which part of the suite to run, and how large its samples are."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from lychgate_conformance.finding import Signature


@dataclass(frozen=True)
class Options:
    """Without any option, a run is the whole run."""

    kinds: Sequence[str] = ()
    """Only these kinds are tried. If this is empty, all are."""
    scenario: str = ""
    """Only this scenario runs. It is a text, a name, or several names separated by commas."""
    samples: int = 1
    """This multiplies the random scenarios, and the limits for faults and crash states."""
    seed: int = 0
    model: str = "portable"
    """Power cuts follow this file-system model: portable, ext4, xfs or btrfs."""
    known: Mapping[Signature, str] = field(default_factory=dict)
    """These failures do not fail the run. Each has a reason."""
    jobs: int = 1
    """This many processes play scenarios at a time."""
    fail_fast: bool = False
    """The run ends at the first failure that is not known."""
    shrinks: bool = True
    """Each finding is shrunk, and gets its fix and its file systems."""
