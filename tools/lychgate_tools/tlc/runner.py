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
  * a private user.home with NO_STATISTICS: else a newer TLC looks for a server to report to;
  * ExitOnOutOfMemoryError and the GC limits: TLC was seen to hang for ever on a full heap;
  * TieredStopAtLevel=1 for small models: below some 50,000 states the optimising compiler costs
    more than it gives (measured: 2.8 s of processor time in place of 6.3 s at 6,000 states);
  * for the others, trap limits of 0: else Java compiles TLC's evaluator again whenever a model uses
    a new operator. compiler.json leaves the parser to the quick compiler, and inlines no recursion.
    With -Xbatch, TLC waits for compiled code and spends no processor time on slow code meanwhile;
  * -fpmem: by default TLC sets aside a quarter of the heap for fingerprints in each run.

Most of the time of a small model is Java starting and compiling TLC's classes. So a process that
has ended a run waits for the next one (Series.java), as long as that is sound; see `Runner.run`.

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
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import IO

from lychgate_tools.tlc import archive, cfg
from lychgate_tools.tlc.output import Output, TlcVerdict, judge
from lychgate_tools.tlc.toolchain import Toolchain, environment

_END_OF_RUN = re.compile(r"@!@!@ENDRUN (\d+) @!@!@")
_HERE = Path(__file__).parent
_OPTIMISING = (
    "-XX:+IgnoreUnrecognizedVMOptions",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:+UseTransparentHugePages",
    "-Xbatch",
    "-XX:PerMethodTrapLimit=0",
    "-XX:PerBytecodeTrapLimit=0",
    f"-XX:CompilerDirectivesFile={_HERE / 'compiler.json'}",
)


@dataclass(frozen=True)
class TlcTask:
    """What to run: modules by name, the root module, a model file's text."""

    modules: Mapping[str, str]  # module name -> source
    root: str
    config: str
    liveness: bool = False
    deadlock: bool = True  # whether a deadlock is an error
    small: bool = True  # fewer than some 50,000 states, with the other tasks of its process
    memory: str = "1g"
    timeout_s: float | None = None
    extra: tuple[str, ...] = ()  # further arguments of TLC, e.g. -dump
    lenient: bool = False  # whether it may turn out that there is no liveness to check
    cached: bool = False  # whether repeated evaluations may be left out: FastTool.java in cache/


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
        self._waiting: list[_Java] = []
        self._guard = threading.Lock()
        self.is_stopped = False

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
            self.is_stopped = True
            children = list(self._children)
            waiting, self._waiting = self._waiting, []
        for child in children:
            _end(child)
        for java in waiting:
            self._close(java)

    def run(self, task: TlcTask, on_progress: Callable[[int], None] | None = None) -> TlcRun:
        """Run one task to its end, its time-out or `stop`. `on_progress` gets distinct states.

        The process stays for the next task, unless Series.java cannot reset it: after an error,
        after further arguments, and with a TLC other than ours.
        """
        assert task.root in task.modules, f"no module {task.root}"
        assert not (task.liveness and "-dfid" in task.extra), "-dfid leaves liveness out"
        java = self._take(task) or self._open(task, ("Series", str(self.tools.pinned)))
        stays = False
        try:
            run = self._run_in(java, task, on_progress)
            stays = self.tools.pinned and not task.extra and run.verdict.outcome != "error"
            return run
        finally:
            with self._guard:
                stays = stays and not self.is_stopped
                if stays:
                    self._waiting.append(java)
            if not stays:
                self._close(java)

    def _take(self, task: TlcTask) -> _Java | None:
        """A process that waits and suits the task. One that does not suit it makes room."""
        with self._guard:
            java = self._waiting.pop() if self._waiting else None
        if java is not None and (java.kind != _kind(task) or java.child.poll() is not None):
            self._close(java)
            return None
        return java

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
        if self.is_stopped:
            return TlcVerdict("error", kind="stopped", detail="stopped before its end")
        if timed_out:
            return TlcVerdict(
                "error", kind="timeout", detail=f"no verdict in {task.timeout_s:.0f} s"
            )
        properties = cfg.parse(task.config).properties
        only = properties[0] if len(properties) == 1 else ""
        liveness = None if task.lenient else task.liveness
        return judge(output, code, stderr, liveness, only)

    def _open(self, task: TlcTask, program: Sequence[str]) -> _Java:
        """Start Java with a private directory for its files."""
        private = Path(tempfile.mkdtemp(prefix="lychgate-tlc-"))
        _lay_out(private, task, {})
        (private / ".tlaplus").mkdir()
        (private / ".tlaplus" / "esc.txt").write_text("NO_STATISTICS\n", encoding="ascii")
        classes = [self.tools.jar, _HERE]
        if task.cached and self.tools.pinned:
            classes.insert(0, _HERE / "cache")
        command = [
            str(self.tools.java),
            "-Xss8m",
            f"-Xmx{task.memory}",
            *(["-XX:TieredStopAtLevel=1"] if task.small else _OPTIMISING),
            "-XX:+UseParallelGC",
            *archive.flags(self.tools.archive),
            "-XX:+ExitOnOutOfMemoryError",
            "-XX:GCTimeLimit=90",
            "-XX:GCHeapFreeLimit=5",
            f"-Djava.io.tmpdir={private}",
            f"-Duser.home={private}",
            "-cp",
            os.pathsep.join(map(str, classes)),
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
            stopped = self.is_stopped
        if stopped:
            _end(child)
        return _Java(_kind(task), private, child, stderr, dict(task.modules))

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
    """Tasks of one kind may share a process."""
    return task.small, task.memory, task.extra, task.cached


@dataclass
class _Java:
    """A Java process that runs Series.java: it reads the arguments of a run and prints its end."""

    kind: tuple[object, ...]
    private: Path
    child: subprocess.Popen[str]
    stderr: IO[str]
    modules: Mapping[str, str]  # that lie in its directory
    idle: bool = False  # whether the last run has ended

    def begin(self, task: TlcTask) -> None:
        self.idle = False
        _lay_out(self.private, task, self.modules)
        self.modules = dict(task.modules)
        meta = str(self.private / "meta")
        shutil.rmtree(meta, ignore_errors=True)  # TLC keeps its files after a violation
        words = ["-tool", "-metadir", meta, "-fp", "0", "-workers", "1", "-checkpoint", "0"]
        words += ["-lncheck", "final", "-fpmem", "0.02"]
        words += [] if task.deadlock else ["-deadlock"]
        words += [*task.extra, "MODEL.tla"]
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


def _lay_out(private: Path, task: TlcTask, before: Mapping[str, str]) -> None:
    """Make the directory hold the files of this task, in place of the modules `before`."""
    for name in before.keys() - task.modules.keys():
        (private / "spec" / f"{name}.tla").unlink()
    place(private / "spec", dict(task.modules.items() - before.items()))
    # TLC searches its root module for PlusCal, which takes a third of the time to read a model.
    place(private / "spec", {"MODEL": f"---- MODULE MODEL ----\nEXTENDS {task.root}\n====\n"})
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
