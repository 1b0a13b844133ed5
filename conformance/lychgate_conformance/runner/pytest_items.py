"""Turn the cases into pytest items. The plugin loads this only if a backend is named."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from lychgate_conformance.adapter.resolve import Factory
from lychgate_conformance.adapter.served import ServerCommand, server_command
from lychgate_conformance.adapter.session import Command
from lychgate_conformance.capabilities import parse as parse_capability
from lychgate_conformance.harness import case as harness_case
from lychgate_conformance.harness.target import Target, load_command, load_target, on_server
from lychgate_conformance.powercut.models import PORTABLE
from lychgate_conformance.runner import report
from lychgate_conformance.runner.case_runner import CaseRunner
from lychgate_conformance.runner.known_failures import read_expected
from lychgate_conformance.runner.options import Options, select
from lychgate_conformance.runner.result import Result, stale
from lychgate_conformance.runner.summary import opening_lines
from lychgate_conformance.verdict import AdapterError, UsageError, Verdict

_NODE = "lychgate"


@pytest.fixture(scope="session")
def lychgate_backend(pytestconfig: pytest.Config) -> str | Factory:
    """Return the backend under test, as a name, a factory, or `-- COMMAND` of an adapter.

    Override this fixture to test a factory of your own.
    """
    backend: str = pytestconfig.getoption("--lychgate-backend")
    return backend


def target_of(backend: str | Factory, capabilities: dict[str, object]) -> Target:
    """Open the backend once and return its target, or raise AdapterError or UsageError."""
    if isinstance(backend, str) and backend.startswith("-- "):
        words = tuple(shlex.split(backend.removeprefix("-- ")))
        return load_command(Command(words), capabilities)
    return load_target(backend, capabilities, in_process=True)


class Items:
    """Adds one item for each case, and holds the runner that the items share."""

    def __init__(self) -> None:
        self._runners: dict[object, CaseRunner] = {}
        self._capabilities: dict[str, object] = {}
        self._server: ServerCommand | None = None
        self._running = ExitStack()

    @pytest.hookimpl(tryfirst=True)  # The items must exist before `-k` selects among them.
    def pytest_collection_modifyitems(
        self, session: pytest.Session, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        parent = CaseCollector.from_parent(session, name=_NODE, nodeid=_NODE)
        expected = config.getoption("--lychgate-expect")
        capabilities = config.getoption("--lychgate-capability")
        model = config.getoption("--lychgate-model")
        replay_options = [word for it in capabilities for word in ("--capability", it)]
        if model != PORTABLE.name:
            replay_options += ["--model", model]
        try:
            self._server = server_command(
                config.getoption("--lychgate-server"),
                config.getoption("--lychgate-server-setup"),
                config.getoption("--lychgate-server-user"),
            )
            options = Options(
                levels=tuple(config.getoption("--lychgate-level")),
                profile=config.getoption("--lychgate-profile"),
                seed=config.getoption("--lychgate-seed"),
                expected=read_expected(Path(expected)) if expected else {},
                unmeasured_ok=config.getoption("--lychgate-allow-unmeasured"),
                model=model,
                replay_options=tuple(replay_options),
            )
            cases = select(options)
            for text in capabilities:
                self._capabilities |= parse_capability(text)
        except UsageError as error:
            raise pytest.UsageError(str(error)) from error
        for case in cases:
            call = self._test_of(case, options)
            item = pytest.Function.from_parent(parent, name=case.id, callobj=call)
            items.append(item)

    def _test_of(self, case: harness_case.Case, options: Options) -> Callable[..., None]:
        def conformance_case(
            lychgate_backend: object, record_property: Callable[[str, object], None]
        ) -> None:
            result = self._runner_for(lychgate_backend, options).run_case(case)
            for name, value in _said(result).items():
                record_property(name, value)
            if old := stale([(case.id, result.verdict)], options.expected):
                why = options.expected[case.id].reason
                pytest.fail(f"{case.id} was expected to fail ({why}): {old[case.id]}", False)
            verdict(result)

        conformance_case.__doc__ = case.title
        return conformance_case

    def _runner_for(self, backend: object, options: Options) -> CaseRunner:
        if not isinstance(backend, str) and not callable(backend):
            pytest.fail(f"lychgate_backend is {backend!r}, not a name or a factory", False)
        if backend not in self._runners:
            load = partial(target_of, backend, self._capabilities)
            try:
                if self._server is None:
                    target = load()
                else:
                    target = self._running.enter_context(on_server(self._server, load))
            except (AdapterError, UsageError) as error:
                pytest.exit(f"lychgate: {error}", returncode=3)
            self._runners[backend] = CaseRunner(target, options)
            self._running.callback(self._runners[backend].end)
        return self._runners[backend]

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Print the summary of the run, and the passed cases that tried only a sample."""
        reports = [it for some in terminalreporter.stats.values() for it in some]
        calls = [it for it in reports if isinstance(it, pytest.TestReport) and it.when == "call"]
        said = [str(value) for it in calls for name, value in it.user_properties if name == _NODE]
        results = [report.result_from(json.loads(it)) for it in sorted(said)]
        if results:
            terminalreporter.section("lychgate")
            for line in opening_lines(results):
                terminalreporter.write_line(line)
        for it in results:
            if it.partial and it.verdict is Verdict.PASS:
                terminalreporter.write_line(f"PARTIAL {it.case.id}: {it.partial}")

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self) -> None:
        try:
            self._running.close()
        except AdapterError as error:  # The server has not stopped as it should.
            pytest.exit(f"lychgate: {error}", returncode=3)


class CaseCollector(pytest.Collector):
    """This is the parent of the items, because they belong to no file."""

    obj = None

    def collect(self) -> Iterator[pytest.Item]:
        return iter(())


def _said(result: Result) -> dict[str, str]:
    """Return a result as properties of its test, so that the summary can read it under xdist."""
    whole = report.result_json(replace(result, crash_state=None, stderr=""))
    names = ("verdict", "signature", "partial", "expected")
    return {**{name: whole[name] for name in names if whole[name]}, _NODE: json.dumps(whole)}


def verdict(result: Result) -> None:
    """Pass, skip or fail the current test. A capability that was not measured fails it."""
    text = f"{result.verdict.value}: {result.message}"
    if result.ending == "skipped":
        pytest.skip(text)
    if result.ending != "passed":
        replay = report.replay(result)
        pytest.fail(f"{text}\n{result.case.id}  {result.case.title}\n{replay}", False)
