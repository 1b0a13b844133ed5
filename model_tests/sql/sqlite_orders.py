"""Draws orders in which processes use one SQLite file, and reports what each order leaves behind.

    python sqlite_orders.py DATABASE FIRST_SEED END_SEED

This runs each order on a copy of DATABASE, which needs lychgate's tables, and prints a line of JSON
for it. It uses only public names, so the Python of another release can run it for a comparison.
"""

from __future__ import annotations

import ctypes
import json
import os
import random
import select
import shutil
import sqlite3
import sys
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

PROCESSES_MAX = 4
BUSY_STEPS_MAX = 20  # After so many steps, the processes only close and end.

COMMITS = ("commit", "enqueue", "enqueue_within")
FORKS = ("fork", "fork_in_c")


class Step(NamedTuple):
    """What one process does next. `start` and the forks create the process with the next number."""

    process: int
    action: str


@dataclass
class State:
    """What a process has."""

    has_imported: bool
    has_connection: bool = False
    has_queue: bool = False
    queue_is_connected: bool = False
    is_reading: bool = False
    has_inherited: bool = False  # It was forked with the connection that it has.
    is_in_charge: bool = False  # It has enqueued, or has forked with a connection.
    has_forked_with_connection: bool = False  # It, or an ancestor, has done that.

    def actions(self, may_fork: bool) -> list[str]:
        """Return the possible steps. Those that are listed twice are twice as likely."""
        actions = []
        if not self.has_imported:
            actions += ["import"] * 3
        if self.has_imported:
            actions += ["enqueue"] * 3
        if self.has_queue:
            actions += ["close"] * 3
        if self.has_connection:
            actions += ["commit", "commit", "disconnect", "disconnect", "read"]
        else:
            actions += ["connect"] * 4
        if self.has_connection and self.has_imported:
            actions += ["enqueue_within"]

        # The manual asks a program to close its connections before a fork that we cannot see.
        if may_fork and (self.has_imported or not self.has_connection):
            actions += ["fork"] * 3
        if may_fork and not (self.has_connection or self.queue_is_connected):
            actions += ["fork_in_c"]
        return actions

    def is_connected(self) -> bool:
        return self.has_connection or self.queue_is_connected

    def endings(self) -> list[str]:
        """Return the steps towards the end. To vanish is to end by `os._exit`."""
        closes = ["close"] * self.has_queue + ["disconnect"] * self.has_connection
        return [*closes, "exit", "vanish"]

    def take(self, action: str) -> None:
        match action:
            case "import":
                self.has_imported = True
            case "connect" | "disconnect":
                self.has_connection = action == "connect"
                self.has_inherited = self.is_reading = False
            case "read" | "commit":
                self.is_reading = action == "read"
            case "enqueue":
                self.has_queue = self.queue_is_connected = self.is_in_charge = True
            case "enqueue_within":
                self.take("enqueue")
                self.take("commit")
            case "close":
                self.has_queue = self.queue_is_connected = False
            case "fork":
                self.queue_is_connected &= self.has_connection
                self.is_in_charge |= self.has_connection
                self.has_forked_with_connection |= self.has_connection


class Model:
    """The living processes, and whether the manual allows a log with data after their steps."""

    def __init__(self, has_imported: bool) -> None:
        self.has_imported = has_imported
        self.living: dict[int, State] = {}
        self.count = 0
        self.may_have_log = False

    def take(self, step: Step) -> None:
        process, action = step
        if action == "start":
            self._add(State(self.has_imported))
            return

        state = self.living[process]
        state.take(action)
        if action in COMMITS:
            self.may_have_log = True
        if action in FORKS:
            child = replace(state, queue_is_connected=False, is_in_charge=False)
            self._add(replace(child, has_inherited=state.has_connection))

        everybody = self.living.values()
        has_heir = any(other.has_inherited for other in everybody)
        exit_tidies_up = action == "exit" and (has_heir or state.has_forked_with_connection)
        we_tidy_up = state.is_in_charge and (action == "close" or exit_tidies_up)
        if we_tidy_up and has_heir and not any(other.is_reading for other in everybody):
            self.may_have_log = False

        if action in ("exit", "vanish"):
            del self.living[process]
        sqlite_closes = action == "disconnect" or (action == "exit" and state.is_connected())
        is_in_use = any(other.is_connected() for other in everybody)
        if (we_tidy_up or sqlite_closes) and not is_in_use:
            self.may_have_log = False

    def _add(self, state: State) -> None:
        self.living[self.count] = state
        self.count += 1


def imports_first(seed: int) -> bool:
    """Return True if the processes of an order begin with lychgate imported, which saves time."""
    return seed % 4 != 0


def draw(seed: int) -> tuple[list[Step], bool]:
    """Return an order at whose end no process is left, and whether it may leave a log with data."""
    dice = random.Random(seed)
    busy_steps = dice.randint(5, BUSY_STEPS_MAX)
    model = Model(imports_first(seed))
    order: list[Step] = []

    while model.living or not order:
        is_busy = len(order) < busy_steps
        may_add = is_busy and model.count < PROCESSES_MAX
        if not order or (may_add and dice.random() < 0.05):
            step = Step(model.count, "start")
        else:
            process, state = dice.choice(list(model.living.items()))
            goes_on = is_busy and (len(model.living) == 1 or dice.random() < 0.85)
            step = Step(
                process, dice.choice(state.actions(may_add) if goes_on else state.endings())
            )

        order.append(step)
        model.take(step)
    return order, model.may_have_log


class Process:
    """Takes the steps that arrive through its pipe, and answers each with its id."""

    def __init__(self, path: Path, pipes: list[tuple[int, int]], answers: int) -> None:
        self.path, self.pipes, self.answers = path, pipes, answers
        self.connection: Any = None
        self.cursor: Any = None
        self.queue: Any = None

    def serve(self, number: int) -> NoReturn:
        while True:
            os.write(self.answers, b"%d" % os.getpid())
            action, child = os.read(self.pipes[number][0], 100).decode().split()
            if action in FORKS:
                fork = os.fork if action == "fork" else ctypes.PyDLL(None).fork
                if fork() == 0:
                    number = int(child)
                    os.read(self.pipes[number][0], 100)  # The parent answers first.
            else:
                self.take(action)

    def take(self, action: str) -> None:
        if action in ("commit", "enqueue_within", "disconnect"):
            self.cursor = None  # This ends an unfinished read.

        match action:
            case "import":
                __import__("lychgate")
            case "connect":
                self.connection = sqlite3.connect(self.path)
                self.connection.execute("SELECT * FROM orders").fetchall()
            case "read":
                self.cursor = self.connection.execute("SELECT * FROM sqlite_schema")
            case "commit":
                with self.connection:
                    self.connection.execute("INSERT INTO orders VALUES (1)")
            case "disconnect":
                self.connection.close()
            case "enqueue":
                self.enqueue(transaction=None)
            case "enqueue_within":
                with self.connection:
                    self.enqueue(self.connection)
            case "close":
                self.queue.close()
                self.queue = None
            case "exit":
                sys.exit()
            case "vanish":
                os._exit(0)

    def enqueue(self, transaction: sqlite3.Connection | None) -> None:
        import lychgate

        if self.queue is None:
            self.queue = lychgate.Queue(lychgate.Sql(f"sqlite:///{self.path}"))
        self.queue.options(transaction=transaction).enqueue(lychgate.task(name="send")(send))


def send() -> None: ...


def run(order: list[Step], path: Path) -> bool:
    """Let real processes take the steps, one at a time. Return False if one of them has failed."""
    pipes = [os.pipe() for _ in range(PROCESSES_MAX)]
    answers, to_us = os.pipe()
    pids: list[int] = []

    def answer(pid: int) -> int | None:
        """Wait for an answer, or for the end of a process."""
        while not select.select([answers], [], [], 0.005)[0]:
            if has_ended(pid):
                return None
        return int(os.read(answers, 100))

    has_failed = False
    for process, action in order:
        if action == "start":
            pid = os.fork()
            if pid == 0:
                for _, write_end in pipes:
                    os.close(write_end)
                Process(path, pipes, to_us).serve(process)
            pids.append(pid)
        else:
            os.write(pipes[process][1], f"{action} {len(pids)}".encode())

        has_failed = answer(pids[process]) is None and action not in ("exit", "vanish")
        if has_failed:
            break
        if action in FORKS:
            os.write(pipes[len(pids)][1], b"begin")
            pids.append(answer(pids[process]) or 0)

    for fd in (answers, to_us, *(end for pipe in pipes for end in pipe)):
        os.close(fd)
    with suppress(ChildProcessError):
        while True:
            os.wait()
    return not has_failed


def has_ended(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def count_rows(path: Path) -> int:
    """Count the orders and the tasks. A damaged database has none."""
    query = "SELECT (SELECT count(*) FROM orders) + (SELECT count(*) FROM lychgate_tasks)"
    with closing(sqlite3.connect(path)) as connection, suppress(sqlite3.DatabaseError):
        return int(connection.execute(query).fetchone()[0])
    return 0


def report(seed: int, template: Path) -> dict[str, object]:
    """Run one order, and return the size of the log that it leaves, and the rows that it loses."""
    path = Path(shutil.copy(template, template.with_name(f"{seed}.db")))
    order, _ = draw(seed)
    has_run = run(order, path)

    log = Path(f"{path}-wal")
    log_bytes = log.stat().st_size if log.exists() else 0
    commits = sum(step.action in COMMITS for step in order)
    lost = commits - count_rows(path) if has_run else None
    return {"seed": seed, "log_bytes": log_bytes, "lost": lost}


def main(template: Path, seeds: range) -> None:
    with closing(sqlite3.connect(template)) as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS orders (number)")

    for seed in sorted(seeds, key=imports_first):
        if imports_first(seed):
            __import__("lychgate")
        print(json.dumps(report(seed, template)), flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), range(int(sys.argv[2]), int(sys.argv[3])))
