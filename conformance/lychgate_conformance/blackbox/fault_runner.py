"""Runs a script on one adapter, and injects one error (a `Fault`) into the run.

One adapter serves many runs, each in a directory of its own, and `injector` makes its calls fail.
strace takes longer than the run itself, so it is attached only if the run is studied or recorded,
or if the error comes from a resource limit.

Killing an idle adapter would leave its files as they are, so a snapshot stands in for that kill.
A store on a server is read in place.

A run counts only if the error hit a file of the store or a connection to it. Otherwise the run
proves nothing, whatever its outcome.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

import os
import resource
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from lychgate_conformance.adapter.host import HostPool, KillableHost
from lychgate_conformance.blackbox.checker import Left
from lychgate_conformance.blackbox.dialect import Word, offered, parse_words
from lychgate_conformance.blackbox.errnos import FAILING, FAILING_ON_CONNECTIONS
from lychgate_conformance.blackbox.examination import Recorded
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.fault_session import FaultSession
from lychgate_conformance.blackbox.faults import Fault, Site, settled, sites, struck
from lychgate_conformance.blackbox.injector import Injector, in_trace
from lychgate_conformance.blackbox.scope import CONNECTION, About, below, unseen
from lychgate_conformance.blackbox.script import Answered, Script, checked, place_acks
from lychgate_conformance.powercut.calls import RECORDED
from lychgate_conformance.powercut.micro_ops import Recorder
from lychgate_conformance.powercut.recording import (
    Recording,
    Unexplained,
    read_trace,
    record,
    snapshot,
)
from lychgate_conformance.powercut.state import CrashState, crash_state_of
from lychgate_conformance.powercut.strace import Event, RecordingError, Syscall
from lychgate_conformance.powercut.strace_attach import Attached, family
from lychgate_conformance.verdict import THROUGH, Failed, Inconclusive, NotMeasured

OTHER = parse_words("2/open 2/dead:other 2/task:other 2/list 2/close")
"""Another process does these words after each word of the script, while the first one is idle."""

_CALLS = tuple(dict.fromkeys((*RECORDED, *FAILING)))
_ATTEMPTS = 3
_NO_FAULT = Fault("no call fails", (), 0)


@dataclass(frozen=True, slots=True)
class Setup:
    """Holds the files on which a script starts, and the oracle's states for them (None: empty)."""

    crash_state: CrashState = field(default_factory=lambda: crash_state_of({}))
    states: frozenset[Any] | None = None
    before: Script | None = None
    """Another process does this first, if the store has no files that could be put there."""


@dataclass(slots=True)
class Faulted:
    """Describes one run into which an error was injected."""

    fault: Fault
    script: Script
    answered: list[Answered]
    """These are all words with their results, including those after the injected error."""
    left: Left
    """This holds the files at the end, or the world whose store lies on a server."""
    recorded: Recorded | None
    """This is the recording, or None if it was not wanted or could not be followed."""
    struck: int
    """This is the number of the word that the injected error hit first."""
    over: int
    """This is the number of the first word after the injected error had ended."""
    end: str = ""
    """This says how the adapter ended, if it died."""


class FaultRunner:
    """Makes calls of one target's adapters fail."""

    def __init__(
        self,
        explorer: Explorer,
        pool: HostPool,
        setup: Setup | None = None,
        *,
        records: bool = False,
        other: bool = False,
    ) -> None:
        """Prepare the runs. `pool` starts the processes in which nothing fails.

        With `records`, each run is recorded, so that power cuts can be simulated in it. With
        `other`, another process uses the store after each word, and therefore both before the
        injected error and right after it.
        """
        self.explorer = explorer
        self.setup = setup or Setup()
        self._pool = pool
        self._records = records
        self._goes_on = other
        self._remote = not explorer.target.capabilities.uses_path
        self.happened = 0
        self.missed: list[str] = []
        self.unclear = 0
        """This is the number of runs whose recording could not be followed."""
        self._host: KillableHost | None = None
        self._injector: Injector | None = None
        self._other: KillableHost | None = None

    def end(self) -> None:
        """End every process that this runner has started."""
        self._end_host()
        if self._other is not None:
            self._other.end()
            self._other = None

    def _end_host(self) -> None:
        if self._host is not None:
            self._host.end()
            self._host = None
        if self._injector is not None:
            self._injector.end()
            self._injector = None

    def study(self, script: Script) -> tuple[list[Site], Recording]:
        """Run a script without errors. Return the calls that can fail, and the recording."""
        session, injector = self._begin(script)
        with self._watched(session, injector, None) as events:
            for word in script.words:
                session.do(word)
                self._let_other_work(session, _NO_FAULT)
        if session.end is not None:
            raise session.end
        answered = [checked(it.word, it.call, it.reply) for it in session.answered]
        verbs = [it.kind for it in script.words]
        found = sites(events, self._about(events, session, injector), session.host.output, verbs)
        recording = Recording(Recorder())
        if not self._remote and not self._goes_on:  # The trace lacks the other process.
            recording = self._record(events, session, answered).recording
        self._close(session)
        shutil.rmtree(session.world, ignore_errors=True)
        if not found:
            raise unseen(self.explorer.target.capabilities, "the adapter")
        return found, recording

    def run(self, script: Script, fault: Fault) -> Faulted | None:
        """Run a script with an injected error. Return None if the error never hit.

        A few attempts are made, because the number of receives depends on timing.
        """
        for _ in range(_ATTEMPTS):
            if (found := self._run(script, fault)) is not None:
                self.happened += 1
                return found
        self.missed.append(fault.text)
        return None

    def control(self, script: Script) -> Faulted:
        """Run a script without an injected error, for comparison."""
        found = self._run(script, _NO_FAULT)
        assert found is not None, "there is no injected error that could be missed"
        return found

    def _run(self, script: Script, fault: Fault) -> Faulted | None:
        session, injector = self._begin(script)
        with self._watched(session, injector, fault) as events:
            self._suffer(session, fault, injector)
            injector.disarm()
            session.go_on(fault)
        if fault.limit is None and not fault.strikes:
            place: int | None = 0
        elif fault.limit is None:
            place = injector.struck[0].place if injector.struck else None
        else:
            place = struck(events, fault, below(str(session.world)), session.host.output)
        found = None
        if place is None:
            self._end_host()  # The error may have hit something else, and harmed the adapter.
        else:
            session.struck_at(place, fault)
            recorded = self._recorded(events, session)
            found = Faulted(
                fault,
                script,
                list(session.answered),
                self._left(session),
                recorded,
                place,
                session.over,
                str(session.end or ""),
            )
            self._close(session)
        shutil.rmtree(session.world, ignore_errors=True)
        return found

    def _about(self, events: Sequence[Event], session: FaultSession, injector: Injector) -> About:
        """Return a function that tells which calls of this run are about the store."""
        if not self._remote:
            return below(str(session.world))
        lines = {it.line for it in in_trace(injector.counted, events)}
        return lambda call: CONNECTION if call.line in lines else None

    def _left(self, session: FaultSession) -> Left:
        if self._remote:
            return session.world
        try:
            return snapshot(session.world)
        except (Unexplained, OSError) as error:
            raise NotMeasured(f"the files cannot be read: {error}") from error

    # --- parts of a run -----------------------------------------------------------------------

    def _begin(self, script: Script) -> tuple[FaultSession, Injector]:
        """Return a session in a new world. A new adapter first does the script once to warm up."""
        if self._host is None or self._injector is None:
            self._injector = Injector(FAILING_ON_CONNECTIONS if self._remote else FAILING)
            self._host = self.explorer.target.new_process(self._injector.words)
            before = FaultSession(self.explorer, self._host, self.setup.crash_state, script)
            for word in script.words:
                before.do(word)
            if before.end is not None:
                raise before.end
            if self._can_close:
                before.do(Word(1, "close"))
        session = FaultSession(self.explorer, self._host, self.setup.crash_state, script)
        if self.setup.before is not None:
            leave(self.explorer, self._pool.take(), session.world, self.setup.before)
        return session, self._injector

    @contextmanager
    def _watched(
        self, session: FaultSession, injector: Injector, fault: Fault | None
    ) -> Iterator[list[Event]]:
        """Count calls and inject errors during the block. Afterwards the list holds the trace."""
        events: list[Event] = []
        attached = None
        if fault is None or fault.limit is not None or self._records:
            calls = FAILING_ON_CONNECTIONS if self._remote else _CALLS
            attached = Attached(session.host.pid, session.world.with_suffix(".trace"), calls)
        try:
            store = None if self._remote else session.world
            injector.arm(store, fault.strikes if fault else (), lambda: len(session.answered))
            yield events
        finally:
            injector.disarm()
            if attached is not None:
                attached.let_go()
        if attached is not None:
            events += settled(read_trace(attached.output), session.host.output)
            attached.output.unlink()
            for call in in_trace(injector.struck, events):
                call.injected = True

    def _suffer(self, session: FaultSession, fault: Fault, injector: Injector) -> None:
        """Do the script with its injected error, and lift any resource limit at the end."""
        pids = family(session.host.pid)

        def limit(soft: int | None = None) -> None:
            if fault.limit is not None:
                for pid in pids:
                    _set_limit(pid, fault.limit.resource, soft)

        injector.after_strike = limit
        for place, word in enumerate(session.script.words):
            if fault.limit is not None and place == fault.word:
                limit(fault.limit.value)
            session.do(word)
            if place == fault.word and not fault.stays and not session.dead:
                limit()
            self._let_other_work(session, fault)
            if fault.recovers and not fault.stays:
                session.recover()
            if word.kind == "open" and not session.opened and not fault.stays:
                session.do(word)
        if not session.dead:
            limit()

    def _let_other_work(self, session: FaultSession, fault: Fault) -> None:
        """Let another process use the same store. Raise Failed if that process hangs."""
        if not self._goes_on or session.dead:
            return
        if self._other is None:
            self._other = self._pool.take()
        # Without `close`, the history could not say when the process gives up its task.
        words = [it for it in OTHER if it.kind != "task" or self._can_close]
        for word in offered(words, self.explorer.target.methods):
            try:
                session.ask(self._other, word)
            except Inconclusive as error:
                self.explorer.left()  # This raises Inconclusive if the case is out of time.
                text = f"{fault}: then another process waits for ever: {error}"
                cause = "" if fault is _NO_FAULT else THROUGH + fault.cause
                raise Failed(text, f"hangs{cause}") from error
        if not self._can_close or session.answered[-1].reply is None:
            self._other.end()
            self._other = None

    def _recorded(self, events: Sequence[Event], session: FaultSession) -> Recorded | None:
        if session.dead or not self._records:
            return None
        try:
            return self._record(events, session, session.answered)
        except RecordingError:
            self.unclear += 1
            return None

    def _record(
        self, events: Sequence[Event], session: FaultSession, answered: Sequence[Answered]
    ) -> Recorded:
        known = [it for it in events if not isinstance(it, Syscall) or it.name in RECORDED]
        state, stdout = self.setup.crash_state, session.host.output
        capabilities = self.explorer.target.capabilities
        recording = record(
            known, session.world, state, [stdout], os.getcwd(), rebuilt=capabilities.rebuilt
        )
        lines = [(it.adapter, it.at) for it in recording.spoken]
        placed = place_acks(lines, answered, [1])
        history = session.script.history(placed, capabilities, self.setup.states)
        return Recorded(recording, history, {1: known})

    def _close(self, session: FaultSession) -> None:
        """Close the store. An adapter that cannot close it is not used again."""
        if session.opened and not session.dead and self._can_close:
            session.do(Word(1, "close"))
        if session.dead or session.opened or session.answered[-1].error is not None:
            self._end_host()

    @property
    def _can_close(self) -> bool:
        return "close" in self.explorer.target.methods


def leave(explorer: Explorer, host: KillableHost, world: Path, script: Script) -> list[Answered]:
    """Let a process do a script in a world, and then end that process."""
    try:
        return explorer.play(script, lambda _: host, world)
    finally:
        host.end()


def _set_limit(pid: int, which: int, soft: int | None = None) -> None:
    """Lower a soft limit of a process. Without `soft`, raise it to the hard limit again."""
    try:
        _, hard = resource.prlimit(pid, which)
        resource.prlimit(pid, which, (hard if soft is None else soft, hard))
    except ProcessLookupError:  # The process has died, perhaps of the limit.
        return
    except PermissionError as error:
        raise NotMeasured(f"limits of another process cannot be set here: {error}") from error
