"""What surrounds one run: the store's directory, its server, and the recording of its changes.

`run_scenario` makes a whole run. A test that chooses its calls as it goes uses `running`.
"""

from __future__ import annotations

import functools
import json
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from lychgate.log import escaped
from lychgate_conformance.contract.linearizability import Violation
from lychgate_conformance.contract.scenario import Scenario
from lychgate_conformance.errors import AdapterError, NotTested
from lychgate_conformance.execution.run import Run
from lychgate_conformance.execution.runner import Runner, failure_text
from lychgate_conformance.execution.server import ServerPlace
from lychgate_conformance.execution.target import BackendUnderTest
from lychgate_conformance.linux import strace
from lychgate_conformance.powercut.state import CrashState, crash_state_of
from lychgate_conformance.recorder.calls import RAW, RECORDED
from lychgate_conformance.recorder.recording import Recording, read_trace, record, snapshot

_cached_snapshot = functools.cache(snapshot)


def run_scenario(
    backend: BackendUnderTest,
    scenario: Scenario,
    files: CrashState | None = None,
    boot: int = 0,
    records: bool = False,
    earlier_calls: int = 0,
    lists_all: bool = False,
) -> Run:
    """Run a scenario on a new store, or on these `files` after `boot` power cuts.

    With `records`, strace records the changes to the files, from which crash states are made.
    `earlier_calls` is the number of calls in the runs that have left `files`. With `lists_all`,
    the run also lists the system calls after its last fault.

    Raises AdapterError if the adapter breaks the protocol, and NotTested if the scenario needs a
    fault injector or a recording that this machine cannot give.
    """
    with running(backend, scenario, files, boot, records) as runner:
        runner.run.earlier_calls = earlier_calls
        runner.execute(lists_all)
    return runner.run


@contextmanager
def running(
    backend: BackendUnderTest,
    scenario: Scenario,
    files: CrashState | None = None,
    boot: int = 0,
    records: bool = False,
) -> Iterator[Runner]:
    """Yield a runner whose run is complete after the block, and leave no process or file behind.

    The store is new, or recovers from the `files` that `boot` power cuts have left. With `records`,
    strace records the run. A Violation ends the block, and is kept in `runner.run.stopped`.
    """
    server = backend.server
    is_recovery = files is not None
    base = Path(tempfile.mkdtemp(dir=backend.scratch))
    traces = base if records else None

    # The files under test are the store's own, or else those of its server.
    if server is None:
        root = base / "world"
        first_files = files or crash_state_of({})
    else:
        root = server.directory
        first_files = files or _cached_snapshot(server.prepared)

    runner = Runner(backend, scenario, root, boot, traces, is_recovery)
    if server is not None:  # A client's path only names its store, and is not among those files.
        runner.path = server.base / "store"

    with ExitStack() as stack:
        stack.callback(shutil.rmtree, base)
        stack.callback(shutil.rmtree, root, ignore_errors=True)
        stack.callback(runner.end_all)
        first_files.write_to(root)

        try:
            with ExitStack() as server_stack:
                if server is not None:
                    server_stack.enter_context(
                        _serving(backend, server, runner.run, traces, is_recovery)
                    )
                yield runner
                runner.finish()
        except Violation as violation:
            runner.run.stopped = violation
        backend.counts["system call"] += len(runner.run.system_calls)

        runner.output.collect()
        if backend.keeps_files and not is_recovery:
            runner.end_all()  # A worker that hangs might still change them.
            with suppress(OSError, NotTested):  # The report then says that there are none.
                runner.run.files = snapshot(root)

        if records and runner.run.stopped is None:
            runner.run.recording = _recording(backend, runner, base, first_files)


@contextmanager
def _serving(
    backend: BackendUnderTest, server: ServerPlace, run: Run, traces: Path | None, is_recovery: bool
) -> Iterator[None]:
    """Run the server on its directory during the block, under strace if the run is recorded."""
    tracer = []
    if traces is not None:
        tracer = [*strace.options(traces / "trace", RECORDED, raw=RAW), "--"]
    server.start(tracer)

    try:
        problem = server.wait_until(lambda: readiness_error(backend))
        if problem and not is_recovery:
            raise server.start_error(problem)
        if problem:  # The first call now fails too, but only the server knows why.
            run.server_output = tuple(map(escaped, server.last_output()))
        yield
    finally:
        stop_problem = server.stop()
    if stop_problem and not is_recovery:
        raise AdapterError(f"the server did not stop as it should: {stop_problem}")


def readiness_error(backend: BackendUnderTest) -> str:
    """Try a server by opening and reading a separate store. Return the first error, or ""."""
    root = backend.scratch / f"ready-{os.getpid()}"  # Several jobs may do this at the same time.
    runner = Runner(backend, Scenario(()), root)
    try:
        runner.do((backend.scenarios.get,))  # Every backend supports this one on a new store.
        runner.finish()
    except Violation as violation:
        return str(violation)
    finally:
        runner.end_all()

    for call in runner.run.history:
        if call.has_failed:
            return failure_text(call)
    return ""


def _recording(
    backend: BackendUnderTest, runner: Runner, base: Path, start: CrashState
) -> Recording:
    """Merge the traces of a run. Each reply to a call of the history is an acknowledgement."""
    events = [event for trace in base.glob("trace*") for event in read_trace(trace)]
    worker_outputs = list(runner.tracers)
    working_directory = os.getcwd() if backend.server is None else str(backend.server.base)
    request_ids = {call.request.get("id") for call in runner.run.history}

    return record(
        events,
        runner.root,
        start,
        worker_outputs,
        working_directory,
        rebuilt=backend.capabilities.rebuilt,
        inherited=runner.inherited,
        is_report=lambda line: json.loads(line)["id"] in request_ids,
    )
