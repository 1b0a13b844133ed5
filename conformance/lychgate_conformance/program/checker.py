"""Shows crash states to a checker, which is a command of the user that says whether they are good.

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

from lychgate_conformance.errors import NotTested
from lychgate_conformance.linux.scratch import memory_directory
from lychgate_conformance.linux.strace import Syscall, descriptor_of
from lychgate_conformance.powercut.state import CrashState, Symlink
from lychgate_conformance.program.record import trace_checker

_T = TypeVar("_T")

LIMIT_S = 30.0
_AHEAD = 4


class Question(NamedTuple):
    """Holds a crash state, and what the program had reported before the power cut."""

    files: CrashState
    reports: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _Staying:
    process: subprocess.Popen[bytes]
    errors: IO[bytes]


class CommandChecker:
    """Runs a checker. Use it as a context manager. `files` is the directory of the real files.

    The checker runs in other directories, so an argument of its command that names a file outside
    `files` is made absolute.
    """

    def __init__(self, words: Sequence[str], files: Path, stays: bool = False) -> None:
        program = shutil.which(words[0])
        self._real = files.resolve()
        self._words = [
            os.path.abspath(program) if program else words[0],
            *(_from_everywhere(word, self._real) for word in words[1:]),
        ]
        self._stays = stays
        self._base = memory_directory("lychgate-states-")
        self._numbers = itertools.count()
        self._pool = ThreadPoolExecutor(max_workers=2)
        self._own = threading.local()
        self._staying: list[_Staying] = []
        self._running: set[subprocess.Popen[bytes]] = set()
        self._is_ending = False

    def __enter__(self) -> CommandChecker:
        return self

    def __exit__(self, *_: object) -> None:
        self._is_ending = True
        self._pool.shutdown(wait=False, cancel_futures=True)
        for process in list(self._running):
            _kill(process)
        self._pool.shutdown()
        for it in self._staying:
            it.process.communicate()
            it.errors.close()
        shutil.rmtree(self._base, ignore_errors=True)

    def answers(self, asked: Iterable[tuple[_T, Question]]) -> Iterator[tuple[_T, str]]:
        """Yield each question's value, in order, with what is wrong, or "" for a good state."""
        ahead: deque[tuple[_T, Future[str]]] = deque()
        for value, question in asked:
            ahead.append((value, self._pool.submit(self._answer, question)))
            if len(ahead) > _AHEAD:
                yield self._first(ahead)
        while ahead:
            yield self._first(ahead)

    def problem(self, question: Question) -> str:
        return next(self.answers([(None, question)]))[1]

    def _first(self, ahead: deque[tuple[_T, Future[str]]]) -> tuple[_T, str]:
        value, answer = ahead.popleft()
        try:
            return value, answer.result(LIMIT_S if self._stays else None)
        except TimeoutError as error:
            raise NotTested(
                f"the checker did not reply within {LIMIT_S:g} s. With --stays it must write one "
                "line for each state, and flush its output"
            ) from error

    @contextmanager
    def _written(self, files: CrashState) -> Iterator[Path]:
        place = self._base / str(next(self._numbers))
        try:
            moved(files, self._real, place).write_to(place)
            yield place
        finally:
            shutil.rmtree(place, ignore_errors=True)

    def _answer(self, question: Question) -> str:
        with self._written(question.files) as place:
            problem = (self._ask if self._stays else self._run)(question, place)
            return problem.replace(f"{place}/", "")

    def _start(
        self, place: Path | None, env: dict[str, str], errors: IO[bytes]
    ) -> subprocess.Popen[bytes]:
        try:
            process = subprocess.Popen(
                self._words,
                cwd=place,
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
        if self._is_ending:
            _kill(process)
        return process

    def _run(self, question: Question, place: Path) -> str:
        with tempfile.TemporaryFile() as output:
            process = self._start(place, _environment(question, place), output)
            timer = threading.Timer(LIMIT_S, _kill, [process])
            timer.start()
            process.wait()
            timer.cancel()
            _kill(process)  # Its children must not outlive the crash state.
            self._running.discard(process)
            return _last_words(process, output) if process.returncode else ""

    def _ask(self, question: Question, place: Path) -> str:
        own: _Staying | None = getattr(self._own, "staying", None)
        if own is None or own.process.poll() is not None:
            errors = tempfile.TemporaryFile()
            own = self._own.staying = _Staying(self._start(None, dict(os.environ), errors), errors)
            self._staying.append(own)
        process = own.process
        assert process.stdin is not None and process.stdout is not None
        with suppress(BrokenPipeError):
            os.write(process.stdin.fileno(), _request(question, place).encode())
        if answer := process.stdout.readline():
            said = answer.decode("utf-8", "replace").strip()
            return "" if said == "ok" else said or "the checker replied with an empty line"
        process.communicate()
        _kill(process)
        self._running.discard(process)
        self._staying.remove(own)
        with own.errors:
            return _last_words(process, own.errors)

    def real_files_opened(self, question: Question) -> set[str]:
        """Return the paths that the checker opens in the program's own directory."""
        with self._written(question.files) as place:
            directory = Path.cwd() if self._stays else place
            env, request = _environment(question, place), _request(question, place)
            events = trace_checker(
                self._words, directory, env, request if self._stays else "", LIMIT_S
            )
        calls = (it for it in events if isinstance(it, Syscall) and it.worked)
        paths = (Path(descriptor_of(it.answer).path) for it in calls if it.name.startswith("open"))
        return {str(it.relative_to(self._real)) for it in paths if it.is_relative_to(self._real)}


def moved(files: CrashState, old: Path, new: Path) -> CrashState:
    """Return a crash state whose absolute links lead into itself, and not to the real files."""
    contents = tuple(
        Symlink(str(new / Path(it.target).relative_to(old)))
        if isinstance(it, Symlink) and Path(it.target).is_relative_to(old)
        else it
        for it in files.contents
    )
    return replace(files, contents=contents)


def _kill(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


def _last_words(process: subprocess.Popen[bytes], output: IO[bytes]) -> str:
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


def _from_everywhere(word: str, files: Path) -> str:
    is_elsewhere = os.path.isfile(word) and not Path(word).resolve().is_relative_to(files)
    is_elsewhere &= word.startswith("..") or not os.path.lexists(files / word)
    return str(Path(word).absolute()) if is_elsewhere else word


def _environment(question: Question, place: Path) -> dict[str, str]:
    return {**os.environ, "PWD": str(place), "LYCHGATE_REPORTED": "\n".join(question.reports)}


def _request(question: Question, place: Path) -> str:
    return json.dumps({"path": str(place), "reported": question.reports}) + "\n"
