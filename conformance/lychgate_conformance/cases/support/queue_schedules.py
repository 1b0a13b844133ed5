"""Level 5 for a delivery queue: a second process opens it while the first one is paused in a call.

At most one of the two may have the queue. That one enqueues an item, and a later process must
find what both were told.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import replace

from lychgate_conformance.blackbox.dialect import Word, offered
from lychgate_conformance.blackbox.pause import ANSWER, Stop, TracedWorkers, waits
from lychgate_conformance.blackbox.script import Answered, Script, checked
from lychgate_conformance.cases.support.crash import BOUNDS, explorer_for
from lychgate_conformance.cases.support.sampling import evenly, sample
from lychgate_conformance.cases.support.scenario import Scenario, control, words_in
from lychgate_conformance.cases.support.schedules import PLACES_MAX
from lychgate_conformance.harness.context import Context
from lychgate_conformance.protocol.wire import Json
from lychgate_conformance.verdict import THROUGH, Failed, NotMeasured, effect_of

_PATIENCE_S = 0.1


def paused_queue(context: Context, scenario: Scenario) -> None:
    """Pause worker 1 before each call of the scenario's word, and let worker 2 open the queue."""
    script = scenario.script_for(context.target, f"{scenario.script} {scenario.word}")
    explorer = explorer_for(context, BOUNDS)
    workers = TracedWorkers(context.target, context.pool, context.clock.left)
    try:
        control(context, explorer, script)
        last = _QueueRun(workers, script).play(ANSWER)
        if last is None:
            raise NotMeasured(f"the result of {scenario.word} was not seen to be written")
        places = evenly(range(1, last.number + 1), PLACES_MAX, context.rng)
        stops = [
            _QueueRun(workers, script).play(it)
            for it in sample(context, places, PLACES_MAX, "places to pause at")
        ]
        context.notes.append(f"{sum(it is not None for it in stops)} schedules")
    finally:
        workers.end()
        explorer.end()


class _QueueRun:
    """One run of a script, whose last word is paused."""

    def __init__(self, workers: TracedWorkers, script: Script) -> None:
        self._workers, self._script = workers, script
        self._world = workers.world()
        self._answered: list[Answered] = []
        self._stop: Stop | None = None

    def play(self, place: int) -> Stop | None:
        """Return where worker 1 was paused, or None if it did not get there. Raises Failed."""
        *before, word = self._script.words
        self._do(before)
        try:
            for worker in self._overlap(word, place):
                self._do(self._words("put:later close", worker))
            self._do(self._words("open items claim close", 3))
            history = self._script.history(self._answered, self._workers.target.claims)
            if (violation := history.contradiction()) is not None:
                raise Failed(f"its results cannot be explained: {violation}")
        except Failed as error:
            where = self._stop.calls[-1] if self._stop else "nothing"
            text = f"{error}\nAfter `{self._script}`, worker 1 was paused before {where}."
            cause = f"a pause in {self._answered[len(before)].method}"
            raise Failed(text, effect_of(str(error)) + THROUGH + cause) from error
        finally:
            shutil.rmtree(self._world, ignore_errors=True)
        return self._stop

    def _overlap(self, word: Word, place: int) -> list[int]:
        """Let worker 2 open the queue within a word of worker 1. Return who has it afterwards."""
        workers, tracer = self._workers, self._workers.tracer
        first, second = workers.host(1), workers.host(2)
        call, request = self._request(word)
        tracer.arm((place,))
        first.send(request)
        self._stop = tracer.wait(first, workers.left())
        second.send(self._script.opening(1, self._world))
        if self._stop is not None:
            waits(second, _PATIENCE_S)
            tracer.go()
        tracer.arm(())
        replies = {1: first.take(workers.left()), 2: second.take(workers.left())}
        self._answered.append(Answered(word, call, replies[1]))
        owners = []
        for worker, asked in ((1, word), (2, Word(2, "open"))):
            locked = replies[worker].get("error", {}).get("code") == "locked"
            if not (locked and asked.kind == "open"):
                checked(asked, call if worker == 1 else None, replies[worker])
                owners += [worker] if asked.kind != "close" else []
        if len(owners) > 1:
            raise Failed("two processes have the queue open at the same time")
        return owners

    def _words(self, text: str, worker: int) -> list[Word]:
        words = offered(words_in("delivery", text), self._workers.target.methods)
        return [replace(it, worker=worker) for it in words]

    def _request(self, word: Word) -> Json:
        return self._script.request(word, len(self._answered), self._world, self._answered)

    def _do(self, words: Sequence[Word]) -> None:
        for word in words:
            call, request = self._request(word)
            reply = self._workers.host(word.worker).ask(request, self._workers.left())
            self._answered.append(checked(word, call, reply))
