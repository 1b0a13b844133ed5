"""Runs of TLC: the flags that make them safe and reproducible, their progress, their end.

Why each flag is there (every one was earned by a failure):
  * a private java.io.tmpdir: TLC unpacks its standard modules there under fixed names and deletes
    them at the end, so parallel runs in a shared one break each other;
  * a private -metadir: its default name has a resolution of one second;
  * -fp 0, -workers 1: the same numbers and the same counter-example every time;
  * -lncheck final: else liveness is also checked now and then while states are still missing, so
    the length of a counter-example would depend on the speed of the machine;
  * -checkpoint 0: a recovered run counts wrongly, so there is nothing to recover to;
  * -Xss8m: recursive operators overflow the default stack at 500 levels;
  * a private user.home: TLC sends statistics if a file in the user's home says so;
  * ExitOnOutOfMemoryError and the GC limits: TLC was seen to hang for ever on a full heap;
  * TieredStopAtLevel=1 for small models: below some 50,000 states the optimising compiler costs
    more than it gives (measured: 2.8 s of processor time in place of 6.3 s at 6,000 states).

Half of the time of a small model is Java starting and TLC's classes warming up. So one process runs
many models (Series.java), one after another, as long as that is sound; see `run_series`.

The spec is copied flat into the private directory first. So a path with spaces, a read-only
checkout and a spec mutant are all the same case.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import IO

from lychgate_tools.tlc import archive, cfg
from lychgate_tools.tlc.output import Output, TlcVerdict, judge
from lychgate_tools.tlc.toolchain import Toolchain, environment

_END_OF_RUN = re.compile(r"@!@!@ENDRUN (\d+) @!@!@")


@dataclass(frozen=True)
class TlcTask:
    """What to run: modules by name, the root module, a model file's text."""

    modules: Mapping[str, str]  # module name -> source
    root: str
    config: str
    liveness: bool = False
    deadlock: bool = True  # whether a deadlock is an error
    coverage: bool = True
    small: bool = True  # fewer than some 50,000 states
    memory: str = "1g"
    timeout_s: float | None = None
    extra: tuple[str, ...] = ()  # further arguments of TLC, e.g. -dump
    lenient: bool = False  # whether it may turn out that there is no liveness to check


@dataclass(frozen=True)
class TlcRun:
    verdict: TlcVerdict
    seconds: float
    output: Output
    cpu_s: float | None = None  # processor time, where the system tells it


class Runner:
    """Runs TLC, several at once if called from several threads; ends all its children on leaving.

    Children live in process groups of their own: Ctrl-C at the terminal reaches us alone, and we
    end them, and nothing else.
    """

    def __init__(self, tools: Toolchain) -> None:
        self.tools = tools
        self._children: set[subprocess.Popen[str]] = set()
        self._guard = threading.Lock()
        self._stopped = False

    def __enter__(self) -> Runner:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()

    def stop(self) -> None:
        """End every child; later runs end at once."""
        with self._guard:
            self._stopped = True
            children = list(self._children)
        for child in children:
            _end(child)

    def run(self, task: TlcTask, on_progress: Callable[[int], None] | None = None) -> TlcRun:
        """Run one task to its end, its time-out or `stop`. `on_progress` gets distinct states."""
        [run] = self.run_series([task], on_progress)
        return run

    def run_series(
        self, tasks: Iterable[TlcTask], on_progress: Callable[[int], None] | None = None
    ) -> Iterator[TlcRun]:
        """Run tasks one after another, in one Java process as long as that is sound.

        A new process begins with another root module (TLC keeps the places of variables in static
        fields, and gives wrong answers), with other options, before and after a liveness model (its
        counter-example was lost), and after an error. The next task is taken when the last one has
        been handed out, so a caller may choose it by the results so far.
        """
        java: _Java | None = None
        ended = False
        try:
            for task in tasks:
                assert task.root in task.modules, f"no module {task.root}"
                assert not (task.liveness and "-dfid" in task.extra), "-dfid leaves liveness out"
                if java is not None and (ended or java.kind != _kind(task)):
                    self._close(java)
                    java = None
                java = java or self._open(task)
                run = self._run_in(java, task, on_progress)
                ended = run.verdict.outcome == "error"
                yield run
        finally:
            if java is not None:
                self._close(java)

    def lines(self, task: TlcTask, program: Sequence[str]) -> Generator[str, None, None]:
        """What another Java class of this folder prints, until it ends or the time is over."""
        java = self._open(task, program)
        timer = _timer(java.child, task.timeout_s, threading.Event())
        try:
            yield from java.child.stdout or ()
        finally:
            timer.cancel()
            self._close(java)

    def _run_in(
        self, java: _Java, task: TlcTask, on_progress: Callable[[int], None] | None
    ) -> TlcRun:
        start, used = time.monotonic(), java.cpu_s()
        output = Output(on_progress=on_progress)
        timed_out = threading.Event()
        timer = _timer(java.child, task.timeout_s, timed_out)
        try:
            java.begin(task)
            code = java.follow(output)
            used_then = java.cpu_s()
        finally:
            timer.cancel()
        output.finish()
        verdict = self._judge(task, output, code, java.complaints(), timed_out.is_set())
        cpu_s = None if used is None or used_then is None else used_then - used
        return TlcRun(verdict, time.monotonic() - start, output, cpu_s)

    def _judge(
        self, task: TlcTask, output: Output, code: int, stderr: str, timed_out: bool
    ) -> TlcVerdict:
        if self._stopped:
            return TlcVerdict("error", kind="stopped", detail="stopped before its end")
        if timed_out:
            return TlcVerdict(
                "error", kind="timeout", detail=f"no verdict in {task.timeout_s:.0f} s"
            )
        properties = cfg.parse(task.config).properties
        only = properties[0] if len(properties) == 1 else ""
        liveness = None if task.lenient else task.liveness
        return judge(output, code, stderr, liveness, only)

    def _open(self, task: TlcTask, program: Sequence[str] = ("Series",)) -> _Java:
        """Start Java with a private directory for its files."""
        private = Path(tempfile.mkdtemp(prefix="lychgate-tlc-"))
        _lay_out(private, task)
        command = [
            str(self.tools.java),
            "-Xss8m",
            f"-Xmx{task.memory}",
            *(["-XX:TieredStopAtLevel=1"] if task.small else []),
            "-XX:+UseParallelGC",
            *archive.flags(self.tools.archive),
            "-XX:+ExitOnOutOfMemoryError",
            "-XX:GCTimeLimit=90",
            "-XX:GCHeapFreeLimit=5",
            f"-Djava.io.tmpdir={private}",
            f"-Duser.home={private}",
            "-cp",
            f"{self.tools.jar}{os.pathsep}{Path(__file__).parent}",
            *program,
        ]
        stderr = (private / "stderr").open("w+", encoding="utf-8", errors="replace")
        with self._guard:
            child = subprocess.Popen(
                command,
                cwd=private / "spec",
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=stderr,
                text=True,
                encoding="utf-8",
                errors="replace",
                env=environment(),
                start_new_session=True,
            )
            self._children.add(child)
            stopped = self._stopped
        if stopped:
            _end(child)
        return _Java(_kind(task), private, child, stderr)

    def _close(self, java: _Java) -> None:
        """End the process and remove its directory. One that waits for its next task leaves by
        itself, and so writes the last of its files."""
        assert java.child.stdin is not None and java.child.stdout is not None
        with contextlib.suppress(BrokenPipeError):
            java.child.stdin.close()
        if java.idle:
            with contextlib.suppress(subprocess.TimeoutExpired):
                java.child.wait(timeout=5)
        _end(java.child)
        java.child.stdout.close()
        java.stderr.close()
        with self._guard:
            self._children.discard(java.child)
        shutil.rmtree(java.private, ignore_errors=True)


def _kind(task: TlcTask) -> tuple[object, ...]:
    """Tasks of one kind may share a process. A liveness model is the only one of its kind."""
    own = object() if task.liveness else None
    return task.root, task.coverage, task.small, task.memory, task.extra, own


@dataclass
class _Java:
    """A Java process that runs Series.java: it reads the arguments of a run and prints its end."""

    kind: tuple[object, ...]
    private: Path
    child: subprocess.Popen[str]
    stderr: IO[str]
    runs: int = 0
    idle: bool = False  # whether the last run has ended

    def begin(self, task: TlcTask) -> None:
        self.idle = False
        if self.runs:
            _lay_out(self.private, task)
        self.runs += 1
        meta = str(self.private / f"meta{self.runs}")
        words = ["-tool", "-metadir", meta, "-fp", "0", "-workers", "1", "-checkpoint", "0"]
        words += ["-lncheck", "final"] if task.liveness else []
        words += ["-coverage", "1"] if task.coverage else []
        words += [] if task.deadlock else ["-deadlock"]
        words += [*task.extra, "-config", "MODEL.cfg", f"{task.root}.tla"]
        assert self.child.stdin is not None
        with contextlib.suppress(BrokenPipeError):  # it has ended, which `follow` notices
            self.child.stdin.write("\t".join(words) + "\n")
            self.child.stdin.flush()

    def follow(self, output: Output) -> int:
        """Read what the run says. Its exit code, or that of the process if it ended."""
        assert self.child.stdout is not None
        for line in self.child.stdout:
            ended = _END_OF_RUN.search(line)
            if ended is not None:
                output.feed(line[: ended.start()])
                self.idle = True
                return int(ended[1])
            output.feed(line)
        return self.child.wait()

    def cpu_s(self) -> float | None:
        """The processor time of the process so far; None where there is no /proc, or no process."""
        try:
            text = Path(f"/proc/{self.child.pid}/stat").read_text(encoding="utf-8")
        except OSError:
            return None
        user, system = text.rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def complaints(self) -> str:
        """What Java has written to stderr."""
        self.stderr.seek(0)
        return self.stderr.read()


def _lay_out(private: Path, task: TlcTask) -> None:
    place(private / "spec", task.modules)
    (private / "spec" / "MODEL.cfg").write_text(task.config, encoding="utf-8")


def place(directory: Path, modules: Mapping[str, str]) -> None:
    """Write the modules, flat, one file each."""
    directory.mkdir(parents=True, exist_ok=True)
    for name, source in modules.items():
        (directory / f"{name}.tla").write_text(source, encoding="utf-8")


def _timer(
    child: subprocess.Popen[str], timeout_s: float | None, timed_out: threading.Event
) -> threading.Timer:
    def expire() -> None:
        timed_out.set()
        _end(child)

    timer = threading.Timer(timeout_s if timeout_s is not None else 1e6, expire)
    timer.daemon = True
    timer.start()
    return timer


def _end(child: subprocess.Popen[str]) -> None:
    """Kill a child's process group; harmless when it is gone."""
    if child.poll() is None:
        try:
            os.killpg(child.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
    child.wait()
