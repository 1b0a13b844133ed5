"""Validate JSON against the subset of JSON Schema (2020-12) that our own schemas use.

The suite uses only the standard library, so it has this small validator. `KEYWORDS` lists all that
it knows, and a test checks that our schemas use nothing else. `problem` returns the first mistake
with its field, such as `error.code` or `ok[3].task_id`.

If no alternative of a `oneOf` fits, the mistake comes from the alternative that matched furthest.
For an object, that is the one whose constants match.
"""

from __future__ import annotations

import functools
import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

Json = Any
Found: TypeAlias = "SchemaProblem | None"

SCHEMAS = Path(__file__).parents[1] / "schemas"

MISSING = "is missing"

NOTES = frozenset({"$schema", "$id", "$defs", "title", "description"})
"""These keywords do not constrain an instance."""

_BOUNDS: dict[str, tuple[tuple[type, ...], str]] = {
    **dict.fromkeys(("minimum", "maximum"), ((int, float), "the value")),
    **dict.fromkeys(("minLength", "maxLength"), ((str,), "the length")),
    **dict.fromkeys(("minItems", "maxItems"), ((list,), "the number of items")),
}
"""Each of these keywords applies to certain types, and bounds one of their measures."""

_OF_OBJECTS = ("required", "properties", "additionalProperties")
KEYWORDS = {"$ref", "oneOf", "type", "const", "enum", "items", "pattern", *_OF_OBJECTS, *_BOUNDS}
_KINDS = {
    type(None): "null",
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
    list: "array",
}
"""This is stricter than the standard, because 1.0 does not count as an integer."""


@dataclass(frozen=True, slots=True)
class SchemaProblem:
    """This says what is wrong with which field. `depth` is the nesting depth of that field."""

    field: str
    what: str
    depth: int

    def __str__(self) -> str:
        return f"{self.field or 'the message'}: {self.what}"


@functools.cache
def load(name: str) -> Schema:
    """Load one of the files in schemas/, such as `protocol-1`."""
    return Schema(json.loads((SCHEMAS / f"{name}.json").read_text(encoding="utf-8")))


class Schema:
    """This holds one schema document with its definitions."""

    def __init__(self, document: Json) -> None:
        self.document = document
        self._defs: dict[str, Json] = document.get("$defs", {})

    def problem(self, instance: Json, definition: str | None = None) -> SchemaProblem | None:
        """Return the first problem of an instance, by one definition or by the whole schema."""
        schema = self.document if definition is None else self._defs[definition]
        return self._first(instance, schema, "")

    def has(self, definition: str) -> bool:
        return definition in self._defs

    def _first(self, instance: Json, schema: Json, at: str) -> Found:
        found = None
        for keyword, wanted in schema.items():
            match keyword:
                case "type":
                    allowed = [wanted] if isinstance(wanted, str) else wanted
                    kind = _KINDS.get(type(instance), "object")
                    if kind not in allowed and not (kind == "integer" and "number" in allowed):
                        return _at(at, f"is {_shown(instance)}, expected {' or '.join(allowed)}")
                case _ if keyword in NOTES:
                    continue
                case "$ref":
                    name = wanted.removeprefix("#/$defs/")
                    found = self._first(instance, self._defs[name], at)
                case "required" if isinstance(instance, dict):
                    for name in wanted:
                        if name not in instance:
                            return _at(_member(at, name), MISSING)
                case "properties" if isinstance(instance, dict):
                    found = self._properties(instance, wanted, at)
                case "additionalProperties" if isinstance(instance, dict):
                    found = self._additional(instance, wanted, schema, at)
                case "items" if isinstance(instance, list):
                    each = (self._first(it, wanted, f"{at}[{n}]") for n, it in enumerate(instance))
                    found = next(filter(None, each), None)
                case "oneOf":
                    found = self._one_of(instance, wanted, at)
                case "const" if not _same(instance, wanted):
                    return SchemaProblem(at, f"is {_shown(instance)}, expected {_shown(wanted)}", 0)
                case "enum" if not any(_same(instance, word) for word in wanted):
                    words = ", ".join(map(str, wanted))
                    return _at(at, f"is {_shown(instance)}, expected one of {words}")
                case "pattern" if isinstance(instance, str) and not re.search(wanted, instance):
                    return _at(at, f"is {_shown(instance)}, which does not match {wanted}")
                case _ if keyword in _BOUNDS and type(instance) in _BOUNDS[keyword][0]:
                    size = len(instance) if isinstance(instance, (str, list)) else instance
                    is_low, what = keyword.startswith("min"), _BOUNDS[keyword][1]
                    if (size < wanted) if is_low else (size > wanted):
                        bound = f"{'least' if is_low else 'most'} {wanted}"
                        return _at(at, f"{what} is {size}, expected at {bound}")
                case _:
                    assert keyword in KEYWORDS, keyword
            if found is not None:
                break
        return found

    def _one_of(self, instance: Json, choices: Json, at: str) -> Found:
        found = [self._first(instance, choice, at) for choice in choices]
        if None not in found:
            return max(filter(None, found), key=lambda it: it.depth)
        return _at(at, "fits more than one of the allowed forms") if found.count(None) > 1 else None

    def _properties(self, instance: Json, named: Json, at: str) -> Found:
        first = None
        for name, inner in named.items():
            if name in instance and (it := self._first(instance[name], inner, _member(at, name))):
                if "const" in inner:  # A constant tells which form the message was meant to have.
                    return it
                first = first or it
        return first

    def _additional(self, instance: Json, rest: Json, schema: Json, at: str) -> Found:
        for name in instance:
            if name in schema.get("properties", {}):
                continue
            if rest is False:
                known = ", ".join(schema.get("properties", {})) or "none"
                return _at(_member(at, name), f"is not a field here; there are: {known}")
            if rest is not True:
                if found := self._first(instance[name], rest, _member(at, name)):
                    return found
        return None


def _member(at: str, name: str) -> str:
    shown = name if name.isidentifier() or re.fullmatch(r"\w+", name) else ascii(name[:40])
    return f"{at}.{shown}" if at else shown


def _at(at: str, what: str) -> SchemaProblem:
    return SchemaProblem(at, what, at.count(".") + at.count("[") + bool(at))


def _shown(value: Json) -> str:
    text = ascii(value)
    return text if len(text) <= 60 else f"{text[:60]}…"


def _same(a: Json, b: Json) -> bool:
    return bool(a == b) and isinstance(a, bool) == isinstance(b, bool)
