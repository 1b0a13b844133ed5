"""Decides which system calls are about the store.

If the backend declares that its store lies below its path, these are the calls on files in that
directory. Otherwise they are the calls on connections, as `ptrace.on_connection` defines them. A
backend that makes neither kind of call skips the levels that watch system calls.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Callable

from lychgate_conformance.blackbox.ptrace import taken
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.powercut.strace import Syscall, TraceError, descriptor_of, path_of
from lychgate_conformance.verdict import CaseEnd, NoConnection, NotMeasured, NotSupported

About = Callable[[Syscall], str | None]
"""Names what a call is about, in the same text in every run. None means not the store."""

CONNECTION = "the connection"


def below(world: str) -> About:
    """Return an `About` for the files in a directory, which gives their names without numbers."""

    def about(call: Syscall) -> str | None:
        path = path_in(call, world)
        return None if path is None else role_of(path)

    return about


def path_in(call: Syscall, world: str) -> str | None:
    """Return the first path of a call that lies in the world, relative to it, or None."""
    for arg in (*call.args, call.answer):
        try:
            path = path_of(arg) if arg.startswith('"') else descriptor_of(arg).path
        except TraceError:
            continue
        if path == world or path.startswith(f"{world}/"):
            return path[len(world) + 1 :]
    return None


def role_of(path: str) -> str:
    """Return a file's name with `*` in place of the parts that change from run to run."""
    return re.sub(r"(?<=^tmp)\w{8}|[0-9a-f]*\d[0-9a-f]*", "*", path.rpartition("/")[2])


def blind() -> str:
    """Return why we cannot inspect the sockets of other processes here, or "" if we can."""
    one, other = socket.socketpair()
    with one, other:
        try:
            taken(os.getpid(), one.fileno()).close()
        except OSError as error:
            return f"the suite cannot inspect other sockets (pidfd_getfd: {error}). Run it as root."
    return ""


def unseen(capabilities: Capabilities, what: str, lazy: bool = False) -> CaseEnd:
    """Return the exception that ends a case which has seen no call about the store.

    `lazy` says that no such call was required, because a client may connect only on first use.
    """
    if capabilities.uses_path:
        return NotMeasured(f"no call of {what} is about a file of the store")
    if why := blind():
        return NotMeasured(why)
    if lazy:
        return NotSupported(f"{what} makes no call on a connection")
    return NoConnection("the backend does not declare uses_path, and made no call to a server")
