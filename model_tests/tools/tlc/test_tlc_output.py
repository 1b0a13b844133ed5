"""Derive verdicts from recorded output of TLC. Misleading output must never count as a pass."""

from __future__ import annotations

import tracemalloc

import pytest

from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.output import MUTE, Output, TlcVerdict, cut_short, judge


def said(code: int, text: str, severity: int = 0) -> str:
    return f"@!@!@STARTMSG {code}:{severity} @!@!@\n{text}\n@!@!@ENDMSG {code} @!@!@\n"


STARTING = said(2185, "Starting... (2026-11-30 12:26:13)")
COMPLETED = said(2193, "Model checking completed. No error has been found.\n  Estimates of ...")
STATS = said(2199, "14 states generated, 10 distinct states found, 0 states left on queue.")
LEFT = said(2199, "1,400 states generated, 1,010 distinct states found, 7 states left on queue.")
DEPTH = said(2194, "The depth of the complete state graph search is 7.")
TEMPORAL = said(2212, "Implied-temporal checking--satisfiability problem has 1 branches.")
FINISHED = said(2267, "Finished checking temporal properties in 00s at 2026-11-30 12:26:13")
INVARIANT = said(2110, "Invariant Low is violated.", 1)
FIRST = said(2217, "1: <Initial predicate>\n/\\ n = 0\n/\\ held = {}\n", 4)
SECOND = said(
    2217,
    "2: <LockTry line 8, col 3 to line 13, col 16 of module Lock>\n/\\ n = 1\n/\\ held = {p1}\n",
    4,
)
STUTTER = said(2218, "3: Stuttering", 4)
BACK = said(2122, "2: Back to state: <B line 6, col 6 to line 6, col 35 of module Loop>\n", 4)


def verdict(text: str, code: int = 0, stderr: str = "", temporal: str = "") -> TlcVerdict:
    output = Output()
    for line in text.splitlines(keepends=True):
        output.feed(line)
    output.finish()
    return judge(output, code, stderr, cfg.parse(f"PROPERTY {temporal}"))


def test_a_pass_and_its_numbers() -> None:
    got = verdict(COMPLETED + STATS + DEPTH)
    assert got.summary == "ok"
    assert got.distinct == 10


@pytest.mark.parametrize(
    ("why", "text"),
    [
        ("nothing at all", ""),
        ("a time budget: completed, states left", COMPLETED + LEFT),
        ("no statistics", COMPLETED),
        ("rc 0 without the completion message", STATS + DEPTH),
        ("an error in a liveness property", said(2102, "Attempted", 1) + COMPLETED + STATS),
        ("a line that starts with Error:", "Error: something\n" + COMPLETED + STATS),
        ("liveness set up and not finished", TEMPORAL + COMPLETED + STATS),
    ],
)
def test_misleading_output_is_not_a_pass(why: str, text: str) -> None:
    """TLC has printed each of these with exit code 0, or it would be easy to overlook."""
    assert verdict(text).outcome == "error", why


def test_every_warning_is_kept_whole_whatever_the_verdict() -> None:
    text = "This warning is new." + " It is long." * 50
    warnings = said(2999, text, 3) * 2
    passed = verdict(warnings + COMPLETED + STATS)
    violated = verdict(warnings + INVARIANT + FIRST + LEFT, 12)
    assert (passed.summary, violated.summary) == ("ok", "violates Low")
    assert passed.warnings == violated.warnings == (text,)


@pytest.mark.parametrize("severity", [0, 3])
def test_java_code_for_an_unused_module_is_noise(severity: int) -> None:
    failed = "Failed to match Min operator override from Sets with signature: Min"
    unused = said(2402, f"{failed} (no such module).", severity)
    unmatched = said(2403, f"{failed} (no such operator).", 3)
    got = verdict(unused + unmatched + STARTING + COMPLETED + STATS)
    assert (got.warnings, got.remarks) == ((f"{failed} (no such operator).",), ())


def test_a_violation_with_exit_code_zero_is_an_error() -> None:
    """With -continue, TLC reports violations and still exits with 0, so we trust neither."""
    got = verdict(INVARIANT + FIRST + COMPLETED + STATS, 0)
    assert (got.outcome, got.kind) == ("error", "verdict")


@pytest.mark.parametrize("code", [1, 75, 150, 255])
def test_completed_with_an_odd_exit_code(code: int) -> None:
    assert verdict(COMPLETED + STATS, code).outcome == "error"


def test_liveness_passes_only_when_finished() -> None:
    assert verdict(TEMPORAL + FINISHED + COMPLETED + STATS).summary == "ok"

    early = said(2192, "Checking temporal properties for the current state space") + FINISHED
    last = said(2192, "Checking temporal properties for the complete state space")
    assert verdict(TEMPORAL + early + last + FINISHED + COMPLETED + STATS).summary == "ok"
    assert verdict(TEMPORAL + early + last + COMPLETED + STATS).summary == "error liveness"


def test_invariant_by_name_with_its_trace() -> None:
    got = verdict(INVARIANT + FIRST + SECOND + LEFT, 12)
    assert got.summary == "violates Low"
    assert [state.action for state in got.trace] == ["Initial predicate", "LockTry"]
    assert got.trace[1].module == "Lock"
    assert got.trace[1].values["n"] == 1
    assert got.loop_to is None


def test_violation_in_an_initial_state() -> None:
    """TLC prints the state inside the message, and the counterexample has one state."""
    text = said(2107, "Invariant Low is violated by the initial state:\n/\\ n = 9\n", 1)
    got = verdict(text, 12)
    assert got.summary == "violates Low"
    assert [state.values for state in got.trace] == [{"n": 9}]


def test_action_property_by_name() -> None:
    text = said(2112, "Action property Shrink is violated.", 1)
    assert verdict(text + FIRST + SECOND + LEFT, 13).summary == "violates Shrink"


def test_refinement_is_named_by_its_place_or_by_the_only_property() -> None:
    place = "line 9, col 17 to line 9, col 27 of module Abs"
    text = said(2112, f"Action property {place} is violated.", 1)
    assert verdict(text + FIRST + LEFT, 13).violated.startswith("line 9, col 17")
    assert verdict(text + FIRST + LEFT, 13, temporal="Refines").summary == "violates Refines"


def test_temporal_violation_takes_the_only_property() -> None:
    text = TEMPORAL + said(2116, "Temporal properties were violated.\n", 1)
    tail = FINISHED + STATS
    stuttering = verdict(text + FIRST + SECOND + STUTTER + tail, 13, temporal="End")
    assert (stuttering.summary, stuttering.loop_to, len(stuttering.trace)) == ("violates End", 0, 2)
    lasso = verdict(text + FIRST + SECOND + BACK + tail, 13)
    assert (lasso.violated, lasso.loop_to) == ("", 2)


def test_deadlock() -> None:
    text = said(2114, "Deadlock reached.", 1)
    assert verdict(text + FIRST + LEFT, 11).summary == "violates Deadlock"


def test_a_violation_without_a_trace_is_an_error() -> None:
    assert verdict(INVARIANT + LEFT, 12).outcome == "error"


@pytest.mark.parametrize(
    ("kind", "text", "code", "stderr"),
    [
        ("memory", said(1001, "TLC ran out of memory.", 1), 255, ""),
        ("memory", "Terminating due to java.lang.OutOfMemoryError: Java heap space\n", 3, ""),
        ("memory", "", 1, "There is insufficient memory for the Java Runtime Environment"),
        ("memory", f"{MUTE}\nTerminating due to java.lang.OutOfMemoryError\n", 3, ""),
        ("killed", "", -9, ""),
        ("evaluation", said(1005, "stack overflow", 1), 255, ""),
        ("evaluation", said(2111, "Evaluating invariant Eval failed.\n...", 1) + FIRST, 76, ""),
        ("config", said(2229, "The invariant Nope is not defined", 1), 151, ""),
        ("parse", said(3002, "Parsing or semantic analysis failed.", 1), 150, ""),
        ("tool", "", 1, "Error: Could not find or load main class tlc2.TLC"),
    ],
)
def test_errors_have_kinds(kind: str, text: str, code: int, stderr: str) -> None:
    """A caller can tell a problem of the machine from an error in the specification."""
    got = verdict(text, code, stderr=stderr)
    assert (got.outcome, got.kind) == ("error", kind)
    assert got.detail and "\n" not in got.detail


def test_a_failure_in_the_coverage_has_a_kind_of_its_own() -> None:
    got = verdict(said(1000, "class tlc2.tool.coverage.ActionWrapper cannot be cast", 1), 255)
    assert got.kind == "coverage"


def test_parse_error_says_where() -> None:
    loose = (
        "Parsing file Bad.tla\n***Parse Error***\n"
        'Encountered "Beginning of definition" at line 5, column 1\n'
        "Could not parse module Bad from file Bad.tla\n"
    )
    got = verdict(loose + said(3002, "Parsing or semantic analysis failed.", 1), 150)
    assert "line 5, column 1" in got.detail
    assert "module Bad" in got.detail


def test_nested_and_cut_off_messages() -> None:
    """TLC may print a message inside another, and a killed TLC leaves its last message open."""
    inner = "@!@!@STARTMSG 5006:0 @!@!@\nat line 3\n@!@!@ENDMSG 5006 @!@!@\n"
    preamble = "TLC threw an unexpected exception.\nIt was a tlc2.tool.ConfigFileException\n: "
    got = verdict(f"@!@!@STARTMSG 1000:1 @!@!@\n{preamble}{inner}", 255)
    assert (got.kind, got.detail) == ("config", "at line 3")


def test_coverage_has_the_rows_of_the_last_table() -> None:
    def table(*rows: tuple[str, str]) -> str:
        text = "@!@!@STARTMSG 2201:0 @!@!@\nThe coverage statistics\n@!@!@ENDMSG 2201 @!@!@\n"
        for action, rest in rows:
            row = f"<{action} line 3, col 1 to line 3, col 6 of module Lock{rest}"
            text += f"@!@!@STARTMSG 2772:0 @!@!@\n{row}\n@!@!@ENDMSG 2772 @!@!@\n"
        return text

    last = table(("Try", ">: 1:2"), ("Try", " (4 7 5 39)>: 0:6"), ("Kill", ">: 0:0"))
    found = verdict(table(("Try", ">: 1:1")) + COMPLETED + last + STATS).coverage_rows
    assert [(row.name, row.part, row.steps) for row in found] == [
        ("Try", (), 2),
        ("Try", (4, 7, 5, 39), 6),
        ("Kill", (), 0),
    ]


def test_progress_is_reported_while_it_runs() -> None:
    seen: list[int] = []
    output = Output(on_progress=seen.append)
    text = (
        "Progress(189) at ...: 2,293,445 states generated (9 s/min), "
        "776,838 distinct states found (9 ds/min), 9,628 states left on queue."
    )
    for line in said(2200, text).splitlines():
        output.feed(line)
    assert seen == [776838]


@pytest.mark.parametrize("arguments", ["", '(<<"A", 1>>)', '([ a |-> (1 :> 2),\n  b |-> "x y" ])'])
def test_a_newer_tlc_prints_the_arguments_of_an_action(arguments: str) -> None:
    second = SECOND.replace("LockTry", f"LockTry{arguments}")
    _, step = verdict(INVARIANT + FIRST + second + STATS, 12).trace
    assert (step.action, step.module, step.values["n"]) == ("LockTry", "Lock", 1)
    assert step.arguments == " ".join(arguments.split())

    back = BACK.replace("<B", f"<B{arguments}")
    found = verdict(INVARIANT + FIRST + second + back + STATS, 12)
    assert (found.loop_action, found.loop_arguments) == ("B", step.arguments)


@pytest.mark.parametrize(
    "message",
    [
        SECOND.replace("2: <", "State 2: <"),
        SECOND.replace("LockTry", "LockTry[p1]"),
        SECOND.replace("{p1}", "?"),
        BACK.replace("2: Back", "Back"),
        said(2199, "States: 14, of which 10 are distinct."),
        said(2772, "LockTry was taken 3 times"),
    ],
)
def test_a_message_in_an_unknown_form_keeps_the_verdict_and_its_text(message: str) -> None:
    got = verdict(INVARIANT + FIRST + message, 12)
    _start, *lines, _end = filter(None, message.splitlines())
    assert got.summary == "violates Low" and set(lines) <= set(got.remarks)


@pytest.mark.parametrize("place", range(4))
@pytest.mark.parametrize(
    "news",
    [
        "Quite new.\n",
        '"Quite new. java.lang.OutOfMemoryError"\n',
        *(said(9999, "Quite new.", severity) for severity in (0, 3, 4, 7)),
    ],
)
def test_unknown_output_is_passed_on_and_changes_no_verdict(news: str, place: int) -> None:
    parts = [STARTING, COMPLETED, STATS]
    parts.insert(place, news)
    got = verdict("".join(parts))
    [line] = got.printed + got.warnings + got.remarks
    assert got.summary == "ok" and "Quite new." in line


def test_a_million_lines_need_little_memory() -> None:
    output = Output()
    for line in STARTING.splitlines():
        output.feed(line)
    for number in range(900_000):
        output.feed(f"{number}")

    tracemalloc.start()
    for number in range(900_000, 1_000_000):
        output.feed(f"{number}")
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    lines = list(output.printed)
    assert peak_bytes < 1_000_000
    assert (lines[0], lines[500], lines[-1]) == ("0", "... (999,000 lines left out)", "999999")


def test_a_trace_that_a_kill_has_cut_off_is_only_quoted() -> None:
    got = verdict(INVARIANT + FIRST + SECOND.partition("/\\ held")[0], -9)
    assert (got.summary, got.trace) == ("error killed", ())
    assert "Invariant Low is violated." in got.remarks


def test_a_run_that_we_have_ended_keeps_its_printed_lines_and_its_last_progress() -> None:
    output = Output()
    for line in (
        STARTING + "42\n" + said(2200, "Progress(1)") + said(2200, "Progress(9)")
    ).splitlines():
        output.feed(line)
    got = cut_short(output, "timeout", "")
    assert (got.summary, got.printed, got.remarks) == ("error timeout", ("42",), ("Progress(9)",))
