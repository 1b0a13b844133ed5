"""A validator for the part of JSON Schema (2020-12) that our own schemas use.

Standard library only, so it is small: `KEYWORDS` is everything it knows, and a schema with any
other keyword is a defect of ours that a test finds. `problem` gives the first thing that is wrong
and the field it is wrong with, as `error.code` or `ok[3].task_id`; None when nothing is.

A choice (`oneOf`) that fails is reported by the alternative that came furthest, which for an
object is the one whose constants match.
"""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

Json = Any
Found: TypeAlias = "Iterator[Problem]"

SCHEMAS = Path(__file__).parents[1] / "schemas"

NOTES = frozenset({"$schema", "$id", "$defs", "title", "description"})
"""Keywords that say nothing about an instance."""

_BOUNDS: dict[str, tuple[tuple[type, ...], str]] = {
    **dict.fromkeys(("minimum", "maximum"), ((int, float), "the value")),
    **dict.fromkeys(("minLength", "maxLength"), ((str,), "the length")),
    **dict.fromkeys(("minItems", "maxItems"), ((list,), "the number of items")),
}
"""Keyword: the types that it bounds, and what it measures."""

_OF_OBJECTS = ("required", "properties", "additionalProperties")
KEYWORDS = {"$ref", "oneOf", "type", "const", "enum", "items", "pattern", *_OF_OBJECTS, *_BOUNDS}
_KINDS = {type(None): "null", bool: "boolean", int: "integer", str: "string", list: "array"}


@dataclass(frozen=True, slots=True)
class Problem:
    """What is wrong, and where. `depth` is how far into the instance it was found."""

    field: str
    what: str
    depth: int

    def __str__(self) -> str:
        return f"{self.field or 'the message'}: {self.what}"


@functools.cache
def load(name: str) -> Schema:
    """A shipped schema: `protocol-1` or `report-1`."""
    return Schema(json.loads((SCHEMAS / f"{name}.json").read_text(encoding="utf-8")))


class Schema:
    """One document with its definitions."""

    def __init__(self, document: Json) -> None:
        self.document = document
        self._defs: dict[str, Json] = document.get("$defs", {})

    def problem(self, instance: Json, definition: str | None = None) -> Problem | None:
        """The first problem of an instance, by one definition or by the document as a whole."""
        schema = self.document if definition is None else self._defs[definition]
        return next(self._problems(instance, schema, ""), None)

    def has(self, definition: str) -> bool:
        return definition in self._defs

    def _problems(self, instance: Json, schema: Json, at: str) -> Found:
        for keyword, wanted in schema.items():
            match keyword:
                case "type":
                    allowed, kind = [wanted] if isinstance(wanted, str) else wanted, _kind(instance)
                    if kind not in allowed and not (kind == "integer" and "number" in allowed):
                        yield _at(at, f"is {_shown(instance)}, expected {' or '.join(allowed)}")
                case _ if keyword in NOTES:
                    continue
                case "$ref":
                    name = wanted.removeprefix("#/$defs/")
                    yield from self._problems(instance, self._defs[name], at)
                case "required" if isinstance(instance, dict):
                    for name in wanted:
                        if name not in instance:
                            yield _at(_member(at, name), "is missing")
                case "properties" if isinstance(instance, dict):
                    # constants first: they say which form a message means to have
                    for it in sorted(wanted, key=lambda it: "const" not in wanted[it]):
                        if it in instance:
                            yield from self._problems(instance[it], wanted[it], _member(at, it))
                case "additionalProperties" if isinstance(instance, dict):
                    yield from self._additional(instance, wanted, schema, at)
                case "items" if isinstance(instance, list):
                    for n, item in enumerate(instance):
                        yield from self._problems(item, wanted, f"{at}[{n}]")
                case "oneOf":
                    yield from self._one_of(instance, wanted, at)
                case "const" if not _same(instance, wanted):
                    yield Problem(at, f"is {_shown(instance)}, expected {_shown(wanted)}", 0)
                case "enum" if not any(_same(instance, word) for word in wanted):
                    words = ", ".join(map(str, wanted))
                    yield _at(at, f"is {_shown(instance)}, expected one of {words}")
                case "pattern" if isinstance(instance, str) and not re.search(wanted, instance):
                    yield _at(at, f"is {_shown(instance)}, which does not match {wanted}")
                case _ if keyword in _BOUNDS and type(instance) in _BOUNDS[keyword][0]:
                    size = len(instance) if isinstance(instance, (str, list)) else instance
                    is_low, what = keyword.startswith("min"), _BOUNDS[keyword][1]
                    if (size < wanted) if is_low else (size > wanted):
                        bound = f"{'least' if is_low else 'most'} {wanted}"
                        yield _at(at, f"{what} is {size}, expected at {bound}")
                case _:
                    assert keyword in KEYWORDS, keyword

    def _one_of(self, instance: Json, choices: Json, at: str) -> Found:
        found = [next(self._problems(instance, choice, at), None) for choice in choices]
        if None not in found:
            yield max(filter(None, found), key=lambda it: it.depth)
        elif found.count(None) > 1:
            yield _at(at, "fits more than one of the allowed forms")

    def _additional(self, instance: Json, rest: Json, schema: Json, at: str) -> Found:
        for name in instance:
            if name in schema.get("properties", {}):
                continue
            if rest is False:
                known = ", ".join(schema.get("properties", {})) or "none"
                yield _at(_member(at, name), f"is not a field here; there are: {known}")
            elif rest is not True:
                yield from self._problems(instance[name], rest, _member(at, name))


def _member(at: str, name: str) -> str:
    shown = name if name.isidentifier() or re.fullmatch(r"\w+", name) else ascii(name[:40])
    return f"{at}.{shown}" if at else shown


def _at(at: str, what: str) -> Problem:
    return Problem(at, what, at.count(".") + at.count("[") + bool(at))


def _kind(value: Json) -> str:
    """1.0 is no integer here: stricter than the standard."""
    return "number" if isinstance(value, float) else _KINDS.get(type(value), "object")


def _shown(value: Json) -> str:
    text = ascii(value)
    return text if len(text) <= 60 else f"{text[:60]}…"


def _same(a: Json, b: Json) -> bool:
    return bool(a == b) and isinstance(a, bool) == isinstance(b, bool)
