"""A recording: what a process tree did to the files of one directory, with its acknowledgements.

Rules of this file
  * Calls are applied in the order in which they were entered: strace notes that before a call can
    do anything, and its end perhaps after others have acted on it. A sync so covers what had begun
    before it, not what came while it ran.
  * A line on an adapter's standard output is an acknowledgement. It stands in the log where the
    write that completed it was entered: its reader may act, and make another process act, before
    the write is left. All that its writer did before was left by then.
  * At the end the predicted files are compared with the real ones. A difference means that
    something changed them that was not seen, and that the recording is worth nothing.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from lychgate_conformance.blackbox.calls import MUTATING, apply
from lychgate_conformance.blackbox.descriptors import Processes
from lychgate_conformance.blackbox.effects import Effects
from lychgate_conformance.blackbox.strace import (
    Event,
    Gone,
    RecordingError,
    Syscall,
    TraceError,
    data_of,
    descriptor_of,
    parse,
    path_of,
    size_of,
)
from lychgate_conformance.claims import REBUILT
from lychgate_conformance.crash.micro_ops import Recorder
from lychgate_conformance.crash.paths import MountedDisk
from lychgate_conformance.crash.state import (
    DIRECTORY,
    Content,
    CrashState,
    Symlink,
    cached_state,
    crash_state_of,
    groups_of,
)


class Unexplained(RecordingError):
    """The files are not those that the recording predicts."""


@dataclass(frozen=True, slots=True)
class Step:
    """One call that changed the world, or was made to fail, and the log's length around it."""

    call: Syscall
    begin: int
    end: int
    text: str


@dataclass(frozen=True, slots=True)
class OutputLine:
    """A line that an adapter has said, and the log's length at that moment."""

    adapter: int
    line: bytes
    at: int


@dataclass(slots=True)
class Recording:
    """What happened to a world."""

    disk: Recorder
    steps: list[Step] = field(default_factory=list)
    spoken: list[OutputLine] = field(default_factory=list)
    rebuilt: tuple[str, ...] = REBUILT
    """Ends of the names of files that the store rebuilds."""

    def step_of(self, index: int) -> Step | None:
        """The call that a micro-op came from."""
        return next((it for it in self.steps if it.begin <= index < it.end), None)


def read_trace(path: Path) -> list[Event]:
    """The events of one strace's output."""
    with path.open(encoding="ascii", errors="strict") as lines:
        return list(parse(lines))


def record(
    events: Sequence[Event],
    world: Path,
    start: CrashState,
    stdouts: Sequence[str],
    directory: str,
    *,
    is_there: bool = True,
    rebuilt: tuple[str, ...] = REBUILT,
) -> Recording:
    """Apply a trace to the crash state that the world had at first.

    `stdouts` are the adapters' standard outputs as strace names them (`pipe:[123]`), `directory`
    is where they were started. Without `is_there`, the world is gone by now: nothing is compared
    with it. `rebuilt`: ends of the names of files that the store rebuilds. RecordingError when it
    cannot be done.
    """
    processes = Processes(events, directory)
    effects = Effects(MountedDisk(start.mount()), str(world), processes)
    effects.rebuilt = rebuilt
    found = Recording(effects.disk, rebuilt=rebuilt)
    rests = [b""] * len(stdouts)
    for event in _in_order(events):
        if isinstance(event, Gone):
            processes.gone(event.pid)
            continue
        is_write = event.name in ("write", "writev") and event.worked
        if is_write and descriptor_of(event.args[0]).path in stdouts:
            adapter = stdouts.index(descriptor_of(event.args[0]).path)
            _said(found, adapter, rests, event)
            continue
        begin = len(effects.disk.log)
        failed = event.injected and bool(event.error)
        shown = failed or (event.name in MUTATING and event.worked)
        text = _text(event, effects) if shown else ""
        apply(effects, event)
        end = len(effects.disk.log)
        if end > begin or failed:
            found.steps.append(Step(event, begin, end, text))
    if is_there:
        _compare(effects, world)
    return found


def _said(found: Recording, adapter: int, rests: list[bytes], call: Syscall) -> None:
    *lines, rests[adapter] = (rests[adapter] + data_of(call)[: call.result]).split(b"\n")
    for line in lines:
        found.spoken.append(OutputLine(adapter, line, len(found.disk.log)))
        found.disk.ack((adapter, len(found.spoken) - 1))


def _in_order(events: Sequence[Event]) -> list[Event]:
    """Events by their beginning, which strace notes before the call can do anything.

    The end may be noted late: on a busy machine another process, traced by another strace, has
    known of the result and gone on by then. And a sync covers what was written before it began.
    """
    return sorted(events, key=lambda it: it.entered if isinstance(it, Syscall) else it.left)


def _text(call: Syscall, effects: Effects) -> str:
    """A call for people: its name, files relative to the world, sizes instead of bytes."""
    words = []
    for arg in call.args:
        if arg.startswith('"') and "write" in call.name:
            words.append(f"{size_of(arg)} bytes")
        elif arg.startswith('"'):
            try:
                text = path_of(arg)
            except TraceError:
                text = arg[:40]
            words.append(effects.inside(text) or text)
        elif "<" in arg and not arg.startswith("["):
            where = descriptor_of(arg)
            if where.number < 0:  # the working directory says nothing about a path below the world
                continue
            words.append(effects.inside(where.path) or where.path or str(where.number))
        elif not arg.startswith("["):
            words.append(arg)
    shown = "" if call.result in (0, None) else f" = {call.error or call.result}"
    return f"{call.name}({', '.join(words)}){shown}"


# --- the real files -----------------------------------------------------------------------------


def snapshot(world: Path) -> CrashState:
    """The crash state of a real directory: files, directories, and symlinks, which are not
    followed.

    Unexplained when there is anything else: whatever opens a pipe waits for its other end.
    """
    contents: dict[str, Content] = {}
    inodes: dict[str, tuple[int, int]] = {}
    todo = [""]
    while todo:
        prefix = todo.pop()
        with os.scandir(world / prefix) as entries:
            for entry in entries:
                path = f"{prefix}{entry.name}"
                if entry.is_symlink():
                    contents[path] = Symlink(os.readlink(entry.path))
                elif entry.is_dir():
                    contents[path] = DIRECTORY
                    todo.append(f"{path}/")
                else:
                    status = entry.stat(follow_symlinks=False)
                    contents[path] = _bytes_of(entry.path)
                    inodes[path] = status.st_dev, status.st_ino
    crash_state = crash_state_of(contents)
    return replace(crash_state, groups=groups_of(inodes.get(it, it) for it in crash_state.paths))


def _bytes_of(path: str) -> bytes:
    """The maker of the file may still live: what it is, is asked of what was opened."""
    fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    with open(fd, "rb") as file:
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            raise Unexplained(f"{path} is no regular file")
        return file.read()


def without_memory(crash_state: CrashState, rebuilt: tuple[str, ...] = REBUILT) -> CrashState:
    """The crash state without files that are rebuilt: absent is one of their legal states."""
    if not any(path.endswith(rebuilt) for path in crash_state.paths):
        return crash_state
    kept = {path: it for path, it in crash_state.by_path().items() if not path.endswith(rebuilt)}
    return crash_state_of(kept)


def _compare(effects: Effects, world: Path) -> None:
    both = cached_state(effects.disk), snapshot(world)
    predicted, real = (without_memory(it, effects.rebuilt) for it in both)
    if predicted == real:
        return
    for path in sorted({*predicted.paths, *real.paths}):
        ours, theirs = predicted.get(path), real.get(path)
        if ours != theirs:
            raise Unexplained(f"{path}: {_shown(theirs)}, and by its calls {_shown(ours)}")
    raise Unexplained("hard links are not as the calls have made them")


def _shown(content: Content | None) -> str:
    if content is None:
        return "nothing"
    return f"{len(content)} bytes" if isinstance(content, bytes) else repr(content)
