"""The checker, which is a command of the user that says whether a crash state is good.

The checker is started in the directory of each state. Exit code 0 means that the state is good.
Otherwise the last line of its output says what is wrong. With `stays`, each of two threads starts
the checker once. It then reads one JSON object per line (`path`, `reported`), and replies to each
with one line: `ok`, or what is wrong.
"""

from __future__ import annotations

import errno
import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, NamedTuple, TypeVar

from lychgate_conformance.crash_tester.record import trace_checker
from lychgate_conformance.errors import NotTested
from lychgate_conformance.linux.scratch import memory_directory
from lychgate_conformance.linux.strace import Syscall, descriptor_of
from lychgate_conformance.powercut.state import CrashState, Symlink

_T = TypeVar("_T")

LIMIT_S = 30.0
_IN_FLIGHT_MAX = 4


class Question(NamedTuple):
    """A checker's input: a crash state, and what the program had reported before the power cut."""

    files: CrashState
    reports: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _LongLived:
    """A checker process that serves many crash states, and the file with its standard error."""

    process: subprocess.Popen[bytes]
    errors: IO[bytes]


class CommandChecker:
    """A context manager that runs a checker. `files` is the directory of the real files.

    The checker runs in other directories, so an argument of its command that names a file outside
    `files` is made absolute.
    """

    def __init__(self, command: Sequence[str], files: Path, stays: bool = False) -> None:
        program = shutil.which(command[0])
        self._real = files.resolve()
        self._command = [
            os.path.abspath(program) if program else command[0],
            *(_absolute_if_outside(argument, self._real) for argument in command[1:]),
        ]
        self._stays = stays
        """Whether one checker process serves many states, instead of starting for each."""

        # Each crash state gets a numbered directory, and two threads run the checker on them.
        self._base = memory_directory("lychgate-states-")
        self._numbers = itertools.count()
        self._pool = ThreadPoolExecutor(max_workers=2)
        self._thread_local = threading.local()

        # `__exit__` needs these to leave no process behind.
        self._long_lived: list[_LongLived] = []
        self._running: set[subprocess.Popen[bytes]] = set()
        self._is_ending = False

    def __enter__(self) -> CommandChecker:
        return self

    def __exit__(self, *_: object) -> None:
        """Kill the checkers that still run, and remove the crash states."""
        # The threads wait for their checkers, so we can join them only after the kills.
        self._is_ending = True
        self._pool.shutdown(wait=False, cancel_futures=True)
        for process in list(self._running):
            _kill(process)
        self._pool.shutdown()

        for checker in self._long_lived:
            checker.process.communicate()
            checker.errors.close()
        shutil.rmtree(self._base, ignore_errors=True)

    def answers(self, questions: Iterable[tuple[_T, Question]]) -> Iterator[tuple[_T, str]]:
        """Check pairs of a key and a state in parallel. Yield each key, in order, with its problem.

        The problem of a good state is "".
        """
        in_flight: deque[tuple[_T, Future[str]]] = deque()
        for key, question in questions:
            in_flight.append((key, self._pool.submit(self._check, question)))
            if len(in_flight) > _IN_FLIGHT_MAX:
                yield self._oldest_result(in_flight)
        while in_flight:
            yield self._oldest_result(in_flight)

    def problem(self, question: Question) -> str:
        """Return what the checker finds wrong with one crash state, or "" if it is good."""
        _, problem = next(self.answers([(None, question)]))
        return problem

    def _oldest_result(self, in_flight: deque[tuple[_T, Future[str]]]) -> tuple[_T, str]:
        """Wait for the oldest check, and return its key and its result."""
        key, future = in_flight.popleft()
        timeout_s = LIMIT_S if self._stays else None  # A checker for one state has its own timer.
        try:
            return key, future.result(timeout_s)
        except TimeoutError as error:
            raise NotTested(
                f"the checker did not reply within {LIMIT_S:g} s. With --stays it must write one "
                "line for each state, and flush its output"
            ) from error

    @contextmanager
    def _written(self, files: CrashState) -> Iterator[Path]:
        """Write a crash state into a temporary directory, and yield that directory."""
        state_dir = self._base / str(next(self._numbers))
        try:
            moved(files, self._real, state_dir).write_to(state_dir)
            yield state_dir
        finally:
            shutil.rmtree(state_dir, ignore_errors=True)

    def _check(self, question: Question) -> str:
        """Write a crash state out and check it. Return the problem with relative paths, or ""."""
        with self._written(question.files) as state_dir:
            if self._stays:
                problem = self._ask(question, state_dir)
            else:
                problem = self._run(question, state_dir)
            return problem.replace(f"{state_dir}/", "")

    def _start(
        self, state_dir: Path | None, env: dict[str, str], errors: IO[bytes]
    ) -> subprocess.Popen[bytes]:
        """Start the checker in a process group of its own. Raise NotTested if that fails.

        A checker that stays talks to us through pipes. Any other writes all its output to `errors`.
        """
        try:
            process = subprocess.Popen(
                self._command,
                cwd=state_dir,
                env=env,
                stdin=subprocess.PIPE if self._stays else subprocess.DEVNULL,
                stdout=subprocess.PIPE if self._stays else errors,
                stderr=errors,
                start_new_session=True,
            )
        except OSError as error:
            if error.errno != errno.E2BIG:
                raise NotTested(f"the checker cannot be started: {error}") from error
            raise NotTested(
                "the program has printed more than LYCHGATE_REPORTED can hold. Choose fewer lines "
                "with --success, or keep the checker running with --stays"
            ) from error

        self._running.add(process)
        if self._is_ending:  # `__exit__` may have killed the others just before we added this one.
            _kill(process)
        return process

    def _run(self, question: Question, state_dir: Path) -> str:
        """Run a new checker process on one crash state. Return the problem, or ""."""
        with tempfile.TemporaryFile() as output:
            process = self._start(state_dir, _environment(question, state_dir), output)
            timer = threading.Timer(LIMIT_S, _kill, [process])
            timer.start()
            process.wait()
            timer.cancel()

            _kill(process)  # Its children must not outlive the crash state.
            self._running.discard(process)
            return _failure_message(process, output) if process.returncode else ""

    def _ask(self, question: Question, state_dir: Path) -> str:
        """Send a crash state to this thread's long-lived checker. Return the problem, or "".

        The checker is started if necessary. If it dies, its last error message is the problem.
        """
        checker = self._checker_of_thread()
        process = checker.process
        assert process.stdin is not None
        assert process.stdout is not None
        with suppress(BrokenPipeError):  # If it has died, the read will tell us.
            os.write(process.stdin.fileno(), _request(question, state_dir).encode())

        line = process.stdout.readline()
        if line:
            reply = line.decode("utf-8", "replace").strip()
            if reply == "ok":
                return ""
            return reply or "the checker replied with an empty line"

        # The checker has ended without a reply. Its children must not outlive it.
        process.communicate()
        _kill(process)
        self._running.discard(process)
        self._long_lived.remove(checker)
        with checker.errors:
            return _failure_message(process, checker.errors)

    def _checker_of_thread(self) -> _LongLived:
        """Return this thread's long-lived checker. Start one if there is none, or it has ended."""
        checker: _LongLived | None = getattr(self._thread_local, "checker", None)
        if checker is None or checker.process.poll() is not None:
            errors = tempfile.TemporaryFile()
            process = self._start(state_dir=None, env=dict(os.environ), errors=errors)
            checker = _LongLived(process, errors)
            self._thread_local.checker = checker
            self._long_lived.append(checker)
        return checker

    def real_files_opened(self, question: Question) -> set[str]:
        """Run the checker under strace, and return what it opens in the program's own directory."""
        with self._written(question.files) as state_dir:
            if self._stays:  # A long-lived checker reads the path of the state from its input.
                directory = Path.cwd()
                request = _request(question, state_dir)
            else:
                directory = state_dir
                request = ""
            env = _environment(question, state_dir)
            events = trace_checker(self._command, directory, env, request, LIMIT_S)

        opened = set()
        for event in events:
            if isinstance(event, Syscall) and event.worked and event.name.startswith("open"):
                path = Path(descriptor_of(event.answer).path)
                if path.is_relative_to(self._real):
                    opened.add(str(path.relative_to(self._real)))
        return opened


def moved(files: CrashState, old: Path, new: Path) -> CrashState:
    """Redirect the symbolic links of a crash state from the real directory `old` to `new`."""
    contents = []
    for content in files.contents:
        if isinstance(content, Symlink) and Path(content.target).is_relative_to(old):
            below = Path(content.target).relative_to(old)
            content = Symlink(str(new / below))
        contents.append(content)
    return replace(files, contents=tuple(contents))


def _kill(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


def _failure_message(process: subprocess.Popen[bytes], output: IO[bytes]) -> str:
    """Say why a checker has failed. Raise NotTested if it was killed, as after a timeout."""
    output.seek(0)
    lines = output.read().decode("utf-8", "replace").strip().splitlines()
    if process.returncode == -signal.SIGKILL:
        raise NotTested(
            f"the checker was killed, or did not end within {LIMIT_S:g} s. If a program that hangs "
            "counts as damage, let the checker start it with `timeout`"
        )
    if process.returncode < 0:
        return f"the checker was ended by signal {-process.returncode}"
    return lines[-1] if lines else f"the checker ended with exit code {process.returncode}"


def _absolute_if_outside(argument: str, files: Path) -> str:
    """Make an argument absolute if it names a file outside the recorded directory `files`."""
    is_outside = os.path.isfile(argument) and not Path(argument).resolve().is_relative_to(files)
    # If the recorded directory has a file of this name too, the user means that of the crash state.
    is_also_inside = not argument.startswith("..") and os.path.lexists(files / argument)
    if is_outside and not is_also_inside:
        return str(Path(argument).absolute())
    return argument


def _environment(question: Question, state_dir: Path) -> dict[str, str]:
    return {**os.environ, "PWD": str(state_dir), "LYCHGATE_REPORTED": "\n".join(question.reports)}


def _request(question: Question, state_dir: Path) -> str:
    return json.dumps({"path": str(state_dir), "reported": question.reports}) + "\n"
