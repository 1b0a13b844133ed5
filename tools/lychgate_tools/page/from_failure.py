"""A failure of the conformance suite as a document: the recorded calls of a foreign backend.

What strace has recorded is replayed micro-op by micro-op, so that every call shows what it moved
between the cache and what a crash may leave. Only the state that failed was judged when the suite
stopped at it; the other legal crash states of the same moment are shown without a verdict.
"""

from __future__ import annotations

from collections.abc import Iterator

from lychgate_conformance.blackbox.examination import CrashFailure
from lychgate_conformance.blackbox.explain import problem
from lychgate_conformance.blackbox.recording import Step as Recorded
from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.micro_ops import Recorder
from lychgate_conformance.crash.models import PORTABLE
from lychgate_conformance.crash.replay import Replayer
from lychgate_conformance.crash.state import CrashState
from lychgate_conformance.crash.state_sets import SetLimits
from lychgate_tools.page.disk import DiskObserver
from lychgate_tools.page.document import (
    BROKEN,
    HOLDS,
    UNKNOWN,
    Builder,
    Crash,
    CrashOutcome,
    Document,
    PageStep,
)
from lychgate_tools.page.file_contents import of_file

_LIMITS = SetLimits(states_max=2_000, sample=200)
_KINDS = {
    "write": ("write", "pwrite", "truncate", "fallocate", "sendfile", "copy_file"),
    "sync": ("sync",),
    "name": ("rename", "unlink", "link", "mkdir", "rmdir", "symlink"),
    "open": ("open", "creat", "close"),
}


def document(failure: CrashFailure, backend: str, case_id: str) -> Document:
    """The whole document of one failure; `backend` and `case_id` say where it was found."""
    what = "host crash" if failure.host_crash else "process kill"
    made = Builder(
        title=f"{case_id} fails",
        verdict=f"{backend}: after a {what}, {problem(failure)}.",
        holds=False,
        source="conformance",
        name=case_id,
        model="portable" if failure.host_crash else "",
        command=f"lychgate conform {backend} --case {case_id}",
    )
    made.invariant(what, f"what a new process finds after a {what}", "FsHostCrashes")
    worker = made.worker("b", "the backend")
    observer = DiskObserver(made, Enumerator(PORTABLE, _LIMITS), of_file)
    replay = Replayer(failure.recording.disk)
    disk = replay.disk_at(0)
    lanes, _ = observer.lanes(disk)
    made.add(PageStep("Begin", "begin", says="what stood there at first", verdicts=[HOLDS]), lanes)
    for step in _told(failure):
        if isinstance(step, Recorded):
            disk = replay.disk_at(min(step.end, failure.cut.at))
            name = step.call.name
            shown = PageStep(name, kind_of(name), worker, f"{name}(2)", step.text)
        else:
            shown = PageStep("Return", "return", worker, says=f"{step} is acknowledged")
        shown.verdicts = [UNKNOWN]
        lanes, _ = observer.lanes(disk)
        made.add(shown, lanes)
    _end(failure, made, observer, disk)
    return made.document()


def _told(failure: CrashFailure) -> Iterator[Recorded | str]:
    """Calls up to the crash, and the words that were acknowledged between them, in order."""
    words = [(it.at, str(it.word)) for it in failure.history.answered[: failure.acked]]
    steps = [it for it in failure.recording.steps if it.begin < failure.cut.at]
    for step in steps:
        while words and words[0][0] < step.begin:
            yield words.pop(0)[1]
        yield step
    yield from (word for _, word in words)


def kind_of(name: str) -> str:
    return next(
        (kind for kind, parts in _KINDS.items() if any(part in name for part in parts)), "other"
    )


def _end(failure: CrashFailure, made: Builder, observer: DiskObserver, disk: Recorder) -> None:
    lanes, states = observer.lanes(disk)
    state, text = failure.state, problem(failure)
    if not failure.host_crash:
        outcome = CrashOutcome("what the kernel has", observer.files(state), False, text, 1, True)
        step = PageStep("Kill", "kill", "", "SIGKILL", text, crash=Crash((outcome,), 1, True))
        step.verdicts = [BROKEN]
        made.add(step, lanes)
        return

    def judged(other: CrashState) -> tuple[bool | None, str]:
        return (False, text) if other == state else (None, "not judged: the suite stopped before")

    step = PageStep("HostCrash", "crash", says=text, verdicts=[BROKEN])
    step.crash, _ = observer.crash(disk, states, judged, state)
    made.add(step, observer.after(states, state) or lanes)
