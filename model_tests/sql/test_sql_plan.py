"""A claim uses an index however large the backlog is, even without table statistics (Q5)."""

from __future__ import annotations

import re
from contextlib import closing
from typing import Any

import pytest

from lychgate import Sql
from lychgate.sql.driver import NONE
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate.store import Done, Slot
from lychgate_tools.sql_server import SqlServer
from model_tests.harness.database import owners
from model_tests.sql.conftest import MakeSql

BACKLOG = 20_000

NUMBERS = {
    "sqlite": "(WITH RECURSIVE s(seq) AS (SELECT 0 UNION ALL SELECT seq + 1 FROM s "
    f"WHERE seq < {BACKLOG}) SELECT seq FROM s)",
    "postgres": f"generate_series(0, {BACKLOG}) AS seq",
    "mariadb": f"seq_0_to_{BACKLOG}",
}
FILL = """
INSERT INTO lychgate_tasks (id, codec, serialized_task, due_at)
SELECT 1000000 + seq, 'json', :data, CASE WHEN seq % 2 = 1 THEN seq ELSE 4e9 + seq END FROM """
EXPLAIN = {
    "sqlite": "EXPLAIN QUERY PLAN ",
    "postgres": "EXPLAIN ",
    "mariadb": "EXPLAIN FORMAT=JSON ",
}
SLOW = r"SCAN lychgate_tasks(?! USING INDEX lychgate_tasks_slot)|TEMP B-TREE|Seq Scan|Sort|filesort"


def test_a_worker_reads_no_backlog(
    make: MakeSql, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No statement of a worker scans or sorts the waiting tasks (Q2, Q5)."""
    store, driver = make()._store, driver_of(url, str)
    with closing(driver.connect()) as connection:
        connection.change(FILL + NUMBERS[driver.name], {"data": b"1"})
        real, sent = type(connection).rows, []

        def rows(self: Any, statement: str, values: Any = NONE) -> Any:
            sent.append((statement, values))
            return real(self, statement, values)

        with monkeypatch.context() as patch:
            patch.setattr(type(connection), "rows", rows)
            claim = store.claim(Slot("worker", 0))
            assert claim is not None and claim.task_id == "1000001"
            store.heartbeat("worker")
            store.finish_and_claim(claim, Done())
        plans = "\n".join(
            str(row[-1])
            for statement, values in sent
            if "lychgate_tasks" in statement
            for row in connection.rows(EXPLAIN[driver.name] + statement, values)
        )
    assert "lychgate_tasks_due" in plans and "lychgate_tasks_slot" in plans
    assert not re.search(SLOW, plans), plans
    assert [task for task, owner in owners(url).items() if owner] == ["1000003"]


def test_a_claim_locks_its_batch_alone(server: SqlServer) -> None:
    """While a claim's transaction is open, others can claim the next rows and add new ones (Q5)."""
    url = server.new_schema()
    driver = driver_of(url, str)
    apply(driver)
    with Sql(url, batch_size=10) as one, Sql(url, batch_size=10) as other:
        one.set_running(True)
        other.set_running(True)
        for n in range(40):
            one.add_task(n, 10.0 + n, f"t{n:02}")
        claim = driver.connect()
        claim.begin(True)
        first = one._sql.claim(claim, "one", None, 10)
        assert [row.id for row in first] == [f"t{n:02}" for n in range(10)]
        assert [it[0] for it in other.pending_tasks()] == [f"t{n:02}" for n in range(10, 20)]
        for due in (10.5, 19.5, 20.0, 3e9):  # A gap lock would block these.
            other.add_task("between", due)
        other.remove_task("t10")
        other.remove_task("t30")
        claim.commit()
        claim.close()
