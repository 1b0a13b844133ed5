"""Records of a backend: ids, values that a codec turns into bytes, and dead tasks (D30).

Rules of this file
  * A value goes through a codec. JSON is the default; pickle never is. Bytes are stored with their
    codec's name, so that a process without that codec keeps them whole (`Undecodable`).
  * Writing rejects (`Refused`) what could not be read back. Reading never raises on foreign bytes.
  * How the files of the disk backend spell all this is in `disk/format.py`.
"""

from __future__ import annotations

import json
import math
import re
import traceback
from dataclasses import dataclass
from typing import Protocol

from lychgate import values
from lychgate.errors import ConfigError, Refused

RECORD_BYTES_MAX = 128 * 1024 * 1024
"""Bytes of the largest record that a backend stores."""

ERROR_TEXT_MAX = 8192
"""Characters of an error message that are kept; the rest is cut (D25)."""

TRACEBACK_TEXT_MAX = 4096
"""At most this many characters are kept of a traceback, namely its end."""

_FRAMES_MAX = 10

_PAIR = re.compile("[\ud800-\udbff][\udc00-\udfff]")
_CODEC_NAME = re.compile(r"[A-Za-z0-9_.+-]{1,64}", re.ASCII)


class Codec(Protocol):
    """Turns values into bytes and back. `name` is stored with the bytes of all but JSON."""

    name: str

    def dumps(self, value: object) -> bytes: ...

    def loads(self, data: bytes) -> object: ...


class JsonCodec:
    """JSON in ASCII, and in it times, decimals, UUIDs and bytes (`values.py`).

    It has no raw newline, and every string survives, lone surrogates included; but two of them in a
    row are rejected, since JSON's escapes cannot tell them from the one character that they make.
    """

    name = "json"

    def dumps(self, value: object) -> bytes:
        return values.dumps(value)

    def loads(self, data: bytes) -> object:
        return values.loads(data)


JSON = JsonCodec()


@dataclass(frozen=True, slots=True)
class Undecodable:
    """A stored value that this process cannot decode: kept and listed as bytes (D30)."""

    codec: str
    data: bytes


@dataclass(frozen=True, slots=True)
class DeadTask:
    """A dead task. Times are seconds since the Unix epoch; `attempts` counts runs (D30)."""

    task_id: str
    task_class: str
    attempts: int
    context: object
    error_class: str
    error_message: str
    failed_at: float
    enqueued_at: float | None = None
    traceback: str = ""
    """The last lines of the traceback, as Python prints them. It is empty if there was none."""


# --- ids --------------------------------------------------------------------------------------


def check_id(task_id: object) -> str:
    """The id, or Refused: an id is non-empty text."""
    if not isinstance(task_id, str):
        raise Refused(f"a task id is a string, not {type(task_id).__name__}")
    if not task_id:
        raise Refused("a task id must not be empty")
    if _PAIR.search(task_id):
        raise Refused("two surrogates in a row are one character: give the id as that character")
    return task_id


def id_text(task_id: str) -> bytes:
    """An id as it stands in a dead-task line."""
    return json.dumps(task_id).encode("ascii")[1:-1]


# --- values -----------------------------------------------------------------------------------


def check_codec(codec: Codec) -> Codec:
    """The codec, or ConfigError: its name stands in the files."""
    name = getattr(codec, "name", None)
    if not isinstance(name, str) or not _CODEC_NAME.fullmatch(name):
        raise ConfigError("a codec's name is 1 to 64 letters, digits or any of '_.+-'")
    return codec


def encode(codec: Codec, value: object) -> bytes:
    """The bytes of a value. Raises Refused."""
    try:
        data = codec.dumps(value)
    except Exception as error:  # a codec is foreign code and may raise anything
        raise Refused(f"the {codec.name} codec cannot encode this value: {_text(error)}") from error
    if not isinstance(data, bytes):
        raise Refused(f"the {codec.name} codec gave {type(data).__name__} in place of bytes")
    if codec.name == JSON.name and (b"\n" in data or data.startswith(b"=")):
        raise Refused("what the json codec gives is written as it is: it must be JSON in one line")
    return data


def decode_value(codec: Codec, name: str, data: bytes) -> object:
    """The value of bytes that the codec of that name made, or `Undecodable`."""
    try:
        if name == codec.name:
            return codec.loads(data)
        if name == JSON.name:
            return JSON.loads(data)
    except Exception:  # foreign bytes or foreign code: kept as they are
        pass
    return Undecodable(name, data)


def encode_value(codec: Codec, value: object) -> tuple[str, bytes]:
    """A codec's name and the bytes of a value; `Undecodable` as it was. Raises Refused."""
    if isinstance(value, Undecodable):
        return value.codec, value.data
    return codec.name, encode(codec, value)


def whole(name: str, value: object) -> int:
    """A count that a caller gave. Raises Refused."""
    if isinstance(value, bool) or not isinstance(value, int) or value < 0:
        raise Refused(f"{name} must be a whole number, 0 or more")
    return value


def enqueued_at(context: object) -> float | None:
    """When the task was enqueued, where its context says so (D30)."""
    number = as_number(dict.get(context, "enqueued_at")) if isinstance(context, dict) else None
    return number if number is not None and math.isfinite(number) else None


def checked_time(publish_at: object) -> float | None:
    """When a task is due, None for at once. Raises Refused."""
    if publish_at is None:
        return None
    number = as_number(publish_at)
    if number is None:
        raise Refused(f"publish_at is a number of seconds, not {type(publish_at).__name__}")
    if not math.isfinite(number) or number < 0:
        raise Refused("publish_at must be finite and not negative (seconds since the Unix epoch)")
    return number


def as_number(value: object) -> float | None:
    """An int or float as a float (infinite when too large); None for anything else."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return None
    try:
        return float(value)
    except OverflowError:
        return math.inf


# --- errors -----------------------------------------------------------------------------------


def describe_error(exception: object) -> tuple[str, str]:
    """Class name and message of what a task raised; never raises itself (D25).

    The exception object is not stored. Text or a mapping with `class` and `message` is taken as a
    description of an exception that this process has not got.
    """
    if isinstance(exception, dict):
        return public_name(_text(exception.get("class", ""))), _text(exception.get("message", ""))
    if exception is None or isinstance(exception, str):
        return "", exception or ""
    kind = type(exception)
    name, module = kind.__qualname__, kind.__module__
    return name if module == "builtins" else public_name(f"{module}.{name}"), _text(exception)


def traceback_of(exception: object) -> str:
    """Return the last lines of an exception's traceback, or the `traceback` of a description.

    Our own frames are left out, because they tell the author of a task nothing.
    """
    if isinstance(exception, dict):
        text = exception.get("traceback")
    elif isinstance(exception, BaseException):
        frames = [
            (frame, line)
            for frame, line in traceback.walk_tb(exception.__traceback__)
            if not str(frame.f_globals.get("__name__")).startswith("lychgate.")
        ]
        text = "".join(traceback.StackSummary.extract(frames[-_FRAMES_MAX:]).format())
    else:
        text = None
    return text[-TRACEBACK_TEXT_MAX:] if isinstance(text, str) else ""


def public_name(name: str) -> str:
    """The name of an error class; one of ours without the modules that it lies in.

    Our files may move, and stored names may not. Stores that release 0.1.0 wrote have names such as
    `lychgate._queue_errors.Unloadable`: they are read as `lychgate.Unloadable`.
    """
    return f"lychgate.{name.rpartition('.')[2]}" if name.startswith("lychgate.") else name


def _text(value: object) -> str:
    """A foreign object's text, cut; a broken `__str__` must not lose the task (D25)."""
    try:
        return str(value)[:ERROR_TEXT_MAX]
    except Exception as error:
        return f"(its text could not be made: {type(error).__name__})"
