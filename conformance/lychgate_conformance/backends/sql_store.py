"""The backends `sqlite`, `postgres` and `mariadb` let the suite test the SQL backend.

A real worker sees only the tasks that it has claimed, whereas the suite expects that any process
sees every pending task. So here tasks have no owner, `pending_tasks` lists them all without
claiming any, and `add_dead_task` does not remove the pending task. The statements, the pool and the
errors are those of the real backend. Claims and leases have their own tests in `model_tests/sql`.
`any_text` is false, because ids are limited to 255 bytes (Q2). Only `sqlite` gets power cuts,
because the suite does not start the servers of the other two. docs/results.md crashes PostgreSQL.

    sqlite      one database file in the run's directory
    postgres    LYCHGATE_SQL_URL names the server; each directory and prefix is a schema there
    mariadb     the same, and a schema is a database
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping
from typing import ClassVar
from urllib.parse import quote, urlsplit

from lychgate import Sql
from lychgate.backend import PendingTask
from lychgate.disk.directory import make_directory
from lychgate.disk.names import check_prefix
from lychgate.disk.os_fs import OsFs
from lychgate.records import decode_value
from lychgate.sql.driver import Connection
from lychgate.sql.options import driver_of
from lychgate.sql.rows import dead_row, shown, stored_id
from lychgate.sql.schema import apply
from lychgate_conformance.errors import UsageError

SERVER = "LYCHGATE_SQL_URL"
RUN = "LYCHGATE_SQL_RUN"
"""Each schema of a run has this variable's value in its name, so that the run can drop them all."""


class SqlStore(Sql):
    """Every process sees every task, and no process owns any."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "fsync_policy": "always",
        "pending_scope": "all",
        "any_text": False,
        "multi_thread": True,
        "fork_safe": True,
    }

    def set_running(self, running: bool) -> None:
        """Do nothing, so that no task gets an owner."""

    def pending_tasks(self) -> list[PendingTask]:
        def work(db: Connection) -> list[PendingTask]:
            rows = db.rows(
                "SELECT id, codec, serialized_task, publish_at FROM lychgate_tasks "
                "ORDER BY due_at, id"
            )
            return [
                (
                    shown(key),
                    decode_value(self.codec, codec, bytes(data)),
                    None if at is None else float(at),
                )
                for key, codec, data, at in rows
            ]

        return self._pool.read("pending_tasks", work)

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        key = stored_id(task_id)
        row = dead_row(self.codec, key, context, exception, task_class, attempts)
        self._pool.transact("add_dead_task", lambda db: self._sql.add_dead(db, row))


class SqliteStore(SqlStore):
    """The store is a file below its path, with the two files that SQLite keeps beside it."""

    capabilities: ClassVar[Mapping[str, object]] = {
        **SqlStore.capabilities,
        "uses_path": True,
        "survives_host_crash": True,
    }

    def __init__(self, path: str, prefix: str = "", fsync_frequency: float = 0.0) -> None:
        """Open a store in a file of this directory, and create its tables."""
        directory = os.path.abspath(path)
        make_directory(OsFs(), directory)  # SQLite does not fsync the entry of this directory.
        url = f"sqlite:///{directory}/{check_prefix(prefix)}tasks.db"
        apply(driver_of(url, os.path.abspath))
        super().__init__(url)


class PostgresStore(SqlStore):
    """The store is a schema on a PostgreSQL server."""

    def __init__(self, path: str, prefix: str = "", fsync_frequency: float = 0.0) -> None:
        """Open a store in a PostgreSQL schema that is named after the directory and the prefix."""
        super().__init__(postgres_url(_server("postgresql"), path, prefix))


def postgres_url(server: str, path: str, prefix: str) -> str:
    """Create the schema and the tables of a store on a server, and return its URL."""
    schema = _schema(path, prefix)
    connection = driver_of(server, str).connect()
    try:
        connection.change(f"CREATE SCHEMA IF NOT EXISTS {schema}")
    except Exception:  # Another process may have created it at the same moment.
        connection.rows(f"SELECT CAST('{schema}' AS regnamespace)")
    finally:
        connection.close()
    joint = "&" if "?" in server else "?"
    url = f"{server}{joint}options={quote(f'-csearch_path={schema}')}"
    apply(driver_of(url, str))
    return url


class MariadbStore(SqlStore):
    """The store is a database on a MariaDB server."""

    def __init__(self, path: str, prefix: str = "", fsync_frequency: float = 0.0) -> None:
        """Open a store in a MariaDB database that is named after the directory and the prefix."""
        server, schema = _server("mariadb"), _schema(path, prefix)
        connection = driver_of(server, str).connect()
        try:
            connection.change(f"CREATE SCHEMA IF NOT EXISTS {schema}")
        finally:
            connection.close()
        url = urlsplit(server)._replace(path=f"/{schema}").geturl()
        apply(driver_of(url, str))
        super().__init__(url)


def _server(scheme: str) -> str:
    server = os.environ.get(SERVER)
    if server is None:
        raise UsageError(f"this backend needs a server; set {SERVER}={scheme}://…")
    return server


def _schema(path: str, prefix: str) -> str:
    """Return the name that a directory and a prefix have on the server."""
    # The directory stays empty, but the suite looks for files there.
    os.makedirs(path, exist_ok=True)
    place = f"{os.path.abspath(path)}\0{prefix}".encode(errors="surrogatepass")
    return f"suite_{os.environ.get(RUN, '')}_{hashlib.sha256(place).hexdigest()[:20]}"
