"""Encode values as JSON, with a tag for those that JSON cannot hold.

A backend may run in the process of the case or in another one. The case must see the same values
either way, so both ways go through `encode`. Any text passes, with lone surrogates as escapes. A
bool stays a bool, an int stays an int, and a tuple becomes a list. Any other value without a tag
arrives as `Strange`, which equals nothing that was ever stored.

A tagged value is an object with the key `$`. The tags are `bytes`, `undecodable` (a codec and its
bytes, D30), `pairs` (an object with unusual keys), `strange`, and `opaque` (an object that no codec
knows, which is only sent to the backend).
"""

from __future__ import annotations

import json
import math
from base64 import b64decode
from dataclasses import dataclass
from typing import Any

from lychgate_conformance.adapter import python_adapter

Json = Any
"""`json` takes and returns such values. No static type describes them better."""

ASKED: set[str] = set()
"""This process has sent these kinds of requests since its current case began."""


@dataclass(frozen=True, slots=True)
class Strange:
    """This stands for a value that cannot be encoded. It has its type and the start of its repr."""

    type_name: str
    text: str


@dataclass(frozen=True, slots=True)
class RawValue:
    """The backend keeps these bytes, but cannot decode them."""

    codec: str
    data: bytes


@dataclass(frozen=True, slots=True)
class Opaque:
    """Stands for an object that no codec can encode."""


@dataclass(frozen=True, slots=True)
class ErrorText:
    """Stands for the exception that a task raised.

    `kind` is `plain` for a ValueError, `foreign` for a class that no module defines, or `mute` for
    an exception whose `__str__` raises.
    """

    message: str
    kind: str = "plain"

    @property
    def class_name(self) -> str:
        return {"plain": "ValueError", "foreign": "ForeignError", "mute": "_MuteError"}[self.kind]


def encode(value: object) -> Json:
    """Convert a value so that `json.dumps` accepts it."""
    return python_adapter.encode(value, _encode_other)


def _encode_other(value: object) -> Json:
    if value is None or isinstance(value, (str, int)):
        return value
    if isinstance(value, float) and math.isfinite(value):
        return value
    if isinstance(value, Opaque):
        return {"$": "opaque"}
    if isinstance(value, ErrorText):
        message = None if value.kind == "mute" else value.message
        return {"class": value.class_name, "message": message}
    try:
        text = repr(value)[:200]
    except Exception as error:  # `__repr__` of the backend's value may raise.
        text = f"(no repr: {type(error).__name__})"
    return {"$": "strange", "type": type(value).__qualname__, "text": text}


def decode(value: Json) -> object:
    """Convert the result of `encode` back to a value."""
    if isinstance(value, list):
        return [decode(item) for item in value]
    if not isinstance(value, dict):
        return value
    tag = value.get("$")
    if tag is None:
        return {key: decode(item) for key, item in value.items()}
    if tag == "pairs":
        return {decode(key): decode(item) for key, item in value["pairs"]}
    if tag == "bytes":
        return b64decode(value["data"])
    if tag == "undecodable":
        return RawValue(value["codec"], b64decode(value["data"]))
    if tag == "opaque":
        return Opaque()
    assert tag == "strange", tag
    return Strange(value["type"], value["text"])


def dump_line(message: Json) -> bytes:
    """Return a message as one line of JSON."""
    return json.dumps(message, separators=(",", ":")).encode("ascii") + b"\n"


def short(value: object, limit: int = 160) -> str:
    """Return the repr of a value in ASCII, cut to a length that fits into a message."""
    text = ascii(value)
    return text if len(text) <= limit else f"{text[: limit - 12]}… ({len(text)} characters)"
