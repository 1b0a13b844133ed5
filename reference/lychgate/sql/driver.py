"""The interface between the SQL backend and a database engine.

Each statement is written once, with `:name` for values and `{name}` for the fields of `Dialect`,
which each engine spells in its own way. Only the module of an engine imports its client library.

A driver raises what its library raises. `Driver.failure` says what such an error means, and
`pool.py` makes the error that callers see. The pool also gives a connection to only one thread at a
time.
"""

from __future__ import annotations

import math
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
    """Rewrite `:name` as `%(name)s`. There are few distinct statements, so we cache them."""
    return re.sub(r":(\w+)", r"%(\1)s", statement.replace("%", "%%"))


def check_version(database: str, version: str, oldest: str) -> None:
    """Raise ConfigError if a version, such as "3.32.3", comes before the oldest that works."""
    found = [int(number) for number in version.split(".")]
    needed = [int(number) for number in oldest.split(".")]
    if found < needed:
        raise ConfigError(
            f"{database} has version {version}, but lychgate needs {oldest} or newer; upgrade it"
        )


def check_readable(option: str, path: str) -> None:
    """Raise ConfigError unless the file that an option names can be read."""
    try:
        open(path, "rb").close()
    except OSError as error:
        raise ConfigError(f"{option} names {path}: {error.strerror}") from error


def silence_limit(deadline: float) -> int:
    """Return the whole seconds after which a server must end the session of a silent client.

    A host that vanishes closes no connection, so its sessions would keep their places and their
    locks for hours. Three deadlines are about `stale_threshold`, after which its claims end too.
    A migration has a longer deadline, but must not block the next one for more than a minute.
    """
    return min(3 * math.ceil(deadline), 60)


def is_readable(fd: int, wait_s: float = 0.0) -> bool:
    """Return True if a socket has data or is closed within `wait_s`. An idle one has no data."""
    poll = select.poll()
    poll.register(fd, select.POLLIN)
    return bool(poll.poll(wait_s * 1000))


@dataclass(frozen=True, slots=True, eq=False)
class Dialect:
    """The parts of statements that differ between engines."""

    now: str
    """An expression for the seconds since the epoch, which is constant within a statement."""
    location: str
    """The last column of this statement's first row says where a session finds the tasks."""
    lock: str = " FOR UPDATE"
    """The clause that follows a SELECT and locks its rows."""
    skip: str = " FOR UPDATE SKIP LOCKED"
    """The clause that does the same, but skips the rows that others have locked."""
    unless_id: str = " ON CONFLICT (id) DO NOTHING"
    """The clause that makes an INSERT do nothing if the id exists."""
    unless_key: str = (
        " ON CONFLICT (task_key) WHERE task_key IS NOT NULL"
        " DO UPDATE SET task_key = excluded.task_key"
    )
    """The clause that makes it lock the row which has the key, and add nothing."""
    or_update: str = " ON CONFLICT (id) DO UPDATE SET"
    """The clause that begins the changes which an INSERT makes if the id exists."""
    by_due: str = ""
    by_slot: str = ""
    """The two hints that follow the name of the table and choose an index."""
    real: str = "double precision"
    """The type of times in a CAST."""
    lock_dead: str = ""
    """A statement that waits until no other transaction changes the dead tasks."""
    packet_limit: str = ""
    """A statement that reads how many bytes a request may have, if a server may set that low."""
    returning: bool = True
    """Whether an INSERT can return rows."""
    has_writable_ctes: bool = False
    """Whether one statement can make several changes, in a WITH clause."""
    has_sequences: bool = False
    """Whether ids come from a counter that can be behind its table."""
    is_embedded: bool = False
    """If this is set, one connection writes at a time, and none may be open during a fork."""

    def spelled(self, statement: str) -> str:
        """Return the statement in this engine's words."""
        return _spelled(self, statement)


@lru_cache(maxsize=1024)
def _spelled(dialect: Dialect, statement: str) -> str:
    return re.sub(r"\{(\w+)\}", lambda match: getattr(dialect, match[1]), statement)


@dataclass(frozen=True, slots=True)
class Failure:
    """The meaning of an error of a client library."""

    code: str
    text: str
    remedy: str
    schema: bool = False
    """The tables are missing, or not those of this version."""
    lost: bool = False
    """Only a new connection can help."""
    again: bool = False
    """Nothing was committed, and a second try may succeed, so we make it at once."""
    timed_out: bool = False
    """The client has stopped waiting. We do not try again, because the deadline has passed."""
    refused: bool = False
    """The values cannot be stored at all."""


class Connection(Protocol):
    """One session with a database."""

    def rows(self, statement: str, values: Values = NONE) -> list[Row]:
        """Run a statement, and return its rows."""

    def change(self, statement: str, values: Values = NONE) -> int:
        """Run a statement, and return how many rows it has changed."""

    def change_each(self, statement: str, values: Sequence[Values]) -> None:
        """Run a statement once for each set of values."""

    def has_hung_up(self) -> bool:
        """Return True if the server has ended this idle session. This sends nothing."""

    def begin(self, write: bool) -> None:
        """Begin a transaction. With `write`, it never has to upgrade a read lock later."""

    def commit(self) -> None: ...

    def rollback(self) -> None: ...

    def close(self) -> None:
        """End the session. If an interrupt cuts this call short, the pool repeats it."""


class Driver(Protocol):
    """Connects to one database of one engine."""

    name: str
    dialect: Dialect
    deadline: float
    """No statement waits for longer than this many seconds."""

    def connect(self) -> Connection:
        """Return a new session."""

    def migrating(self) -> AbstractContextManager[Connection]:
        """Return a session in which to create the tables. On SQLite, also create the database.

        The end of the `with` block closes the session, and rolls back what was not committed.
        """

    def commits_alone(self, connection: Any) -> bool:
        """Return True if an application's connection would now commit each statement at once."""

    def for_application(self, statement: str, values: Values) -> tuple[str, Values]:
        """Return a statement and its values in the form that an application's cursor takes."""

    def failure(self, error: Exception) -> Failure | None:
        """Return what an error means, or None if it does not come from the client library."""

    @property
    def shown(self) -> str:
        """Return where the database is, without the user and without secrets."""

    @property
    def pasted(self) -> str:
        """Return the URL for a command that a message suggests, without secrets (`with_user`)."""


def url_parts(url: str) -> SplitResult:
    """Return the parts of a server's URL, or raise a ConfigError that shows none of it.

    A special character in a password that is not percent-encoded moves a part of the password to
    another part of the URL: to the host, the port, the database, or the name of a parameter. So a
    URL that can be read in two ways is rejected, and no message repeats a part of it that is not
    known to be harmless.
    """
    parts = None
    with suppress(ValueError):  # Its text may contain the password, so we must not chain it.
        if _SERVER_URL.fullmatch(url) and url.encode():  # Encoding rejects lone surrogates.
            parts = urlsplit(url)
    if parts is None:
        raise ConfigError(UNREADABLE_URL)
    return parts


def without_secrets(parts: SplitResult, names: frozenset[str] = frozenset()) -> str:
    """Return a server's URL for a message. It says where the server is, and not who logs in.

    Of the parameters, it keeps those that say where the tables are, and those in `names`.
    """
    _, _, host = parts.netloc.rpartition("@")
    url = f"{parts.scheme}://{host}{parts.path}"

    wanted = _PLACES | names
    kept = [pair for pair in parts.query.split("&") if pair.partition("=")[0] in wanted]
    if kept:
        url += "?" + "&".join(kept)
    return url


def with_user(parts: SplitResult) -> str:
    """Return a server's URL with the user but without secrets, for a command that is to be copied.

    Use this only after the server has accepted the URL, or the "user" may really be a password.
    """
    user = f"{parts.username}@" if parts.username else ""
    return without_secrets(parts, _LOGIN).replace("://", f"://{user}", 1)


def apply_command(driver: Driver) -> str:
    """Return the shell command that creates the tables."""
    return f"lychgate sql apply {shlex.quote(driver.pasted)}"


_PORT = r"(?::(?:[0-5]?\d{1,4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])?)?"
_HOST = rf"(?:\[[\w.:%]+\]|[^@:/?#\[\],=\s]*){_PORT}"
_PARAMETER = r"[^@?#&=\s]*(?:=[^@?#&=\s]*)?"
_SERVER_URL = re.compile(
    rf"\w+://(?:[^@/?#\[\]\s]*@)?{_HOST}(?:,{_HOST})*(?:/[^@/?#=\s]*)?"
    rf"(?:\?{_PARAMETER}(?:&{_PARAMETER})*)?"
)
"""Matches user, hosts, database and parameters, if none contains an unescaped separator."""

UNREADABLE_URL = (
    "this URL cannot be read, and is not shown because it may contain a password: "
    "write scheme://user:password@host:port/database?name=value, and percent-encode each special "
    "character in it (@ is %40, / is %2F, : is %3A, ? is %3F, # is %23, = is %3D)"
)
_PLACES = frozenset(
    {"host", "hostaddr", "port", "dbname", "service", "options"}
    | {"unix_socket", "read_default_file", "read_default_group"}
)
"""The parameters of a URL that say where the tables are, and that a message may show."""
_LOGIN = frozenset({"user", "sslmode", "sslrootcert", "require_auth", "ssl_ca"})
"""A suggested command keeps these too, so that it trusts no other server than the program does."""
