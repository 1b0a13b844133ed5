"""Converts ids, texts and tasks to rows of the SQL backend, and back.

We store any text as the inside of a JSON string in ASCII. Every engine then accepts NUL, newlines
and lone surrogates, any client can show the text, and it sorts in the same order everywhere.
"""

from __future__ import annotations

import hashlib
import json
from contextlib import suppress
from typing import NamedTuple

from lychgate.errors import Refused
from lychgate.records import (
    ERROR_TEXT_MAX,
    JSON,
    RECORD_BYTES_MAX,
    RESERVED_BYTES,
    Codec,
    DeadTask,
    Undecodable,
    as_number,
    check_count,
    check_id,
    checked_time,
    decode_value,
    describe_error,
    encode_value,
    enqueued_at,
    id_text,
    public_name,
    traceback_of,
)
from lychgate.sql.driver import Row
from lychgate.store import NewTask

ID_BYTES_MAX = 255
"""A task id has at most this many bytes of UTF-8."""

_INT_MAX = 2**63 - 1
_HARMLESS_JSON_BYTES = 1024 * 1024


class Payload(NamedTuple):
    codec: str
    data: bytes


class NewRow(NamedTuple):
    """A task that is to be added. `due_at` is `publish_at` by the database's clock."""

    id: str
    key: str | None
    codec: str
    data: bytes
    publish_at: float | None
    due_at: float | None = None


class Clocks(NamedTuple):
    """A time of the database, and the caller's times before and after it has asked for it."""

    before: float
    database: float
    after: float

    def due_at(self, publish_at: float | None) -> float | None:
        """Convert a due time from the caller's clock to the database's, which alone decides."""
        if publish_at is None:
            return None

        # If the clocks agree, the database's time lies between the caller's readings `before` and
        # `after`. Only its distance from that interval is certainly a difference between them.
        nearest = min(max(self.database, self.before), self.after)
        database_lead = self.database - nearest

        # We ignore up to a second, unless that would delay a task which the caller takes for due.
        is_due_only_for_caller = self.database <= publish_at <= self.before
        if abs(database_lead) > 1 or is_due_only_for_caller:
            return publish_at + database_lead
        return publish_at


class TaskRow(NamedTuple):
    """A claimed task as it is stored."""

    id: str
    token: int
    interruptions: int
    codec: str
    data: bytes
    publish_at: float | None


class DeadRow(NamedTuple):
    """A dead task that is to be added. Without `failed_at`, the database sets the time."""

    id: str
    task_class: str
    attempts: int
    codec: str
    data: bytes
    failure_class: str
    failure_message: str
    enqueued_at: float | None
    traceback: str = ""
    failed_at: float | None = None


def stored(text: str) -> str:
    """Escape text as in a JSON string. Every engine accepts the result, which is plain ASCII."""
    return id_text(text).decode("ascii")


def shown(text: str) -> str:
    """Return the original of a text column, which we escape as JSON so every engine accepts it.

    Text that is not validly escaped comes from another program, and is returned unchanged.
    """
    text = as_text(text)
    if "\\" not in text:  # Every id passes here, and few have an escape.
        return text

    try:
        value = json.loads(f'"{text}"')
    except ValueError:
        return text
    return value if isinstance(value, str) else text


def stored_id(task_id: str) -> str:
    """Return an id in its stored form. Raises Refused."""
    if isinstance(task_id, StandInId):
        return task_id.key
    if len(check_id(task_id).encode("utf-8", "surrogatepass")) > ID_BYTES_MAX:
        raise Refused(f"a task id has at most {ID_BYTES_MAX} bytes of UTF-8; use a shorter one")
    return stored(task_id)


class StandInId(str):
    """Names a task whose row has an id that we would not write, such as an empty one."""

    key: str  # This is the id as the row has it.


def id_of_row(key: str) -> str:
    """Return the id of a row as callers see it. It is valid, whoever has written the row."""
    task_id = shown(key)
    with suppress(Refused):
        if stored_id(task_id) == key:
            return task_id

    # We would not have written this id. A stand-in remembers it, so that we can find the row again.
    digest = hashlib.sha256(ascii(key).encode()).hexdigest()
    stand_in = StandInId(f"invalid-{digest[:32]}")
    stand_in.key = key
    return stand_in


def as_bytes(data: object) -> bytes:
    """Return the content of a binary column, into which SQLite lets other programs write text."""
    return bytes(data) if isinstance(data, bytes | memoryview) else str(data).encode()


def as_text(text: object) -> str:
    """Return the content of a text column, into which SQLite lets other programs write bytes."""
    return text if isinstance(text, str) else as_bytes(text).decode(errors="replace")


def task_row(row: Row) -> TaskRow:
    """Return a row that was read. Its id stays as it is, because statements must find it again."""
    key, token, interruptions, codec, data, publish_at = row
    return TaskRow(key, token, interruptions, as_text(codec), as_bytes(data), as_number(publish_at))


def encoded(codec: Codec, value: object) -> Payload:
    """Return the codec's name and the bytes of a task or a context. Raises Refused."""
    name, data = encode_value(codec, value)
    check_size(data)
    return Payload(name, data)


def check_size(data: bytes) -> None:
    """Raise Refused unless a row may have these bytes. A new task has lower limits."""
    if len(data) > RECORD_BYTES_MAX:
        raise Refused(f"the task has {len(data)} bytes, but the limit is {RECORD_BYTES_MAX}")


def new_row(codec: Codec, task: NewTask) -> NewRow:
    """Return the row of a new task, whose size is yet to be checked. Raises Refused."""
    key = None if task.key is None else stored(task.key)
    payload = encode_value(codec, task.value)
    return NewRow(stored_id(task.task_id), key, *payload, checked_time(task.publish_at))


def check_packet(size: int, packet_bytes: int) -> None:
    """Raise Refused unless a request of `packet_bytes` could make a dead task of a new one.

    The new task has `size` bytes, each of which is sent as two hexadecimal digits.
    """
    size_max = max(0, packet_bytes - RESERVED_BYTES) // 2
    is_lowest_limit = size_max < RECORD_BYTES_MAX - RESERVED_BYTES  # See `check_room`.
    if size > size_max and is_lowest_limit:
        raise Refused(
            f"the task takes {size:,} bytes, but this server's limit is {size_max:,}; "
            "make the task smaller, or raise max_allowed_packet and restart the workers"
        )


def dead_row(
    codec: Codec, key: str, context: object, exception: object, task_class: str, attempts: int
) -> DeadRow:
    """Return the row of a dead task whose stored id is `key`. Raises Refused."""
    failure, message = describe_error(exception)
    payload = encoded(codec, context)
    if check_count("attempts", attempts) > _INT_MAX:
        raise Refused(f"attempts must be at most {_INT_MAX}")

    # `stored` escapes a text, so that every engine accepts it.
    return DeadRow(
        id=key,
        task_class=stored(str(task_class)),
        data=payload.data,
        codec=payload.codec,
        attempts=attempts,
        failure_class=stored(failure),
        failure_message=stored(message[:ERROR_TEXT_MAX]),
        enqueued_at=enqueued_at(context),
        traceback=stored(traceback_of(exception)),
    )


def value_or_dead_row(codec: Codec, row: TaskRow, max_claims: int) -> object:
    """Return the value of a claimed row, or a `DeadRow` if its task must be given up.

    That is so if `max_claims` workers have died with the task, or if it cannot be decoded.
    """
    if row.interruptions >= max_claims:
        # Decoding may be what kills the workers, so only short JSON is read for the task's name.
        value = decode_value(JSON, row.codec, row.data[:_HARMLESS_JSON_BYTES])
        kind = "lychgate.WorkerDied"
        message = f"{row.interruptions} workers in a row vanished while they had this task"
    else:
        value = decode_value(codec, row.codec, row.data)
        if not isinstance(value, Undecodable):
            return value
        kind = "lychgate.Unloadable"
        message = f"the payload cannot be decoded, because it is not valid {row.codec}"

    # A value that a queue has stored tells the task's name and runs. Others may have any shape.
    fields = value if isinstance(value, dict) else {}
    name = fields.get("task")
    if not isinstance(name, str):
        name = ""
    attempts = fields.get("attempts")
    if type(attempts) is not int or not 0 <= attempts <= _INT_MAX:
        attempts = 0

    return DeadRow(
        id=row.id,
        task_class=stored(name),
        data=row.data,
        codec=row.codec,
        attempts=attempts,
        failure_class=kind,
        failure_message=stored(message),
        enqueued_at=enqueued_at(value),
    )


def dead_task(codec: Codec, row: Row) -> DeadTask:
    """Return the dead task in a row with `DEAD_COLUMNS`, and unescape its texts.

    SQLite lets another program store any type in any column, so we trust none of them.
    """
    key, name, attempts, data, codec_name, failure, message, failed_at, enqueued, traceback = row
    return DeadTask(
        task_id=id_of_row(key),
        task_class=shown(name),
        attempts=attempts if isinstance(attempts, int) else 0,
        context=decode_value(codec, as_text(codec_name), as_bytes(data)),
        error_class=public_name(shown(failure)),
        error_message=shown(message),
        failed_at=as_number(failed_at) or 0.0,
        enqueued_at=as_number(enqueued),
        traceback=shown(traceback or ""),
    )
