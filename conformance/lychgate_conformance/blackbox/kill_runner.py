"""Real kills: SIGKILL before every call that changes the store, one run for each.

Rules of this file
  * The adapter is up already when it is traced: starting up costs nothing, and calls are counted
    from there. The writing of each answer counts as well: a kill before it has done everything.
  * What a kill after a call leaves is what the one before the next call leaves.
  * A kill counts only when the adapter was seen to stand before its call (`pause`). One that did
    not happen is reported, never taken for a pass.
  * A store behind a connection: before every call on a connection, sends and receives alike. What
    is left then is looked at on the server.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.blackbox.calls import MUTATING
from lychgate_conformance.blackbox.checker import Checker, Left, Outcome, memory_directory
from lychgate_conformance.blackbox.explorer import Failure
from lychgate_conformance.blackbox.pause import ANSWER, Stop, Tracer
from lychgate_conformance.blackbox.recording import snapshot
from lychgate_conformance.blackbox.script import Answered, Script, ScriptHistory, checked
from lychgate_conformance.blackbox.words import Word, call_of
from lychgate_conformance.harness.target import Target
from lychgate_conformance.protocol.host import KillableHost, Pool
from lychgate_conformance.verdict import BackendDied

_WARM = 9001


@dataclass(frozen=True, slots=True)
class Killed:
    """One kill that happened."""

    at: str
    """The call that the adapter stood before, as text."""
    script: Script
    history: ScriptHistory
    acked: int
    left: Left
    outcome: Outcome

    def failure(self, problem: str) -> Failure:
        """This kill as a failure, to be explained."""
        outcome = Outcome(self.outcome.view, f"killed before {self.at}: {problem}")
        return Failure.unrecorded(self.script, self.history, self.left, self.acked, outcome)


class Killer:
    """Kills one target's adapters."""

    def __init__(self, target: Target, pool: Pool, left: Callable[[], float]) -> None:
        self.target = target
        self.base = memory_directory("lychgate-kills-")
        self._remote = not target.claims.uses_path
        self._pool = pool
        self._left = left
        self._tracer = Tracer()
        self._made = 0
        self.happened = 0
        self.missed: list[int] = []

    def end(self) -> None:
        """Leave nothing behind."""
        self._tracer.end()
        shutil.rmtree(self.base, ignore_errors=True)

    def points(self, script: Script) -> tuple[str, ...]:
        """Every call of the script's words that is killed at, and every answer, in order."""
        with self._world() as world, self._adapter() as host:
            _, stop = self._run(host, script, world, (ANSWER,) * len(script.words))
            return () if stop is None else stop.calls

    def kill(self, script: Script, number: int, checker: Checker) -> Killed | None:
        """One run that ends before the call of this number; None when it did not get there."""
        with self._world() as world:
            with self._adapter() as host:
                answered, stop = self._run(host, script, world, (number,))
                if stop is None:
                    self.missed.append(number)
                    return None
                self._tracer.kill(host, self._left())
            self.happened += 1
            acked = sum(it.reply is not None for it in answered)
            history = script.history(answered, self.target.claims)
            left: Left = world if self._remote else snapshot(world)
        where = f"{stop.calls[-1]}, call {number}".replace(f"{world.name}/", "")
        return Killed(where, script, history, acked, left, checker.outcome(left))

    @contextmanager
    def _world(self) -> Iterator[Path]:
        self._made += 1
        world = self.base / f"killed-{self._made}"
        world.mkdir()
        try:
            yield world
        finally:
            shutil.rmtree(world, ignore_errors=True)

    @contextmanager
    def _adapter(self) -> Iterator[KillableHost]:
        """An adapter that has started and is traced; nothing of it is left."""
        host = self._pool.take()
        try:
            host.ask({"do": "memory"}, self._left())  # it has started, and waits for requests
            if self._remote:
                self._warm(host)
            base = None if self._remote else self.base
            self._tracer.attach(host, base, self._left(), MUTATING)
            yield host
            if self._tracer.holds:
                self._tracer.kill(host, self._left())
        except BaseException:
            self._tracer.end()  # first: nobody who is held can be ended
            self._tracer = Tracer()
            raise
        finally:
            host.end()

    def _warm(self, host: KillableHost) -> None:
        """Have the adapter load its client before it is traced, by a store that is no other's."""
        opened = Script(()).opening(_WARM, self.base / "warm")
        host.ask(opened, self._left())
        host.ask(call_of(Word(1, "close"), 0, _WARM).request(), self._left())

    def _run(
        self, host: KillableHost, script: Script, world: Path, stops: Sequence[int]
    ) -> tuple[list[Answered], Stop | None]:
        """Up to the last of the stops: the words that were answered, and the one that was not."""
        answered: list[Answered] = []
        left = len(stops)
        stop: Stop | None = None
        self._tracer.arm(stops)
        for place, word in enumerate(script.words):
            call, request = script.request(word, place, world, answered)
            host.send(request)
            while (found := self._tracer.wait(host, self._left())) is not None:
                stop = found
                left -= 1
                if left == 0:
                    return [*answered, Answered(word, call, None)], stop
                self._tracer.go()
            try:
                answered.append(checked(word, call, host.take(self._left())))
            except BackendDied as error:
                raise BackendDied(f"{word}: {error}") from error
        return answered, None
