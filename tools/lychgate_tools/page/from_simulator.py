"""A run of the simulator as a document: a plan, replayed and looked at after every step.

The strip has what the simulator judges: the answers of calls, the state after the end of all
processes, and every crash state of a host crash at this moment, each by the simulator's oracle.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from functools import partial

from lychgate_conformance.crash.state import CrashState, cached_state
from lychgate_tools.page.calls import described
from lychgate_tools.page.disk import DiskObserver
from lychgate_tools.page.document import (
    BROKEN,
    HOLDS,
    UNKNOWN,
    Builder,
    Crash,
    CrashOutcome,
    PageStep,
    Piece,
    piece,
)
from lychgate_tools.page.file_contents import bytes_said, of_file
from lychgate_tools.simulator.oracle import StoreOracle
from lychgate_tools.simulator.plan import RunPlan
from lychgate_tools.simulator.recovery import RecoveryOutcome
from lychgate_tools.simulator.replay import Playback, command
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.steps import Step, module_of
from lychgate_tools.simulator.target import SimulatedEngine

STRIP = (
    ("answers", "what calls return, and what they leave locked", "MutualExclusion"),
    ("process kill", "what a new process finds if all end here", "AcknowledgedSurvives"),
    ("host crash", "what every state of a host crash here shows", "AcknowledgedSurvives"),
)

_WELL = "every guarantee holds"
_WORDS = {
    "acknowledged-add-lost": "an acknowledged record is lost",
    "removed-came-back": "a removed record came back",
    "custody-lost": "a task is in neither store",
}


class RunPage(Playback):
    """Replays a plan into the builder `made`. Raises LookupError if the run goes another way."""

    def __init__(self, plan: RunPlan, target: SimulatedEngine) -> None:
        self.made = made = Builder(
            title=plan.target,
            source="lab",
            name=plan.target,
            model=plan.model,
            command=command(plan),
        )
        for name, about, invariant in STRIP:
            made.invariant(name, about, invariant)
        self.left: CrashState | None = None
        """What the last host crash left."""
        self._moment: tuple[object, str, Crash, bool | None] = (None, "", Crash((), 0), None)
        with target.constants():
            super().__init__(plan, target)
            self.first_run = self.run
            self._observer = DiskObserver(made, self.enumerator, of_file)
            for worker in self.run.workers:
                self._worker(worker.number)
            begin = PageStep("Begin", "begin", says="what stands on the disk at first")
            self._show(begin, self.run.oracle)
            with closing(self):
                broken = self.follow(plan.phases)
        said = finding_in_words(broken).capitalize() or "Nothing is broken"
        made.meta |= {"holds": not self.broken, "verdict": f"{said}.", "begin": opening_ends(made)}

    def reboot(self, state: CrashState) -> None:
        super().reboot(state)
        boot = f"boot {self.run.depth}, "
        self._observer = DiskObserver(self.made, self.enumerator, of_file, boot)

    def take(self, choice: int) -> None:
        run = self.run
        before, told = run.oracle.clone(), len(run.trace)
        super().take(choice)
        for number, entry in enumerate(run.trace[told:], told + 1):
            step, is_last = self._step(*entry), number == len(run.trace)
            if self.broken and is_last:
                step.says = finding_in_words(self.broken)
            self._show(step, run.oracle if is_last else before)

    def end(self, state: CrashState | None) -> None:
        super().end(state)
        assert self.seen is not None
        disk, text = self.run.machine.disk, finding_in_words(self.broken)
        lanes, states = self._observer.lanes(disk)
        self.left, shown = state, _found(self.seen) + (f"; {text}" if text else "")
        if state is None:
            files = self._observer.files(cached_state(disk))
            outcome = CrashOutcome("what the kernel has", files, not text, text or _WELL, 1, True)
            says = f"all processes end; {shown}"
            step = PageStep("Kill", "kill", "", "SIGKILL to every process", says)
            step.crash = Crash((outcome,), 1, True)
            step.verdicts = [HOLDS, BROKEN if text else HOLDS, UNKNOWN]
        else:
            step = PageStep("HostCrash", "crash", "", "", f"the power fails; {shown}")
            judge = partial(self._judge, self.run.oracle)
            step.crash, holds = self._observer.crash(disk, states, judge, state)
            step.verdicts = [HOLDS, HOLDS, HOLDS if holds else BROKEN]
            lanes = self._observer.after(states, state)
        step.links = self.made.sources.links(step.action)
        self.made.add(step, lanes)

    # --- steps --------------------------------------------------------------------------------

    def _worker(self, number: int) -> str:
        return self.made.worker(f"w{number + 1}", f"worker {number + 1}")

    def _step(self, worker: int, action: str, what: object) -> PageStep:
        who = self._worker(worker)
        if isinstance(what, Step):
            kind, call = described(what.call.name, action)
            links = self.made.sources.links(action, module_of(what), what.place)
            return PageStep(action, kind, who, call, _arguments(what), links=links)
        if action.endswith((" returns", " fails")):
            call = action.rpartition(" ")[0].rstrip(":")
            shown = f"{call.replace(':', '(', 1)})" if ":" in call else call
            ending = action.rpartition(" ")[2]
            says = f"{shown} {ending}" + ("" if what is None else f": {_short(what)}")
            return PageStep("Return", "return", who, says=says)
        if action.startswith("SIGKILL"):
            return PageStep("Kill", "kill", who, "SIGKILL", action)
        if action.startswith("fork"):
            return PageStep("Fork", "start", who, "fork(2)", action)
        return PageStep("World", "other", "", says=action)

    def _show(self, step: PageStep, oracle: StoreOracle) -> None:
        """Add a step. `oracle` is what was known then: a call returns after its last step."""
        disk = self.run.machine.disk
        lanes, states = self._observer.lanes(disk, *self._held(self.run))
        step.next = list(self._enabled(self.run))
        moment = (self.run, len(disk.log), oracle.signature())
        if self._moment[0] != moment:  # else it has only looked, and is judged like the one before
            oracle = oracle.clone()
            oracle.crash()
            crash, holds = self._observer.crash(disk, states, partial(self._judge, oracle))
            self._moment = moment, self.recover(None, oracle)[1], crash, holds
        _, kill, crash, holds = self._moment
        if len(crash.outcomes) > 1 or holds is False:
            step.crash = crash
        step.verdicts = [BROKEN if wrong else HOLDS for wrong in (self.broken, kill, not holds)]
        self.made.add(step, lanes)

    def _judge(self, oracle: StoreOracle, state: CrashState) -> tuple[bool, str]:
        _, text = self.recover(state, oracle)
        return not text, finding_in_words(text) or _WELL

    def _enabled(self, run: SimulatedRun) -> Iterator[tuple[str, str]]:
        for thread in run.enabled():
            ahead = "a call" if thread.step is None else thread.step.action
            yield f"w{thread.worker.number + 1}", ahead
        if run.kills_left:
            yield "", "a kill"

    # --- lanes --------------------------------------------------------------------------------

    def _held(self, run: SimulatedRun) -> tuple[dict[int, list[Piece]], dict[int, str]]:
        memory: dict[int, list[Piece]] = {}
        owners: dict[int, str] = {}
        for worker in run.workers:
            if not worker.alive:
                continue
            for fd, description in worker.fs.descriptors().items():
                number = description.node.number
                who = f"w{worker.number + 1}"
                memory.setdefault(number, []).append(piece("handle", who, f"descriptor {fd}"))
                if run.machine.locks.get(number) is description:
                    owners[number] = f"{owners[number]} and {who}" if number in owners else who
        for thread in run.threads:
            if thread.step is None or (data := thread.step.data) is None:
                continue
            if found := thread.worker.fs.descriptors().get(thread.step.call.arguments[0]):
                number = found.node.number
                name = found.node.label.rpartition("#")[0]
                memory.setdefault(number, []).extend(
                    piece("buffer", it["text"], it.get("raw", "")) for it in of_file(name, data)
                )
        return memory, owners


def _found(outcome: RecoveryOutcome) -> str:
    """What recovery showed, in words."""
    if outcome.error:
        return f"a new process cannot open the store ({outcome.error})"
    dead, tasks = ([key for key, _ in it] for it in (outcome.dead, outcome.tasks))
    listed = f"dead tasks {', '.join(dead) or 'none'}; tasks {', '.join(tasks) or 'none'}"
    return f"a new process finds {listed}"


def _arguments(step: Step) -> str:
    """The arguments of a step that a person wants to see."""
    arguments = step.call.arguments
    if step.data is not None:
        return bytes_said(len(step.data))
    if step.call.name == "truncate":
        return f"to {bytes_said(arguments[1])}"
    return " -> ".join(it.rpartition("/")[2] or it for it in arguments if isinstance(it, str))


def _short(value: object) -> str:
    if isinstance(value, list):
        names = [getattr(it, "task_id", None) or str(it[0]) for it in value]
        return ", ".join(names) or "nothing"
    text = str(getattr(value, "task_id", value))
    return text if len(text) < 60 else f"{text[:60]}…"


def finding_in_words(text: str) -> str:
    """A finding in words: what is wrong, and with which record."""
    kind, _, rest = text.partition(": ")
    named = rest.split("'")[1] if rest.count("'") >= 2 else rest
    said = _WORDS.get(kind, kind.replace("-", " "))
    return f"{said}: {named}" if named else said


def opening_ends(made: Builder) -> int:
    """The step with which the last of the workers that open a store first has opened it."""
    opened = [
        number
        for number, step in enumerate(made.steps)
        if step["action"] == "Return" and step.get("says", "").startswith("open")
    ]
    firsts = {made.steps[number].get("worker"): number for number in reversed(opened)}
    return min(firsts.values(), default=0)
