"""A sample of the conformance suite on two queues that we did not design.

If one of these runs fails after a change to the suite, the suite has probably begun to demand a
choice of our own design.
"""

from __future__ import annotations

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.report.text import as_text
from lychgate_dev.results.releases import outcome_of
from lychgate_tools.sql_server import SqlServer
from model_tests.harness.needs import needs_injector
from model_tests.harness.paths import EXAMPLES

ADAPTERS = {
    "pgqueuer": "examples.third_party.pgqueuer_store:Pgqueuer",
    "procrastinate": "examples.third_party.procrastinate_store:Procrastinate",
}

pytestmark = pytest.mark.skipif(
    not all(map(find_spec, ADAPTERS)),
    reason="pgqueuer or procrastinate is not installed; ./test --all installs both",
)


@pytest.fixture(autouse=True)
def server_url(postgres: SqlServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LYCHGATE_SQL_URL", postgres.plain_url)


@needs_injector
@pytest.mark.parametrize("queue", ADAPTERS)
@pytest.mark.parametrize(
    ("kind", "scenario"),
    [
        ("calls", "random-1,swarm-1,swarm-2,retry,handoff,release,sweep"),
        ("kill", "task:a pending | dead:a |"),
        pytest.param("error", "task:a pending | later:a |", marks=pytest.mark.weekly),
    ],
)
def test_a_real_queue_passes(queue: str, kind: str, scenario: str) -> None:
    report = run(Target(ADAPTERS[queue], preload=True), Options([kind], scenario))
    assert report.exit_code == 0, as_text(report)


@needs_injector
@pytest.mark.parametrize(
    "adapter", [ADAPTERS["pgqueuer"], "examples.third_party.procrastinate_store:Autocommit"]
)
def test_a_real_queue_passes_each_pause_within_a_claim(adapter: str) -> None:
    report = run(Target(adapter, preload=True), Options(["pause"], "task:a | pending |"))
    assert report.exit_code == 0, as_text(report)


def test_the_results_page_gets_a_finding_from_the_command() -> None:
    """pgqueuer does not free the jobs of a worker that closes, so this declaration is false."""
    command = ["lychgate", "conform", "--preload", ADAPTERS["pgqueuer"], "--only", "calls"]
    command += ["--scenario", "task:a pending close", "--capability", "close_frees=yes"]

    outcome = outcome_of(Path(sys.executable).parent, command)

    assert outcome.verdict == "failed"
    assert outcome.bug is not None and outcome.bug.effect == "lost"


def test_the_published_race_happens_without_the_suite(postgres: SqlServer) -> None:
    """If a new release of procrastinate fails this test, update docs/reference/results.md."""
    program = EXAMPLES / "third_party" / "procrastinate_race.py"

    output = subprocess.check_output([sys.executable, program, postgres.new_schema()], text=True)

    assert output.splitlines() == [
        "jobs of two living workers: 1 and 1",
        "error of the sweep: Job was not found or has an invalid status to retry (job id: 2)",
        "status of a job that had failed for good: todo",
    ]
