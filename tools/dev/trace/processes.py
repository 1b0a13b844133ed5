"""Traces on real files: several processes, killed now and then.

Every worker is a process of its own with real descriptors and real flocks on the same files. Before
each step it asks for a turn, and this controller grants one turn at a time, to a worker
that a seeded generator chooses. So the order in which events arrive is the order of the steps: no
two steps overlap, whatever is locked. That leaves out what only overlapping system calls
could show, and the spec has none of that either: one step is one action.

A turn lasts until the worker asks for the next one: what a program does in memory after a step
belongs to the step, as it does in the spec.

A worker is killed by SIGKILL while it waits for a turn inside a call, and started again.
"""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Callable
from itertools import islice
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from random import Random
from typing import Any, TextIO, cast

from dev.trace.recorder import TraceRecorder, outcome_of, settings
from lychgate.delivery.programs.driver import run
from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.os_fs import OsFs
from lychgate_tools.ui import UserError

_KILL_SHARE = 0.01
_FACTS = frozenset(("resolve", "now", "random", "pid", "boot"))


def record(
    out: TextIO, seed: int, calls: int, kind: type[TraceRecorder], workers: int = 3, kills: int = 2
) -> int:
    """Let the workers make `calls` calls each and write the trace; how many steps it has."""
    source = f"{workers} processes on real files, seed {seed}, {calls} calls each, {kills} kills"
    chance, spawn = Random(seed), multiprocessing.get_context("spawn")
    live: dict[str, tuple[BaseProcess, Connection]] = {}

    def start(name: str) -> None:
        ours, theirs = spawn.Pipe()
        chosen = list(islice(kind.calls(Random(chance.randrange(1 << 30)), name), calls))
        child = spawn.Process(target=_work, args=(theirs, kind, directory, chosen))
        with theirs:
            child.start()
        live[name] = child, ours
        ours.recv()
        recorder.latest[name] = "Restart"
        if kind.restarts:
            recorder.event("Restart", name)

    def end(name: str) -> None:
        child, pipe = live.pop(name)
        child.kill()
        child.join()
        pipe.close()

    with kind.on_real_files(out, source) as (recorder, directory):
        try:
            for number in range(1, workers + 1):
                start(f"w{number}")
            while live:
                name = chance.choice(sorted(live))
                spared = recorder.latest[name] in ("Restart", "Call", "Return", *kind.spared)
                if kills and not spared and chance.random() < _KILL_SHARE:
                    kills -= 1
                    end(name)
                    recorder.event("Kill", name)
                    start(name)
                    continue
                pipe = live[name][1]
                pipe.send("go")
                while isinstance(message := pipe.recv(), tuple):
                    getattr(recorder, message[0])(name, "f1", *message[1:])
                if message == "done":
                    end(name)
        except (EOFError, ConnectionError) as error:
            raise UserError("a worker of the recording ended before its time") from error
        finally:
            for name in list(live):
                end(name)
    return recorder.steps


def _work(
    pipe: Connection, kind: type[TraceRecorder], directory: str, calls: list[tuple[str, str]]
) -> None:
    """One worker, with the engine's synchronous driver. It sends what the recorder must be told."""

    def turn() -> None:
        pipe.send("ready")
        try:
            pipe.recv()
        except EOFError:
            os._exit(0)  # the controller is gone

    fs = cast(Fs, TurnFs(OsFs(), turn))
    store, last = kind.store(directory, fs), [(kind.last, "")] if kind.last else []
    with settings():
        for op, record in [(kind.first, ""), *calls, *last]:
            turn()
            pipe.send(("call", op, record))
            program = outcome_of(kind.program(store, op, record))
            outcome = run(program, fs, lambda *step: pipe.send(("step", *step)))
            pipe.send(("returned", op, record, outcome))
    pipe.send("done")


class TurnFs:
    """The port on the real system, where every step waits for its turn and a sleep only waits."""

    def __init__(self, fs: OsFs, turn: Callable[[], None]) -> None:
        self._fs = fs
        self._turn = turn

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._fs, name)
        if name in _FACTS:
            return method

        def call(*arguments: Any) -> Any:
            self._turn()
            return None if name == "sleep" else method(*arguments)

        return call
