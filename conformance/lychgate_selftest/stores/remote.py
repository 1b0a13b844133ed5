"""A small correct store behind a connection, with its server and its client.

The mutants in `../remote.txt` are this client with one bug each.

    client  ["begin", store]   ->  the whole store, and nobody else has it
            ["commit", store]  ->  true: that is the store now, and others may have it
    the end of the connection: nothing has happened

The server runs in the process that tries the mutants (`RemoteStore.serving`), so it survives when a
worker is killed. It keeps the stores in memory, by their path and prefix.

An error is definite if it comes before the commit is sent. After that, the client cannot know the
outcome. The client drops a connection after any error, and the next call makes a new one. If an
idle connection turns out to be dead, the client reconnects at once, because it has sent no change.
"""

from __future__ import annotations

import json
import os
import secrets
import socket
import socketserver
import tempfile
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, ClassVar, TypeVar

from lychgate_conformance.linux.scratch import server_tempdir
from lychgate_conformance.store_helpers import dead_record

_PLACE = "LYCHGATE_REMOTE"
State = dict[str, Any]
R = TypeVar("R")


class _Server(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, place: str) -> None:
        super().__init__(place, _Session)
        self.states: dict[str, State] = defaultdict(lambda: {"tasks": {}, "dead": []})
        self.locks: dict[str, threading.Lock] = defaultdict(threading.Lock)

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore the error, because clients are killed on purpose."""


class _Session(socketserver.StreamRequestHandler):
    """The server's side of one connection, which runs one transaction after the other."""

    server: _Server

    def handle(self) -> None:
        while line := self.rfile.readline():
            _, name = json.loads(line)
            with self.server.locks[name]:
                self._say(self.server.states[name])
                if not (line := self.rfile.readline()):
                    return
                _, self.server.states[name] = json.loads(line)
                self._say(True)

    def _say(self, value: object) -> None:
        self.wfile.write(json.dumps(value).encode() + b"\n")


class RemoteError(OSError):
    """The server cannot be reached, or has closed the connection."""

    def __init__(self, cause: OSError, definite: bool) -> None:
        super().__init__(cause.errno, f"the store's server: {cause}")
        self.definite = definite


class RemoteStore:
    """A backend that keeps its store on the server."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "fsync_policy": "always",
        "pending_scope": "all",
    }

    def __init__(self, path: str, prefix: str = "", fsync_frequency: float = 0.0) -> None:
        self.name = f"{os.path.abspath(path)}/{prefix}"
        self.connection: socket.socket | None = None
        # This raises if nobody can reach the server.
        RemoteStore.transact(self, lambda state: None)

    @staticmethod
    @contextmanager
    def serving() -> Iterator[None]:
        """Run a server during the block. Processes that start in the block can find it."""
        with tempfile.TemporaryDirectory(prefix="lychgate-remote-", dir=server_tempdir()) as place:
            with _Server(f"{place}/socket") as server:
                thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
                thread.start()
                os.environ[_PLACE] = f"{place}/socket"
                try:
                    yield
                finally:
                    del os.environ[_PLACE]
                    server.shutdown()
                    thread.join()

    # --- the connection -----------------------------------------------------------------------

    def ask(self, command: str, value: object) -> Any:
        """Send a request and return its reply. Raise OSError if none comes."""
        self.say(command, value)
        return self.answer()

    def say(self, command: str, value: object) -> None:
        if self.connection is None:
            self.connection = socket.socket(socket.AF_UNIX)
            self.connection.connect(os.environ[_PLACE])
        self.connection.sendall(json.dumps([command, value]).encode() + b"\n")

    def answer(self) -> Any:
        assert self.connection is not None
        data = b""
        while not data.endswith(b"\n"):
            more = self.connection.recv(1 << 16)
            if not more:
                raise ConnectionResetError("it has closed the connection")
            data += more
        return json.loads(data)

    def drop(self) -> None:
        if self.connection is not None:
            self.connection.close()
            self.connection = None

    # --- transactions -------------------------------------------------------------------------

    def begin(self) -> State:
        """Begin a transaction, and return the content of the store."""
        was_idle = self.connection is not None
        try:
            found: State = self.ask("begin", self.name)
        except OSError as error:
            self.drop()
            if not was_idle:
                raise RemoteError(error, True) from error
            return self.begin()
        return found

    def commit(self, state: State) -> None:
        try:
            self.ask("commit", state)
        except OSError as error:
            self.drop()
            raise RemoteError(error, False) from error

    def transact(self, change: Callable[[State], R]) -> R:
        state = self.begin()
        try:
            result = change(state)
            self.commit(state)
        except BaseException:  # A value that JSON rejects must end the transaction too.
            self.drop()
            raise
        return result

    # --- calls --------------------------------------------------------------------------------

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        new = secrets.token_hex(12) if task_id is None else task_id
        self.transact(lambda state: state["tasks"].update({new: [task, publish_at]}))
        return new

    def remove_task(self, task_id: str) -> None:
        self.transact(lambda state: state["tasks"].pop(task_id, None))

    def pending_tasks(self) -> list[tuple[str, object, float | None]]:
        tasks = self.transact(lambda state: state["tasks"])
        return [(key, task, at) for key, (task, at) in tasks.items()]

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        record = dead_record(task_id, context, exception, task_class, attempts)
        self.transact(lambda state: state["dead"].append(record))

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[Any]:
        last = None if limit is None else offset + limit
        dead = self.transact(lambda state: state["dead"])
        return list(dead[offset:last])

    def find_dead_task(self, task_id: str) -> Any:
        return next(
            (record for record in reversed(self.list_dead_tasks()) if record["task_id"] == task_id),
            None,
        )

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        gone = set(task_ids)

        def change(state: State) -> int:
            found = {record["task_id"] for record in state["dead"]} & gone
            state["dead"] = [record for record in state["dead"] if record["task_id"] not in gone]
            return len(found)

        return self.transact(change)

    def close(self) -> None:
        with suppress(OSError):
            self.drop()
