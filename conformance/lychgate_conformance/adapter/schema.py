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
"""The keywords that do not constrain an instance."""

_BOUNDS: dict[str, tuple[tuple[type, ...], str]] = {
    **dict.fromkeys(("minimum", "maximum"), ((int, float), "the value")),
    **dict.fromkeys(("minLength", "maxLength"), ((str,), "the length")),
    **dict.fromkeys(("minItems", "maxItems"), ((list,), "the number of items")),
}
"""The keywords that set a bound, each with the types to which it applies and what it measures."""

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
"""The JSON type of each Python type. Unlike in the standard, 1.0 does not count as an integer."""


@dataclass(frozen=True, slots=True)
class SchemaProblem:
    """A violation of a schema: the field, what is wrong with it, and its nesting depth."""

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
    """One schema document with its definitions."""

    def __init__(self, document: Json) -> None:
        self.document = document
        self._defs: dict[str, Json] = document.get("$defs", {})

    def problem(self, instance: Json, definition: str | None = None) -> SchemaProblem | None:
        """Return the first problem of an instance, by one definition or by the whole schema."""
        schema = self.document if definition is None else self._defs[definition]
        return self._validate(instance, schema, "")

    def _validate(self, instance: Json, schema: Json, path: str) -> Found:
        """Return the first problem of the value at `path`, or None if it fits `schema`."""
        problem = None
        for keyword, wanted in schema.items():
            match keyword:
                case "type":
                    allowed = [wanted] if isinstance(wanted, str) else wanted
                    kind = _KINDS.get(type(instance), "object")
                    if kind not in allowed and not (kind == "integer" and "number" in allowed):
                        return _problem_at(
                            path, f"is {_shown(instance)}, expected {' or '.join(allowed)}"
                        )
                case _ if keyword in NOTES:
                    continue
                case "$ref":
                    name = wanted.removeprefix("#/$defs/")
                    problem = self._validate(instance, self._defs[name], path)
                case "required" if isinstance(instance, dict):
                    for name in wanted:
                        if name not in instance:
                            return _problem_at(_member(path, name), MISSING)
                case "properties" if isinstance(instance, dict):
                    problem = self._properties(instance, wanted, path)
                case "additionalProperties" if isinstance(instance, dict):
                    problem = self._additional(instance, wanted, schema, path)
                case "items" if isinstance(instance, list):
                    problems = (
                        self._validate(item, wanted, f"{path}[{index}]")
                        for index, item in enumerate(instance)
                    )
                    problem = next(filter(None, problems), None)
                case "oneOf":
                    problem = self._one_of(instance, wanted, path)
                case "const" if not _same(instance, wanted):
                    return SchemaProblem(
                        path, f"is {_shown(instance)}, expected {_shown(wanted)}", 0
                    )
                case "enum" if not any(_same(instance, choice) for choice in wanted):
                    choices = ", ".join(map(str, wanted))
                    return _problem_at(path, f"is {_shown(instance)}, expected one of {choices}")
                case "pattern" if isinstance(instance, str) and not re.search(wanted, instance):
                    return _problem_at(
                        path, f"is {_shown(instance)}, which does not match {wanted}"
                    )
                case _ if keyword in _BOUNDS and type(instance) in _BOUNDS[keyword][0]:
                    size = len(instance) if isinstance(instance, (str, list)) else instance
                    is_low, what = keyword.startswith("min"), _BOUNDS[keyword][1]
                    if (size < wanted) if is_low else (size > wanted):
                        bound = f"{'least' if is_low else 'most'} {wanted}"
                        return _problem_at(path, f"{what} is {size}, expected at {bound}")
                case _:
                    assert keyword in KEYWORDS, keyword
            if problem is not None:
                break
        return problem

    def _one_of(self, instance: Json, choices: Json, path: str) -> Found:
        """Check that exactly one choice fits. If none does, return the deepest problem."""
        problems = [self._validate(instance, choice, path) for choice in choices]
        if None not in problems:
            return max(filter(None, problems), key=lambda problem: problem.depth)
        return (
            _problem_at(path, "fits more than one of the allowed forms")
            if problems.count(None) > 1
            else None
        )

    def _properties(self, instance: Json, schemas: Json, path: str) -> Found:
        """Check the members of an object against their schemas, and prefer a wrong constant."""
        first = None
        for name, inner in schemas.items():
            if name in instance and (
                problem := self._validate(instance[name], inner, _member(path, name))
            ):
                if "const" in inner:  # A constant tells which form the message was meant to have.
                    return problem
                first = first or problem
        return first

    def _additional(self, instance: Json, extra_schema: Json, schema: Json, path: str) -> Found:
        """Check the members that `schema` does not name. A false `extra_schema` forbids them."""
        for name in instance:
            if name in schema.get("properties", {}):
                continue
            if extra_schema is False:
                known = ", ".join(schema.get("properties", {})) or "none"
                return _problem_at(_member(path, name), f"is not a field here; there are: {known}")
            if extra_schema is not True:
                if problem := self._validate(instance[name], extra_schema, _member(path, name)):
                    return problem
        return None


def _member(path: str, name: str) -> str:
    """Return the path of a member of the object at `path`."""
    shown = name if name.isidentifier() or re.fullmatch(r"\w+", name) else ascii(name[:40])
    return f"{path}.{shown}" if path else shown


def _problem_at(path: str, what: str) -> SchemaProblem:
    return SchemaProblem(path, what, path.count(".") + path.count("[") + bool(path))


def _shown(value: Json) -> str:
    text = ascii(value)
    return text if len(text) <= 60 else f"{text[:60]}…"


def _same(a: Json, b: Json) -> bool:
    """Compare two values as JSON does, in which true differs from 1."""
    return bool(a == b) and isinstance(a, bool) == isinstance(b, bool)
