"""Describes a failure in prose: the history, the crash state, and what the crash has lost.

The text is complete, so that the reader has to look nothing up. Its digest identifies the content
of the crash state. File names that contain process ids or random parts make the digest differ from
run to run, but running the same case finds the failure again.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from lychgate_conformance.blackbox.examination import CrashFailure
from lychgate_conformance.powercut.micro_ops import (
    Change,
    EntryDrop,
    Rename,
    SizeSet,
    UnitWrite,
)
from lychgate_conformance.powercut.replay import Replayer
from lychgate_conformance.powercut.state import CrashState, Symlink
from lychgate_conformance.verdict import HIT_UNDER, effect_of

_LINES_MAX = 12
_HISTORY_MAX = 120
_TEXT_MAX = 150


WATCHERS: list[Callable[[CrashFailure], None]] = []
"""Each of these gets every failure that is explained, so that it can show it in another way."""


def explain(failure: CrashFailure) -> str:
    """Return the whole description of a failure."""
    for watcher in WATCHERS:
        watcher(failure)
    what = "power cut" if failure.host_crash else "process kill"
    if failure.boot > 1:
        what += " during the recovery from an earlier one"
    lines = [
        f"{what}: {problem(failure)}",
        "history (each operation was acknowledged, unless it is marked):",
    ]
    steps = list(history(failure))
    if len(steps) > _HISTORY_MAX:
        steps = [f"… {len(steps) - _HISTORY_MAX} earlier lines", *steps[-_HISTORY_MAX:]]
    lines += _indent(steps)
    if failure.start is not None:
        lines += ["files that the first crash left:", *_indent(crash_state_lines(failure.start))]
    if failure.history.capabilities.uses_path:
        lines += [f"crash state {failure.state.digest()[:16]}:"]
        lines += _indent(crash_state_lines(failure.state))
    if gone := lost(failure):
        lines += ["lost with the crash:", *_indent(gone)]
    if failure.file_systems:
        lines.append(HIT_UNDER + ", ".join(failure.file_systems))
    return "\n".join(lines)


def effect(failure: CrashFailure) -> str:
    """Return what the store does wrong, in terms that do not depend on ids or the history."""
    return effect_of(problem(failure))


def problem(failure: CrashFailure) -> str:
    """Return what is wrong, in one sentence."""
    if failure.outcome.error:
        return failure.outcome.error
    return failure.history.difference(failure.outcome.view, failure.acked, failure.host_crash)


def history(failure: CrashFailure) -> Iterator[str]:
    """Yield the words up to the crash, each followed by its system calls that changed files."""
    answered = failure.history.answered
    begin = 0
    for place, it in enumerate(answered[: failure.acked + 1]):
        flies = place == failure.acked
        end = failure.cut.at if flies else max(it.at + 1, begin)
        error = "" if it.error is None or flies else f"   (raised {it.error['type']})"
        yield f"{it.word}{'   (in flight)' if flies else ''}{error}"
        for step in failure.recording.steps:
            if begin <= step.begin < end:
                yield f"    {step.text}"
        begin = end


def crash_state_lines(crash_state: CrashState) -> list[str]:
    """List the files with their sizes and contents."""
    found = []
    for path, content in zip(crash_state.paths, crash_state.contents, strict=True):
        if isinstance(content, bytes):
            found += [f"{path}  {len(content)} bytes", *_indent(_content_lines(content))]
        elif isinstance(content, Symlink):
            found.append(f"{path} -> {content.target}")
        else:
            found.append(f"{path}/")
    return found or ["(nothing)"]


def _content_lines(content: bytes) -> list[str]:
    """Show each line as text if it is printable, or else in hexadecimal. Count trailing NULs."""
    lines = []
    for line in content.splitlines(keepends=True)[:_LINES_MAX]:
        body = line.rstrip(b"\0")
        nuls = f" + {len(line) - len(body)} NULs" if len(body) < len(line) else ""
        if body.rstrip(b"\n").isascii() and body.rstrip(b"\n").decode("ascii").isprintable():
            shown = ascii(body.decode("ascii"))
        else:
            shown = f"hex {body[:48].hex(' ')}"
        if len(shown) > _TEXT_MAX:
            shown = f"{shown[:_TEXT_MAX]}… ({len(body)} bytes)"
        lines.append(f"{shown if body else ''}{nuls}".removeprefix(" + "))
    if content.count(b"\n") > _LINES_MAX:
        lines.append("…")
    return lines


def _indent(lines: list[str]) -> list[str]:
    return [f"  {line}" for line in lines]


def lost(failure: CrashFailure) -> list[str]:
    """Name what the crash has lost, with the call that each loss belongs to."""
    recording, cut = failure.recording, failure.cut
    changes, found = Replayer(recording.disk).changes, []
    for op in (changes[it] for it in sorted(cut.lost)):
        if (step := recording.step_of(op.index)) is not None:
            found.append(f"{_change(op, recording.disk.unit)}: {step.text}")
    if cut.tear is not None:
        torn = next(it for it in changes if it.call == cut.tear.call)
        if (step := recording.step_of(torn.index)) is not None:
            found.append(f"all but the first {cut.tear.length} bytes: {step.text}")
    return [*found[:_LINES_MAX], "…"] if found[_LINES_MAX:] else found


def _change(op: Change, unit: int) -> str:
    match op:
        case UnitWrite():
            return f"bytes {op.unit * unit}–{op.unit * unit + len(op.data)}"
        case SizeSet():
            return f"the size {op.size}"
        case Rename():
            return f"the rename to {op.to_name}"
        case EntryDrop():
            return f"the unlinking of {op.name}"
        case _:
            return f"the name {op.name}"
