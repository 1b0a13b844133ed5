"""strace: how a command is started under it, and what its output means.

Rules of this file
  * Nothing here knows what a call does to files; that is `recording`.
  * Text of the traced program is always in hexadecimal (`-xx`), so that no byte of a path or of a
    payload can be taken for punctuation. Every line has a time of its own in nanoseconds and every
    call its duration, so that the outputs of several straces can be merged.
  * A line that cannot be read is an error (`TraceError`), never skipped.
  * `--seccomp-bpf` makes a recording much cheaper, but only of a command that strace starts.
"""

from __future__ import annotations

import functools
import re
import shutil
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.verdict import NotMeasured

STRING_BYTES_MAX = 64 * 1024 * 1024
"""Longer strings would be cut; a cut string is an error for a caller that needs its bytes."""


class RecordingError(NotMeasured):
    """A recording does not say what happened to the files."""

    def __str__(self) -> str:
        return f"the recording cannot be followed: {self.args[0]}"


class TraceError(RecordingError):
    """A line of strace's output that means nothing to us."""


def strace_path() -> str | None:
    """Where strace is; None when there is none."""
    return shutil.which("strace")


def options(
    output: Path, calls: Iterable[str], *, quick: bool = True, raw: Sequence[str] = ()
) -> list[str]:
    """The words before `-- COMMAND` or `-p PID`: follow every child, write to `output`.

    `calls` that a machine does not have are left out by strace. `raw` are calls whose data is not
    wanted.
    """
    wanted = ",".join(f"?{name}" for name in calls)
    found = [
        "strace",
        "-f",
        "-q",
        "-xx",
        "-y",
        "--absolute-timestamps=format:unix,precision:ns",
        "--syscall-times=ns",
        "-s",
        str(STRING_BYTES_MAX),
        "-o",
        str(output),
        "-e",
        f"trace={wanted}",
    ]
    if "?io_uring_setup" in wanted:
        # No call shows what a ring does. Runtimes that cannot get one use ordinary calls.
        found.append("--inject=?io_uring_setup:error=ENOSYS")
    if quick:
        found.append("--seccomp-bpf")
    if raw:
        found += ["-e", f"raw={','.join(f'?{name}' for name in raw)}"]
    return found


@dataclass(frozen=True, slots=True)
class Descriptor:
    """A descriptor as strace shows it: its number, and what it leads to."""

    number: int
    path: str  # decoded; empty when strace did not say
    deleted: bool = False


@dataclass(slots=True)
class Syscall:
    """One system call of one thread."""

    pid: int
    name: str
    args: tuple[str, ...]
    result: int | None
    """None when it never returned: its thread was killed within it."""
    error: str
    """The name of the error, empty for success."""
    entered: int  # nanoseconds
    left: int
    line: int
    answer: str = ""
    """What stands behind the `=`, as it is."""
    injected: bool = False

    @property
    def worked(self) -> bool:
        return self.result is not None and not self.error


@dataclass(frozen=True, slots=True)
class Gone:
    """A thread ended."""

    pid: int
    how: str
    left: int
    line: int


Event = Syscall | Gone

_LINE = re.compile(r"(?:\[pid +)?(\d+)\]? +(\d+)\.(\d{9}) (.*)", re.DOTALL)
_BEGIN = re.compile(r"(\w+)\((.*)", re.DOTALL)
_RESUMED = re.compile(r"<\.\.\. (\w+) resumed> ?(.*)", re.DOTALL)
_SECONDS = re.compile(r" <(\d+)\.(\d{9})>$")
_NUMBER = re.compile(r"0x[0-9a-f]+|-?\d+")
_ERROR = re.compile(r"-1 (E\w+)")
_UNFINISHED = ("<unfinished ...>", "<detached ...>")


def parse(lines: Iterable[str]) -> Iterator[Event]:
    """The events of one strace's output, a call when it is left. TraceError on strange lines."""
    begun: dict[int, tuple[str, str, int, int]] = {}
    for number, line in enumerate(lines, 1):
        line = line.rstrip("\n")
        match = _LINE.fullmatch(line)
        if match is None:
            raise TraceError(f"line {number}: {line[:200]!r}")
        pid, rest = int(match[1]), match[4]
        now = int(match[2]) * 10**9 + int(match[3])
        if rest.startswith("+++ "):
            begun_call = begun.pop(pid, None)
            if begun_call is not None:
                yield _call(pid, *begun_call, now)
            yield Gone(pid, rest.strip("+ "), now, number)
        elif rest.startswith("--- "):
            continue  # a signal changes no file
        elif (resumed := _RESUMED.fullmatch(rest)) is not None:
            found = begun.pop(pid, None)
            if found is None or found[0] != resumed[1]:
                raise TraceError(f"line {number}: {resumed[1]} resumes nothing")
            name, text, entered, first = found
            if resumed[2].startswith(_UNFINISHED):  # a signal came in between
                begun[pid] = found
                continue
            yield _call(pid, name, text + resumed[2], entered, first, now)
        elif (begin := _BEGIN.fullmatch(rest)) is not None:
            text = begin[2]
            mark = next((it for it in _UNFINISHED if text.endswith(it)), None)
            if mark is not None:
                begun[pid] = begin[1], text.removesuffix(mark).rstrip(" "), now, number
            else:
                yield _call(pid, begin[1], text, now, number, None)
        else:
            raise TraceError(f"line {number}: {line[:200]!r}")
    for pid, found in begun.items():
        yield _call(pid, *found, found[2])


def _call(pid: int, name: str, text: str, entered: int, line: int, left: int | None) -> Syscall:
    """The call behind `args) = result <seconds>`, or behind an unfinished `args`."""
    seconds = _SECONDS.search(text)
    if seconds is not None:
        text = text[: seconds.start()]
        duration = int(seconds[1]) * 10**9 + int(seconds[2])
        left = entered + duration if left is None else left
    args, end = split_args(text)
    rest = text[end:].strip()
    answer = rest[1:].strip() if rest.startswith("=") else ""  # else it was never left
    number, failed = _NUMBER.match(answer), _ERROR.match(answer)
    base = 16 if answer.startswith("0x") else 8 if answer.startswith("0") else 10
    result, error = int(number[0], base) if number else None, failed[1] if failed else ""
    injected = "(INJECTED)" in answer and name != "io_uring_setup"
    return Syscall(pid, name, args, result, error, entered, left or entered, line, answer, injected)


_CLOSING = {"[": "]", "{": "}", "(": ")"}
_MARK = re.compile(r'[][{}(),"]')


def split_args(text: str) -> tuple[tuple[str, ...], int]:
    """The arguments in front of the parenthesis that closes the call, and where that ends.

    Quoted strings hold hexadecimal only, so that no quote or bracket in them is text.
    """
    args: list[str] = []
    expected: list[str] = []
    start = position = 0
    while (found := _MARK.search(text, position)) is not None:
        position, char = found.start(), found[0]
        if char == '"':
            position = text.find('"', position + 1)
            if position < 0:
                position = len(text)
        elif char in _CLOSING:
            expected.append(_CLOSING[char])
        elif expected and char == expected[-1]:
            expected.pop()
        elif char == ")" and not expected:
            break
        elif char == "," and not expected:
            args.append(text[start:position].strip())
            start = position + 1
        position += 1
    else:
        position = len(text)
    if last := text[start:position].strip():
        args.append(last)
    return tuple(args), position + 1


# --- arguments --------------------------------------------------------------------------------

_FD = re.compile(r"(AT_FDCWD|-?\d+)(?:<(.*)>(\(deleted\))?)?", re.DOTALL)
_BASES = re.compile(r'iov_base=("[^"]*"(?:\.\.\.)?|NULL|0x[0-9a-f]+)')


def bytes_of(arg: str) -> bytes:
    """The bytes of a quoted argument. TraceError when it is none, or was cut."""
    if len(arg) < 2 or arg[0] != '"' or arg[-1] != '"':
        raise TraceError(f"no whole string: {arg[:60]}")
    try:
        found = _unescaped(arg[1:-1])
    except UnicodeError:
        found = b""
    if len(found) != arg.count("\\x") or len(found) != size_of(arg):
        raise TraceError(f"no hexadecimal string: {arg[:60]}")
    return found


def _unescaped(text: str) -> bytes:
    r"""`\x2f\x74` as bytes. This codec is 30 times as fast as a regular expression."""
    return text.encode("ascii").decode("unicode_escape").encode("latin-1")


def size_of(arg: str) -> int:
    """The number of bytes of a quoted argument."""
    return (len(arg) - 2) // len(r"\x00")


def path_of(arg: str) -> str:
    """A path argument as Python names it."""
    return bytes_of(arg).decode("utf-8", "surrogateescape")


@functools.lru_cache(maxsize=1000)
def descriptor_of(arg: str) -> Descriptor:
    """A descriptor argument, AT_FDCWD (as -100) included."""
    match = _FD.fullmatch(arg)
    if match is None:
        raise TraceError(f"no descriptor: {arg[:60]}")
    number = -100 if match[1] == "AT_FDCWD" else int(match[1])
    where = match[2] or ""
    if "\\x" in where:
        where = _unescaped(where).decode("utf-8", "surrogateescape")
    return Descriptor(number, where, match[3] is not None)


def vectors_of(arg: str) -> bytes:
    """The bytes of an array of vectors, joined."""
    return b"".join(bytes_of(text) for text in _BASES.findall(arg))


def data_of(call: Syscall) -> bytes:
    """The bytes that a write of any kind was given."""
    return vectors_of(call.args[1]) if "writev" in call.name else bytes_of(call.args[1])


def number_of(arg: str) -> int:
    """A numeric argument; TraceError when it is none."""
    try:
        return int(arg.split(" ")[0], 0)
    except ValueError:
        raise TraceError(f"no number: {arg[:60]}") from None
