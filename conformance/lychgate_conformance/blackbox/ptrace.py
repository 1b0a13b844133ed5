"""Pauses a worker before a system call. It runs as a script, and imports no module of ours.

    suite ── socket ── this process ── ptrace ── the worker: all its threads and children

We do not let strace inject SIGSTOP, because that signal acts only after the call, may be noticed by
the worker's runtime, is dropped under seccomp, and needs a new strace for every stop. With ptrace
the kernel reports the stop before the call, and one worker serves any number of schedules. The
tracer is a process of its own, because waiting for tracees would reap other children of the suite.

Messages are JSON. The suite sends:
    attach     once for each worker, with `pid`, `base`, `output` and `calls`. `base` is a
               directory, or "" if the calls on connections count.
    arm        with `stops`, before the request whose calls are counted
    go, kill   while the worker is paused

This process sends `attached` or `failed`, `stopped` (with the number of the call and all calls
since `arm`), and `gone`. It reads a message that arrives while the worker runs at the worker's next
watched call. If the suite goes away, this process ends, and the kernel kills the worker.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import os
import re
import select
import signal
import socket
import struct
import sys
from collections.abc import Sequence
from typing import Any

_CALL, _SEIZE, _INTERRUPT, _LISTEN, _INFO = 24, 0x4206, 0x4207, 0x4208, 0x420E
# The options tell calls from signals, follow fork, vfork and clone, and kill tracees when we end.
_OPTIONS = 0x1 | 0x2 | 0x4 | 0x8 | 0x100000
_EVENT_STOP = 128
_WAIT_ALL = 0x40000000
_ENTRY, _EXIT = 1, 2
_STOP_SIGNALS = (signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)
# These are F_GETLK … F_SETLKW, and their forms for open file descriptions.
_LOCK_COMMANDS = (5, 6, 7, 36, 37, 38)
_FLOCKS = {1: "SH", 2: "EX", 5: "SH|NB", 6: "EX|NB", 8: "UN"}
_MESSAGE_BYTES = 1 << 20
_CWD = 0xFFFFFF9C
_PIDFD_OPEN, _PIDFD_GETFD = 434, 438  # Some builds of Python lack `os.pidfd_open`.
_FAMILIES = (socket.AF_UNIX, socket.AF_INET, socket.AF_INET6)
_SOCKET_TYPE = 0xF  # The other bits are flags.
_SHOWN_BYTES = 200
_PRINTABLE = re.compile(rb"[ -~]{3,60}")
_NAME_SERVICE = b"/nscd/socket"
"""The C library asks here for names of users and hosts, so this connection is not to a store."""
_HOLD_S = 0.1
"""We check at this interval whether a paused worker is still alive."""

_libc = ctypes.CDLL(None, use_errno=True)
_libc.ptrace.restype = ctypes.c_long
_libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)


def ptrace(request: int, tid: int, address: int = 0, data: Any = 0) -> None:
    """Call ptrace(2). Raise OSError if it fails."""
    _checked(_libc.ptrace(request, tid, address, data))


def _checked(result: int) -> int:
    """Return the result of a call into libc. Raise OSError if the call has failed."""
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result


class TraceServer:
    """Traces one worker after another."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel
        self._info = ctypes.create_string_buffer(96)

    def serve(self) -> None:
        """Serve the suite until it closes the socket."""
        while data := self._channel.recv(_MESSAGE_BYTES):
            message = json.loads(data)
            if message["do"] == "attach":
                try:
                    self._attach(message)
                except OSError as error:
                    self._say(at="failed", why=str(error))
                    continue
                self._say(at="attached")
                self._follow()
                self._say(at="gone")

    def _say(self, **message: object) -> None:
        self._channel.send(json.dumps(message).encode())

    def _attach(self, message: dict[str, Any]) -> None:
        self._pid: int = message["pid"]
        self._base: str = message["base"]
        self._output: str = message["output"]
        self._calls = {int(number): tuple(it) for number, it in message["calls"].items()}
        self._stops: list[int] = []
        self._count = 0
        self._made: list[str] = []
        self._open: dict[int, int] = {}  # This maps a thread to its current call in `_made`.
        self._seen: dict[str, str] = {}  # This maps a socket to its name, such as "connection 1".
        for tid in tree(self._pid):
            ptrace(_SEIZE, tid, 0, _OPTIONS)
            ptrace(_INTERRUPT, tid)

    def _follow(self) -> None:
        """Let the worker run, until it has ended."""
        while True:
            try:
                tid, status = os.waitpid(-1, _WAIT_ALL)
            except ChildProcessError:
                return
            if not os.WIFSTOPPED(status):
                continue
            number, event = os.WSTOPSIG(status), status >> 16
            try:
                if event == _EVENT_STOP and number in _STOP_SIGNALS:
                    ptrace(_LISTEN, tid)
                    continue
                if number == signal.SIGTRAP | 0x80:
                    self._called(tid)
                    number = 0
                elif event:
                    number = 0
                ptrace(_CALL, tid, 0, number)
            # The thread was killed meanwhile, which the next wait reports.
            except ProcessLookupError:
                continue

    def _called(self, tid: int) -> None:
        ptrace(_INFO, tid, len(self._info), self._info)
        op = self._info.raw[0]
        if op == _EXIT and tid in self._open:
            value, failed = struct.unpack_from("qB", self._info, 24)
            place = self._open.pop(tid)
            if place < len(self._made) and (failed or value > 2):
                shown = errno.errorcode.get(-value, str(value)) if failed else str(value)
                self._made[place] += f" = {shown}"
            return
        if op != _ENTRY:
            return
        number, *args = struct.unpack_from("7Q", self._info, 24)
        known = self._calls.get(number)
        if known is None:
            return
        while self._heard():
            continue
        about = self._files if self._base else self._connection
        files = about(tid, known, args)
        if files is None or not self._stops:
            return
        self._count += 1
        self._made.append(f"{known[0]}({', '.join(files)})" if files else "the reply")
        self._open[tid] = len(self._made) - 1
        if self._stops[0] == self._count or (self._stops[0] < 0 and not files):
            self._hold(tid)

    def _hold(self, tid: int) -> None:
        """Keep the worker paused before its call, until the suite says how it goes on."""
        self._stops.pop(0)
        self._say(at="stopped", number=self._count, calls=self._made)
        while True:
            if not select.select([self._channel], [], [], _HOLD_S)[0]:
                if _has_ended(tid):  # It was killed, and its parent cannot reap it until we do.
                    return
                continue
            data = self._channel.recv(_MESSAGE_BYTES)
            if not data:
                sys.exit(0)
            match json.loads(data):
                case {"do": "go"}:
                    return
                case {"do": "kill"}:
                    os.killpg(self._pid, signal.SIGKILL)  # Each worker leads a process group.
                    return
                case message:
                    self._arm(message)

    def _heard(self) -> bool:
        try:
            data = self._channel.recv(_MESSAGE_BYTES, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        if not data:
            sys.exit(0)
        self._arm(json.loads(data))
        return True

    def _arm(self, message: dict[str, Any]) -> None:
        assert message["do"] == "arm", message
        self._stops = message["stops"]
        self._count = 0
        self._made = []
        self._open.clear()
        self._seen.clear()

    # --- files --------------------------------------------------------------------------------

    def _files(self, tid: int, known: tuple[Any, ...], args: list[int]) -> list[str] | None:
        """Return a call's files relative to the base, [] for a reply, or None for other calls."""
        name, files = known
        if name == "fcntl" and args[1] not in _LOCK_COMMANDS:
            return None
        found = paths(tid, files, args)
        if self._output in found and name in ("write", "writev"):
            return []
        if not any(it.startswith(self._base) for it in found):
            return None
        shown = [it.removeprefix(self._base) for it in found]
        return [*shown, _FLOCKS.get(args[1], str(args[1]))] if name == "flock" else shown

    # --- connections --------------------------------------------------------------------------

    def _connection(self, tid: int, known: tuple[Any, ...], args: list[int]) -> list[str] | None:
        """Return a call's connection and what it sends, [] for a reply, or None for other calls."""
        name, fd = known[0], args[0] & 0xFFFFFFFF
        link = _where(tid, fd, None)
        if link == self._output and name in ("write", "writev"):
            return []
        if link not in self._seen:
            if not on_connection(tid, name, args):
                return None
            self._seen[link] = f"connection {len(self._seen) + 1}"
        shown = [self._seen[link]]
        if name in ("sendto", "write"):
            shown += _words(_bytes(tid, args[1], min(args[2], _SHOWN_BYTES)))
        return shown


# --- what other processes name ------------------------------------------------------------------


def paths(tid: int, files: Sequence[tuple[Any, Any]], args: Sequence[int]) -> list[str]:
    """Return the paths of a call. `files` says which arguments name them."""
    found = []
    for fd, path in files:
        given = None if fd is None else args[fd]
        found.append(_where(tid, given, None if path is None else args[path]))
    return found


def _where(tid: int, fd: int | None, address: int | None) -> str:
    """Return the path that a descriptor, a path argument, or both together lead to."""
    text = "" if address is None else _text(tid, address)
    if text.startswith("/"):
        return os.path.normpath(text)
    at_cwd = fd is None or fd & 0xFFFFFFFF == _CWD
    link = f"/proc/{tid}/cwd" if at_cwd else f"/proc/{tid}/fd/{(fd or 0) & 0xFFFFFFFF}"
    try:
        base = os.readlink(link)  # For an unlinked file this ends in " (deleted)", which we keep.
    except OSError:
        return text
    return os.path.normpath(os.path.join(base, text)) if text else base


def _bytes(tid: int, address: int, size: int) -> bytes:
    with open(f"/proc/{tid}/mem", "rb", buffering=0) as memory:
        return os.pread(memory.fileno(), size, address)


def _text(tid: int, address: int) -> str:
    """Read a path from the worker's memory."""
    data = b""
    with open(f"/proc/{tid}/mem", "rb", buffering=0) as memory:
        while b"\0" not in data and len(data) < 8192:
            at = address + len(data)
            chunk = os.pread(memory.fileno(), 4096 - at % 4096, at) if at else b""
            if not chunk:
                break
            data += chunk
    return data.partition(b"\0")[0].decode("utf-8", "surrogateescape")


def _words(data: bytes) -> list[str]:
    """Return the longest run of printable characters in a message, quoted, if there is one."""
    found = max(_PRINTABLE.findall(data), key=len, default=b"")
    return [f'"{found.decode("ascii").strip()}"'] if found else []


# --- sockets of other processes -----------------------------------------------------------------


def taken(tid: int, fd: int) -> socket.socket:
    """Return our own copy of another process's socket. Raise OSError if it is not a socket."""
    return socket.socket(fileno=duplicate(tid, fd))


def duplicate(tid: int, fd: int) -> int:
    """Return a copy of another process's descriptor, with the same offset. Raises OSError."""
    with open(f"/proc/{tid}/status", encoding="ascii", errors="replace") as status:
        process = next(int(it.split()[1]) for it in status if it.startswith("Tgid:"))
    handle = _checked(_libc.syscall(_PIDFD_OPEN, process, 0))
    try:
        return _checked(_libc.syscall(_PIDFD_GETFD, handle, fd, 0))
    finally:
        os.close(handle)


def on_connection(tid: int, name: str, args: Sequence[int]) -> bool:
    """Return True if a call creates or uses a stream socket whose peer has a name.

    That leaves out the socket pairs that a runtime uses internally.
    """
    fd, connects = args[0] & 0xFFFFFFFF, name == "connect"
    if name == "socket":
        return args[0] in _FAMILIES and args[1] & _SOCKET_TYPE == socket.SOCK_STREAM
    if not _where(tid, fd, None).startswith("socket:"):
        return False
    if connects and _NAME_SERVICE in _bytes(tid, args[1], min(args[2], _SHOWN_BYTES)):
        return False
    try:
        with taken(tid, fd) as ours:
            if ours.type != socket.SOCK_STREAM or ours.family not in _FAMILIES:
                return False
            return connects or bool(ours.getpeername())
    except OSError:  # The socket was closed meanwhile, or is not connected.
        return False


def _has_ended(tid: int) -> bool:
    try:
        with open(f"/proc/{tid}/stat", encoding="ascii", errors="replace") as status:
            return status.read().rpartition(")")[2].split()[0] in ("Z", "X")
    except (FileNotFoundError, ProcessLookupError):
        return True


def tree(pid: int) -> list[int]:
    """Return every thread of a process and of its descendants."""
    found = []
    for tid in map(int, os.listdir(f"/proc/{pid}/task")):
        found.append(tid)
        try:
            with open(f"/proc/{pid}/task/{tid}/children", encoding="ascii") as children:
                for child in map(int, children.read().split()):
                    found += tree(child)
        except FileNotFoundError:
            continue
    return found


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # The suite has gone away.
        TraceServer(socket.socket(fileno=int(sys.argv[1]))).serve()
