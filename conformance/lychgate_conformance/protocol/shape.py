"""The shape of a backend: its methods, and a declaration of claims (D2).

A backend has at least the methods of `ESSENTIAL`. Other ones may be not supported: the cases that
need it are listed as such, and the other scripts go without it.
"""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from dataclasses import asdict, is_dataclass
from typing import Any

from lychgate_conformance.adapters.python_adapter import METHODS

_DEAD = ("add_dead_task", "list_dead_tasks", "find_dead_task", "remove_dead_tasks")
REQUIRED = ("add_task", "remove_task", "pending_tasks", *_DEAD)
QUEUE = ("enqueue", "claim", "ack", "retry", "quarantine", "items", "close")
"""The methods of a delivery queue, whose answers are the mappings of docs/protocol.md."""


ESSENTIAL = ("add_task", "pending_tasks", "enqueue", "claim", "ack", "close")
"""What a backend cannot lack, of the methods of its profile."""
OPTIONAL = ("tick", "sync", "stats", "close", "clock", "recover")


def parameters_of(method: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The arguments that a method is given by position, and those that it is given by name."""
    names = METHODS[method]
    count = {"add_task": 1, "list_dead_tasks": 0}.get(method, len(names))
    return names[:count], names[count:]


def shape_errors(backend: object, required: tuple[str, ...]) -> list[str]:
    """What keeps an object from being a backend at all; nothing when it is one."""
    faults = []
    for name in required:
        by_position, by_name = parameters_of(name)
        method = getattr(backend, name, None)
        if not callable(method):
            if name in ESSENTIAL:
                faults.append(f"it has no method {name}")
            continue
        try:
            signature = inspect.signature(method)
        except (TypeError, ValueError):  # a method in C tells nothing about itself
            continue
        try:
            signature.bind(*by_position, **dict.fromkeys(by_name))
        except TypeError as error:
            wanted = ", ".join([*by_position, *(f"{it}=None" for it in by_name)])
            faults.append(f"{name} cannot be called as {name}({wanted}): {error}")
    return faults


def describe_backend(factory: object, backend: object, profile: str) -> dict[str, Any]:
    """Its type, its faults of shape, the claims that it declares, and which family it is of."""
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
        "methods": sorted(methods | {"crash_check"}),  # the suite makes that of the others
        "capabilities": dict(declared) if isinstance(declared, Mapping) else None,
        "strange_capabilities": strange,
        "family": _family(backend),
    }


def _family(backend: object) -> str | None:
    """`disk` or `nil` for the engine's own backends and their subclasses."""
    names = {(kind.__module__.partition(".")[0], kind.__name__) for kind in type(backend).__mro__}
    for name in ("Disk", "Nil"):
        if ("lychgate", name) in names:
            return name.lower()
    return None
