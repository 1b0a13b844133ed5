"""On SQLite, `Sql` takes every step of Sql.tla. machine.py has the rules."""

from __future__ import annotations

import pytest

from model_tests.derived.sql.machine import QUICK_MODELS, SqlStore
from model_tests.harness.profiles import scaled
from model_tests.harness.walk import run_examples, walk_every_edge


@pytest.mark.parametrize("model", QUICK_MODELS)
def test_every_edge(model: str) -> None:
    walk_every_edge(SqlStore, model)


@pytest.mark.weekly
@pytest.mark.parametrize("model", ["Sql", "SqlAnswers", "SqlFreeze", "SqlTakenOver"])
def test_every_edge_of_larger_models(model: str) -> None:
    walk_every_edge(SqlStore, model)


@pytest.mark.hypothesis
@pytest.mark.parametrize(
    "model", ["SqlOutage", pytest.param("SqlFreeze", marks=pytest.mark.weekly)]
)
def test_random_behaviours(model: str) -> None:
    run_examples(SqlStore, model, examples=scaled(50))
