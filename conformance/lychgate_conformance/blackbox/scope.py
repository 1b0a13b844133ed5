"""Which calls are about the store, as strace shows them: those on files below a directory, or those
on connections, where the backend does not claim that its store lies below its path.

Rules of this file
  * `ptrace.on_connection` says what a connection is.
  * A backend without either skips the levels that look at calls.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Callable

from lychgate_conformance.blackbox.ptrace import taken
from lychgate_conformance.blackbox.strace import Syscall, TraceError, descriptor_of, path_of
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.verdict import CaseEnd, NoConnection, NotMeasured, NotSupported

About = Callable[[Syscall], str | None]
"""The role of what a call is about, equal from run to run; None: it is not about the store."""

CONNECTION = "the connection"


def below(world: str) -> About:
    """Calls on files of this directory; their role is the name of the file, without numbers."""

    def about(call: Syscall) -> str | None:
        path = path_in(call, world)
        return None if path is None else role_of(path)

    return about


def path_in(call: Syscall, world: str) -> str | None:
    """The first path of a call that lies in the world, relative to it; None when none does."""
    for arg in (*call.args, call.answer):
        try:
            path = path_of(arg) if arg.startswith('"') else descriptor_of(arg).path
        except TraceError:
            continue
        if path == world or path.startswith(f"{world}/"):
            return path[len(world) + 1 :]
    return None


def role_of(path: str) -> str:
    """A name without what changes from run to run."""
    return re.sub(r"(?<=^tmp)\w{8}|[0-9a-f]*\d[0-9a-f]*", "*", path.rpartition("/")[2])


def blind() -> str:
    """Why connections of other processes cannot be told here; empty where they can."""
    one, other = socket.socketpair()
    with one, other:
        try:
            taken(os.getpid(), one.fileno()).close()
        except OSError as error:
            return f"sockets of a process cannot be told apart (pidfd_getfd: {error}): run as root"
    return ""


def unseen(capabilities: Capabilities, what: str, lazy: bool = False) -> CaseEnd:
    """How a case ends that has seen no call about the store. `lazy`: what it looked at need not
    make one, since a client may connect when it is first asked for something."""
    if capabilities.uses_path:
        return NotMeasured(f"no call of {what} is about a file of the store")
    if why := blind():
        return NotMeasured(why)
    if lazy:
        return NotSupported(f"{what} makes no call on a connection")
    return NoConnection("uses_path; and no call on a connection to a server was seen")
