"""Records scripts on one backend, and prepares the examinations of their crash states.

With a server (`protocol.served`), it is the server whose files are recorded and crashed.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

import functools
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import chain, islice, zip_longest
from pathlib import Path

from lychgate_conformance.adapter.host import HostPool, KillableHost
from lychgate_conformance.adapter.served import ServerPlace
from lychgate_conformance.blackbox.checker import Checker
from lychgate_conformance.blackbox.delivery_checker import checker_for
from lychgate_conformance.blackbox.dialect import CHANGES, offered
from lychgate_conformance.blackbox.examination import (
    Bounds,
    CrashCounts,
    CrashFailure,
    Examination,
    Recorded,
)
from lychgate_conformance.blackbox.reboot import reboot_words
from lychgate_conformance.blackbox.script import Answered, Script, checked, place_acks
from lychgate_conformance.blackbox.strace_adapter import Traced
from lychgate_conformance.harness.target import Target
from lychgate_conformance.powercut import strace
from lychgate_conformance.powercut.calls import RAW, RECORDED
from lychgate_conformance.powercut.micro_ops import DataOp
from lychgate_conformance.powercut.recording import Recording, read_trace, record, snapshot
from lychgate_conformance.powercut.state import CrashState, crash_state_of
from lychgate_conformance.powercut.strace import Event
from lychgate_conformance.verdict import AdapterError

_CALL_LIMIT_S = 60.0
_NAMES_MAX = 3
_RECOVERY_PLACE = 900
"""The words of a recovery are numbered from here, so that their payloads are new."""

_prepared = functools.cache(snapshot)


class Explorer:
    """Explores scripts on one target."""

    def __init__(
        self,
        target: Target,
        base: Path,
        bounds: Bounds,
        wait: Callable[[], float] | None = None,
        pool: HostPool | None = None,
        server: ServerPlace | None = None,
    ) -> None:
        self.pool = pool
        self.target = target
        self.base = base
        self.bounds = bounds
        self.server = server
        self.tally = CrashCounts()
        self._checkers: dict[tuple[str, int], Checker] = {}
        self._made = 0
        self.left = wait or (lambda: _CALL_LIMIT_S)

    def checker(self, script: Script, boot: int) -> Checker:
        """Return the long-lived checker for the options of a script and this boot."""
        key = repr(script.opening(0, self.base)), boot
        if key not in self._checkers:
            self._checkers[key] = checker_for(self.target, script, boot)
            self._checkers[key].pool = self.pool
            self._checkers[key].server = self.server
        return self._checkers[key]

    def end(self) -> None:
        for checker in self._checkers.values():
            checker.end()
        self._checkers.clear()
        if self.server is not None:
            self.server.end()

    # --- recording ----------------------------------------------------------------------------

    def run(self, script: Script) -> Recorded:
        """Record a script on a new store."""
        script = replace(script, words=offered(script.words, self.target.methods))
        start = crash_state_of({})
        if self.server is not None:
            start = _prepared(self.server.command.prepared)
        recording, answered, events_of = self._record(script, start)
        recorded = Recorded(
            recording, script.history(answered, self.target.capabilities), events_of
        )
        if self.server is not None and (problem := self._data_elsewhere(script, recorded, start)):
            names = ", ".join(recording.elsewhere[:_NAMES_MAX])
            changed = f" Outside that directory, the run has changed {names}." if names else ""
            raise AdapterError(
                f"the server does not keep its data in {{dir}}, so the suite cannot crash it: "
                f"{problem}.{changed} Give it {{dir}} for all its data in the command of --server."
            )
        return recorded

    def _data_elsewhere(self, script: Script, recorded: Recorded, start: CrashState) -> str:
        """Return the evidence that a recorded server has its data outside its directory, or "".

        Crash states replace only that directory. Data elsewhere would be in every one of them, or
        in none, and the store would be blamed for that.
        """
        reading = self.checker(script, 0).outcome(start)
        if reading.error or not recorded.history.allows(reading.view, 0, host_crash=False):
            what = reading.error or "it still has the tasks of the run"
            return f"when it starts again on the files from before the run, {what}"
        if not any(isinstance(op, DataOp) for op in recorded.recording.disk.log):
            return "it has written to no file there, not even when it was stopped"
        return ""

    def world(self, start: CrashState | None = None) -> Path:
        """Create a directory that is empty, or that holds these files."""
        self._made += 1
        world = self.base / f"world-{self._made}"
        (start or crash_state_of({})).write_to(world)
        return world

    def play(
        self, script: Script, host_of: Callable[[int], KillableHost], world: Path, first: int = 0
    ) -> list[Answered]:
        """Let each worker do its words, numbered from `first`. Raise Failed if a call raises."""
        answered: list[Answered] = []
        for place, word in enumerate(script.words, first):
            host = host_of(word.worker)
            if word.kind == "exit":
                host.exit(self.left())
                answered.append(Answered(word, None, {"ok": None}))
                continue
            call, request = script.request(word, place, world, answered)
            answered.append(checked(word, call, host.ask(request, self.left())))
        return answered

    def _record(
        self, script: Script, start: CrashState, first: int = 0, boot: int = 0
    ) -> tuple[Recording, list[Answered], dict[int, list[Event]]]:
        """Play a script on these files. Return its recording, its results and each trace."""
        server = self.server
        world = self.world(start) if server is None else server.directory
        prefix = reboot_words(boot) if server is None else server.prefix
        adapters: dict[int, Traced] = {}

        def host_of(worker: int) -> KillableHost:
            if worker not in adapters:
                output = self.base / f"trace-{self._made}-{worker}"
                adapters[worker] = Traced(self.target, output, prefix)
            return adapters[worker].host

        try:
            if server is not None:
                self._start_server(server, script, start)
            answered = self.play(script, host_of, server.base if server else world, first)
            events_of = {worker: it.finish(self.left()) for worker, it in adapters.items()}
        finally:
            for one in adapters.values():
                one.host.end()
            problem = "" if server is None else server.stop()
        if problem:
            raise AdapterError(f"the server did not stop as it should: {problem}")
        events = [it for trace in events_of.values() for it in trace]
        if server is not None:
            events += read_trace(self.base / "trace-server")
        recording = self.apply(events, world, start, [it.stdout for it in adapters.values()])
        lines = [(it.adapter, it.at) for it in recording.spoken]
        return recording, place_acks(lines, answered, list(adapters)), events_of

    def _start_server(self, server: ServerPlace, script: Script, start: CrashState) -> None:
        """Start the server on these files under strace, and wait until the backend can use it."""
        start.write_to(server.directory)
        server.start([*strace.options(self.base / "trace-server", RECORDED, raw=RAW), "--"])
        if problem := self.checker(script, 0).wait_for_server().error:
            raise AdapterError(f"under strace, {problem}")

    def apply(
        self, events: list[Event], world: Path, start: CrashState, stdouts: list[str]
    ) -> Recording:
        """Return the recording of a world, and remove the world. Raise NotMeasured on failure."""
        try:
            rebuilt = self.target.capabilities.rebuilt
            directory = os.getcwd() if self.server is None else str(self.server.base)
            return record(events, world, start, stdouts, directory, rebuilt=rebuilt)
        finally:
            shutil.rmtree(world, ignore_errors=True)

    # --- judging ------------------------------------------------------------------------------

    def examine(
        self, script: Script, recorded: Recorded, boot: int, since: int = 0, again: bool = False
    ) -> Examination:
        """Return the examination of a recording. With `again`, it gets the smaller budget."""
        bounds = replace(self.bounds, states_max=self.bounds.again_max) if again else self.bounds
        checker = self.checker(script, boot)
        return Examination(script, recorded, checker, bounds, boot, since, self.left)

    def examinations(
        self, script: Script, boot: int, since: int = 0, recoveries: int = 0
    ) -> Iterator[Examination]:
        """Yield the examination of a script, and then those of recoveries from its good states.

        What a recovery has shown as absent must stay absent, because a caller may have acted on
        that (D29).
        """
        first = self.examine(script, self.run(script), boot, since)
        yield first
        recovery = script.recovery()
        recovery = replace(recovery, words=offered(recovery.words, self.target.methods))
        seen_at = next(place for place, it in enumerate(recovery.words) if it.kind in CHANGES)
        for state, acked in _varied(list(first.good.values()), recoveries):
            recording, answered, _ = self._record(recovery, state, _RECOVERY_PLACE, boot=1)
            recorded = Recorded(recording, first.history.second(answered, acked, seen_at))
            second = self.examine(recovery, recorded, boot=2, again=True)
            second.start = state
            self.tally.recoveries += 1
            yield second

    def first_failure(self, examinations: Iterator[Examination]) -> CrashFailure | None:
        """Return the first bad crash state of these examinations, or None if there is none."""
        found = (it.failures(it.timeline, it.bounds.states_max, self.tally) for it in examinations)
        return next(chain.from_iterable(found), None)

    def host_crashes(self, script: Script, recoveries: int = 0) -> CrashFailure | None:
        return self.first_failure(self.examinations(script, 1, recoveries=recoveries))

    def process_kills(self, script: Script) -> CrashFailure | None:
        return self.first_failure(self.examinations(script, 0))


def _varied(states: Sequence[tuple[CrashState, int]], count: int) -> list[tuple[CrashState, int]]:
    """Return `count` states with as many different sets of files as possible, late ones first."""
    by_paths: dict[tuple[str, ...], list[tuple[CrashState, int]]] = {}
    for it in sorted(states, key=lambda it: -it[1]):
        by_paths.setdefault(it[0].paths, []).append(it)
    return list(islice(filter(None, chain(*zip_longest(*by_paths.values()))), count))
