"""Repeats one run step by step, for `lychgate replay`, for traces, and for `lychgate play`."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from functools import cache, partial

from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.models import find_model
from lychgate_conformance.crash.state import CrashState, cached_state
from lychgate_conformance.crash.state_sets import SetLimits
from lychgate_tools.simulator.calls import Violated
from lychgate_tools.simulator.explorer import verdict
from lychgate_tools.simulator.oracle import StoreOracle
from lychgate_tools.simulator.plan import RunPhase, RunPlan
from lychgate_tools.simulator.recovery import Recoverer, RecoveryOutcome, part_of
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.steps import Step
from lychgate_tools.simulator.target import SimulatedEngine


def command(plan: RunPlan) -> str:
    """Return the command that replays a plan."""
    return f"lychgate replay {shlex.quote(str(plan))}"


class Playback:
    """Follows a plan through its crashes. Use it inside the target's `constants`."""

    def __init__(
        self, plan: RunPlan, target: SimulatedEngine, say: Callable[[str], None] = lambda _: None
    ) -> None:
        self.plan = replace(plan, phases=())
        """This is the plan so far, with the phases that have ended."""
        self.run = SimulatedRun(target, self.plan)
        self.taken: list[int] = []
        self.broken = ""
        """This names the guarantee that was violated. It is empty if none was."""
        self.seen: RecoveryOutcome | None = None
        """This says what a new process saw when it opened the store after the last crash."""
        it = plan.setting
        limits = SetLimits(it.images_max, it.torn_max, sample=it.sample, seed=it.seed)
        self.enumerator = Enumerator(find_model(plan.model), limits, part_of)
        self._recovery = cache(partial(Recoverer, target))
        self._say = say

    def follow(self, phases: Sequence[RunPhase]) -> str:
        """Follow the phases, and return the violation or "". Raises LookupError if it cannot."""
        for number, phase in enumerate(phases, 1):
            for choice in phase.choices:
                self.take(choice)
                if self.broken:
                    return self.broken
            if phase.state is None and not phase.how:
                self.check_end()
                break
            state = None if phase.state is None else self.find(phase.state)
            self.end(state)
            if self.broken or state is None or number == len(phases):
                break
            self.reboot(state)
        return self.broken

    def take(self, choice: int) -> None:
        """Take one step."""
        told = len(self.run.trace)
        self.taken.append(choice)
        try:
            self.run.take(choice)
        except Violated as found:
            self.broken = str(found)
        for number, (worker, action, what) in enumerate(self.run.trace[told:], told):
            indent = "" if what is None or isinstance(what, Step) else "  "
            shown = what.call.path if isinstance(what, Step) else "" if what is None else what
            self._say(f"{number:4}  worker {worker}  {indent}{action}  {shown}")

    def check_end(self) -> None:
        """If all threads are done, check that they have left no lock behind."""
        try:
            self.run.check_end()
        except Violated as found:
            self.broken = self.broken or str(found)

    def find(self, digest: str) -> CrashState:
        """Return the crash state with this digest, among those that a power cut may leave now."""
        for state in self.enumerator.at(self.run.machine.disk).states():
            if state.digest().startswith(digest):
                return state
        raise LookupError(f"this crash cannot leave the state {digest} under {self.plan.model}")

    def recover(self, state: CrashState | None, oracle: StoreOracle) -> tuple[RecoveryOutcome, str]:
        """Return what a new process finds in a crash state, and what is wrong with that.

        If `state` is None, all processes were killed but the power stayed on. The caller must
        already have told the oracle about the crash.
        """
        run, rebooted = self.run, state is not None
        recovery = self._recovery(f"boot-{run.depth + rebooted}")
        outcome = recovery.outcome(state or cached_state(run.machine.disk))
        return outcome, verdict(oracle, outcome, rebooted or run.cache_was_lost)

    def end(self, state: CrashState | None) -> None:
        """Kill all processes. If a crash state is given, also cut the power."""
        if state is None:
            phase = RunPhase(tuple(self.taken), None, "kill")
            self._say("      all processes end; another one opens the store")
        else:
            phase = RunPhase(tuple(self.taken), state.digest()[:16])
            self._say(f"      the power is cut and leaves state {phase.state}:")
            for path, content in zip(state.paths, state.contents, strict=True):
                self._say(f"        {path}: {content!r}")
        self.plan, self.taken = self.plan.then(phase), []
        self.run.oracle.crash()
        self.seen, self.broken = self.recover(state, self.run.oracle)

    def reboot(self, state: CrashState) -> None:
        """Start the host again on the crash state that the power cut left."""
        self.run.abandon()
        self.run = SimulatedRun(self.run.target, self.plan, (state, self.run.oracle))

    def close(self) -> None:
        """End the threads that have stopped in the middle of a call."""
        self.run.abandon()


def replay(
    plan: RunPlan, target: SimulatedEngine, say: Callable[[str], None] = lambda _: None
) -> str:
    """Run a plan again, and pass each step to `say`. Return the violation, or ""."""
    with target.constants(), closing(Playback(plan, target, say)) as playback:
        return playback.follow(plan.phases)
