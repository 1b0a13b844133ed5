"""Options of `configure("sql", …)`, checked before anything is opened (Q9)."""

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
    """Numbers that make sense together. Times are seconds."""

    batch_size: int
    claim_interval: float
    heartbeat_interval: float
    stale_threshold: float
    claims_max: int
    pool_size: int
    dead_tasks_retention_period: float | None

    def __post_init__(self) -> None:
        for name in ("batch_size", "claims_max", "pool_size"):
            value = getattr(self, name)
            if isinstance(value, bool) or not isinstance(value, int) or not 1 <= value <= 10_000:
                raise ConfigError(f"{name} must be a whole number from 1 to 10,000")
        for name in ("claim_interval", "heartbeat_interval", "stale_threshold"):
            number = as_number(getattr(self, name))
            if number is None or not math.isfinite(number) or number <= 0:
                raise ConfigError(f"{name} must be seconds, more than 0 and finite")
        if self.stale_threshold <= self.heartbeat_interval:
            raise ConfigError(
                "stale_threshold must be more than heartbeat_interval, better three times as much: "
                "else every worker is taken for dead between two heartbeats"
            )

    @property
    def deadline(self) -> float:
        """The client waits this long for a server, so a heartbeat can be repeated in the lease."""
        return min(max(self.stale_threshold / 3, 0.5), 20.0)

    @property
    def report_time(self) -> float:
        """After an outage, a living worker sends a heartbeat within this many seconds."""
        return max(self.heartbeat_interval, 1.5 * self.deadline)


def driver_of(
    url: object, resolve: Callable[[str], str], deadline: float = 90.0, clock: Clock | None = None
) -> Driver:
    """The driver for a URL. Raises ConfigError, naming what to install if that is missing."""
    if not isinstance(url, str) or "\0" in url:
        raise ConfigError("url must be text, such as sqlite:///tasks.db")
    scheme, found, rest = url.partition("://")
    if found and scheme == "sqlite":
        if not rest.startswith("/") or not rest[1:]:
            raise ConfigError("a SQLite URL is sqlite:///relative.db or sqlite:////absolute.db")
        return Sqlite(rest[1:], resolve, clock)
    if found and scheme in _SERVERS:
        module_name, class_name, package = _SERVERS[scheme]
        try:
            module = import_module(module_name)
        except ImportError as error:
            raise ConfigError(
                f"{class_name} needs a driver ({error}): pip install '{package}'"
            ) from error
        driver: Driver = getattr(module, class_name)(
            url, min(CONNECT_TIMEOUT_S, math.ceil(deadline)), deadline
        )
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
"""Module, class and package by the scheme of a URL: a driver is imported when it is needed."""
