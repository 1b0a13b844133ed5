"""JSON for the values that tasks are given: times, decimals, UUIDs and bytes, too (D30).

    datetime(2026, 1, 31, tzinfo=UTC)    {"$datetime":"2026-01-31T00:00:00+00:00"}
    {"$datetime": "an argument"}         {"$$datetime":"an argument"}

Rules of this file
  * What is written can be read back, and is equal then (D39). A key that is no string, NaN, and
    text that JSON's escapes cannot tell apart are rejected.
  * An object with one key that begins with `$` is a value of another type; one that a program gave
    gets one more `$` in front. All other JSON is written as it is, by the encoder in C.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

_READERS: Mapping[str, Callable[[Any], object]] = {
    "$datetime": datetime.fromisoformat,
    "$date": date.fromisoformat,
    "$time": time.fromisoformat,
    "$timedelta": lambda parts: timedelta(*parts),
    "$decimal": Decimal,
    "$uuid": UUID,
    "$bytes": lambda text: b64decode(text, validate=True),
}

SCALARS = frozenset({str, int, float, bool, type(None)})
"""Types without parts, whose values are read back exactly."""

_PAIR = re.compile("[\ud800-\udbff][\udc00-\udfff]")


def _tagged(value: object) -> dict[str, object]:
    """A value that JSON lacks. A subclass would be read back as its base, so only these types."""
    kind = type(value)
    if kind in (datetime, date, time):
        assert isinstance(value, (date, time))
        return {f"${kind.__name__}": value.isoformat()}
    if kind is timedelta:
        assert isinstance(value, timedelta)
        return {"$timedelta": [value.days, value.seconds, value.microseconds]}
    if kind in (Decimal, UUID):
        return {f"${kind.__name__.lower()}": str(value)}
    if kind is bytes:
        assert isinstance(value, bytes)
        return {"$bytes": b64encode(value).decode("ascii")}
    raise TypeError(
        f"a task cannot hold a value of type {kind.__name__}: use JSON values, times, Decimal, "
        "UUID and bytes, or a codec of your own"
    )


# made once: it is slow
json_text = json.JSONEncoder(separators=(",", ":"), allow_nan=False, default=_tagged).encode
_plain_text = json.JSONEncoder(ensure_ascii=False, default=_tagged).encode


def dumps(value: object) -> bytes:
    """One line of ASCII. Raises TypeError, ValueError."""
    if _is_tag_like(value):
        value = _escaped(value)
    text = json_text(value)
    if "\\ud" in text and _PAIR.search(_plain_text(value)):
        raise ValueError("two surrogates in a row would be read back as one character")
    return text.encode("ascii")


def loads(data: bytes) -> object:
    """The value of such a line. Raises ValueError and others on foreign bytes."""
    decoder = _TAGGED_DECODER if b'"$' in data else _DECODER
    value: object = decoder.decode(data.decode(json.detect_encoding(data), "surrogatepass"))
    return value


def _is_tag_like(value: object) -> bool:
    """Whether an object in it would be taken for another type. Raises TypeError for a key that
    would come back as a string, and perhaps as one that is there already.

    Here and in `_escaped`, a level of nesting takes one frame of the stack, as in the encoder:
    before Python 3.12 a comprehension would take another."""
    if isinstance(value, dict):
        try:
            keys = "".join(value)  # the quickest check that all of them are strings
        except TypeError:
            kind = next(type(key) for key in value if not isinstance(key, str))
            raise TypeError(f"keys of stored objects are strings, not {kind.__name__}") from None
        found = len(value) == 1 and keys.startswith("$")
        parts: Iterable[object] = value.values()
    else:
        found, parts = False, value if isinstance(value, (list, tuple)) else ()
    for it in parts:  # each is looked at, for its keys
        if type(it) not in SCALARS and _is_tag_like(it):
            found = True
    return found


def _escaped(value: object) -> object:
    if isinstance(value, dict):
        extra = "$" if len(value) == 1 and next(iter(value)).startswith("$") else ""
        keys = [extra + key for key in value]
        return dict(zip(keys, map(_escaped, value.values()), strict=True))
    return list(map(_escaped, value)) if isinstance(value, (list, tuple)) else value


def _untagged(value: dict[str, object]) -> object:
    if len(value) != 1:
        return value
    ((key, it),) = value.items()
    if key.startswith("$$"):
        return {key[1:]: it}
    return _READERS[key](it) if key in _READERS else value


def _reject(constant: str) -> object:
    """What cannot be written must not be read."""
    raise ValueError(f"{constant} is no JSON value")


_DECODER = json.JSONDecoder(parse_constant=_reject)  # `json.loads` would make one for each call
_TAGGED_DECODER = json.JSONDecoder(parse_constant=_reject, object_hook=_untagged)
