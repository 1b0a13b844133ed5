"""Write a report as JUnit XML, which continuous integration systems can display.

A known failure, an unsupported case and a case that the user left out are `skipped`. A capability
that could not be measured is a `failure`. A harness error and a timeout are an `error`.
"""

from __future__ import annotations

from xml.etree import ElementTree as Tree

from lychgate_conformance.harness.case import LEVELS
from lychgate_conformance.runner.report import replay
from lychgate_conformance.runner.result import Report, Result
from lychgate_conformance.runner.summary import opening_lines


def as_junit(report: Report) -> str:
    """Return the XML, with one test suite for each level and one test case for each case."""
    root = Tree.Element("testsuites", name=_clean(f"lychgate {report.backend}"))
    for level, name in LEVELS.items():
        results = [it for it in report.results if it.case.level == level]
        if results:
            root.append(_suite(f"level {level}: {name}", results, report))
    if report.stale:
        suite = Tree.SubElement(root, "testsuite", name="stale expectations")
        for case_id, how in report.stale.items():
            case = Tree.SubElement(suite, "testcase", classname="lychgate.stale", name=case_id)
            said = f"expected to fail ({report.expected[case_id].reason}): {how}"
            Tree.SubElement(case, "failure", message=_clean(said))
        suite.set("tests", str(len(report.stale)))
        suite.set("failures", str(len(report.stale)))
    Tree.indent(root)
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + Tree.tostring(root, "unicode") + "\n"


def _suite(name: str, results: list[Result], report: Report) -> Tree.Element:
    kinds = [_kind(it) for it in results]
    suite = Tree.Element(
        "testsuite",
        name=name,
        tests=str(len(results)),
        failures=str(kinds.count("failure")),
        errors=str(kinds.count("error")),
        skipped=str(kinds.count("skipped")),
        time=f"{sum(it.seconds for it in results):.3f}",
    )
    properties = Tree.SubElement(suite, "properties")
    Tree.SubElement(properties, "property", name="seed", value=str(report.seed))
    for number, line in enumerate(opening_lines(report.results)):
        key = f"summary-{number}" if number else "summary"
        Tree.SubElement(properties, "property", name=key, value=_clean(line))
    for result, kind in zip(results, kinds, strict=True):
        case = Tree.SubElement(
            suite,
            "testcase",
            classname=f"lychgate.{result.case.id.rpartition('-')[0]}",
            name=f"{result.case.id} {result.case.title}",
            time=f"{result.seconds:.3f}",
        )
        if result.partial:
            more = Tree.SubElement(case, "properties")
            Tree.SubElement(more, "property", name="partial", value=_clean(result.partial))
        if kind:
            said = Tree.SubElement(case, kind, message=_clean(_message(result)))
            if kind != "skipped":
                said.text = _clean(f"{replay(result)}\n{result.stderr}".strip())
    return suite


def _kind(result: Result) -> str:
    """Return the XML element for a result, or an empty string for a pass."""
    return {"passed": "", "failed": "failure"}.get(result.ending, result.ending)


def _message(result: Result) -> str:
    known = f" (expected: {result.expected})" if result.known else ""
    return f"{result.verdict.value}: {result.message}{known}"


def _clean(text: str) -> str:
    """Replace the characters that XML cannot hold."""
    return "".join(
        char if char in "\t\n" or (char.isprintable() and not "\ud800" <= char <= "\udfff") else "?"
        for char in text
    )
