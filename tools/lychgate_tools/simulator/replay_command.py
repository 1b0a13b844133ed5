"""`lychgate replay` for plans of the simulator: one run again, step by step.

A plan is the JSON text that `./dev explore` and `./dev mutants engine --json` print. With
`--mutant NAME` and no plan, the run that is known to show that mutant is found, shrunk and shown;
with both, the plan is run on that mutant (`engine` is the engine as it is).
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from lychgate_tools.page import from_simulator, output
from lychgate_tools.simulator.mutant import find_mutant
from lychgate_tools.simulator.mutant_search import led, shrunk
from lychgate_tools.simulator.plan import RunPlan, parse_plan
from lychgate_tools.simulator.replay import replay
from lychgate_tools.simulator.target import ENGINE
from lychgate_tools.ui import ExitCode, UserError, print_json


def is_plan(text: str | None) -> bool:
    """Whether an argument of `lychgate replay` is a plan, and not the path of a report."""
    return text is not None and text.lstrip().startswith("{")


def run(plan_text: str | None, mutant: str | None, as_json: bool, page: str | None = None) -> int:
    """Replay a plan, a mutant's own run, or a plan on a mutant; `page` is where to show it."""
    try:
        plan = _plan(plan_text, mutant)
        target = replace(plan, target=mutant or plan.target).engine()
    except ValueError as error:
        raise UserError(str(error), ExitCode.USAGE) from error
    said: list[str] = []
    try:
        if page is not None:
            output.write(from_simulator.RunPage(plan, target).made.document(), Path(page))
        text = replay(plan, target, said.append if as_json else print)
    except LookupError as error:
        what = error.args[0] if error.args else "other steps"
        raise UserError(
            f"this run goes another way than its plan says: {what}", ExitCode.SHORT
        ) from error
    if as_json:
        print_json({"plan": str(plan), "target": target.name, "broken": text or None, "run": said})
    else:
        print(f"VIOLATED {text}" if text else "every guarantee holds")
    return ExitCode.SHORT if text else ExitCode.OK


def _plan(text: str | None, mutant: str | None) -> RunPlan:
    if text is not None:
        return parse_plan(text)
    if mutant is None or mutant == ENGINE:
        raise ValueError("name a report, a plan, or a mutant with --mutant")
    kill = shrunk(led(find_mutant(mutant)))
    if kill.finding is None:
        raise ValueError(f"no run is known that shows {mutant}")
    return kill.finding.plan
