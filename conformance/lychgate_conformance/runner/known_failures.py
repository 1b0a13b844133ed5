"""Expected failures: a file of case ids, each with the reason why it is known to fail.

    {"schema": …, "backend": …,
     "failures": [{"id": "L0-ADD-005", "reason": "issue 12", "signature": "the retried task: …"}]}

The signature is the fault: another one in the same case is new, and fails the run.

A run that is given the file counts these failures as known. An expectation whose case passes, or is
not claimed any more, is stale, and a stale one is an error: lists that nobody prunes rot.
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
    """The known failure of each case. UsageError when the file is none of these, or
    names what does not exist."""
    found = read_report(path, "expectations-1", "list of known failures")
    known: dict[str, Known] = {}
    for it in found["failures"]:
        if it["id"] in known:
            raise UsageError(f"{path}: {it['id']} stands twice")
        if it["id"] not in known_ids():
            raise UsageError(f"{path}: no case named {it['id']!r}; take it out")
        known[it["id"]] = Known(it["reason"], it.get("signature", ""))
    return known


def expected_of(
    report: Any, old: Mapping[str, Known], reason: str | None
) -> tuple[dict[str, Known], list[str], list[str]]:
    """The expectations that a report calls for; which of them are new, and which old ones went.

    Cases that the report did not try keep their old expectation. UsageError when a new failure has
    no reason.
    """
    failed = {it["id"]: it["signature"] for it in report["results"] if it["verdict"] == "fail"}
    settled = {it["id"] for it in report["results"] if it["verdict"] in ("pass", "not supported")}
    new = [it for it, found in failed.items() if it not in old or not old[it].covers(found)]
    if new and not (reason or "").strip():
        raise UsageError(f"{len(new)} failures are new, {new[0]} …: give --reason for them")
    kept = {
        case_id: Known(it.reason, it.signature or failed.get(case_id, ""))
        for case_id, it in old.items()
        if case_id not in settled
    }
    kept |= {case_id: Known(str(reason).strip(), failed[case_id]) for case_id in new}
    gone = sorted(set(old) - set(kept))
    return dict(sorted(kept.items())), new, gone


def write_expected(path: Path, backend: str, known: Mapping[str, Known]) -> None:
    """The file, replaced as a whole."""
    failures = [
        {"id": case_id, "reason": it.reason, "signature": it.signature}
        for case_id, it in known.items()
    ]
    text = json.dumps({"schema": SCHEMA, "backend": backend, "failures": failures}, indent=2)
    path.write_text(text + "\n", encoding="utf-8")
