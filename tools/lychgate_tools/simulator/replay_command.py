"""`lychgate replay` repeats one run of the simulator, and shows it step by step.

A plan is the JSON text that `./dev explore` and `./dev mutants engine --json` print. Given only
`--mutant NAME`, the command finds the run that shows this mutant, and shrinks it. Given both, it
runs the plan on that mutant. The name `engine` stands for the correct engine.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from pathlib import Path

from lychgate_tools.page import draw, from_simulator, output
from lychgate_tools.simulator.mutant import find_mutant
from lychgate_tools.simulator.mutant_search import led, shrunk
from lychgate_tools.simulator.plan import RunPlan, parse_plan
from lychgate_tools.simulator.replay import replay
from lychgate_tools.simulator.target import ENGINE
from lychgate_tools.ui import ExitCode, UserError, print_json


def is_plan(text: str | None) -> bool:
    """Return True if an argument of `lychgate replay` is a plan, and not the path of a report."""
    return text is not None and text.lstrip().startswith("{")


def run(
    plan_text: str | None, mutant: str | None, as_json: bool, page: str | None, full: bool
) -> int:
    """Replay a plan and print its trace. Write the trace to the file `page`, if there is one."""
    # The engine would warn about the simulated files once for each crash state.
    logging.disable(logging.WARNING)
    try:
        return _run(plan_text, mutant, as_json, page, full)
    finally:
        logging.disable(logging.NOTSET)


def _run(
    plan_text: str | None, mutant: str | None, as_json: bool, page: str | None, full: bool
) -> int:
    try:
        plan = _plan(plan_text, mutant)
        plan = replace(plan, target=mutant or plan.target)
    except ValueError as error:
        raise UserError(str(error), ExitCode.USAGE) from error
    said: list[str] = []
    try:
        text = replay(plan, plan.engine(), said.append)
    except LookupError as error:
        what = error.args[0] if error.args else "other steps"
        raise UserError(f"this run does not follow its plan: {what}", ExitCode.SHORT) from error
    if page is not None or not as_json:
        trace = from_simulator.trace_of(plan)
        if page is not None:
            output.write(trace, Path(page))
    if as_json:
        print_json({"plan": str(plan), "target": plan.target, "broken": text or None, "run": said})
    else:
        output.say(draw.text(trace, output.columns(), full))
        print(f"This run violates a guarantee. {trace.verdict}" if text else trace.verdict)
    return ExitCode.SHORT if text else ExitCode.OK


def _plan(text: str | None, mutant: str | None) -> RunPlan:
    if text is not None:
        return parse_plan(text)
    if mutant is None or mutant == ENGINE:
        raise ValueError("name a report, a plan, or a mutant with --mutant")
    kill = shrunk(led(find_mutant(mutant)))
    if kill.finding is None:
        hint = f"look for another with `./dev mutants engine {mutant} --search 60`"
        raise ValueError(f"the known run of {mutant} no longer shows its bug; {hint}")
    return kill.finding.plan
