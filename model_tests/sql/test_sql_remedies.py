"""A backend that stays open works again as soon as the operator has followed its advice.

A session keeps some settings and rights for as long as it lasts, so those need a new connection.
"""

from urllib.parse import urlsplit

import pytest

from lychgate import Sql, SqlError
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from model_tests.harness.database import do

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("own_server", ["mariadb"], indirect=True)]


def fails_until(backend, advice, cure):
    with pytest.raises(SqlError, match=advice) as raised:
        backend.add_task("before")
    assert raised.value.definite

    cure()
    backend.add_task("after")
    assert [task for _, task, _ in backend.pending_tasks()] == ["after"]


def test_a_server_that_logs_statements(own_server, monkeypatch):
    url = own_server.new_schema()
    apply(driver_of(url, str))
    command = [*own_server._serve(), "--log-bin=binary", "--binlog-format=STATEMENT"]
    monkeypatch.setattr(own_server, "_serve", lambda: command)
    own_server.stop()
    own_server.start()

    with Sql(url) as backend:
        fails_until(backend, "binlog_format", lambda: do(url, "SET GLOBAL binlog_format = MIXED"))


def as_new_user(url):
    """Create a user that may only read. Return that user's URL, and the name of the database."""
    parts = urlsplit(url)
    database = parts.path.removeprefix("/")
    do(url, "CREATE USER app IDENTIFIED BY 'secret'")
    do(url, f"GRANT SELECT ON {database}.* TO app")
    host = parts.netloc.rpartition("@")[2]
    return parts._replace(netloc=f"app:secret@{host}").geturl(), database


@pytest.mark.parametrize("scope", ["{}.*", "*.*"])
def test_a_user_without_rights(own_server, scope):
    url = own_server.new_schema()
    apply(driver_of(url, str))
    theirs, database = as_new_user(url)

    grant = f"GRANT INSERT, UPDATE, DELETE ON {scope.format(database)} TO app"
    with Sql(theirs) as backend:
        fails_until(backend, "grant this role", lambda: do(url, grant))


def test_a_user_at_a_limit(own_server):
    url = own_server.new_schema()
    apply(driver_of(url, str))
    theirs, database = as_new_user(url)
    do(url, f"GRANT ALL ON {database}.* TO app WITH MAX_UPDATES_PER_HOUR 1")

    def lift():
        do(url, "ALTER USER app WITH MAX_UPDATES_PER_HOUR 0")
        do(url, "FLUSH PRIVILEGES")

    with Sql(theirs) as backend:
        backend.remove_dead_tasks(["none"])
        fails_until(backend, "raise that limit and run FLUSH PRIVILEGES", lift)
