"""Find out which methods a Python backend has, and which capabilities it declares (D2).

A backend must have the methods of `ESSENTIAL`. If it lacks another one, the cases that depend on
that method are listed as not supported, and the other cases leave out its calls.
"""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from dataclasses import asdict, is_dataclass
from typing import Any

from lychgate_conformance.adapter.python_adapter import METHODS

_DEAD = ("add_dead_task", "list_dead_tasks", "find_dead_task", "remove_dead_tasks")
REQUIRED = ("add_task", "remove_task", "pending_tasks", *_DEAD)
QUEUE = ("enqueue", "claim", "ack", "retry", "quarantine", "items", "close")
"""A delivery queue has these methods. They return the mappings of docs/protocol.md."""


ESSENTIAL = ("add_task", "pending_tasks", "enqueue", "claim", "ack", "close")
"""A backend must have those of these methods that belong to its profile."""
OPTIONAL = ("tick", "sync", "stats", "close", "clock", "recover")


def parameters_of(method: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the arguments that the suite passes by position, and those that it passes by name."""
    names = METHODS[method]
    count = {"add_task": 1, "list_dead_tasks": 0}.get(method, len(names))
    return names[:count], names[count:]


def shape_errors(backend: object, required: tuple[str, ...]) -> list[str]:
    """Return the reasons why an object is not a backend. The list is empty if it is one."""
    errors = []
    for name in required:
        by_position, by_name = parameters_of(name)
        method = getattr(backend, name, None)
        if not callable(method):
            if name in ESSENTIAL:
                errors.append(f"it has no method {name}")
            continue
        try:
            signature = inspect.signature(method)
        except (TypeError, ValueError):  # A method that is written in C may have no signature.
            continue
        try:
            signature.bind(*by_position, **dict.fromkeys(by_name))
        except TypeError as error:
            wanted = ", ".join([*by_position, *(f"{it}=None" for it in by_name)])
            errors.append(f"{name} cannot be called as {name}({wanted}): {error}")
    return errors


def describe_backend(factory: object, backend: object, profile: str) -> dict[str, Any]:
    """Return the type, methods, capabilities and family of a backend, and what is wrong with it."""
    declared = getattr(backend, "claims", None)
    if declared is None:
        declared = getattr(factory, "claims", None)
    if is_dataclass(declared) and not isinstance(declared, type):
        declared = asdict(declared)
    strange = None if declared is None or isinstance(declared, Mapping) else repr(declared)[:80]
    required = QUEUE if profile == "delivery" else REQUIRED
    methods = {it for it in (*required, *OPTIONAL) if callable(getattr(backend, it, None))}
    return {
        "type": type(backend).__qualname__,
        "errors": shape_errors(backend, required),
        "methods": sorted(methods | {"crash_check"}),  # The suite builds it from the other methods.
        "capabilities": dict(declared) if isinstance(declared, Mapping) else None,
        "strange_capabilities": strange,
        "family": _family(backend),
    }


def _family(backend: object) -> str | None:
    """Return `disk` or `nil` for the engine's own backends and their subclasses, or else None."""
    names = {(kind.__module__.partition(".")[0], kind.__name__) for kind in type(backend).__mro__}
    for name in ("Disk", "Nil"):
        if ("lychgate", name) in names:
            return name.lower()
    return None
