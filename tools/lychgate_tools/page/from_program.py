"""A finding of `lychgate crash` as a document: the calls on one file, and every crash state."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial

from lychgate_conformance.blackbox.recording import Recording, without_memory
from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.micro_ops import Ack
from lychgate_conformance.crash.models import PORTABLE
from lychgate_conformance.crash.rewrite import Part, calls, carry, mounted
from lychgate_conformance.crash.state import CrashState
from lychgate_conformance.crash.state_sets import SetLimits
from lychgate_conformance.program.report import DamagedFile, line_of
from lychgate_conformance.program.states import reports_by
from lychgate_tools.page.disk import DiskObserver
from lychgate_tools.page.document import Builder, Document, PageStep
from lychgate_tools.page.file_contents import of_file
from lychgate_tools.page.from_failure import kind_of

_JudgeAt = Callable[[int, CrashState], tuple[bool | None, str]]
_CALLS_MAX = 30
_LIMITS = SetLimits(states_max=2_000, torn_max=16, sample=60)


def document(recording: Recording, file: DamagedFile, words: Sequence[str]) -> Document:
    """The calls that concern one file, with what a power cut after each of them may leave."""
    versions = file.judged.versions
    path = versions.path
    damages = " or ".join(dict.fromkeys(it for one in file.problems for it in one.damages))
    made = Builder(
        title=f"A power cut while {words[0]} writes {path}",
        verdict=f"{path} may be {damages}.",
        holds=False,
        source="program",
        name=path,
        model="portable",
        command=f"lychgate crash -- {shlex.join(words)}",
    )
    about = f"{path} is the old or the new version"
    made.invariant("file", about, "FsHostCrashes")

    def judge_at(at: int, state: CrashState) -> tuple[bool, str]:
        good = versions.allows(state.get(path), at, versions.reported(at))
        return good, "" if good else f"{path} is {versions.damage(state.get(path))}"

    _tell(made, recording, file.part, judge_at, len(file.part.disk.log))
    return made.document()


def checked(
    recording: Recording,
    said: Mapping[tuple[tuple[str, ...], CrashState], str],
    until: int,
    run: Sequence[str],
) -> Document:
    """The calls until a power cut, with what a checker said of the crash states."""
    problem = next(filter(None, said.values()))
    made = Builder(
        title=f"A power cut while {run[0]} writes",
        verdict=f"The checker says: {problem}",
        holds=False,
        source="program",
        name=run[0],
        model="portable",
        command=f"lychgate crash -- {shlex.join(run)}",
    )
    made.invariant("checker", "the checker accepts the files")

    reports = cache(partial(reports_by, recording))

    def judge_at(at: int, state: CrashState) -> tuple[bool | None, str]:
        answer = said.get((reports(at), without_memory(state)))
        return None if answer is None else not answer, answer or ""

    whole = Part(recording.disk, tuple(range(len(recording.disk.log) + 1)))
    _tell(made, recording, whole, judge_at, until)
    return made.document()


def _tell(made: Builder, recording: Recording, part: Part, judge_at: _JudgeAt, until: int) -> None:
    """The last calls until a moment, and what a power cut after each of them may leave."""
    worker = made.worker("p", "the program")
    observer = DiskObserver(made, Enumerator(PORTABLE, _LIMITS), of_file)
    disk = mounted(part.disk)
    steps = [(0, 0), *calls(part.disk.log)]
    last = next((n for n, (_, end) in enumerate(steps) if end >= until), len(steps))
    for number, (begin, end) in enumerate(steps[: last + 1]):
        ops = part.disk.log[begin:end]
        carry(disk, ops)
        if number < last - _CALLS_MAX:
            continue
        step = _step(begin, part, recording, worker) if ops else PageStep("Begin", "begin")
        observer.add(step, disk, partial(judge_at, end))


def _step(begin: int, part: Part, recording: Recording, worker: str) -> PageStep:
    if isinstance(part.disk.log[begin], Ack):
        return PageStep("Report", "return", worker, says="the program reports success")
    line = line_of(begin, part, recording)
    call = "" if line is None else line.call
    name = call.partition("(")[0]
    return PageStep(name or "call", kind_of(name), worker, f"{name}(2)", call)
