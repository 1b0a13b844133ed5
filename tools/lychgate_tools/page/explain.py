"""`lychgate explain`: a scenario as a lesson, found by TLC or by the simulator while you wait.

Question, trace, rule, guards: as text, as one HTML file (`--page`), or as a trace file
(`--json`). `--run DIR` does the broken thing on real files.
"""

from __future__ import annotations

import argparse
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from lychgate_conformance.crash.state import CrashState
from lychgate_tools.check import manifest as manifests
from lychgate_tools.check.models import TlcLimits, task_of
from lychgate_tools.check.spec_dir import in_words, own_spec
from lychgate_tools.litmus.programs import LITMUS
from lychgate_tools.page import from_litmus, from_simulator, from_tlc, lessons, output, real_files
from lychgate_tools.page.document import Builder, Document
from lychgate_tools.page.lessons import BY_NAME, LESSONS, Lesson
from lychgate_tools.page.small.programs import SMALL
from lychgate_tools.simulator.mutant import find_mutant
from lychgate_tools.simulator.mutant_search import led
from lychgate_tools.simulator.plan import RunPhase, RunPlan
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.target import SimulatedEngine
from lychgate_tools.simulator.workload import parse_workload
from lychgate_tools.tlc import toolchain
from lychgate_tools.tlc.runner import Runner
from lychgate_tools.ui import ExitCode, Progress, UserError, named, print_json, table

EXAMPLE = """lychgate explain --list
  lychgate explain ghost-inode --page ghost.html
  lychgate explain torn-append --run /tmp/torn

exit codes:
  0 the lesson was made   1 the trace no longer shows what the lesson is about
  3 fault of a tool   4 usage"""

_TLC_LIMIT_S = 120.0

RealFiles = Callable[[Path, real_files.Say], None]


@dataclass(frozen=True)
class Made:
    """A lesson with its trace, and how to do it on real files."""

    document: Document
    again: RealFiles
    left: CrashState | None

    def on_real_files(self, directory: Path, say: real_files.Say) -> CrashState | None:
        """Repeat the steps in a directory; the state that a host crash left, if there was one."""
        self.again(directory / real_files.LIVE, say)
        if self.left is not None:
            (directory / real_files.AFTER).mkdir()
            self.left.write_to(directory / real_files.AFTER)
        return self.left


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("name", nargs="?", metavar="NAME", help="the scenario")
    parser.add_argument("--list", action="store_true", help="list the scenarios")
    output.add_options(parser)
    parser.add_argument(
        "--run", metavar="DIR", help="repeat the steps on real files in this empty directory"
    )


def run(args: argparse.Namespace) -> int:
    if args.list or args.name is None:
        if args.name is None and not args.list:
            raise UserError("name a scenario (see lychgate explain --list)", ExitCode.USAGE)
        return _list(args.json)
    lesson = named("scenario", args.name, BY_NAME)
    where = real_files.prepared(Path(args.run)) if args.run else None
    with _working(args.name):
        made = make(lesson)
    if where is not None:
        if args.page:
            output.write(made.document, Path(args.page))
        return _run(made, where, args.json)
    return output.give(args, made.document)


@contextmanager
def _working(name: str) -> Iterator[None]:
    """A line of progress while TLC or the simulator works; neither says how far it is."""
    ended = threading.Event()
    with Progress("explaining", 1, "lesson") as progress:

        def tick() -> None:
            while not ended.wait(0.5):
                progress.update(0, name)

        ticking = threading.Thread(target=tick, daemon=True)
        ticking.start()
        try:
            yield
        finally:
            ended.set()
            ticking.join()


def _list(as_json: bool) -> int:
    if as_json:
        print_json(
            [{"name": it.name, "title": it.title, "question": it.question} for it in LESSONS]
        )
    else:
        print(table(("scenario", "what it shows"), [(it.name, it.title) for it in LESSONS]))
    return ExitCode.OK


def _run(made: Made, where: Path, as_json: bool) -> int:
    said: list[str] = []
    state = made.on_real_files(where, said.append)
    kept = where / (real_files.LIVE if state is None else real_files.AFTER)
    files = {
        str(it.relative_to(kept)): it.read_bytes().decode("utf-8", "backslashreplace")
        for it in sorted(kept.rglob("*"))
        if it.is_file()
    }
    verdict = made.document["meta"]["verdict"]
    if as_json:
        print_json({"verdict": verdict, "steps": said, "directory": str(kept), "files": files})
        return ExitCode.OK
    head = f"In {kept}, as it is after the power failure:" if state else f"In {kept}, as it is:"
    listed = [f"  {name}: {ascii(text[:100])}" for name, text in files.items()] or ["  (nothing)"]
    for line in [*said, "", head, *listed, "", verdict]:
        output.say(line)
    return ExitCode.OK


# --- making a lesson --------------------------------------------------------------------------


def make(lesson: Lesson) -> Made:
    """Find the trace of a lesson now. UserError when it is not to be found any more."""
    source, left = lesson.source, None
    if isinstance(source, lessons.FromModel):
        made, again = _from_tlc(source)
        made.meta["holds"] = lesson.holds
    elif isinstance(source, lessons.FromLitmus):
        program = next(it for it in LITMUS if it.name == source.name)
        made, left = from_litmus.builder(program, source.model, source.guarantee, source.about)
        again = partial(real_files.litmus_again, program)
    else:
        plan = _plan(source)
        page = from_simulator.RunPage(plan, plan.engine())
        made, left, again = page.made, page.left, partial(real_files.run_again, page.first_run)
    command = f"lychgate explain {lesson.name}"
    made.meta |= {"name": lesson.name, "title": lesson.title, "command": command}
    made.meta["verdict"] = lesson.says or made.meta["verdict"]
    made.lesson = {
        "name": lesson.name,
        "question": lesson.question,
        "rule": lesson.rule,
        "guards": [_guard(kind, name) for kind, name in lesson.guards],
        "run": f"{command} --run DIR",
        "program": SMALL[lesson.name].as_json(),
    }
    return Made(made.document(), again, left)


def _plan(source: lessons.FromMutant | lessons.FromEngine) -> RunPlan:
    """The run that shows a mutant, or that of the engine until all processes end."""
    if isinstance(source, lessons.FromMutant):
        finding = led(find_mutant(source.name)).finding
        if finding is None:
            raise UserError(f"no run shows the mutant {source.name} any more", ExitCode.SHORT)
        return finding.plan
    plan, target, steps = RunPlan(parse_workload(source.workload)), SimulatedEngine(), 0
    with target.constants():
        again = SimulatedRun(target, plan)
        while source.until not in [action for _, action, _ in again.trace]:
            again.take(0)
            steps += 1
        again.abandon()
    return plan.then(RunPhase((0,) * steps, None, "kill"))


def _from_tlc(source: lessons.FromModel) -> tuple[Builder, RealFiles]:
    """TLC's counterexample of the model, with the lesson's own definitions on top."""
    spec = own_spec()
    (model,) = manifests.load(spec).chosen([source.name], "quick")
    modules = in_words(spec.modules())
    task = task_of(spec, modules, model, TlcLimits(1, "1g", _TLC_LIMIT_S))
    if source.extra:
        root, config = "Lesson", task.config
        for old, new in source.changes:
            assert old in config, f"{model.config} has no line {old}"
            config = config.replace(old, new) if old else f"{config}\n{new}\n"
        text = f"---- MODULE {root} ----\nEXTENDS {model.module}\n{source.extra}\n====\n"
        task = replace(task, modules={**task.modules, root: text}, root=root, config=config)
    with Runner(toolchain.find()) as runner:
        verdict = runner.run(task, lambda _: None).verdict
    if not verdict.trace or verdict.outcome != "violates":
        raise UserError(
            f"TLC says {verdict.said} of {source.name} and gives no trace: {verdict.detail}",
            ExitCode.SHORT,
        )
    made = from_tlc.builder(spec, model, verdict, task.config)
    return made, partial(real_files.states_again, verdict.trace)


_COMMANDS = {
    "model": "lychgate check {}",
    "mutant": "./dev mutants engine {}",
    "case": "lychgate conform disk --case {}",
    "litmus": "./dev litmus {}",
}


def _guard(kind: str, name: str) -> dict[str, Any]:
    found = {"kind": kind, "name": name}
    if kind in _COMMANDS:
        found["command"] = _COMMANDS[kind].format(name)
    return found
