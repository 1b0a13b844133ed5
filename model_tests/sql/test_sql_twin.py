"""The twin of Sql.tla (derived/test_sql_store.py) on each database (Q5, Q6, Q12, U13)."""

from __future__ import annotations

import pytest

from derived import test_sql_store as twin
from derived.harness import run_examples, walk_every_edge
from lychgate import Sql
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate_tools.sql_server import SqlServer
from sql.database import do


@pytest.mark.slow
@pytest.mark.parametrize("model", [*twin.SMALL_MODELS, "SqlWithin"])
def test_a_server_follows_the_model(
    server: SqlServer, model: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Hypothesis samples the larger graphs, because a server takes some milliseconds for a step."""
    url = server.new_schema()
    apply(driver_of(url, str))

    def database() -> tuple[str, Sql]:
        if (server.engine, model) == ("mariadb", "SqlWithin"):
            # The machine uses its ids again, which a queue never does. InnoDB would find them among
            # the deleted rows, and lock the gaps around them until the application commits.
            do(url, "TRUNCATE lychgate_tasks")
        return url, backend

    with twin.open_backend(url) as backend:
        monkeypatch.setattr(twin.SqlStore, "database", database)
        if model in ("SqlKeys", "SqlWithin"):
            assert walk_every_edge(twin.SqlStore, model).edges > 30
        else:
            assert run_examples(twin.SqlStore, model, 30).taken > 20
