"""Write the report of a run as JSON and as text.

The JSON form names its schema, the digest of the suite, the seed, the versions, and every case with
its verdict. Apart from the fields that hold times, it is the same for the same seed and the same
versions.
"""

from __future__ import annotations

import platform
import shlex
import sys
from collections.abc import Sequence
from dataclasses import replace
from importlib import metadata
from typing import Any

from lychgate_conformance.capabilities import as_mapping, as_word
from lychgate_conformance.harness.case import LEVELS, all_cases, case_of, suite_digest
from lychgate_conformance.runner.result import Report, Result, verdict_word
from lychgate_conformance.runner.summary import bugs_of, opening_lines, summary_of, unexercised
from lychgate_conformance.verdict import Verdict

SCHEMA = "lychgate-conformance/1"

_TROUBLE = (Verdict.FAIL, Verdict.HARNESS_ERROR, Verdict.INCONCLUSIVE, Verdict.NOT_MEASURED)


def as_json(report: Report) -> dict[str, Any]:
    """Return the report as plain values that fit schemas/report-1.json."""
    return {
        "schema": SCHEMA,
        "suite": {"version": _version(), "digest": suite_digest(), "cases": len(all_cases())},
        "versions": {
            "python": platform.python_version(),
            "implementation": sys.implementation.name,
            "system": f"{platform.system()} {platform.release()} {platform.machine()}",
        },
        "backend": {
            "name": report.backend,
            "type": report.type_name,
            "capabilities_declared": report.declared,
            "command": list(report.command),
            "server": list(report.server),
            "capabilities": as_mapping(report.capabilities),
            "understated": [
                {"capability": it.capability, "value": it.value, "cases": list(it.case_ids)}
                for it in report.understated
            ],
        },
        "selection": {
            "levels": list(report.levels),
            "cases": list(report.case_ids),
            "model": report.model,
        },
        "expected": {it: known.reason for it, known in report.expected.items()},
        "stale": report.stale,
        "seed": report.seed,
        "complete": report.complete,
        "exit_code": int(report.exit_code),
        "verdict": verdict_word(report.exit_code),
        **summary_json(report.results),
        "counts": {verdict.value: count for verdict, count in report.counts().items()},
        "executed": [it.case.id for it in report.results if it.verdict in EXECUTED],
        "results": [result_json(it) for it in report.results],
        "seconds": round(report.seconds, 3),
    }


def summary_json(results: Sequence[Result]) -> dict[str, Any]:
    """Return the content of `opening_lines` as plain values."""
    bugs = [
        {
            "guarantee": it.guarantee,
            "effect": it.effect,
            "signature": it.signature,
            "cases": list(it.case_ids),
            "file_systems": list(it.file_systems),
        }
        for it in bugs_of(results)
    ]
    return {"summary": summary_of(results), "bugs": bugs, "unexercised": unexercised(results)}


EXECUTED = (Verdict.PASS, Verdict.FAIL, Verdict.INCONCLUSIVE, Verdict.HARNESS_ERROR)


def result_json(result: Result) -> dict[str, Any]:
    return {
        **result.case.as_json(),
        "verdict": result.verdict.value,
        "counts_as": result.counts_as.value,
        "partial": result.partial,
        "unused": list(result.unused),
        "signature": result.signature,
        "message": result.message,
        "expected": result.expected,
        "stderr": result.stderr[-4000:],
        "replay": shlex.join(result.replay),
        "seconds": round(result.seconds, 4),
        **({"image": result.crash_state} if result.crash_state is not None else {}),
    }


def result_from(said: Any) -> Result:
    """Rebuild a result from `result_json`, with the fields that the summary needs."""
    return Result(
        case_of(said["id"]),
        Verdict(said["verdict"]),
        said["message"],
        "",
        "",
        0.0,
        (),
        said["expected"],
        signature=said["signature"],
        partial=said["partial"],
        unused=tuple(said.get("unused", ())),
    )


def _version() -> str:
    try:
        return metadata.version("lychgate")
    except metadata.PackageNotFoundError:
        return "not installed"


def as_text(report: Report, debug: bool = False) -> str:
    """Return the report for a person.

    It has the summary, the distinct bugs with one example of each, a table, and the verdict.
    """
    lines = [*opening_lines(report.results), "", *_untried(report)]
    examples = {it.case_ids[0] for it in bugs_of(report.results)}
    for result in report.results:
        if result.counts_as is Verdict.FAIL and result.case.id not in examples:
            lines += _trouble(replace(result, message=result.message.partition("\n")[0]), debug)
        elif result.verdict in _TROUBLE and not result.untried:
            lines += _trouble(result, debug)
    for case_id, how in report.stale.items():
        reason = report.expected[case_id].reason
        lines += [f"STALE  {case_id}  expected to fail ({reason}): {how}", ""]
    if skipped := [it for it in report.results if it.verdict is Verdict.SKIPPED]:
        lines += ["skipped by user:", *(f"  {it.case.id}  {it.message}" for it in skipped), ""]
    lines += _not_supported(report)
    lines += _partial(report)
    lines += _table(report)
    for it in report.understated:
        value = as_word(it.value)
        passed = ", ".join(it.case_ids)
        lines.append(f"The backend could declare {it.capability}={value}: it passes {passed}.")
    if not report.declared:
        lines.append("The backend declares no capabilities, so the defaults applied.")
    if report.server:
        lines.append(f"The server was `{shlex.join(report.server)}`. Its own calls never failed.")
    if report.model != "portable":
        lines.append(f"Only the power cuts that {report.model} allows were tried.")
    lines.append(f"{report.sentence}; seed {report.seed}, {report.seconds:.1f} s")
    return "\n".join(lines).lstrip("\n")


def _partial(report: Report) -> list[str]:
    """List the passed cases that tried only a sample, with the size of each sample."""
    cut = [
        f"  {it.case.id}  {it.partial}"
        for it in report.results
        if it.verdict is Verdict.PASS and it.partial
    ]
    return ["PARTIAL, these cases passed but tried only a sample:", *cut, ""] if cut else []


def replay(result: Result) -> str:
    """Return the line with the command that runs a case again."""
    return f"replay: {shlex.join(result.replay)}"


def _trouble(result: Result, debug: bool) -> list[str]:
    word = "KNOWN FAIL" if result.known else result.verdict.value.upper()
    mark = "" if result.case.must else "  (SHOULD: a recommendation, which does not fail the run)"
    lines = [
        f"{word}  {result.case.id}  {result.case.title}  [{', '.join(result.case.requires)}]{mark}",
        *(f"  {line}" for line in result.message.splitlines() or [""]),
        *([f"  expected: {result.expected}"] if result.known else []),
        *(f"  stderr | {ascii(it)[1:-1][:300]}" for it in result.stderr.splitlines()[-3:]),
        f"  {replay(result)}",
    ]
    if debug and result.trace:
        lines += [f"  | {line}" for line in result.trace.rstrip().splitlines()]
    return [*lines, ""]


def _untried(report: Report) -> list[str]:
    left = [it for it in report.results if it.untried]
    return [f"{left[0].message}: {_some([it.case.id for it in left])}", ""] if left else []


def _not_supported(report: Report) -> list[str]:
    by_reason: dict[str, list[str]] = {}
    for result in report.results:
        if result.verdict is Verdict.NOT_SUPPORTED:
            by_reason.setdefault(result.message, []).append(result.case.id)
    lines = [f"{reason}: {_some(ids)}" for reason, ids in by_reason.items()]
    return [*lines, ""] if lines else []


def _some(case_ids: list[str]) -> str:
    return case_ids[0] if len(case_ids) == 1 else f"{len(case_ids)} cases, {case_ids[0]} …"


def _table(report: Report) -> list[str]:
    rows = [("level", *(verdict.value for verdict in Verdict))]
    for level, name in LEVELS.items():
        counts = report.counts(level)
        if any(counts.values()):
            rows.append((f"{level} {name}", *(str(counts[verdict] or "-") for verdict in Verdict)))
    widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    return [
        "  ".join(
            cell.ljust(width) if i == 0 else cell.rjust(width)
            for i, (cell, width) in enumerate(zip(row, widths, strict=True))
        ).rstrip()
        for row in rows
    ] + [""]
