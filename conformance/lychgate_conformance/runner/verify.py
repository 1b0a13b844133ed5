"""Recomputing a verdict from a report: is what it says at the top what its cases say?

A report is a file that anybody may edit, so nothing but its list of cases is believed; counts,
executed ids, stale expectations, verdict and exit code follow from that list. What was to be run
follows from the selection, and the answer and the faults follow from the cases, if this is the
suite that the report names.
"""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path
from typing import Any

from lychgate_conformance.harness.case import all_cases, suite_digest
from lychgate_conformance.protocol.schema import load
from lychgate_conformance.runner.options import Options, select
from lychgate_conformance.runner.report import EXECUTED, answer_json, result_from
from lychgate_conformance.runner.result import run_code, stale, verdict_word
from lychgate_conformance.verdict import UsageError, Verdict, counts_as


def read_report(path: Path, schema: str = "report-1", what: str = "report of this suite") -> Any:
    """A report, or another file with a schema. UsageError when it is none."""
    try:
        report = json.loads(path.read_text(encoding="utf-8"))
    except OSError as error:
        raise UsageError(f"{path} cannot be read: {error.strerror}") from error
    except (ValueError, RecursionError) as error:
        raise UsageError(f"{path} is no JSON: {error}") from error
    problem = load(schema).problem(report)
    if problem is not None:
        raise UsageError(f"{path} is no {what}: {problem}")
    return report


def faults(report: Any) -> list[str]:
    """What does not agree; nothing when the verdict stands."""
    results = [(it["id"], Verdict(it["verdict"])) for it in report["results"]]
    expected = report["expected"]
    counted = Counter(verdict for _, verdict in results)
    old = stale(results, expected)
    code = run_code(map(_counted, report["results"]), bool(old), report["complete"])
    recomputed = {
        "counts": {verdict.value: counted[verdict] for verdict in Verdict},
        "executed": [case_id for case_id, verdict in results if verdict in EXECUTED],
        "stale": old,
        "exit_code": int(code),
        "verdict": verdict_word(code),
    }
    if same_suite(report) and known_ids().issuperset(dict(results)):
        recomputed |= answer_json([result_from(it) for it in report["results"]])
    found = [
        f"{name} is {report.get(name)!r}; its cases say {value!r}"
        for name, value in recomputed.items()
        if report.get(name) != value
    ]
    ids = Counter(case_id for case_id, _ in results)
    found += [f"{case_id} stands {count} times" for case_id, count in ids.items() if count > 1]
    for result in report["results"]:
        if result["expected"] not in (None, expected.get(result["id"])):
            found.append(f"{result['id']}: its expectation is not the one of the run")
    return found + _missing(report, set(ids))


def _counted(result: Any) -> tuple[Verdict, Verdict]:
    """A verdict, and what it counts as: a file may say so, the rules decide it."""
    verdict = Verdict(result["verdict"])
    must = {it.id: it.must for it in all_cases()}.get(result["id"], True)
    known = result["expected"] is not None
    allowed = verdict is Verdict.NOT_MEASURED and result["counts_as"] == Verdict.SKIPPED.value
    return verdict, counts_as(verdict, known=known, must=must, unmeasured_ok=allowed)


def same_suite(report: Any) -> bool:
    """Whether the report is by the suite that is installed here."""
    return bool(report["suite"]["digest"] == suite_digest())


def _missing(report: Any, present: set[str]) -> list[str]:
    """Cases that a complete run of this suite has, and the report has not."""
    if not same_suite(report):
        return []
    selection = report["selection"]
    profile = report["backend"]["claims"].get("profile", "tasks")
    chosen = Options(
        levels=tuple(selection["levels"]), case_ids=tuple(selection["cases"]), profile=profile
    )
    try:
        wanted = {it.id for it in select(chosen)}
    except UsageError as error:
        return [f"its selection: {error}"]
    found = [f"{it} is no case of this suite" for it in sorted(present - known_ids())]
    if report["complete"] and wanted - present:
        left = sorted(wanted - present)
        found.append(f"it says that it is complete; {len(left)} cases are missing, {left[0]} …")
    return found


def known_ids() -> set[str]:
    return {it.id for it in all_cases()}
