"""Read a report, or a list of known failures, that an earlier run has saved."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from lychgate_conformance.adapter.schema import MISSING, load
from lychgate_conformance.harness.case import all_cases, suite_digest
from lychgate_conformance.verdict import UsageError


def read_report(path: Path, schema: str = "report-1", what: str = "conformance report") -> Any:
    """Read a JSON file. Raise UsageError if it does not fit the schema."""
    try:
        report = json.loads(path.read_text(encoding="utf-8"))
    except OSError as error:
        raise UsageError(f"{path} cannot be read: {error.strerror}") from error
    except (ValueError, RecursionError) as error:
        raise UsageError(f"{path} is not valid JSON: {error}") from error
    problem = load(schema).problem(report)
    if problem is not None and problem.what == MISSING:
        raise UsageError(f'{path} is not a {what}: it has no "{problem.field}" field')
    if problem is not None:
        raise UsageError(f"{path} is not a {what}: {problem}")
    return report


def same_suite(report: Any) -> bool:
    """Tell whether the suite that is installed here has made the report."""
    return bool(report["suite"]["digest"] == suite_digest())


def known_ids() -> set[str]:
    return {it.id for it in all_cases()}
