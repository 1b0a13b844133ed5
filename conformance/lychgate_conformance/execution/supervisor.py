"""`python supervisor.py USER SECONDS COMMAND...` runs a server, and leaves no process of it behind.

The supervisor adopts every orphan of the server, so not even a daemon escapes. When its standard
input ends, which also happens if the suite is killed, it sends SIGTERM and waits for SECONDS. Then
it kills whatever still runs, and prints one line that says what was wrong, if anything was.

It imports only the standard library, because it is started once for each crash state.
"""

import ctypes
import os
import pwd
import select
import signal
import sys
import time

_PR_SET_CHILD_SUBREAPER = 36
_POLL_S = 0.005
_GRACE_S = 1.0
"""The time that the children of a server get to notice that it has ended."""


def _start(user: str, command: list[str]) -> int:
    """Start the server as `user`, with its output on standard error, and return its process id."""
    pid = os.fork()
    if pid:
        return pid

    try:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(2, 1)

        os.get_exec_path()  # It imports a module, which the other user may be unable to read.
        if user:
            account = pwd.getpwnam(user)
            os.setgroups([])
            os.setgid(account.pw_gid)
            os.setuid(account.pw_uid)

        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these signals.
            signal.signal(number, signal.SIG_DFL)
        os.execvp(command[0], command)
    except OSError as error:
        print(f"{command[0]} cannot be started: {error.strerror}", file=sys.stderr, flush=True)
    os._exit(127)  # A shell also uses this code for a command that it cannot find.


def _exit_code(pid: int) -> int | None:
    """Reap a child and return its exit code, or return None if it still runs."""
    ended, status = os.waitpid(pid, os.WNOHANG)
    return os.waitstatus_to_exitcode(status) if ended else None


def _children() -> list[int]:
    """Return the children that still run, and reap the others."""
    with open(f"/proc/self/task/{os.getpid()}/children", encoding="ascii") as listed:
        return [pid for pid in map(int, listed.read().split()) if _exit_code(pid) is None]


def _has_input_ended(wait_s: float) -> bool:
    """Tell whether the suite has closed our standard input, to which it never writes."""
    readable, _, _ = select.select([sys.stdin], [], [], wait_s)
    return bool(readable)


def _stop(server: int, limit_s: float) -> str:
    """Wait until the suite is done with the server, and stop it. Return what went wrong."""
    while not _has_input_ended(wait_s=4 * _POLL_S):
        code = _exit_code(server)
        if code is not None:
            return f"it ended by itself with exit code {code}"

    os.kill(server, signal.SIGTERM)
    deadline = time.monotonic() + limit_s
    while _exit_code(server) is None:
        if time.monotonic() > deadline:
            os.kill(server, signal.SIGKILL)
            os.waitpid(server, 0)
            return f"it did not end within {limit_s:g} s after SIGTERM"
        time.sleep(_POLL_S)
    return ""


def main(user: str, limit_s: str, *command: str) -> None:
    """Run the server until the input ends, end all its processes, and print what went wrong."""
    # Orphans of the server now become our children, and not those of init.
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    server = _start(user, list(command))
    problems = [_stop(server, float(limit_s))]

    deadline = time.monotonic() + _GRACE_S
    while _children() and time.monotonic() < deadline:
        time.sleep(_POLL_S)
    if _children():
        problems.append("it left processes behind, which were killed; run it in the foreground")

    # Each process that we kill may leave children of its own to us.
    while survivors := _children():
        for pid in survivors:
            os.kill(pid, signal.SIGKILL)
        time.sleep(_POLL_S)
    print(", and ".join(filter(None, problems)))


if __name__ == "__main__":
    main(*sys.argv[1:])
