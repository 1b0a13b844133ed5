"""The interface between the SQL backend and a database: connections, and differences between
engines.

Rules of this file
  * Statements are written once, with `:name` for values and `{…}` for the words of `Words` that
    engines spell in their own way. Only a driver module imports a driver.
  * A connection serves one thread at a time; `pool.py` sees to it (Q8).
  * A driver raises what its library raises. `failure` says what that means; `pool.py` makes
    the error that callers see.
"""

from __future__ import annotations

import re
import select
import shlex
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Protocol
from urllib.parse import SplitResult, urlsplit

from lychgate.errors import ConfigError

Row = tuple[Any, ...]
Values = Mapping[str, object]

NONE: Values = {}


@lru_cache(maxsize=1024)
def pyformat(statement: str) -> str:
    """`:name` as drivers of the other style want it; there are only so many statements."""
    return re.sub(r":(\w+)", r"%(\1)s", statement.replace("%", "%%"))


def is_readable(fd: int) -> bool:
    """Return True if a socket has data or was closed. An idle session has no data."""
    poll = select.poll()
    poll.register(fd, select.POLLIN)
    return bool(poll.poll(0))


@dataclass(frozen=True, slots=True, eq=False)
class Words:
    """How one engine spells what the others spell otherwise."""

    now: str
    """Seconds since the Unix epoch by the database's clock, the same all through a statement."""
    lock: str = " FOR UPDATE"
    """This follows a SELECT, and locks its rows."""
    skip: str = " FOR UPDATE SKIP LOCKED"
    """This does the same, but skips the rows that others have locked."""
    unless_id: str = " ON CONFLICT (id) DO NOTHING"
    unless_key: str = (
        " ON CONFLICT (task_key) WHERE task_key IS NOT NULL"
        " DO UPDATE SET task_key = excluded.task_key"
    )
    or_update: str = " ON CONFLICT (id) DO UPDATE SET"
    by_due: str = ""
    by_slot: str = ""
    """These two follow the name of the table, and choose an index."""
    real: str = "double precision"
    """This is the type of times in a CAST."""
    lock_dead: str = ""
    """This statement waits until no other transaction changes the dead tasks."""
    returning: bool = True
    """An INSERT can return rows."""
    changes_in_with: bool = False
    """One statement can make several changes, in a WITH clause."""
    is_embedded: bool = False
    """One connection writes at a time, and none may be open during a fork (`fork.py`)."""

    def spelled(self, statement: str) -> str:
        """Return the statement in this engine's words."""
        return _spelled(self, statement)


@lru_cache(maxsize=1024)
def _spelled(words: Words, statement: str) -> str:
    return re.sub(r"\{(\w+)\}", lambda match: getattr(words, match[1]), statement)


@dataclass(frozen=True, slots=True)
class Failure:
    """What an error of a driver means."""

    code: str
    text: str
    remedy: str
    schema: bool = False
    """The tables are missing, or not those of this version."""
    lost: bool = False
    """Only a new connection can help."""
    again: bool = False
    """Rolled back because of what others did at the time: to be tried again at once."""
    timed_out: bool = False
    """The client has stopped waiting. The call is not tried again, because it has had its time."""
    refused: bool = False
    """The values cannot be stored at all."""


class Connection(Protocol):
    """One session with a database."""

    def rows(self, statement: str, values: Values = NONE) -> list[Row]:
        """Run a statement; what it gives."""

    def change(self, statement: str, values: Values = NONE) -> int:
        """Run a statement; how many rows it changed."""

    def change_each(self, statement: str, values: Sequence[Values]) -> None:
        """Run a statement once for each set of values."""

    def has_hung_up(self) -> bool:
        """Return True if the server has ended this idle session. This sends nothing."""

    def begin(self, write: bool) -> None:
        """Begin a transaction; with `write` one that never has to be upgraded from reading."""

    def commit(self) -> None: ...

    def rollback(self) -> None: ...

    def close(self) -> None: ...


class Driver(Protocol):
    """One engine."""

    name: str
    words: Words
    deadline: float
    """No statement waits for longer than this many seconds."""

    def connect(self) -> Connection:
        """A new session."""

    def migrating(self) -> AbstractContextManager[Connection]:
        """A session to make the tables in, closed at the end of the block, which rolls back what
        was not committed. SQLite makes the database itself where there is none."""

    def commits_alone(self, connection: Any) -> bool:
        """Whether an application's connection would commit each statement by itself now."""

    def for_application(self, statements: list[str], values: Values) -> tuple[list[str], Values]:
        """Return statements and their values in the form that an application's cursor takes."""

    def failure(self, error: Exception) -> Failure | None:
        """What an error means; None for one that is not the driver's."""

    @property
    def shown(self) -> str:
        """Where the database is, without user and secrets."""

    @property
    def pasted(self) -> str:
        """The URL that a command needs in a message, without secrets (`with_user`)."""


def url_parts(url: str) -> SplitResult:
    """The parts of a server's URL. Raises ConfigError, which shows none of it (Q14).

    A special character in a password that is not percent-encoded moves a part of the password to
    another part of the URL: to the host, the port, the database, or the name of a parameter. So a
    URL that can be read in two ways is rejected, and no message repeats a part of it that is not
    known to be harmless.
    """
    parts = None
    with suppress(ValueError):  # its text may hold the password, and so would a chained exception
        if _SERVER_URL.fullmatch(url) and url.encode():
            parts = urlsplit(url)
    if parts is None:
        raise ConfigError(UNREADABLE_URL)
    return parts


def without_secrets(parts: SplitResult, names: frozenset[str] = frozenset()) -> str:
    """The URL of a server as it may be shown: where it is, and not who asks."""
    host = parts.netloc.rpartition("@")[2]
    wanted = _PLACES | names
    kept = "&".join(it for it in parts.query.split("&") if it.partition("=")[0] in wanted)
    return f"{parts.scheme}://{host}{parts.path}{'?' if kept else ''}{kept}"


def with_user(parts: SplitResult) -> str:
    """The same with the user, for a command to be copied. Only for a URL that a server accepted: in
    any other one a password may stand in the user's place."""
    user = f"{parts.username}@" if parts.username else ""
    return without_secrets(parts, frozenset({"user"})).replace("://", f"://{user}", 1)


def apply_command(driver: Driver) -> str:
    """What makes the tables, to be pasted into a shell."""
    return f"lychgate sql apply {shlex.quote(driver.pasted)}"


_PORT = r"(?::(?:[0-5]?\d{1,4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])?)?"
_HOST = rf"(?:\[[\w.:%]+\]|[^@:/?#\[\],\s]*){_PORT}"
_SERVER_URL = re.compile(
    rf"\w+://(?:[^@/?#\[\]\s]*@)?{_HOST}(?:,{_HOST})*(?:/[^@/?#\s]*)?(?:\?[^@?#\s]*)?"
)
"""User and password, hosts, database, parameters: each without what could end it too early."""

UNREADABLE_URL = (
    "this URL cannot be read, and is not shown because it may contain a password: "
    "write scheme://user:password@host:port/database?name=value, and percent-encode each special "
    "character in it (@ is %40, / is %2F, : is %3A, ? is %3F, # is %23)"
)
_PLACES = frozenset(
    {"host", "hostaddr", "port", "dbname", "service", "options", "unix_socket", "read_default_file"}
)
"""Parameters of a URL that say where tables are."""
