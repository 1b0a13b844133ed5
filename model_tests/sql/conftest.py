"""These fixtures give each test of the SQL backend a database with its tables.

A test that uses `url` runs on SQLite, and `./test --all` repeats it on PostgreSQL and MariaDB. One
server of each kind serves the whole pytest session, and each test gets its own schema there. If a
server cannot be started, the test is skipped with the reason.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from lychgate import Sql
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate_tools.sql_server import SERVERS, SqlServer
from model_tests.sql.network import Network, skip_unless_possible

MakeSql = Callable[..., Sql]

SLOW_SERVERS = [pytest.param(name, marks=pytest.mark.slow) for name in SERVERS]


def pytest_itemcollected(item: pytest.Item) -> None:
    """Leave the tests that ask for a certain server to `./test --all`."""
    if isinstance(item, pytest.Function) and SERVERS.keys() & item.fixturenames:
        item.add_marker(pytest.mark.slow)


def _running(engine: str) -> SqlServer:
    """Return a server of this kind, or skip the test if none can be started."""
    if (why := SERVERS[engine].missing()) is not None:
        pytest.skip(why)
    return SERVERS[engine]()


@pytest.fixture(scope="session")
def postgres() -> Iterator[SqlServer]:
    """Yield the session's PostgreSQL server."""
    with _running("postgres") as running:
        yield running


@pytest.fixture(scope="session")
def mariadb() -> Iterator[SqlServer]:
    """Yield the session's MariaDB server."""
    with _running("mariadb") as running:
        yield running


@pytest.fixture(params=SLOW_SERVERS)
def server(request: pytest.FixtureRequest) -> SqlServer:
    """Return each of the session's servers in turn."""
    running: SqlServer = request.getfixturevalue(request.param)
    return running


@pytest.fixture(params=SLOW_SERVERS)
def own_server(request: pytest.FixtureRequest) -> Iterator[SqlServer]:
    """Yield a separate server, which the test may stop."""
    with _running(request.param) as running:
        yield running


@pytest.fixture(params=SLOW_SERVERS)
def network(request: pytest.FixtureRequest) -> Iterator[Network]:
    """Yield a separate server on a network that the test may cut."""
    skip_unless_possible(request.param)
    with ExitStack() as cleanup:
        yield Network(request.param, cleanup)


@pytest.fixture(params=["sqlite", *SLOW_SERVERS])
def bare_url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """Return the URL of an empty database of each kind."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path / 'tasks.db'}"
    running: SqlServer = request.getfixturevalue(request.param)
    return running.new_schema()


@pytest.fixture
def url(bare_url: str) -> str:
    """Return the URL of a database that has lychgate's tables."""
    apply(driver_of(bare_url, str))
    return bare_url


@pytest.fixture
def sqlite_url(tmp_path: Path) -> str:
    """Return the URL of an SQLite database that has lychgate's tables."""
    where = f"sqlite:///{tmp_path / 'tasks.db'}"
    apply(driver_of(where, str))
    return where


@pytest.fixture
def make(url: str) -> Iterator[MakeSql]:
    """Yield a function that opens a worker on the database. All are closed after the test."""
    opened: list[Sql] = []

    def one(**options: object) -> Sql:
        made = Sql(url, **options)  # type: ignore[arg-type]  # The tests pass valid options.
        opened.append(made)
        made.set_running(True)
        return made

    yield one
    for made in opened:
        made.close()
