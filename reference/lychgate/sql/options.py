"""Checks the options of `configure("sql", …)` before anything is opened."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module

from lychgate.clock import Clock
from lychgate.errors import ConfigError
from lychgate.records import as_number
from lychgate.sql.driver import Driver
from lychgate.sql.sqlite import Sqlite

CONNECT_TIMEOUT_S = 10


@dataclass(frozen=True, slots=True)
class SqlOptions:
    """The numeric options, which must fit together. Times are in seconds."""

    batch_size: int
    claim_interval: float
    heartbeat_interval: float
    stale_threshold: float
    max_claims: int
    pool_size: int
    dead_tasks_retention_period: float | None

    def __post_init__(self) -> None:
        for name in ("batch_size", "max_claims", "pool_size"):
            value = getattr(self, name)
            if isinstance(value, bool) or not isinstance(value, int) or not 1 <= value <= 10_000:
                raise ConfigError(f"{name} must be a whole number from 1 to 10,000")

        for name in ("claim_interval", "heartbeat_interval", "stale_threshold"):
            number = as_number(getattr(self, name))
            if number is None or not math.isfinite(number) or number <= 0:
                raise ConfigError(f"{name} must be a positive, finite number of seconds")

        if self.stale_threshold <= self.heartbeat_interval:
            raise ConfigError(
                "stale_threshold must be more than heartbeat_interval, and should be three times "
                "as much, or every worker is taken for dead between two heartbeats"
            )

    @property
    def deadline(self) -> float:
        """Return how long we wait for a server. A heartbeat can be repeated within the lease."""
        return min(max(self.stale_threshold / 3, 0.5), 20.0)

    @property
    def report_time(self) -> float:
        """Return the seconds within which a living worker sends a heartbeat after an outage."""
        return max(self.heartbeat_interval, 1.5 * self.deadline)


def driver_of(
    url: object, resolve: Callable[[str], str], deadline: float = 90.0, clock: Clock | None = None
) -> Driver:
    """Return the driver for a URL. Raise ConfigError if the URL or its library is unusable.

    For SQLite, `resolve` makes the path absolute, and `clock` replaces the database's own. For a
    server, `deadline` is the seconds for which we wait for a response.
    """
    if not isinstance(url, str) or "\0" in url:
        raise ConfigError("url must be text, such as sqlite:///tasks.db")

    scheme, separator, rest = url.partition("://")
    if separator and scheme == "sqlite":
        if not rest.startswith("/") or not rest[1:]:
            raise ConfigError("a SQLite URL is sqlite:///relative.db or sqlite:////absolute.db")
        if rest == "/:memory:" or "=" in rest.partition("?")[2]:
            raise ConfigError("a SQLite URL names a file, and takes no parameters")
        return Sqlite(rest[1:], resolve, clock)

    if separator and scheme in _SERVERS:
        module_name, class_name, package = _SERVERS[scheme]
        try:
            module = import_module(module_name)
        except ImportError as error:
            raise ConfigError(
                f"{class_name} needs a driver ({error}): pip install '{package}'"
            ) from error
        driver_class = getattr(module, class_name)
        connect_timeout = min(CONNECT_TIMEOUT_S, math.ceil(deadline))
        driver: Driver = driver_class(url, connect_timeout, deadline)
        return driver

    raise ConfigError(
        "this URL names no database that is supported, and is not shown because it may contain a "
        "password: use sqlite:///path, postgresql://host/database or mariadb://host/database"
    )


_POSTGRES = ("lychgate.sql.postgres", "Postgres", "psycopg[binary]")
_MARIADB = ("lychgate.sql.mariadb", "Mariadb", "PyMySQL")
_SERVERS = {
    "postgresql": _POSTGRES,
    "postgres": _POSTGRES,
    "mariadb": _MARIADB,
    "mysql": _MARIADB,
}
"""Each scheme has its module, class and package. We import a driver only when it is needed."""
