"""A litmus program as a document: its steps on a simulated disk, under one persistence model."""

from __future__ import annotations

from collections.abc import Callable

from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.models import find_model
from lychgate_conformance.crash.state import CrashState
from lychgate_tools.litmus.program import Litmus, LitmusStep, apply
from lychgate_tools.page.disk import DiskObserver
from lychgate_tools.page.document import BROKEN, Builder, PageStep
from lychgate_tools.page.file_contents import of_letters
from lychgate_tools.page.sources import Sources

_KINDS = {
    "append": ("write", "write(2)", "FsAppend"),
    "write": ("write", "pwrite(2)", "FsWrite"),
    "truncate": ("write", "ftruncate(2)", "FsTruncate"),
    "create": ("name", "open(2) with O_CREAT | O_EXCL", "FsCreate"),
    "unlink": ("name", "unlink(2)", "FsUnlink"),
    "rename": ("name", "rename(2)", "FsRename"),
    "fsync": ("sync", "fsync(2)", "FsSync"),
    "fdatasync": ("sync", "fdatasync(2)", "FsSync"),
    "fsyncdir": ("sync", "fsync(2) of the directory", "FsSyncDir"),
}

Guarantee = Callable[[CrashState, bool], str]
"""What is wrong with a crash state, or nothing; told whether the program has ended."""


def builder(
    litmus: Litmus, model: str, guarantee: Guarantee, about: str
) -> tuple[Builder, CrashState | None]:
    """All steps of the program, and a crash state at its end that breaks the guarantee.
    `about` says what the guarantee is."""
    made = Builder(
        verdict="",
        holds=None,
        source="litmus",
        name=litmus.name,
        model=model,
        command=f"./dev litmus {litmus.name}",
    )
    made.worker("p", "the program")
    made.invariant("guarantee", about, "FsHostCrashes")
    enumerator = Enumerator(find_model(model))
    observer = DiskObserver(made, enumerator, lambda _, content: of_letters(content))
    disk = litmus.start().mount()
    steps: list[LitmusStep | None] = [None, *litmus.program()]
    for number, call in enumerate(steps):
        if call is not None:
            apply(call, disk)
        ended = number == len(steps) - 1

        def judged(state: CrashState, ended: bool = ended) -> tuple[bool, str]:
            text = guarantee(state, ended)
            return not text, text or "the guarantee holds"

        step = _step(call, made.sources)
        if not ended:
            ahead = steps[number + 1]
            step.next = [("p", "" if ahead is None else ahead.verb), ("", "a host crash")]
        states = observer.add(step, disk, judged, always=False)
    broken = [n for n, step in enumerate(made.steps) if BROKEN in step.get("verdicts", ())]
    made.meta["holds"] = not broken
    made.meta["verdict"] = (
        f"Under {model} a crash after step {broken[0]} may break the guarantee: {about}."
        if broken
        else f"Under {model} no crash breaks the guarantee: {about}."
    )
    broke = (it for it in states.states() if guarantee(it, True)) if broken else iter(())
    return made, next(broke, None)


def _step(call: LitmusStep | None, sources: Sources) -> PageStep:
    if call is None:
        return PageStep("Begin", "begin", says="what stands on the disk at first")
    kind, system_call, operator = _KINDS[call.verb]
    data = " ".join(it["text"] for it in of_letters(call.data))
    says = " ".join(filter(None, [call.path or ".", call.to and f"-> {call.to}", data]))
    return PageStep(call.verb, kind, "p", system_call, says, links=sources.links(operator))
