"""The answers and the trace of a lesson, from a run of its program on a simulated machine.

The crash states come from the same file-system models that test the engine.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from functools import cache, partial
from itertools import groupby

from lychgate_conformance.powercut.micro_ops import ROOT
from lychgate_conformance.powercut.models import FILE_SYSTEMS, PORTABLE, Model
from lychgate_conformance.powercut.moment import Moment
from lychgate_conformance.powercut.paths import dirty_units
from lychgate_conformance.powercut.state import CrashState, cached_state, crash_state_of
from lychgate_core.fs import OpenMode
from lychgate_tools.lessons.lesson import NEXT_PROGRAM, Answer, Call, Lesson, in_words
from lychgate_tools.litmus.program import apply, bytes_of, shown, start_of, step_of
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine
from lychgate_tools.traces.disk import files_left, files_of
from lychgate_tools.traces.file_contents import NULS
from lychgate_tools.traces.trace import Difference, File, Piece, Step, Trace

_MODELS = {
    "any POSIX": PORTABLE,
    "ext4": FILE_SYSTEMS["ext4"],
    "XFS": FILE_SYSTEMS["xfs"],
    "Btrfs": FILE_SYSTEMS["btrfs"],
}
_LETTERS = {"o": "old", "n": "new", "r": "record"}


@cache
def possible(lesson: Lesson, is_corrected: bool = False) -> dict[str, list[Answer]]:
    """Return the answers that are possible on each file system.

    Without a power cut the file system makes no difference, so the only key is empty then.
    """
    models = {"": PORTABLE} if lesson.cut == "never" else _MODELS
    by_file_system = {}
    for name, model in models.items():
        answers = {answer for _, answer in endings(lesson, is_corrected, model)}
        by_file_system[name] = [answer for answer in lesson.answers if answer in answers]
    return by_file_system


def endings(
    lesson: Lesson, is_corrected: bool = False, model: Model = PORTABLE
) -> Iterator[tuple[CrashState, Answer]]:
    """Yield each state in which the program may end, with the answer that describes it."""
    program = lesson.program(is_corrected)
    calls = [call for call in program if call.actor != NEXT_PROGRAM]
    recovery = [call for call in program if call.actor == NEXT_PROGRAM]  # It runs after the crash.

    machine = _LessonMachine(lesson)
    for number, call in enumerate(calls, start=1):
        machine.take(call)

        # `cut` says when the power fails: after "any" call, at the "end", or "never".
        if lesson.cut != "any" and number < len(calls):
            continue
        if lesson.cut == "never":
            states = [cached_state(machine.disk)]
        else:
            states = machine.crash_states(model)
        for state in states:
            yield state, machine.answer(_recovered(state, recovery))


def trace_of(lesson: Lesson) -> Trace:
    """Return the steps of the program under the portable model, with the calls that it lacks.

    `lesson.cut` says when the power fails: after "any" call, at the "end", or "never".
    """
    machine = _LessonMachine(lesson)
    last = lesson.program()[-1]
    steps = [Step("", "start", "These files exist at first.", machine.files(is_judged=False))]
    for call in lesson.calls:
        files = steps[-1].files
        if call.difference is not Difference.MISSING:
            machine.take(call)
            files = machine.files(is_judged=lesson.cut == "any" or call is last)
        steps.append(Step(call.actor, in_words(call.text), call.why, files, (), call.difference))

    bad = [(state, answer) for state, answer in endings(lesson) if not answer.is_good]
    if not bad:
        return Trace(lesson.title, tuple(steps))

    # The last step shows one bad ending. If the power may fail earlier, the first unsafe one does.
    state, answer = bad[0]
    violation = f"{lesson.question} {answer.label.capitalize()}."
    if lesson.cut == "end":
        files = files_left(state.files(), partial(_pieces, lesson))
        steps.append(Step("", "power cut", "The power fails.", files))
    violating_index = len(steps) - 1
    if lesson.cut == "any":
        is_unsafe = [any(file.has_bad_survivor for file in step.files) for step in steps]
        violating_index = is_unsafe.index(True)
        violation = "A power cut after this call can destroy the file. The crosses show how."
    steps[violating_index] = replace(steps[violating_index], violation=violation)
    return Trace(lesson.title, tuple(steps), _mistake(lesson))


def _mistake(lesson: Lesson) -> str:
    """Say how the program differs from the corrected one."""
    parts = []
    for verb, difference in (("wrongly makes", Difference.EXTRA), ("lacks", Difference.MISSING)):
        texts = dict.fromkeys(call.text for call in lesson.calls if call.difference is difference)
        calls = [f"`{in_words(text)}`" for text in texts]
        if calls:
            noun = "calls" if len(calls) > 1 else "call"
            parts.append(f"{verb} the {noun} {', '.join(calls)}")
    return f"The program {'. It '.join(parts)}."


def _recovered(state: CrashState, recovery: list[Call]) -> CrashState:
    """Return a crash state after recovery, which copies each complete journal over its target."""
    for call in recovery:
        _, target, journal, content = call.text.split()
        if state.get(journal) == bytes_of(content):
            state = crash_state_of({**state.files(), target: bytes_of(content)})
    return state


def _pieces(lesson: Lesson, name: str, content: bytes) -> tuple[Piece, ...]:
    """Return the pieces to draw for a file's content, one for each run of the same byte.

    Lessons write runs of one letter: `500n` is 500 times n. A run of another length is torn.
    """
    lesson_text = " ".join([lesson.files, *(call.text for call in lesson.calls)])
    whole_writes = re.findall(r"\d+[a-z]", lesson_text)

    pieces = []
    for letter, run in groupby(content.decode("latin-1")):
        if letter == "\0":
            pieces.append(NULS)
        else:
            is_whole = f"{len(list(run))}{letter}" in whole_writes
            pieces.append(Piece("record" if is_whole else "torn", _LETTERS[letter]))
    return tuple(pieces)


class _LessonMachine:
    """A simulated machine on which each actor has the descriptor that it has opened last."""

    def __init__(self, lesson: Lesson) -> None:
        self._lesson = lesson
        self._machine = Machine(start_of(lesson.files))
        self.disk = self._machine.disk
        self._processes: dict[str, SimFs] = {}  # The keys here and below are actors.
        self._fds: dict[str, int] = {}
        self._holders: set[str] = set()  # These actors hold a lock.

    def take(self, call: Call) -> None:
        """Make one call of the lesson in the simulated process of its actor."""
        actor = call.actor
        process = self._processes.setdefault(actor, SimFs(self._machine))
        match call.text.split():
            case ["failed-fsync", name]:  # The kernel gives up on all unwritten blocks of the file.
                inode = self.disk.nodes[ROOT].entries[name]
                self.disk.sync_failed(inode, frozenset(dirty_units(self.disk, inode)))
            case ["open", name]:
                self._fds[actor] = process.open(name, OpenMode.LOCK)
            case ["lock"]:
                if process.try_lock(self._fds[actor]):
                    self._holders.add(actor)
            case ["unlock"]:
                process.unlock(self._fds[actor])
                self._holders.discard(actor)
            case ["append", content]:
                size = process.status(self._fds[actor]).size
                process.overwrite(self._fds[actor], size, bytes_of(content))
            case ["copy", name]:
                data = process.read(self._fds[actor], 0, process.status(self._fds[actor]).size)
                copy = self.disk.create(ROOT, name)
                self.disk.write(copy.number, 0, data)
            case ["fork" | "thread", child]:
                self._processes[child] = process.fork(closes=False)
                self._fds[child] = self._fds[actor]
            case _:  # This is a call on a path, such as `rename f g`.
                apply(step_of(call.text), self.disk)

    def crash_states(self, model: Model) -> list[CrashState]:
        return Moment(self.disk, model).states()

    def answer(self, state: CrashState) -> Answer:
        """Return the first answer whose pattern matches these files and the lock holders."""
        holders = f" locked by {' '.join(sorted(self._holders))}" if self._holders else ""
        text = shown(state) + holders
        return next(answer for answer in self._lesson.answers if re.search(answer.pattern, text))

    def files(self, is_judged: bool) -> tuple[File, ...]:
        """Return the files to draw, with who has them open and what a power cut may leave.

        With `is_judged`, mark the crash states that count as a bad answer to the lesson's question.
        """
        names = {inode: name for name, inode in self.disk.nodes[ROOT].entries.items()}
        cached = cached_state(self.disk).files()
        users: dict[str, list[str]] = {}
        for actor, fd in sorted(self._fds.items()):
            node = self._processes[actor].descriptors()[fd].node
            name = names.get(node.number, "a file without a name")
            cached[name] = bytes(node.data)
            use = f"locked by {actor}" if actor in self._holders else f"open in {actor}"
            users.setdefault(name, []).append(use)
        notes = {name: ", ".join(uses) for name, uses in users.items()}

        judged_states = []
        if self._lesson.cut != "never":
            for state in self.crash_states(PORTABLE):
                is_bad = is_judged and not self.answer(state).is_good
                judged_states.append((state.files(), is_bad))
        return files_of(cached, judged_states, partial(_pieces, self._lesson), notes)
