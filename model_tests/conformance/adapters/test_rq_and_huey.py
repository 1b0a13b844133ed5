"""A sample of the conformance suite on RQ and huey.

If a new release of either queue fails one of these tests, update docs/reference/results.md.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from importlib.util import find_spec

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.execution.server import ServerCommand, prepared, serving
from lychgate_conformance.report.text import as_text
from model_tests.harness.needs import can_act_as_others, needs_injector
from model_tests.harness.paths import EXAMPLES

RQ = Target("examples.third_party.rq_store:Rq", preload=True)
HUEY = Target("examples.third_party.huey_store:Huey", preload=True)

pytestmark = [
    pytest.mark.slow,
    needs_injector,
    pytest.mark.skipif(
        not (find_spec("rq") and find_spec("huey")),
        reason="RQ or huey is not installed; ./test --all installs both",
    ),
]


@pytest.fixture
def redis_url(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    if not shutil.which("redis-server"):
        pytest.skip("Redis is not installed: apt install redis-server")

    words = ("redis-server", "--port", "0", "--unixsocket", "{socket}", "--dir", "{dir}")
    server = ServerCommand(words, user="nobody" if can_act_as_others() else "")
    # An empty Redis is ready as soon as it listens.
    with prepared(server) as command, serving(command, readiness_error=lambda: ""):
        url = f"unix://{os.environ['LYCHGATE_SOCKET']}"
        monkeypatch.setenv("REDIS_URL", url)
        yield url


def test_huey_passes_as_a_queue_that_does_not_redeliver() -> None:
    report = run(HUEY, Options(["calls", "kill"], "task:a | pending |"))
    assert report.exit_code == 0, as_text(report)


def test_rq_passes_each_fault_while_a_job_fails_for_good(redis_url: str) -> None:
    report = run(RQ, Options(["kill", "error"], "task:a pending | dead:a |"))
    assert report.exit_code == 0, as_text(report)


def test_rq_loses_a_job_if_a_kill_interrupts_a_delayed_retry(redis_url: str) -> None:
    report = run(RQ, Options(["kill"], "task:a pending | later:a |", shrinks=False))
    assert [(finding.kind, finding.effect) for finding in report.findings] == [("kill", "lost")]


def test_the_findings_in_rq_happen_without_the_suite(redis_url: str) -> None:
    program = EXAMPLES / "third_party" / "rq_findings.py"

    output = subprocess.check_output([sys.executable, program, redis_url], text=True)

    assert output.splitlines() == [
        "places of the job after a kill: []",
        "places of the job after a late retry: ['queued', 'queued']",
        "places of the job after a late failure: ['queued', 'failed']",
        "and after the next worker's death: ['failed']",
        "places of the job after a late heartbeat and two deaths: ['queued', 'queued']",
    ]
