"""The example adapters, which users are told to copy, pass a sample of every kind."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.report.text import as_text
from model_tests.harness.languages import LANGUAGES, adapter
from model_tests.harness.needs import needs_strace
from model_tests.harness.paths import EXAMPLES


@pytest.mark.parametrize("language", LANGUAGES)
def test_an_adapter_passes_random_calls(language: str, tmp_path: Path) -> None:
    report = run(Target(adapter(language, tmp_path)), Options(["calls"], "random-1"))
    assert report.exit_code == 0, as_text(report)


@pytest.mark.slow
@needs_strace
@pytest.mark.parametrize("language", LANGUAGES)
@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param("task:a | done:a | done:a", marks=pytest.mark.weekly),
        "dead:a | drop:a | dead:b",
    ],
)
def test_an_adapter_passes_every_interruption(language: str, scenario: str, tmp_path: Path) -> None:
    report = run(Target(adapter(language, tmp_path)), Options(scenario=scenario))
    assert report.exit_code == 0, as_text(report)


@pytest.mark.slow
@needs_strace
@pytest.mark.skipif(shutil.which("node") is None, reason="node is not installed")
@pytest.mark.parametrize("scenario", ["swarm-1", "enqueue"])
def test_the_queue_in_node_passes(scenario: str) -> None:
    report = run(Target(("node", str(EXAMPLES / "node_queue.mjs"))), Options(scenario=scenario))
    assert report.exit_code == 0, as_text(report)
