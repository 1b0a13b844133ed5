"""Start the server of `lychgate conform --server` on a directory, and stop it again.

Its command may contain {dir} for the data directory, {socket} for a Unix socket, and {port} for a
port on 127.0.0.1. The backend finds the last two in LYCHGATE_SOCKET and LYCHGATE_PORT.

One server runs during the whole run, for the scenarios that interrupt the client. A scenario that
crashes the server has an address of its own, and starts the server there for each crash state.
"""

from __future__ import annotations

import os
import pwd
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from lychgate.log import escaped
from lychgate_conformance.errors import AdapterError, UsageError
from lychgate_conformance.linux.scratch import memory_directory, server_tempdir
from lychgate_conformance.passwords import (
    certain_secrets_in,
    refuse_hidden,
    secrets_of_server,
    without_passwords,
)

_SUPERVISOR = Path(__file__).with_name("supervisor.py")
START_LIMIT_S = 60.0
_STOP_LIMIT_S = 20.0
_OUTPUT_LINES_MAX = 5
"""A server that refuses to start often gives its reason, and then reports its shutdown."""
_OUTPUT_COLUMNS_MAX = 300
_POLL_S = 0.01
_RESTART_LIMIT_S = 10.0
"""The time limit for a restart, to which ten times the slowest earlier start is added."""


@dataclass(frozen=True, slots=True)
class ServerCommand:
    """The commands and settings that start a server."""

    words: tuple[str, ...]
    setup: tuple[str, ...] = ()
    """The command that prepares an empty {dir} once, as `initdb` does."""
    user: str = ""
    """The user who runs both commands, because some servers refuse to run as root."""
    start_limit_s: float = START_LIMIT_S
    show_arguments: bool = False
    """Whether reports may show the value of an option such as `--requirepass`."""
    prepared: Path | None = None
    """The directory that `setup` has filled. The function `prepared` sets this field."""

    @property
    def secrets(self) -> list[str]:
        """The passwords that the two commands name."""
        words = self.words + self.setup
        return certain_secrets_in(words) if self.show_arguments else secrets_of_server(words)

    def options(self, secrets: Sequence[str]) -> tuple[str, ...]:
        """Return the options of `lychgate conform` that start this server, without `secrets`."""
        options = []
        for option, command in (("--server", self.words), ("--server-setup", self.setup)):
            if command:
                shown = [without_passwords(word, secrets) for word in command]
                options += [option, shlex.join(shown)]
        if self.user:
            options += ["--server-user", self.user]
        return tuple(options)

    def shown(self, text: str) -> str:
        """Return a message about the server without its passwords."""
        return without_passwords(text, self.secrets)

    def __post_init__(self) -> None:
        refuse_hidden(self.words + self.setup)
        text = " ".join(self.words)
        if "{dir}" not in text or not ("{socket}" in text or "{port}" in text):
            raise UsageError("the command of --server needs {dir}, and {socket} or {port}")
        if self.user and self.user not in {account.pw_name for account in pwd.getpwall()}:
            raise UsageError(f"--server-user: there is no user {self.user!r}")
        if self.user and os.geteuid() != 0:
            raise UsageError("only root can use --server-user")


def server_command(
    server: str | None,
    setup: str | None,
    user: str | None,
    start_limit_s: float = START_LIMIT_S,
    show_arguments: bool = False,
) -> ServerCommand | None:
    """Parse the three options for a server. Return None without them, or raise UsageError."""
    if server is None:
        if setup or user:
            raise UsageError("--server-setup and --server-user need --server")
        return None
    try:
        words = shlex.split(server)
        setup_words = shlex.split(setup or "")
    except ValueError as error:
        raise UsageError(f"the command of the server cannot be read: {error}") from error
    return ServerCommand(
        tuple(words), tuple(setup_words), user or "", start_limit_s, show_arguments
    )


class ServerPlace:
    """A private address and directory, where one server runs at a time."""

    def __init__(self, command: ServerCommand) -> None:
        self.command = command
        self.base = memory_directory("lychgate-server-", fallback=server_tempdir())
        self.directory = self.base / "data"

        # Binding to port 0 lets the kernel choose a free one.
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self._port = int(probe.getsockname()[1])
        self._socket = str(self.base / "socket")
        self.environment = {"LYCHGATE_SOCKET": self._socket, "LYCHGATE_PORT": str(self._port)}

        self._ready_limit_s = command.start_limit_s
        self._slowest_s = 0.0  # This is the longest time that a start has taken here.
        self._supervisor: subprocess.Popen[str] | None = None

    @property
    def prepared(self) -> Path:
        """Return the directory that the set-up command has left."""
        assert self.command.prepared is not None, "the set-up comes first"
        return self.command.prepared

    def filled(self, arguments: Sequence[str]) -> list[str]:
        """Return a command with the values of {dir}, {socket} and {port} filled in."""
        values = {"{dir}": str(self.directory), "{socket}": self._socket, "{port}": str(self._port)}
        for name, value in values.items():
            arguments = [argument.replace(name, value) for argument in arguments]
        return list(arguments)

    def chown_files(self) -> None:
        """Give all files to the user of the server."""
        if self.command.user:
            account = pwd.getpwnam(self.command.user)
            for path in (self.base, *self.base.rglob("*")):
                os.lchown(path, account.pw_uid, account.pw_gid)

    def start(self, tracer: Sequence[str] = ()) -> None:
        """Start the server on `directory`. `tracer` is a prefix for its command, such as strace."""
        assert self._supervisor is None, "a server runs here already"
        Path(self._socket).unlink(missing_ok=True)
        self.chown_files()

        # The supervisor runs the server, and stops it within `limit_s` once its own input ends.
        # With -S and -E, Python starts faster, and ignores the user's packages and settings.
        limit_s = min(_STOP_LIMIT_S, self.command.start_limit_s)
        supervisor = (sys.executable, "-S", "-E", str(_SUPERVISOR), self.command.user, str(limit_s))
        with open(self.base / "log", "wb") as log:
            self._supervisor = subprocess.Popen(
                [*tracer, *supervisor, *self.filled(self.command.words)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                cwd=self.base,
                start_new_session=True,  # A Ctrl-C at the terminal is ours to pass on.
            )

    def wait_until(self, readiness_error: Callable[[], str]) -> str:
        """Wait until the server listens and the backend can use it. Return why not, or "".

        A server may listen long before its recovery is done, so `readiness_error` is asked again
        and again until it returns an empty text.
        """
        assert self._supervisor is not None, "no server was started"
        begun = time.monotonic()
        while True:
            problem = readiness_error() if self._listens() else "it does not listen"
            if not problem:
                break
            if self._supervisor.poll() is not None:  # The server has ended, and `stop` says how.
                return f"{self.stop()}{self._last_log_line()}"
            if time.monotonic() > begun + self._ready_limit_s:
                late = f"it was not ready within {self._ready_limit_s:.0f} s"
                return f"{late} ({problem}){self._last_log_line()}"
            time.sleep(_POLL_S)

        # Now that we know how long a start takes, we can give up sooner on a restart that hangs.
        self._slowest_s = max(self._slowest_s, time.monotonic() - begun)
        restart_limit_s = _RESTART_LIMIT_S + 10 * self._slowest_s
        self._ready_limit_s = min(self.command.start_limit_s, restart_limit_s)
        return ""

    def start_error(self, problem: str) -> AdapterError:
        """Return the error for a problem from `wait_until`, which has no password any more."""
        program = self.command.shown(self.command.words[0])
        return AdapterError(f"the server `{program}` did not start: {problem}")

    def _listens(self) -> bool:
        is_unix = any("{socket}" in argument for argument in self.command.words)
        with socket.socket(socket.AF_UNIX if is_unix else socket.AF_INET) as client:
            client.settimeout(1.0)
            return client.connect_ex(self._socket if is_unix else ("127.0.0.1", self._port)) == 0

    def last_output(self) -> list[str]:
        """Return the last lines that the server has printed, without any password."""
        log = (self.base / "log").read_text(errors="replace")
        lines = log.strip().splitlines()[-_OUTPUT_LINES_MAX:]
        # We hide first, because after the cut, a part of a password could show.
        return [self.command.shown(line)[:_OUTPUT_COLUMNS_MAX] for line in lines]

    def _last_log_line(self) -> str:
        lines = self.last_output()
        return f"; its last line of output: {lines[-1]!a}" if lines else ""

    def stop(self) -> str:
        """Stop the server and all that it has started. Return what went wrong, or ""."""
        supervisor = self._supervisor
        if supervisor is None:
            return ""

        self._supervisor = None
        problem, _ = supervisor.communicate()  # The end of its input tells it to stop the server.
        return problem.strip()

    def end(self) -> None:
        """Stop the server and remove its directory."""
        self.stop()
        shutil.rmtree(self.base, ignore_errors=True)


@contextmanager
def prepared(command: ServerCommand) -> Iterator[ServerCommand]:
    """Run the set-up command once, and yield the command with its `prepared` directory."""
    if sys.platform != "linux":
        raise UsageError("--server needs Linux")
    place = ServerPlace(command)
    try:
        place.directory.mkdir(0o700)
        place.chown_files()
        if command.setup:
            _set_up(place)
        yield replace(command, prepared=place.directory)
    finally:
        place.end()


def _set_up(place: ServerPlace) -> None:
    """Run the set-up command, and then end all processes that it has left in its group."""
    command = place.command
    with tempfile.TemporaryFile() as output:
        try:
            process = subprocess.Popen(
                place.filled(command.setup),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=place.base,
                user=command.user or None,
                start_new_session=True,
            )
            try:
                code = process.wait(command.start_limit_s)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        except (OSError, subprocess.TimeoutExpired) as error:
            how, said = "failed", str(error)
        else:
            if code == 0:
                return
            output.seek(0)
            how, said = f"ended with code {code}", output.read().decode(errors="replace")

    tail = command.shown(f"{said.strip()} (program: {command.setup[0]})")[-300:]
    raise AdapterError(f"the set-up of the server {how}: {escaped(tail)}")


@contextmanager
def serving(command: ServerCommand, readiness_error: Callable[[], str]) -> Iterator[None]:
    """Run a prepared server for this process and its children.

    Raises AdapterError if the server does not start, ends by itself, does not stop, or leaves
    processes behind.
    """
    place = ServerPlace(command)

    # The workers inherit the server's address through the environment.
    before = {name: os.environ[name] for name in place.environment if name in os.environ}
    os.environ.update(place.environment)

    try:
        shutil.copytree(place.prepared, place.directory, symlinks=True)
        place.start()
        if problem := place.wait_until(readiness_error):
            raise place.start_error(problem)
        yield
        if problem := place.stop():
            raise AdapterError(f"the server did not stop as it should: {problem}")
    finally:
        place.end()
        for name in place.environment:
            del os.environ[name]
        os.environ.update(before)
