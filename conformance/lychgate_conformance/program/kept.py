"""Keeps findings, so that the user can look at each one again without running the program."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from lychgate_conformance.powercut.recording import snapshot, without_memory
from lychgate_conformance.program.checker import Question, moved
from lychgate_conformance.program.findings import Finding
from lychgate_conformance.verdict import NotMeasured


def keep(finding: Finding, place: Path) -> None:
    """Write the crash state of a finding into the new directory `N`, and its text into `N.json`."""
    run, cut = finding.run, finding.cut
    place.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    moved(without_memory(run.replay.files(cut)), run.files, place).write_to(place)
    said = {"finding": finding.as_json(), "reported": run.reports(cut.at), "files": str(run.files)}
    place.with_suffix(".json").write_text(json.dumps(said), encoding="utf-8")


def load(place: Path) -> tuple[dict[str, Any], Question, Path]:
    """Return a kept finding as JSON, its crash state, and the directory of the real files.

    Raises NotMeasured if there is no such finding.
    """
    try:
        said = json.loads(place.with_suffix(".json").read_text(encoding="utf-8"))
        real = Path(said["files"])
        question = Question(moved(snapshot(place), place, real), tuple(said["reported"]))
        return said["finding"], question, real
    except (OSError, ValueError, LookupError, TypeError) as error:
        what = f"{place} is not a finding that `lychgate crash` has kept"
        raise NotMeasured(f"{what}: {error}") from error
