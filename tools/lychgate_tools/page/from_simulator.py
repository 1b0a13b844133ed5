"""Turns a run of the simulator into a trace. The simulator's oracle judges every crash state.

To find the steps that a mutant lacks or adds, each call of the run is made twice more from the
state in which it began: once by the mutant, and once by the correct engine. Nothing disturbs these
two calls, so they differ only by the bug, and not by a race or by an injected error.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field, replace
from difflib import SequenceMatcher
from itertools import islice, pairwise
from posixpath import basename
from typing import NamedTuple

from lychgate_conformance.crash.state import CrashState, cached_state
from lychgate_tools.page.disk import (
    STATES_MAX,
    by_name,
    changed_names,
    files_left,
    files_of,
    focused,
)
from lychgate_tools.page.file_contents import of_file
from lychgate_tools.page.sources import EngineCode
from lychgate_tools.page.trace import Difference, Step, Trace, as_sentence
from lychgate_tools.simulator.oracle import StoreOracle
from lychgate_tools.simulator.plan import RunPhase, RunPlan
from lychgate_tools.simulator.process import SimulatedThread
from lychgate_tools.simulator.replay import Playback, command
from lychgate_tools.simulator.starts import LOCK
from lychgate_tools.simulator.steps import Step as SystemStep
from lychgate_tools.simulator.steps import module_of
from lychgate_tools.simulator.target import ENGINE
from lychgate_tools.ui import counted

_RETURN = "Return"
_MINOR_CALLS = ("open", "close", "read", "status", "set_owner", "is_named", "list_dir")
_CALLS = {
    "open": "opens {file}",
    "close": "closes {file}",
    "read": "reads {file}",
    "append": "appends {size} to {file}",
    "overwrite": "writes {size} to {file}",
    "truncate": "truncates {file}",
    "fsync": "calls fsync on {file}",
    "fsync_dir": "calls fsync on the directory",
    "status": "gets the size of {file}",
    "set_owner": "sets the mode and the owner of {file}",
    "is_named": "checks that the name {file} still leads to the file that it has open",
    "try_lock": "tries to lock {file}",
    "unlock": "unlocks {file}",
    "rename": "renames {file} to {target}",
    "unlink": "deletes {file}",
    "make_dir": "creates the directory",
    "list_dir": "lists the directory",
    "sleep": "waits",
}
_ACTIONS = {
    "CreateCopy": "creates {file}",
    "Create": "creates {file}",
    "ReadFlag": "reads the dirty flag",
    "SetFlag": "sets the dirty flag",
    "ClearFlag": "clears the dirty flag",
    "ReadTail": "looks for the last newline of {file}",
    "Repair": "cuts off the tail of {file}",
}
"""These steps say more than their system call does."""
_INJECTED = "The simulator injects an error into this call."
_FINDINGS = {
    "acknowledged-add-lost": "an acknowledged record is lost",
    "acknowledged-task-lost": "an acknowledged task is lost",
    "removed-came-back": "a removed record came back",
    "custody-lost": "a task is lost",
    "alien-record": "a record appears that nobody has stored",
    "error-without-cause": "a call fails although no error was injected",
}


def trace_of(plan: RunPlan) -> Trace:
    """Replay a plan and return its trace. Raise `LookupError` if the run takes other steps."""
    target = plan.engine()
    code = EngineCode(target.mutant)
    with target.constants(), closing(_Recording(plan, code)) as recording:
        has_several_workers = len(recording.run.workers) > 1
        finding = recording.follow(plan.phases)
    steps = recording.steps
    verdict = as_sentence(finding_in_words(finding)) or "Every guarantee holds in this run."
    if finding:
        steps[-1] = replace(steps[-1], violation=verdict)
    if target.mutant is None:
        shown = _only_what_matters(steps, is_about_locks=has_several_workers)
        return Trace("A run of the engine", shown, verdict=verdict, command=command(plan))
    is_about_locks = has_several_workers or ".lock:" in target.mutant.edits[0].function
    return Trace(
        f"The engine with the bug {plan.target}",
        _only_what_matters(_with_differences(steps, recording.calls, code), is_about_locks),
        f"We changed the engine so that it has this bug: {target.mutant.about}.",
        verdict,
        command(plan),
        code.changes(),
    )


def finding_in_words(text: str) -> str:
    """Return a finding of the oracle as a phrase that says what is wrong, and with which record."""
    kind, _, rest = text.partition(": ")
    named = rest.split("'")[1] if rest.count("'") >= 2 else rest
    said = _FINDINGS.get(kind, kind.replace("-", " "))
    return f"{said}: {named}" if named else said


# --- the steps of the run ---------------------------------------------------------------------


@dataclass
class _Call:
    """One call of the backend, such as an add."""

    before: RunPlan
    """This plan ends where the call begins."""
    thread: int
    steps: dict[int, str] = field(default_factory=dict)
    """Maps the index of each of its steps in the trace to the key of that step."""


class _Recording(Playback):
    """Replays a plan, and notes each step with its files. Steps that open the store are hidden."""

    def __init__(self, plan: RunPlan, code: EngineCode) -> None:
        super().__init__(plan, plan.engine())
        self.steps: list[Step] = []
        self.calls: list[_Call] = []
        self._code = code
        self._warned = False
        self._judged_at: object = None
        self._judged: tuple[list[tuple[CrashState, str]], bool] = [], False

    def take(self, choice: int) -> None:
        """Let one thread move, and note a step for each entry that this adds to the run's trace."""
        run, able = self.run, self.run.enabled()
        thread = able[choice] if choice < len(able) else able[0]
        is_new_call = thread.stepped is None
        if is_new_call:
            self.calls.append(_Call(self.plan.then(RunPhase(tuple(self.taken))), thread.number))
        call = next(it for it in reversed(self.calls) if it.thread == thread.number)
        is_opening, had_error = not thread.worker.is_open, thread.worker.fs.struck
        # A call is acknowledged after its last step, so the old oracle judges the steps before.
        old_oracle = None if is_new_call else run.oracle.clone()
        known = len(run.trace)

        super().take(choice)

        entries = [(action, what) for _, action, what in run.trace[known:]]
        if self.broken and thread.call is not None:
            entries.append((f"{thread.call.kind}:{thread.call.key} ends", None))
        failing_call = "" if had_error else thread.worker.fs.struck
        for number, (action, what) in enumerate(entries, 1):
            step = self._step(self._actor(thread), action, what)
            key = step.action
            if isinstance(what, SystemStep):
                step, key = replace(step, matters=not is_opening), _key(what)
                if what.call.name == failing_call:
                    step = replace(step, sentence=f"{step.sentence} {_INJECTED}")
                    failing_call = ""
            call.steps[len(self.steps)] = key
            self._add(step, run.oracle if number == len(entries) else old_oracle)

    def end(self, state: CrashState | None) -> None:
        """Note a power cut or a kill of all processes, with what the next process then finds."""
        super().end(state)
        assert self.seen is not None
        dead, tasks = (", ".join(key for key, _ in it) for it in (self.seen.dead, self.seen.tasks))
        found = f"the dead tasks {dead}" if dead else "no dead task"
        found += f", and the waiting tasks {tasks}" if tasks else ""
        then = f"cannot open the store: {self.seen.error}" if self.seen.error else f"finds {found}"
        if state is None:
            files = files_of(by_name(cached_state(self.run.machine.disk)), (), of_file)
            action, event = "KillAll", "All processes end, and the machine keeps running."
        else:
            files = files_left(by_name(state), of_file)
            action, event = "PowerCut", "The power fails."
        if not self.steps:
            event = "These files exist at first."
            action = "Start"
        self.steps.append(Step("", action, f"{event} The next process {then}.", files))

    def _actor(self, thread: SimulatedThread) -> str:
        """Name a worker by a letter, and add a number if it has several threads."""
        siblings = [it for it in self.run.threads if it.worker is thread.worker]
        number = str(siblings.index(thread) + 1) if len(siblings) > 1 else ""
        return _letter(thread.worker.number) + number

    def _step(self, actor: str, action: str, what: object) -> Step:
        """Put one entry of the run's trace into words. `_add` gives the step its files."""
        if isinstance(what, SystemStep):
            code = (self._code.at(*what.place),) if what.place else ()
            return Step(actor, action, f"{actor} {_does(what)}.", (), code)
        call, _, ending = action.rpartition(" ")
        if ending in ("returns", "fails", "ends"):
            kind, _, key = call.partition(":")
            error = f": {what}" if ending == "fails" else ""
            return Step(actor, _RETURN, f"The call `{kind}({key})` {ending}{error}.", ())
        if action.startswith("SIGKILL"):
            torn = " in the middle of a write" if action != "SIGKILL" else ""
            return Step(actor, "Kill", f"The process of {actor} is killed{torn}.", ())
        if action.startswith("fork"):
            return Step(actor, "Fork", f"{actor} forks {_letter(int(ending))}.", ())
        return Step("", "Event", as_sentence(action), ())

    def _add(self, step: Step, oracle: StoreOracle | None) -> None:
        """Add a step with its files. The first step that allows a bad crash state says so."""
        states, is_sample = self._crash_states(oracle)
        left = ((by_name(state), bool(finding)) for state, finding in states)
        cache = by_name(cached_state(self.run.machine.disk))
        step = replace(step, files=files_of(cache, left, of_file, self._locks(), is_sample))
        finding = next((finding for _, finding in states if finding), "")
        if finding and not self._warned:
            self._warned = True
            warning = f"A power cut after this step can break a guarantee ({finding})."
            step = replace(step, violation=warning)
        self.steps.append(step)

    def _crash_states(
        self, oracle: StoreOracle | None
    ) -> tuple[list[tuple[CrashState, str]], bool]:
        """Return each crash state with what is wrong in it, and whether they are only a sample."""
        disk = self.run.machine.disk
        moment = self.run, len(disk.log), oracle and oracle.signature()
        if self._judged_at != moment:  # Most steps only read, and judging takes the time.
            found = self.enumerator.at(disk)
            states = [(state, "") for state in islice(found.states(), STATES_MAX)]
            if oracle is not None:
                oracle = oracle.clone()
                oracle.crash()
                states = [(it, finding_in_words(self.recover(it, oracle)[1])) for it, _ in states]
            # The limit on files that tear at the same time hides no content of any one file.
            limits = [it for it in found.partial.split("; ") if it and "at a time" not in it]
            self._judged_at, self._judged = moment, (states, bool(limits))
        return self._judged

    def _locks(self) -> dict[str, str]:
        """Say who has locked the lock file of the dead-letter store."""
        holders = [it for it in self.run.workers if it.alive and self.run.holds_store_lock(it)]
        names = " and ".join(_letter(worker.number) for worker in holders)
        return {basename(LOCK): f"locked by {names}"} if holders else {}


def _letter(worker: int) -> str:
    return chr(ord("A") + worker)


def _does(step: SystemStep) -> str:
    """Say what a system call does, as the rest of a sentence that begins with its worker."""
    call = step.call
    text = _ACTIONS.get(step.action) or _CALLS[call.name]
    size, target = counted(len(step.data or b""), "byte"), basename(str(call.arguments[-1]))
    return text.format(file=f"`{basename(call.path)}`", size=size, target=f"`{target}`")


# --- the difference from the correct run ------------------------------------------------------


def _with_differences(steps: list[Step], calls: list[_Call], code: EngineCode) -> list[Step]:
    """Mark the steps that only the mutant takes, and insert those that only the engine takes."""
    extra: set[int] = set()
    gaps: dict[int, list[SystemStep]] = {}
    for call in calls:
        for change in _changes(call):
            extra.update(change.extra)
            gaps.setdefault(change.before, []).extend(change.missing)
    found: list[Step] = []
    for index, step in enumerate(steps):
        files = found[-1].files if found else step.files
        is_opening = not step.matters or (index > 0 and not steps[index - 1].matters)
        lacking = gaps.get(index, [])
        # A gap may have a dozen steps. The reader first sees those that would change something.
        important = [it for it in lacking if it.call.name not in _MINOR_CALLS] or lacking
        for missing in lacking:
            sentence = f"In the correct run, {step.actor} {_does(missing)} here."
            gap = Step(step.actor, missing.action, sentence, files, code.changes())
            is_shown = missing in important and not is_opening
            found.append(replace(gap, difference=Difference.MISSING, matters=is_shown))
        if index in extra:
            found.append(replace(step, difference=Difference.EXTRA, excerpts=code.changes()))
        else:
            found.append(step)
    return found


class _Change(NamedTuple):
    """One place at which the mutant differs from the engine. The numbers are indexes of steps."""

    before: int
    missing: list[SystemStep]
    """The engine makes these system calls before the step `before`, and the mutant does not."""
    extra: list[int]


def _changes(call: _Call) -> Iterator[_Change]:
    """Yield each place of the trace at which the mutant makes one call differently."""
    correct, broken = _undisturbed(call, ENGINE), _undisturbed(call, call.before.target)
    if correct is None or broken is None:
        return
    correct_keys, broken_keys = [*map(_key, correct), _RETURN], [*map(_key, broken), _RETURN]
    in_trace = _places_in_trace(broken_keys, call)
    matcher = SequenceMatcher(None, correct_keys, broken_keys, autojunk=False)
    for tag, old, old_end, new, new_end in matcher.get_opcodes():
        if tag != "equal" and new in in_trace:
            extra = [in_trace[n] for n in range(new, new_end) if n in in_trace]
            yield _Change(in_trace[new], correct[old:old_end], extra)


def _places_in_trace(keys: list[str], call: _Call) -> dict[int, int]:
    """Map the index of each undisturbed step to its index in the trace, if the run has taken it."""
    indexes, taken = list(call.steps), list(call.steps.values())
    blocks = SequenceMatcher(None, keys, taken, autojunk=False).get_matching_blocks()
    return {old + n: indexes[new + n] for old, new, size in blocks for n in range(size)}


def _key(step: SystemStep) -> str:
    """Tell a Write to the log from a Write to the dead letters, which has the same name."""
    return module_of(step) + step.action


def _undisturbed(call: _Call, target: str) -> list[SystemStep] | None:
    """Return the system calls of a call as `target` makes it, or None if it does not end.

    Other threads run only while this one has to wait, and no error is injected.
    """
    plan = call.before
    with plan.engine().constants():
        playback = Playback(plan, plan.engine())
        playback.follow(plan.phases)
    with replace(plan, target=target).engine().constants(), closing(playback):
        run, steps = playback.run, []
        thread = run.threads[call.thread]
        run.workers[0].fs.inject(None)
        while (able := run.enabled()) and not playback.broken:
            known = len(run.trace)
            playback.take(able.index(thread) if thread in able else 0)
            if run.current is thread:
                steps += [what for _, _, what in run.trace[known:] if isinstance(what, SystemStep)]
                if thread.stepped is None or thread.stepped.next_call is None:
                    return steps
    return None


# --- what the reader sees first ---------------------------------------------------------------


def _only_what_matters(steps: list[Step], is_about_locks: bool) -> tuple[Step, ...]:
    """Hide the files that no call changes, and the system calls that change no visible file.

    The steps that open the store stay hidden, unless the bug or its damage appears only there.
    """
    different = [it for it in steps if it.differs]
    is_in_opening = bool(different) and not any(it.matters for it in different)
    if is_in_opening or any(it.violation and not it.matters for it in steps):
        steps = [replace(step, matters=True) for step in steps]
    changes = [set[str](), *(changed_names(*pair) for pair in pairwise(steps))]
    names: set[str] = set()
    for step, new in zip(steps, changes, strict=True):
        if step.actor and step.matters:
            names |= new
    if not is_about_locks and not any(it.action.endswith(("Flag", "Lock")) for it in different):
        names.discard(basename(LOCK))
    names = names or {file.name for step in steps for file in step.files}
    shown = []
    for step, new in zip(steps, changes, strict=True):
        is_event = not step.actor or step.action in (_RETURN, "Kill", "Fork")
        is_news = step.differs or step.sentence.endswith(_INJECTED)
        matters = step.matters and (is_event or is_news or bool(new & names))
        shown.append(replace(step, matters=matters))
    return focused(shown, names)
