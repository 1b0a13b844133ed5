"""Find the factory of a backend by its name."""

from __future__ import annotations

import traceback
from collections.abc import Callable
from importlib import import_module

from lychgate_conformance.verdict import AdapterError, UsageError

Factory = Callable[..., object]
"""A factory takes `path`, `prefix` and `fsync_frequency`, and returns a backend or an awaitable."""

_SQL = "lychgate_conformance.backends.sql_store"
BUILT_IN = {
    "disk": "lychgate_conformance.backends.disk_worker:Disk",
    "nil": "lychgate:Nil",
    "sqlite": f"{_SQL}:sqlite",
    "postgres": f"{_SQL}:postgres",
    "mariadb": f"{_SQL}:mariadb",
    "delivery": "lychgate_conformance.backends.delivery_queue:Engine",
}


def resolve(spec: str) -> Factory:
    """Import the factory with this name. Raise AdapterError if that fails."""
    module_name, colon, path = BUILT_IN.get(spec, spec).partition(":")
    if not (module_name and colon and path):
        names = ", ".join(BUILT_IN)
        raise UsageError(f"no backend named {spec!r}: give {names} or package.module:factory")
    try:
        found: object = import_module(module_name)
        for name in path.split("."):
            found = getattr(found, name)
    except Exception as error:  # The user's module may raise anything.
        what = f"{type(error).__name__}: {error}".splitlines()[0]
        raise AdapterError(f"cannot load {spec}: {what}", traceback.format_exc()) from error
    if not callable(found):
        raise AdapterError(f"{spec} is a {type(found).__name__}, which cannot be called")
    factory: Callable[..., object] = found
    if isinstance(found, type) and not hasattr(found, "add_task"):
        # The import is late, because few backends need it.
        from lychgate_conformance.adapter.plain_store import mapped

        return mapped(found) or factory
    return factory
