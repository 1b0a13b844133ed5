"""Kills a worker during a call, lets another worker go on, and then cuts the power.

The second worker sees what the first left in the cache, although that may not be on the disk. For
example, it may fsync its own bytes in a file whose rename is not yet durable. A power cut then
loses those bytes (D32, D19).

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace

from lychgate_conformance.blackbox.dialect import Word
from lychgate_conformance.blackbox.examination import Examination, Recorded
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.injector import Injector, Strike
from lychgate_conformance.blackbox.scope import path_in
from lychgate_conformance.blackbox.script import Answered, Script, checked, place_acks
from lychgate_conformance.blackbox.strace_adapter import Traced
from lychgate_conformance.powercut.calls import RECORDED
from lychgate_conformance.powercut.recording import read_trace
from lychgate_conformance.powercut.state import crash_state_of
from lychgate_conformance.powercut.strace import Event, Syscall
from lychgate_conformance.powercut.strace_attach import Attached
from lychgate_conformance.verdict import BackendDied, NotMeasured


def crashes_after_kills(
    explorer: Explorer,
    before: Script,
    after: Script,
    choose: Callable[[Sequence[Strike]], Iterable[Strike]] = list,
) -> Iterator[Examination]:
    """Kill the first worker at each call of its last word, let the others go on, cut the power."""
    places = last_places(explorer.run(before), str(explorer.base))
    missed = []
    for place in choose(places):
        recorded = _succeed(explorer, before, after, place)
        if recorded is None:
            missed.append(f"{place.name} {place.when}")
            continue
        explorer.tally.successions += 1
        script = Script((*before.words, *after.words), before.frequency)
        yield explorer.examine(script, recorded, boot=1, since=len(before.words), again=True)
    if missed:
        raise NotMeasured(f"these kills did not happen: {', '.join(missed[:5])}")


def last_places(recorded: Recorded, base: str) -> list[Strike]:
    """Return a kill for each call of the last word that changed a file."""
    answered = recorded.history.answered
    counts: Counter[str] = Counter()
    numbers: dict[tuple[int, int], int] = {}
    for event in recorded.events_of[1]:
        if isinstance(event, Syscall) and path_in(event, base) is not None:
            counts[event.name] += 1
            numbers[event.pid, event.line] = counts[event.name]
    return [
        Strike(step.call.name, numbers[step.call.pid, step.call.line], kills=True)
        for step in recorded.recording.steps
        if answered[-2].at < step.begin < answered[-1].at
    ]


def _succeed(explorer: Explorer, before: Script, after: Script, place: Strike) -> Recorded | None:
    """Record a kill and the work of the next worker. Return None if the kill did not happen."""
    world = explorer.world()
    answered: list[Answered] = []
    output = world.with_suffix(".first")
    injector = Injector([place.name])
    first = explorer.target.new_process(injector.words)
    stdout = first.output
    second = Traced(explorer.target, world.with_suffix(".second"))
    try:
        first.ask({"do": "memory"}, explorer.left())  # A reply shows that the worker has started.
        attached = Attached(first.pid, output, RECORDED)
        injector.arm(explorer.base, [place])
        for number, word in enumerate(before.words):
            call, request = before.request(word, number, world, answered)
            try:
                reply = (first if word.worker == 1 else second.host).ask(request, explorer.left())
            except BackendDied:
                answered.append(Answered(word, call, None))
                break
            answered.append(checked(word, call, reply))
        first.kill()
        attached.end()
        ended = read_trace(output)
        if not injector.struck or answered[-1].reply is not None:
            return None
        answered.append(Answered(Word(1, "exit"), None, {"ok": None}))
        answered += explorer.play(after, lambda _: second.host, world, 100)
        events: list[Event] = [*ended, *second.finish(explorer.left())]
    finally:
        first.end()
        injector.end()
        second.host.end()
    recording = explorer.apply(events, world, crash_state_of({}), [stdout, second.stdout])
    lines = [(it.adapter, it.at) for it in recording.spoken]
    placed = place_acks(lines, answered, [1, after.words[0].worker])
    dead = {it.pid for it in ended}
    steps = [it.end for it in recording.steps if it.call.pid in dead]
    cut = next(place for place, it in enumerate(placed) if it.reply is None)
    placed[cut] = replace(placed[cut], at=max([*(it - 1 for it in steps), placed[cut - 1].at]))
    return Recorded(recording, before.history(placed, explorer.target.capabilities))
