"""Start a PostgreSQL standby and PgBouncer, which programs often use in production.

Both are the real programs. They are started like the servers of `lychgate_tools.sql_server`.
"""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from socket import AF_UNIX, socket
from typing import ClassVar

import psycopg
import pytest

from lychgate_tools.sql_server import PostgresServer, SqlServer


class Primary(PostgresServer):
    """A server that a standby can follow."""

    _SETTINGS: ClassVar = {
        **PostgresServer._SETTINGS,
        "wal_level": "replica",
        "max_wal_senders": "4",
    }

    def wait_for(self, standby: Standby) -> None:
        """Switch to synchronous replication, and wait until the standby has caught up."""
        with psycopg.connect(self.plain_url, autocommit=True) as admin:
            admin.execute("ALTER SYSTEM SET synchronous_standby_names = '*'")
            admin.execute("SELECT pg_reload_conf()")
            said = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'"
            while admin.execute(said).fetchone() != (1,):
                time.sleep(0.05)


class Standby(Primary):
    """A streaming standby, which can be made the primary."""

    def __init__(self, primary: Primary) -> None:
        super().__init__()
        self._primary = primary

    def _make(self) -> list[str]:
        data = str(self.directory / "data")
        return [
            self._program("pg_basebackup"),
            "-d",
            self._primary.plain_url,
            "-D",
            data,
            "-R",
            "--checkpoint=fast",
            "--no-sync",
        ]

    def _accepts_connections(self) -> bool:
        try:
            psycopg.connect(self.plain_url).close()
        except psycopg.OperationalError:
            return False
        return True

    def promote(self) -> None:
        """Make this standby the primary."""
        with psycopg.connect(self.plain_url, autocommit=True) as admin:
            assert admin.execute("SELECT pg_promote()").fetchone() == (True,)


def _accepts_connections(path: Path) -> bool:
    """Try a Unix socket, because its file exists a moment before its server listens."""
    with socket(AF_UNIX) as client:
        return client.connect_ex(str(path)) == 0


@contextmanager
def pgbouncer(server: SqlServer, mode: str, size: int = 3, setting: str = "") -> Iterator[str]:
    """Start PgBouncer in front of a server, and yield the URL that leads through it."""
    program = shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")
    if program is None:
        pytest.skip("PgBouncer is not installed: apt install pgbouncer")
    where = server.directory
    settings = where / "pgbouncer.ini"
    settings.write_text(
        f"[databases]\npostgres = host={where} dbname=postgres user=lychgate\n"
        f"[pgbouncer]\nunix_socket_dir = {where}\nlisten_addr =\nlisten_port = 6432\n"
        f"auth_type = any\npool_mode = {mode}\ndefault_pool_size = {size}\n"
        f"ignore_startup_parameters = extra_float_digits,options\n{setting}\n"
    )
    settings.chmod(0o644)  # The pooler may run as another user.
    address = Path(where, ".s.PGSQL.6432")
    process = subprocess.Popen(
        [program, "-q", str(settings)], user=server._user, cwd="/", stderr=subprocess.DEVNULL
    )
    try:
        while not _accepts_connections(address):
            assert process.poll() is None, "it does not start"
            time.sleep(0.02)
        yield f"postgresql://lychgate@/postgres?host={where}&port=6432"
    finally:
        process.kill()
        process.wait()
        address.unlink(missing_ok=True)
