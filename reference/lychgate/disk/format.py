"""Encodes and parses the lines of the write-ahead log and of the dead-letter file.

The body of a WAL line is `add:{id}:{publish_at or 0}:{payload}` or `rem:{id}`. An id may be any
text, so its `%`, `:` and control characters are percent-encoded, and lone surrogates pass through.

The body of a dead task's line is one JSON object with `task_id` first and `context` last. We can
then find both without a parser, so a context that cannot be read never hides its record.

JSON is written unchanged. The bytes of any other codec are written in base64, after the codec's
name. `lychgate_core/lines.py` adds the checksum and the newline.
"""

from __future__ import annotations

import json
import math
import re
from base64 import b64decode, b64encode
from typing import NamedTuple

from lychgate.errors import Refused
from lychgate.records import (
    ERROR_TEXT_MAX,
    JSON,
    Codec,
    DeadTask,
    Undecodable,
    check_id,
    checked_time,
    decode_value,
    encode_value,
    public_name,
)
from lychgate.values import json_text
from lychgate_core.lines import HEADER_BYTES, body_of, seal

_UNSAFE = re.compile(rb"[%:\x00-\x1f\x7f]")
_QUOTED = re.compile(rb"%([0-9A-F]{2})")


def quote_id(task_id: str) -> bytes:
    """Return the id as one field of a WAL line, which contains no colon and no newline."""
    raw = task_id.encode("utf-8", "surrogatepass")
    return _UNSAFE.sub(lambda match: b"%%%02X" % match.group()[0], raw)


def unquote_id(field: bytes) -> str:
    """Return the id in a field of a WAL line. Raise ValueError if the field is not UTF-8."""
    if b"%" in field:
        field = _QUOTED.sub(lambda match: bytes([int(match.group(1), 16)]), field)
    return field.decode("utf-8", "surrogatepass")


def _sealed(body: bytes) -> bytes:
    try:
        return seal(body)
    except ValueError as too_long:
        raise Refused(str(too_long)) from None


def _payload(codec: Codec, value: object) -> bytes:
    """Return a value as plain JSON, or else as `=codec=base64`, which has no newline."""
    name, data = encode_value(codec, value)  # An `Undecodable` keeps its codec and its bytes.
    if name == JSON.name and not isinstance(value, Undecodable):
        return data

    if not name.isascii() or "=" in name or "\n" in name:
        raise Refused(f"{name!r} cannot be the name of a codec")
    return b"=%b=%b" % (name.encode("ascii"), b64encode(data))


def decode_payload(codec: Codec, payload: bytes) -> object:
    """Return the value of a WAL payload, or an `Undecodable` if this codec cannot read it."""
    if not payload.startswith(b"="):
        return decode_value(codec, JSON.name, payload)

    # Any payload but plain JSON has the form `=codec=base64`.
    try:
        name, encoded = payload[1:].split(b"=", 1)
        data = b64decode(encoded, validate=True)
        return decode_value(codec, name.decode("ascii"), data)
    except ValueError:
        return Undecodable("", payload)


# --- WAL lines --------------------------------------------------------------------------------


class WalAdd(NamedTuple):
    task_id: str
    publish_at: float | None
    payload: bytes


class WalRemove(NamedTuple):
    task_id: str


def wal_add_line(codec: Codec, task_id: str, task: object, publish_at: float | None) -> bytes:
    """Return the line that adds a task. Raises Refused."""
    due = 0 if publish_at is None else checked_time(publish_at)
    body = b"add:%b:%a:%b" % (quote_id(task_id), due, _payload(codec, task))
    return _sealed(body)


def wal_remove_line(task_id: str) -> bytes:
    """Return the line that removes a task."""
    return _sealed(b"rem:%b" % quote_id(task_id))


def parse_wal(body: bytes) -> WalAdd | WalRemove | None:
    """Return the record in the body of a valid line, or None if this version does not know it.

    A body is `rem:{id}` or `add:{id}:{publish_at}:{payload}`, where the time 0 means "at once".
    """
    kind, _, rest = body.partition(b":")
    try:
        if kind == b"rem":
            return WalRemove(unquote_id(rest))
        if kind != b"add":
            return None

        field, time, payload = rest.split(b":", 2)
        task_id = check_id(unquote_id(field))
        publish_at = float(time)
        # No removal could name a task whose id we would write in another way.
        if quote_id(task_id) != field or not math.isfinite(publish_at):
            return None
        return WalAdd(task_id, publish_at if publish_at > 0 else None, payload)
    except ValueError:  # This includes Refused.
        return None


# --- dead-task lines --------------------------------------------------------------------------

_DEAD_HEAD = (  # `json.dumps` of a dictionary would take as long as all system calls of an append.
    '{"task_id":%s,"task_class":%s,"attempts":%d,"error_class":%s,"error_message":%s,'
    '"failed_at":%r,"enqueued_at":%s'
)
_ID_FIRST = b'{"task_id":"'
_ID = re.compile(re.escape(_ID_FIRST) + rb'((?:[^"\\]++|\\.)*+)"')
_ID_AT = HEADER_BYTES + len(_ID_FIRST)
_CONTEXT_LAST = b',"context":'  # No JSON string contains this, because its quotes would be escaped.


def dead_line(codec: Codec, dead: DeadTask) -> bytes:
    """Return the line of a dead task: a checksum and one JSON object. Raises Refused."""
    # The head is the object up to the context, without its closing brace.
    try:
        head = _DEAD_HEAD % (
            json_text(dead.task_id),
            json_text(dead.task_class),
            dead.attempts,
            json_text(dead.error_class),
            json_text(dead.error_message[:ERROR_TEXT_MAX]),  # A plain string was not cut yet.
            dead.failed_at,
            "null" if dead.enqueued_at is None else repr(dead.enqueued_at),
        )
    except ValueError as error:  # Python refuses to print a number with thousands of digits.
        raise Refused(f"this dead task cannot be encoded: {error}") from error
    if dead.traceback:
        head += f',"traceback":{json_text(dead.traceback)}'

    body = b"%b%b}" % (head.encode("ascii"), _context_fields(codec, dead.context))
    assert body.startswith(_ID_FIRST), "record_id reads the id from the front"
    return _sealed(body)


def _context_fields(codec: Codec, context: object) -> bytes:
    name, data = encode_value(codec, context)  # An `Undecodable` keeps its bytes.
    if name == JSON.name and not isinstance(context, Undecodable):
        return _CONTEXT_LAST + data
    return b',"codec":%b,"data":"%b"' % (json_text(name).encode("ascii"), b64encode(data))


def id_field(stored: bytes) -> bytes:
    """Return how the body of a line begins that has this stored id (see `id_text`)."""
    return b'%b%b"' % (_ID_FIRST, stored)


def record_id(body: bytes) -> bytes | None:
    """Return the stored id in the body of a dead task's line, or None if the line is foreign."""
    found = _ID.match(body)
    return found[1] if found else None


class IdFilter:
    """Recognises the dead-task lines of some stored ids, and notes in `found` which it has seen."""

    def __init__(self, ids: frozenset[bytes]) -> None:
        self._ids = ids
        self._starts = {task_id.partition(b'"')[0] for task_id in ids}
        self.found: set[bytes] = set()

    def matches(self, line: bytes) -> bool:
        """Return True if the line has one of the ids, and then add that id to `found`."""
        # Every id begins at the same offset. Its bytes up to the first quote, which may be an
        # escaped one, rule out most lines at a third of the cost of parsing the whole id.
        id_start = line[_ID_AT : line.find(b'"', _ID_AT)]
        if id_start not in self._starts:
            return False

        task_id = record_id(body_of(line))
        if task_id not in self._ids:
            return False
        self.found.add(task_id)
        return True


def parse_dead(codec: Codec, body: bytes) -> DeadTask | None:
    """Return the dead task in the body of a valid line, or None if the line is foreign."""
    # A JSON context is the last field. We decode it apart, so a bad one spoils no other field.
    head, context_key, tail = body.partition(_CONTEXT_LAST)
    try:
        if context_key:
            fields = json.loads(head + b"}")
            codec_name = JSON.name
            data = tail[:-1]  # The last brace closes the record.
        else:  # Another codec has encoded the context.
            fields = json.loads(body)
            codec_name = str(fields["codec"])
            data = b64decode(fields["data"], validate=True)

        enqueued_at = fields["enqueued_at"]
        return DeadTask(
            task_id=check_id(fields["task_id"]),
            task_class=str(fields["task_class"]),
            attempts=int(fields["attempts"]),
            context=decode_value(codec, codec_name, data),
            error_class=public_name(str(fields["error_class"])),
            error_message=str(fields["error_message"]),
            failed_at=float(fields["failed_at"]),
            enqueued_at=None if enqueued_at is None else float(enqueued_at),
            traceback=str(fields.get("traceback", "")),
        )
    except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
        return None


def failed_at(body: bytes) -> float | None:
    """Return when the task in the body of a line died, or None if the line is foreign.

    This costs a tenth of `parse_dead`. It is safe because a JSON string would escape the quotes.
    """
    _, _, after_key = body.partition(b',"failed_at":')
    number, _, _ = after_key.partition(b",")
    try:
        time = float(number)
    except ValueError:
        return None

    is_ours = math.isfinite(time) and body.startswith(_ID_FIRST)
    return time if is_ours else None
