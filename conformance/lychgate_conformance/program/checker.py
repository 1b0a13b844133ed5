"""A command that judges crash states, and the power cut during its own recovery.

Rules of this file
  * The command is started in each state: exit code 0 means that the state is good, and what it
    prints last says what is wrong. With `stays`, it is started once for each of two threads, reads
    one JSON object a line (`path`, `reported`), and answers each with a line: `ok`, or what is
    wrong.
  * A checker that opens a database repairs it. Some of these recoveries are recorded, and their own
    crash states are judged in the same way: what was reported before the first power cut must
    survive the second.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from lychgate_conformance.blackbox.checker import memory_directory
from lychgate_conformance.blackbox.crash_states import Partial, spread
from lychgate_conformance.blackbox.recording import Recording, Unexplained, snapshot, without_memory
from lychgate_conformance.crash.models import PORTABLE, Model
from lychgate_conformance.program.record import run_recovery
from lychgate_conformance.program.states import PowerCut, RecordedRecovery, states
from lychgate_conformance.verdict import NotMeasured

LIMIT_S = 30.0
_AHEAD = 8
_ALIKE_MAX = 3


class CommandChecker:
    """Shows crash states to a command. Use it as a context manager.

    `files` is the directory that the program was run on. A word of the command that names a file
    outside it is found from everywhere; all others are left alone.
    """

    def __init__(self, words: Sequence[str], files: Path, stays: bool = False) -> None:
        program = shutil.which(words[0])
        self._words = [
            os.path.abspath(program) if program else words[0],
            *(_from_everywhere(word, files.resolve()) for word in words[1:]),
        ]
        self._stays = stays
        self._base = memory_directory("lychgate-states-")
        self._own = threading.local()
        self._started: list[subprocess.Popen[str]] = []
        self._repaired: list[tuple[int, tuple[str, ...], PowerCut]] = []
        """The states that the command has changed: their numbers, and the paths that it changed."""

    def __enter__(self) -> CommandChecker:
        return self

    def __exit__(self, *_: object) -> None:
        self._kill()
        for process in self._started:
            process.communicate()
        shutil.rmtree(self._base, ignore_errors=True)

    def _kill(self) -> None:
        for process in self._started:
            process.kill()

    def problems(self, found: Iterator[PowerCut]) -> Iterator[tuple[PowerCut, str]]:
        """Each state with what is wrong with it; empty when it is good."""
        limit_s = LIMIT_S if self._stays else None  # without it, each process has its own
        with ThreadPoolExecutor(max_workers=2) as pool:
            ahead: list[tuple[PowerCut, Future[str]]] = []
            try:
                for number, state in enumerate(found):
                    ahead.append((state, pool.submit(self._problem, state, str(number))))
                    if len(ahead) > _AHEAD:
                        first, answer = ahead.pop(0)
                        yield first, answer.result(limit_s)
                for first, answer in ahead:
                    yield first, answer.result(limit_s)
            except BaseException as error:
                self._kill()  # else a thread waits for its answer
                if isinstance(error, TimeoutError):
                    raise NotMeasured(
                        "the checker did not answer: it must write one line for each state, and "
                        "flush its output"
                    ) from error
                raise

    def during_recovery(
        self, count: int, most: int, partial: Partial, model: Model = PORTABLE
    ) -> Iterator[tuple[PowerCut, str]]:
        """The same for power cuts while the checker repaired the files: so many recoveries, of
        different kinds, with at most so many crash states each."""
        alike: defaultdict[tuple[str, ...], list[PowerCut]] = defaultdict(list)
        for _, changed, state in sorted(self._repaired, key=lambda it: it[0]):
            alike[changed].append(state)
        starts = [(changed, it) for changed, some in alike.items() for it in some[:_ALIKE_MAX]]
        for number, (_, start) in enumerate(spread(starts, count, lambda it: it[0])):
            try:
                recovery = RecordedRecovery(
                    start, self._record(start, self._base / f"recovery-{number}")
                )
            except NotMeasured as error:
                partial.add(f"not measured: a power cut during the recovery: {error}")
                continue
            found = states(recovery.recording, partial, most, model)
            yield from self.problems(
                replace(it, reports=start.reports, during=recovery) for it in found
            )

    def _record(self, start: PowerCut, place: Path) -> Recording:
        start.files.write_to(place)
        try:
            return run_recovery(
                self._words,
                place,
                start.files,
                directory=Path.cwd() if self._stays else place,
                env=_environment(start),
                request=_request(start, place) if self._stays else "",
            )
        finally:
            shutil.rmtree(place, ignore_errors=True)

    def _problem(self, state: PowerCut, name: str) -> str:
        place = self._base / name
        state.files.write_to(place)
        try:
            problem = self._ask(state, place) if self._stays else self._run(state, place)
            if not problem and state.during is None:
                self._note_repair(int(name), state, place)
            return problem
        finally:
            shutil.rmtree(place, ignore_errors=True)

    def _note_repair(self, number: int, state: PowerCut, place: Path) -> None:
        """Remember a state whose files the checker has changed."""
        try:
            left = snapshot(place)
        except (Unexplained, OSError):  # it has left a socket, or still removes files
            return
        if left == state.files:
            return
        before, after = without_memory(state.files).by_path(), without_memory(left).by_path()
        changed = [path for path in {**before, **after} if before.get(path) != after.get(path)]
        if changed:
            self._repaired.append((number, tuple(changed), state))

    def _run(self, state: PowerCut, place: Path) -> str:
        try:
            done = subprocess.run(
                self._words,
                cwd=place,
                env=_environment(state),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=LIMIT_S,
            )
        except subprocess.TimeoutExpired:
            return f"the checker did not end within {LIMIT_S:g} s"
        if done.returncode == 0:
            return ""
        said = done.stdout.decode("utf-8", "replace").strip().splitlines()
        return said[-1] if said else f"the checker's exit code was {done.returncode}"

    def _ask(self, state: PowerCut, place: Path) -> str:
        process: subprocess.Popen[str] | None = getattr(self._own, "process", None)
        if process is None or process.poll() is not None:
            process = subprocess.Popen(
                self._words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
            self._own.process = process
            self._started.append(process)
        assert process.stdin is not None and process.stdout is not None
        try:
            process.stdin.write(_request(state, place))
            process.stdin.flush()
            answer = process.stdout.readline()
        except BrokenPipeError:
            answer = ""
        if not answer:
            return f"the checker ended with exit code {process.wait()}"
        return "" if answer.strip() == "ok" else answer.strip()


def _from_everywhere(word: str, files: Path) -> str:
    path = Path(word).absolute()
    return str(path) if path.is_file() and not path.resolve().is_relative_to(files) else word


def _environment(state: PowerCut) -> dict[str, str]:
    return {**os.environ, "LYCHGATE_REPORTED": "\n".join(state.reports)}


def _request(state: PowerCut, place: Path) -> str:
    return json.dumps({"path": str(place), "reported": state.reports}) + "\n"
