"""Identifies, orders, filters, exports and imports the records of dead tasks.

A *context* holds the name and the arguments of a task. It is kept as its bytes and the name of its
codec, so that an export and an import lose nothing even if the codec is unknown.

A record is identified by a digest of its bytes, because a compaction changes its offset. A command
can therefore remove exactly the records that it has read, whatever workers have added since.

Lists are ordered by the time of failure and then by the digest. No change to the store moves a
record in that order, so the key of the last record on a page is a stable cursor.
"""

from __future__ import annotations

import json
import math
from base64 import b64decode, b64encode
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from hashlib import blake2b
from typing import NamedTuple, Protocol

from lychgate import Codec, DeadTask, Undecodable
from lychgate.disk.format import dead_line
from lychgate.records import ERROR_TEXT_MAX, JSON, check_id, decode_value, public_name, whole
from lychgate_tools.ui import ExitCode, UserError

NOT_A_DEAD_TASK = "this version of lychgate cannot read it as a dead task"


@dataclass(frozen=True, slots=True)
class Json:
    """Holds the bytes of a context that is valid JSON."""

    data: bytes

    def value(self) -> object:
        return JSON.loads(self.data)


class _AsStored:
    """This codec keeps JSON as its bytes, so that a record is written back unchanged."""

    name = JSON.name

    def dumps(self, value: object) -> bytes:
        return value.data if isinstance(value, Json) else JSON.dumps(value)

    def loads(self, data: bytes) -> object:
        if b"\n" in data:
            raise ValueError("the JSON contains a newline, which a line cannot hold")
        JSON.loads(data)
        return Json(data)


AS_STORED = _AsStored()


class Ref(NamedTuple):
    """Holds the digest of a record, and where it was read: a byte offset and a length, or a row."""

    digest: bytes
    place: int
    size: int


class DeadRecord(NamedTuple):
    """Holds a dead task, and the reference to its record."""

    dead: DeadTask
    ref: Ref


class BadRecord(NamedTuple):
    """Describes a damaged record that `verify` found in a file or a table."""

    where: str
    offset: int
    size: int
    what: str


class DeadLetters(Protocol):
    """Gives the actions of `lychgate dead` access to the dead tasks of one backend."""

    shown: str
    pasted: str
    """Names the store for a command line, with quotes and without secrets."""
    damaged: int
    """Counts the damaged lines or rows that the last call of `records` skipped."""

    def records(self) -> Iterator[DeadRecord]:
        """Yield the records that exist now, in the order in which they were stored."""

    def load(self, ref: Ref) -> DeadRecord | None:
        """Read a record from the last call of `records` again. Return None if it is gone."""

    def remove(self, refs: Sequence[Ref]) -> int:
        """Remove exactly these records durably, and return how many of them still existed."""

    def check(self, dead: DeadTask) -> None:
        """Raise Refused for a record that this store cannot hold."""

    def restore(self, batch: Sequence[DeadTask]) -> None:
        """Store the records durably and unchanged."""

    def add_task(self, codec: Codec, task_id: str, task: object) -> None:
        """Store a task that any worker may run at once. Raises Refused."""

    def sync(self) -> None:
        """Make what `add_task` has stored durable."""

    def verify(self) -> Iterator[BadRecord]:
        """Yield the damaged records, and change nothing."""

    def close(self) -> None: ...


def digest_of(body: bytes) -> bytes:
    """Return the digest of a record with these bytes."""
    return blake2b(body, digest_size=8).digest()


def digest_of_dead(dead: DeadTask) -> bytes:
    """Return the digest that a dead task has in every kind of store. Raises Refused."""
    return digest_of(dead_line(AS_STORED, dead)[9:-1])


def problem_of(dead: DeadTask) -> str | None:
    """Say what is wrong with a record that could be parsed, or return None."""
    times = (dead.failed_at, 0.0 if dead.enqueued_at is None else dead.enqueued_at)
    if not all(math.isfinite(time) for time in times):
        return "one of its times is not a finite number"
    if dead.attempts < 0:
        return "the number of attempts is negative"
    if isinstance(dead.context, Undecodable) and dead.context.codec == JSON.name:
        return "its context is labelled as JSON, but is not valid JSON"
    return None


# --- order and filters ------------------------------------------------------------------------

Key = tuple[float, bytes]


def key_of(record: DeadRecord) -> Key:
    """Return the key by which lists sort a record."""
    time = record.dead.failed_at
    return (time if math.isfinite(time) else 0.0, record.ref.digest)


def cursor_of(record: DeadRecord) -> str:
    """Return the sort key of a record as text, for `--cursor`."""
    time, digest = key_of(record)
    return f"{time!r}-{digest.hex()}"


def parse_cursor(text: str) -> Key:
    """Return the sort key that a cursor stands for. Raises UserError."""
    time, _, digest = text.rpartition("-")
    try:
        return float(time), bytes.fromhex(digest)
    except ValueError:
        raise UserError(
            f"{text!r} is not a cursor; copy the one at the end of the previous page",
            ExitCode.USAGE,
        ) from None


@dataclass(frozen=True)
class Filter:
    """Chooses the records that meet every given condition."""

    classes: tuple[str, ...] = ()
    errors: tuple[str, ...] = ()
    since: float = -math.inf
    until: float = math.inf
    text: str = ""
    codec: Codec = JSON

    def __bool__(self) -> bool:
        return self != Filter(codec=self.codec)

    def __call__(self, dead: DeadTask) -> bool:
        return (
            _one_of(dead.task_class, self.classes)
            and _one_of(dead.error_class, self.errors)
            and (self.since <= dead.failed_at < self.until or not math.isfinite(dead.failed_at))
            and (not self.text or self._says(dead))
        )

    def _says(self, dead: DeadTask) -> bool:
        context = context_text(dead, self.codec)
        fields = (dead.task_id, dead.task_class, dead.error_class, dead.error_message, context)
        return any(self.text in field for field in fields)


def _one_of(name: str, patterns: tuple[str, ...]) -> bool:
    return not patterns or any(fnmatchcase(name, pattern) for pattern in patterns)


# --- forms ------------------------------------------------------------------------------------


def context_text(dead: DeadTask, codec: Codec) -> str:
    """Format a context as JSON, else as the repr of what the codec decodes, else as base64."""
    context = dead.context
    if isinstance(context, Json):
        try:
            return json.dumps(context.value(), ensure_ascii=False)
        except (ValueError, RecursionError):
            return context.data.decode("utf-8", "backslashreplace")
    assert isinstance(context, Undecodable), "a context is kept as its bytes"
    value = decode_value(codec, context.codec, context.data)
    if not isinstance(value, Undecodable):
        return repr(value)
    return f"{context.codec or 'unknown'}: {b64encode(context.data).decode('ascii')}"


def to_export(dead: DeadTask) -> dict[str, object]:
    """Return one line of an export. It has the context as JSON if that preserves its bytes."""
    fields: dict[str, object] = {
        "task_id": dead.task_id,
        "task_class": dead.task_class,
        "attempts": dead.attempts,
        "error_class": dead.error_class,
        "error_message": dead.error_message,
        "failed_at": dead.failed_at,
        "enqueued_at": dead.enqueued_at,
    }
    if dead.traceback:
        fields["traceback"] = dead.traceback
    context = dead.context
    if isinstance(context, Json) and _reads_back(context):
        return {**fields, "context": context.value()}
    assert isinstance(context, (Json, Undecodable)), "a context is kept as its bytes"
    codec = JSON.name if isinstance(context, Json) else context.codec
    return {**fields, "codec": codec, "data": b64encode(context.data).decode("ascii")}


def _reads_back(context: Json) -> bool:
    try:
        return JSON.dumps(context.value()) == context.data
    except (ValueError, RecursionError):
        return False


def from_export(text: str) -> DeadTask:
    """Parse one line of an export. Raises a ValueError that says what is wrong."""
    try:
        fields = json.loads(text)
    except (ValueError, RecursionError):
        raise ValueError("it is not valid JSON") from None
    if not isinstance(fields, dict):
        raise ValueError("it is not a JSON object")
    dead = DeadTask(
        task_id=check_id(fields.get("task_id")),
        task_class=_text(fields, "task_class"),
        attempts=whole("attempts", fields.get("attempts")),
        context=_context(fields),
        error_class=public_name(_text(fields, "error_class")),
        error_message=_text(fields, "error_message"),
        failed_at=_time(fields, "failed_at"),
        enqueued_at=None if fields.get("enqueued_at") is None else _time(fields, "enqueued_at"),
        traceback=_text(fields, "traceback") if "traceback" in fields else "",
    )
    if len(dead.error_message) > ERROR_TEXT_MAX:
        raise ValueError(f"error_message has more than {ERROR_TEXT_MAX} characters")
    return dead


def _text(fields: dict[str, object], name: str) -> str:
    value = fields.get(name)
    if not isinstance(value, str):
        raise ValueError(f"{name} is missing or is not a string")
    return value


def _time(fields: dict[str, object], name: str) -> float:
    value = fields.get(name)
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise ValueError(f"{name} is missing or is not a number")
    if not abs(value) < 1e300:  # This also rejects NaN, and integers that no float can hold.
        raise ValueError(f"{name} is not a valid time in seconds")
    return float(value)


def _context(fields: dict[str, object]) -> object:
    if "context" in fields:
        return Json(JSON.dumps(fields["context"]))
    codec, data = _text(fields, "codec"), _text(fields, "data")
    return decode_value(AS_STORED, codec, b64decode(data, validate=True))


# --- times ------------------------------------------------------------------------------------

_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}


def parse_time(text: str, now: float) -> float:
    """Parse an age (`36h`, `7d`), a date or a Unix time into a Unix time. Raises UserError."""
    if text[-1:] in _UNITS and text[:-1].replace(".", "", 1).isdecimal():
        return now - float(text[:-1]) * _UNITS[text[-1]]
    try:
        number = float(text)
        if math.isfinite(number):
            return number
    except ValueError:
        pass
    try:
        found = datetime.fromisoformat(text)
    except ValueError:
        raise UserError(
            f"{text!r} is not a time; give an age (36h, 7d), a date (2026-11-30, by default in "
            "UTC) or seconds since the Unix epoch",
            ExitCode.USAGE,
        ) from None
    return (found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp()


def time_text(time: float) -> str:
    """Format a Unix time as a date and time in UTC."""
    try:
        return datetime.fromtimestamp(time, UTC).strftime("%Y-%m-%d %H:%M:%SZ")
    except (ValueError, OverflowError, OSError):
        return repr(time)
