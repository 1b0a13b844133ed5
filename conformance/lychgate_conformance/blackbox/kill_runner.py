"""Kills an adapter with SIGKILL before each call that changes the store, in one run for each call.

The adapter has already started when it is traced, so its start-up is neither slowed nor counted.
Writing a reply counts as a call too, because a kill there leaves an operation that is complete but
not acknowledged. A kill after a call needs no run, because it equals a kill before the next call.

A kill counts only if the adapter was seen paused before its call (`pause`). A kill that did not
happen is reported, and never taken for a pass.

For a store behind a connection, the adapter is killed before every send and every receive, and the
store is then read on its server.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.adapter.host import HostPool, KillableHost
from lychgate_conformance.blackbox.checker import Checker, Left, Reading
from lychgate_conformance.blackbox.dialect import Word, call_of
from lychgate_conformance.blackbox.examination import CrashFailure
from lychgate_conformance.blackbox.pause import ANSWER, Stop, TracedWorkers
from lychgate_conformance.blackbox.script import Answered, Script, ScriptHistory, checked
from lychgate_conformance.harness.target import Target
from lychgate_conformance.powercut.calls import MUTATING
from lychgate_conformance.powercut.recording import snapshot
from lychgate_conformance.verdict import BackendDied

_WARM = 9001


@dataclass(frozen=True, slots=True)
class Killed:
    """Describes one kill that happened."""

    at: str
    """This is the call before which the adapter was killed, as text."""
    script: Script
    history: ScriptHistory
    acked: int
    left: Left
    outcome: Reading

    def failure(self, problem: str) -> CrashFailure:
        """Return this kill as a failure that `explain` can describe."""
        outcome = Reading(self.outcome.view, f"killed before {self.at}: {problem}")
        return CrashFailure.unrecorded(self.script, self.history, self.left, self.acked, outcome)


class KillRunner(TracedWorkers):
    """Kills one target's adapters."""

    def __init__(self, target: Target, pool: HostPool, left: Callable[[], float]) -> None:
        super().__init__(target, pool, left)
        self.happened = 0
        self.missed: list[int] = []

    def points(self, script: Script) -> tuple[str, ...]:
        """Return every call and reply of a script before which a kill is tried, in order."""
        _, stop = self._run(script, self.world(), (ANSWER,) * len(script.words))
        return () if stop is None else stop.calls

    def kill(self, script: Script, number: int, checker: Checker) -> Killed | None:
        """Kill an adapter before the call with this number. Return None if it never got there."""
        world = self.world()
        answered, stop = self._run(script, world, (number,))
        if stop is None:
            self.missed.append(number)
            return None
        self.happened += 1
        acked = sum(it.reply is not None for it in answered)
        history = script.history(answered, self.target.capabilities)
        left: Left = world if self.remote else snapshot(world)
        shutil.rmtree(world, ignore_errors=True)
        where = f"{stop.calls[-1]}, call {number}".replace(f"{world.name}/", "")
        return Killed(where, script, history, acked, left, checker.outcome(left))

    def attach(self, host: KillableHost, only: Container[str] | None = MUTATING) -> None:
        if self.remote:  # A store of its own makes the adapter load its client before the trace.
            host.ask(Script(()).opening(_WARM, self.base / "warm"), self.left())
            host.ask(call_of(Word(1, "close"), 0, _WARM).request(), self.left())
        super().attach(host, only)

    def _run(
        self, script: Script, world: Path, stops: Sequence[int]
    ) -> tuple[list[Answered], Stop | None]:
        """Kill a new adapter at the last stop. Return its words, and that stop if it got there."""
        answered: list[Answered] = []
        left = len(stops)
        host = self.host(1)
        self.tracer.arm(stops)
        for place, word in enumerate(script.words):
            call, request = script.request(word, place, world, answered)
            host.send(request)
            while (stop := self.tracer.wait(host, self.left())) is not None:
                left -= 1
                if left == 0:
                    self.kill_held(self.left())
                    return [*answered, Answered(word, call, None)], stop
                self.tracer.go()
            try:
                answered.append(checked(word, call, host.take(self.left())))
            except BackendDied as error:
                raise BackendDied(f"{word}: {error}") from error
        self.drop(1)
        return answered, None
