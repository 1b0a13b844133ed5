"""Run one schedule, one lost result and one injected error of the suite on each real server.

`lychgate conform postgres` and `lychgate conform mariadb` try every position. These samples take
about a second.
"""

from __future__ import annotations

import errno
import os
import socket
from pathlib import Path

import pytest

from lychgate import SqlError
from lychgate.sql.options import driver_of
from lychgate.sql.pool import Pool
from lychgate_conformance import load_target
from lychgate_conformance.blackbox.examination import Bounds
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.fault_runner import FaultRunner
from lychgate_conformance.blackbox.fault_verdict import judge
from lychgate_conformance.blackbox.faults import failing
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.powercut.strace import strace_path
from lychgate_tools.cli import main
from lychgate_tools.sql_server import SERVERS, SqlServer

SCHEDULE = "open 2/open | dead:a @5 | 2/dead:b"


@pytest.fixture(params=SERVERS)
def engine(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Return the name of a database, and set the variable through which `conform` finds it."""
    server: SqlServer = request.getfixturevalue(request.param)
    monkeypatch.setenv("LYCHGATE_SQL_URL", server.plain_url)
    return server.engine


def test_a_worker_is_paused_within_its_transaction(engine: str) -> None:
    """Other workers' calls take effect before or after the paused one, and no schema is left.

    See requirements Q5 and D13.
    """
    before = schemas()
    assert main(["conform", engine, "--case", "L5-ADD-001", "--schedule", SCHEDULE]) == 0
    assert schemas() == before


def schemas() -> set[str]:
    """Return the schemas of the server that LYCHGATE_SQL_URL names."""
    connection = driver_of(os.environ["LYCHGATE_SQL_URL"], str).connect()
    try:
        return {it[0] for it in connection.rows(_SCHEMAS)}
    finally:
        connection.close()


_SCHEMAS = "SELECT schema_name FROM information_schema.schemata"


@pytest.mark.skipif(strace_path() is None, reason="strace is not installed: apt install strace")
def test_the_result_of_a_commit_is_lost(engine: str, tmp_path: Path) -> None:
    """The error says that the outcome is unknown, and the next call gets a new connection (Q9)."""
    target = load_target(engine)
    pool = target.new_pool()
    assert pool is not None
    explorer = Explorer(target, tmp_path, Bounds())
    faulter = FaultRunner(explorer, pool)
    try:
        script = Script.of("open dead:a")
        sites, _ = faulter.study(script)
        answered = [it for it in sites if it.word == 1 and it.call.name == "recvfrom"]
        fault = next(failing(answered[-1:]))
        found = faulter.run(script, fault)
        assert found is not None, faulter.missed
        assert judge(explorer, faulter.setup, found) is None
        lost = found.answered[1].error
        assert lost is not None and lost["definite"] is False and found.struck == 1
        assert [it.error for it in found.answered[2:]] == [None] * len(found.answered[2:])
    finally:
        faulter.end()
        explorer.end()
        pool.end()


def test_no_socket_is_left(mariadb: SqlServer) -> None:
    """PyMySQL does not wrap an error of `socket()` in its own class.

    L4-OPEN-001 found this (F2, Q9).
    """

    def refused(*_: object) -> socket.socket:
        raise OSError(errno.EMFILE, "Too many open files")

    pool = Pool(driver_of(mariadb.plain_url, str), 1, lambda: 1)
    with pytest.MonkeyPatch.context() as patch, pytest.raises(SqlError) as caught:
        patch.setattr(socket, "socket", refused)
        pool.transact("list", lambda db: None)
    assert caught.value.definite and "Too many open files" in str(caught.value)
