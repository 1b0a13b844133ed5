"""A pool of forked processes, which do several sweeps at a time.

Even one sweep at a time runs in a process of its own. That process has no other thread, so it may
fork its workers, and it ends them when the user presses Ctrl-C.

We call `os.fork` ourselves, because a child of `multiprocessing` drops the exit handlers that it
inherits. That can free a temporary file or directory of our caller, whose finalizer deletes it.
"""

from __future__ import annotations

import os
import platform
import signal
import sys
import time
import traceback
from collections.abc import Callable, Generator
from multiprocessing.connection import Connection, Pipe, wait
from typing import NoReturn, TypeVar

from lychgate_conformance.errors import AdapterError, SuiteError
from lychgate_conformance.execution.launch import STOP_SIGNALS, stop_signals_blocked
from lychgate_conformance.linux.procfs import libc

_T = TypeVar("_T")
_R = TypeVar("_R")

_END_LIMIT_S = 30.0
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3


def processors() -> int:
    """Return the number of processors on which this process may run."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def in_processes(
    work: Callable[[_T, Callable[[_R], None]], _R],
    waiting: list[_T],
    count: int,
    clean_up: Callable[[], None],
) -> Generator[tuple[_T, _R | SuiteError, bool], None, None]:
    """Do items in forked processes. Close the generator to end them early.

    Args:
        work: Returns the result of an item. It may pass interim results to its second argument.
        waiting: The list from whose front items are taken. The caller may change it meanwhile.
        count: The largest number of processes.
        clean_up: Each process calls this before it ends.

    Yields:
        An item, its result or error, and whether that is the final one.
    """

    def serve(suite: Connection, others: list[Connection]) -> NoReturn:
        """Serve in a forked child, which must never return into the code of its parent."""
        try:
            try:
                _serve(work, suite, others)
            finally:
                clean_up()
        except Exception:
            traceback.print_exc()
        finally:
            os._exit(0)

    def idle_process() -> Connection:
        """Return the connection to an idle process, and start one if all are busy."""
        for connection in processes.keys() - busy.keys():
            return connection
        parent_end, child_end = Pipe()
        print(end="", flush=True)  # Otherwise the child could print the buffered text again.
        with stop_signals_blocked():
            if (pid := os.fork()) == 0:
                serve(child_end, [parent_end, *processes])
            processes[parent_end] = pid
        child_end.close()
        return parent_end

    busy: dict[Connection, _T] = {}
    processes: dict[Connection, int] = {}
    try:
        while waiting or busy:
            while waiting and len(busy) < count:
                connection = idle_process()
                busy[connection] = waiting.pop(0)
                connection.send(busy[connection])
            ready = wait(list(busy))
            for connection in [pipe for pipe in busy if pipe in ready]:
                try:
                    result, is_final = connection.recv()
                except EOFError:
                    raise AdapterError("a process of the suite has been killed") from None
                yield busy.pop(connection) if is_final else busy[connection], result, is_final
    finally:
        for connection, pid in processes.items():
            if connection in busy:
                os.kill(pid, signal.SIGTERM)
            connection.close()
        for pid in processes.values():
            _reap(pid)


def _reap(pid: int) -> None:
    """Wait for a child to end, and kill it if that takes too long."""
    deadline = time.monotonic() + _END_LIMIT_S
    while os.waitpid(pid, os.WNOHANG)[0] == 0:
        if time.monotonic() > deadline:
            os.kill(pid, signal.SIGKILL)
            return
        time.sleep(0.002)


def _serve(
    work: Callable[[_T, Callable[[_R], None]], _R], suite: Connection, others: list[Connection]
) -> None:
    """Do each item that arrives, until the suite closes the connection or dies."""
    os.setpgid(0, 0)  # Ctrl-C reaches only the suite, which then ends this process.
    for number in STOP_SIGNALS:
        signal.signal(number, lambda *_: sys.exit(1))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
    for connection in others:
        connection.close()
    _keep_freed_memory()
    while True:
        try:
            item = suite.recv()
        except (EOFError, ConnectionError):
            return
        result: _R | SuiteError
        try:
            result = work(item, lambda interim: suite.send((interim, False)))
        except SuiteError as error:
            result = SuiteError(str(error))
        except Exception:
            result = SuiteError(f"the suite has a bug:\n{traceback.format_exc()}")
        try:
            suite.send((result, True))
        except ConnectionError:
            return


def _keep_freed_memory() -> None:
    """Let this process and its forks reuse large blocks of memory (mallopt(3)).

    By default, glibc returns them to the kernel at once. The page faults for each new copy of a
    large record then take a fifth of the time of a run with a grown store.
    """
    if platform.libc_ver()[0] == "glibc":
        libc("mallopt", _M_MMAP_THRESHOLD, 16 << 20)
        libc("mallopt", _M_TRIM_THRESHOLD, 64 << 20)
