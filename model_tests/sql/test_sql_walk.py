"""The SQL backend takes every edge of its model's graphs, and a backend with a fault does not.

The larger graphs (Sql, SqlRetry, SqlClocks, SqlPair, SqlBad, SqlLimits) are walked by
`./dev walk`; here the small ones are, and the faults are looked for in one that shows them.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from typing import Any
from unittest import mock

import pytest

from derived.mismatch import mismatch_of
from dev.walk import graph as graphs
from dev.walk.graph import Graph
from dev.walk.sql import SqlBinding
from dev.walk.sql_graph import atomic
from dev.walk.tour import TourResult, walk
from lychgate.sql.statements import Statements, Token
from lychgate.sql.worker import Worker
from lychgate_tools.check.manifest import config_of
from lychgate_tools.check.spec_dir import locate

Patch = Callable[[pytest.MonkeyPatch], None]


@cache
def model(name: str) -> tuple[Graph, str]:
    """The graph of a model as one writer has it, and its model file."""
    spec = locate()
    config = config_of(spec, name)
    return atomic(graphs.load(spec.modules(), "Sql", config)), config


def walked(name: str) -> TourResult:
    graph, config = model(name)
    return walk(graph, SqlBinding(graph, config))


@pytest.mark.parametrize("name", ["SqlKiller", "SqlLossLive", "SqlBadLive", "SqlLive"])
def test_every_edge_is_taken(name: str) -> None:
    """Q4-Q7, U7: tables, tokens and doubts are the model's after each step."""
    done = walked(name)
    assert done.complete and done.edges > 500, done.failure and done.failure[1]


def statement(name: str, method: Callable[..., Any]) -> Patch:
    return lambda patch: patch.setattr(Statements, name, method)


def worker(name: str, method: Callable[..., Any]) -> Patch:
    return lambda patch: patch.setattr(Worker, name, method)


def unfenced(self: Statements, db: Any, key: str, token: Token) -> bool:
    return bool(db.change("DELETE FROM lychgate_tasks WHERE id = :id", {"id": key}) == 1)


def forgets_tasks(self: Statements, db: Any) -> tuple[int, int]:
    found = db.rows(self._stale_workers, {"stale": self._stale})
    for row in found:
        db.change("DELETE FROM lychgate_workers WHERE id = :id", {"id": row[0]})
    return len(found), 0


def keeps_workers(self: Statements, db: Any) -> tuple[int, int]:
    for row in db.rows(self._stale_workers, {"stale": self._stale}):
        sql = "UPDATE lychgate_tasks SET owner_id = NULL WHERE owner_id = :id"
        db.change(sql, {"id": row[0]})
    return 0, 0


def counted_stop(self: Statements, db: Any, me: str) -> int:
    db.change("DELETE FROM lychgate_workers WHERE id = :me", {"me": me})
    db.change("UPDATE lychgate_tasks SET owner_id = NULL WHERE owner_id = :me", {"me": me})
    return 0


def silent_stop(self: Statements, db: Any, me: str) -> int:
    return int(db.change("DELETE FROM lychgate_workers WHERE id = :me", {"me": me}))


def keeps_row(self: Statements, db: Any, row: Any, token: Any) -> bool:
    self.add_dead(db, row)
    return True


def by_key(self: Worker, key: str, token: Token) -> bool:
    return key in self._held


claim = Statements.claim


def claims_when_stale(self: Statements, db: Any, me: str, batch: int, suspects: int) -> Any:
    with mock.patch.object(self, "_stale", 1e9):
        return claim(self, db, me, batch, suspects)


def no_retry(self: Statements, *arguments: object) -> bool:
    return True


BUGS: dict[str, tuple[str, Patch, str]] = {
    "a finish without a fence": ("SqlLive", statement("finish", unfenced), "which is not its own"),
    "a sweep forgets the tasks": (
        "SqlLive",
        statement("sweep", forgets_tasks),
        r'model  row a: <<None, .*\n. engine row a: <<"w',
    ),
    "a sweep keeps the workers": (
        "SqlLive",
        statement("sweep", keeps_workers),
        'engine listed: {"w1", "w2"}',
    ),
    "a stop counts as a death": (
        "SqlLive",
        statement("stop", counted_stop),
        r"model  row a: <<None, 0, .*\n. engine row a: <<None, 1,",
    ),
    "a stop keeps the tasks": (
        "SqlLive",
        statement("stop", silent_stop),
        r'model  row a: <<None, .*\n. engine row a: <<"w',
    ),
    "a dead-lettered task leaves the row": (
        "SqlBadLive",
        statement("dead_letter", keeps_row),
        "model  row a: None",
    ),
    "a lost answer is forgotten": (
        "SqlLossLive",
        worker("_note", lambda self, error: None),
        "engine w. is unsure: FALSE",
    ),
    "an old token keeps a task": (
        "Sql",
        worker("_has", by_key),
        r'model  row a: <<None, 2, .*\n. engine row a: <<"w',
    ),
    "a heartbeat is not sent": (
        "SqlLive",
        statement("beat", lambda self, db, me: True),
        "model  age of w.: 0",
    ),
    "a stale worker claims": (
        "SqlLive",
        statement("claim", claims_when_stale),
        "w. claims a, and the model has no such step",
    ),
    "a retry keeps the task": (
        "SqlRetry",
        statement("retry", no_retry),
        r'model  row a: <<None, .*\n. engine row a: <<"w',
    ),
}
"""For each bug: the model that shows it, the patch, and a pattern of the expected difference."""


@pytest.mark.parametrize("bug", BUGS)
def test_a_bug_is_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Q4-Q7: on some edge, each bug makes the engine differ from the model in the expected way."""
    name, patch, difference = BUGS[bug]
    patch(monkeypatch)
    assert re.search(difference, mismatch_of(walked(name)))
