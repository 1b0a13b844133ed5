"""At level 5, a second process opens a delivery queue while the first one is paused in a call.

At most one of the two may have the queue. If the second one gets it, it does its other words before
the first one goes on. The last one to have the queue enqueues an item, and a later process must
find every change that was acknowledged to either of them.

A *word* is one operation of a script, such as `put:a` (see `blackbox.dialect`).
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import replace

from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.blackbox.dialect import Word, offered
from lychgate_conformance.blackbox.pause import ANSWER, Stop, TracedWorkers, waits
from lychgate_conformance.blackbox.script import Answered, Script, checked
from lychgate_conformance.cases.support.crash import BOUNDS, explorer_for
from lychgate_conformance.cases.support.sampling import evenly, sample
from lychgate_conformance.cases.support.scenario import Scenario, control, words_in
from lychgate_conformance.cases.support.schedules import PLACES_MAX
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import StoreCall
from lychgate_conformance.verdict import THROUGH, Failed, NotMeasured, effect_of

_PATIENCE_S = 1.0
"""A worker that neither sleeps nor replies for this long is assumed to be waiting."""


def paused_queue(context: Context, scenario: Scenario) -> None:
    """Pause worker 1 before each call of the scenario's word, and let worker 2 use the queue."""
    script = scenario.script_for(context.target, f"{scenario.script} {scenario.word}")
    seconds = [words_in("delivery", text) for text in scenario.others]
    seconds = [words for words in seconds if offered(words, context.methods) == words]
    explorer = explorer_for(context, BOUNDS)
    workers = TracedWorkers(context.target, context.pool, context.clock.left)
    try:
        control(context, explorer, script)
        last = _QueueRun(workers, script, seconds[0]).play(ANSWER)
        if last is None:
            raise NotMeasured(f"the tracer did not see the reply to {scenario.word}")
        places = evenly(range(1, last.number + 1), PLACES_MAX, context.rng)
        schedules = 0
        for place in sample(context, places, PLACES_MAX, "places to pause at"):
            for words in seconds:
                run = _QueueRun(workers, script, words)
                schedules += run.play(place) is not None
                if not run.has_second_got_in:
                    break  # All words of worker 2 begin with `open`, so they would end alike.
        context.notes.append(f"schedules: {schedules}")
    finally:
        workers.end()
        explorer.end()


class _QueueRun:
    """This is one run of a script whose last word is paused. `second` begins with `open`."""

    def __init__(self, workers: TracedWorkers, script: Script, second: Sequence[Word]) -> None:
        self._workers, self._script = workers, script
        self._second = [replace(it, worker=2) for it in second]
        self._world = workers.world()
        self._answered: list[Answered] = []
        self._stop: Stop | None = None
        self.has_second_got_in = False
        """This is true if worker 2 has opened the queue while worker 1 was paused."""

    def play(self, place: int) -> Stop | None:
        """Return where worker 1 was paused, or None if it did not get there. Raises Failed."""
        *before, word = self._script.words
        self._do(before)
        try:
            for worker in self._overlap(word, place):
                self._do(self._words("put:later close", worker))
            self._do(self._words("open items claim close", 3))
            history = self._script.history(self._answered, self._workers.target.capabilities)
            if (violation := history.contradiction()) is not None:
                raise Failed(f"its results cannot be explained: {violation}")
        except Failed as error:
            where = self._stop.calls[-1] if self._stop else "nothing"
            second = " ".join(map(str, self._second))
            text = f"{error}\nAfter `{self._script}`, worker 1 was paused before {where}."
            text += f" Meanwhile worker 2 tried `{second}`."
            call, _ = self._request(word)
            cause = f"a pause in {word.kind if call is None else call.method}"
            raise Failed(text, effect_of(str(error)) + THROUGH + cause) from error
        finally:
            shutil.rmtree(self._world, ignore_errors=True)
        return self._stop

    def _overlap(self, word: Word, place: int) -> list[int]:
        """Let worker 2 use the queue within a word of worker 1. Return who has it afterwards."""
        workers, tracer = self._workers, self._workers.tracer
        first, second = workers.host(1), workers.host(2)
        opening, *later_words = self._second
        call, request = self._request(word)
        tracer.arm((place,))
        first.send(request)
        self._stop = tracer.wait(first, workers.left())
        second.send(self._script.opening(1, self._world))
        is_waiting = self._stop is not None and waits(second, _PATIENCE_S)
        is_second_open = False
        try:
            if not is_waiting:
                is_second_open = self._is_open(opening, None, second.take(workers.left()))
            if is_second_open:
                self.has_second_got_in = True
                self._do(later_words)
                is_second_open = self._second[-1].kind != "close"
        finally:
            if self._stop is not None:
                tracer.go()
            tracer.arm(())
        is_first_open = self._is_open(word, call, first.take(workers.left()))
        if is_waiting:
            is_second_open = self._is_open(opening, None, second.take(workers.left()))
        if is_first_open and is_second_open:
            raise Failed("two processes have the queue open at the same time")
        return [1] if is_first_open else [2] if is_second_open else []

    def _is_open(self, word: Word, call: StoreCall | None, reply: Json) -> bool:
        """Note the reply to a word. Return whether its worker has the queue open now."""
        if word.kind == "open" and reply.get("error", {}).get("code") == "locked":
            return False
        self._answered.append(checked(word, call, reply))
        return word.kind != "close"

    def _words(self, text: str, worker: int) -> list[Word]:
        words = offered(words_in("delivery", text), self._workers.target.methods)
        return [replace(it, worker=worker) for it in words]

    def _request(self, word: Word) -> tuple[StoreCall | None, Json]:
        return self._script.request(word, len(self._answered), self._world, self._answered)

    def _do(self, words: Sequence[Word]) -> None:
        for word in words:
            call, request = self._request(word)
            reply = self._workers.host(word.worker).ask(request, self._workers.left())
            self._answered.append(checked(word, call, reply))
