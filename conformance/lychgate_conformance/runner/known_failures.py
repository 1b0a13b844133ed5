"""Read and write the list of known failures, which gives a reason for each case.

    {"schema": …, "backend": …,
     "failures": [{"id": "L0-ADD-005", "reason": "issue 12", "signature": "the retried task: …"}]}

The signature identifies the bug, so that a different bug in the same case still fails the run.

An entry is stale if its case passes or is no longer supported. A stale entry fails the run too,
because it would otherwise hide the bug when it comes back.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from lychgate_conformance.runner.result import Known
from lychgate_conformance.runner.saved import known_ids, read_report
from lychgate_conformance.verdict import UsageError

SCHEMA = "lychgate-expectations/1"


def read_expected(path: Path) -> dict[str, Known]:
    """Return the known failures by case id. Raise UsageError if the file is not valid."""
    found = read_report(path, "expectations-1", "list of known failures")
    known: dict[str, Known] = {}
    for it in found["failures"]:
        if it["id"] in known:
            raise UsageError(f"{path}: {it['id']} is listed twice; remove one entry")
        if it["id"] not in known_ids():
            raise UsageError(f"{path}: no case named {it['id']!r}; remove that entry")
        known[it["id"]] = Known(it["reason"], it.get("signature", ""))
    return known


def expected_of(
    report: Any, old: Mapping[str, Known], reason: str | None
) -> tuple[dict[str, Known], list[str], list[str]]:
    """Return the list that fits a report, the ids that are new in it, and those that are gone.

    A case that the report did not try keeps its entry. Raise UsageError if there is a new failure
    and no reason.
    """
    failed = {it["id"]: it["signature"] for it in report["results"] if it["verdict"] == "fail"}
    settled = {it["id"] for it in report["results"] if it["verdict"] in ("pass", "not supported")}
    new = [it for it, found in failed.items() if it not in old or not old[it].covers(found)]
    if new and not (reason or "").strip():
        raise UsageError(
            f"the report has new failures, such as {new[0]}; explain them with --reason"
        )
    kept = {
        case_id: Known(it.reason, it.signature or failed.get(case_id, ""))
        for case_id, it in old.items()
        if case_id not in settled
    }
    kept |= {case_id: Known(str(reason).strip(), failed[case_id]) for case_id in new}
    gone = sorted(set(old) - set(kept))
    return dict(sorted(kept.items())), new, gone


def write_expected(path: Path, backend: str, known: Mapping[str, Known]) -> None:
    """Write the list, and replace the file if it exists."""
    failures = [
        {"id": case_id, "reason": it.reason, "signature": it.signature}
        for case_id, it in known.items()
    ]
    text = json.dumps({"schema": SCHEMA, "backend": backend, "failures": failures}, indent=2)
    path.write_text(text + "\n", encoding="utf-8")
