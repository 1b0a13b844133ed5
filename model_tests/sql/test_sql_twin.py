"""The twin of Sql.tla (derived/test_sql_store.py) on each database (Q5, Q6, Q12, U13)."""

from __future__ import annotations

import pytest

from derived import test_sql_store as twin
from derived.harness import run_examples, walk_every_edge
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate_tools.sql_server import SqlServer


@pytest.mark.slow
@pytest.mark.parametrize("model", [*twin.SMALL_MODELS, "SqlWithin"])
def test_a_server_follows_the_model(
    server: SqlServer, model: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Hypothesis samples the larger graphs, because a server takes some milliseconds for a step."""
    url = server.new_schema()
    apply(driver_of(url, str))
    with twin.open_backend(url) as backend:
        monkeypatch.setattr(twin.SqlStore, "database", lambda: (url, backend))
        if model in ("SqlKeys", "SqlDead", "SqlWithin"):
            assert walk_every_edge(twin.SqlStore, model).edges > 30
        else:
            assert run_examples(twin.SqlStore, model, 40).taken > 30
