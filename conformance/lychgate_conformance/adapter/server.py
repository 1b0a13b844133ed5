"""Serve a Python backend to the suite, with a few requests that the protocol does not have.

Requests and replies are those of docs/protocol.md, with three differences. An error lists the
classes of its exception. A value that JSON cannot hold arrives as `wire.Strange`. A store can still
be called after its `close`, until it is forgotten, so that cases can test that.

The backend may raise anything, print, hang or end the process. This module hides none of that,
because the suite has to judge it.
"""

from __future__ import annotations

import os
import sys
import traceback
from contextlib import suppress
from typing import Any

from lychgate_conformance.adapter.python_adapter import Adapter, argument
from lychgate_conformance.adapter.resolve import Factory
from lychgate_conformance.adapter.shape import describe_backend, parameters_of
from lychgate_conformance.adapter.wire import Json, encode


class BackendServer(Adapter):
    """Holds backend objects by their numbers, and executes requests on them."""

    def __init__(self, factory: Factory) -> None:
        super().__init__(factory, {})
        self.home = os.getcwd()
        self.profile = str(self.claims.get("profile", "tasks"))
        self.passed: list[Any] = []

    def offers(self, message: Json) -> bool:
        return True  # A case calls only methods that the backend has.

    def begin(self, message: Json) -> Any:
        """Call a method with positional and named arguments, as real callers do.

        If the request has `spoil`, `shown` clears the arguments and the result afterwards. That
        exposes a backend which keeps references to them.
        """
        name = message["do"]
        by_position, by_name = parameters_of(name)
        args = [argument(field, message[field]) for field in by_position]
        kwargs = {field: argument(field, message[field]) for field in by_name}
        method = getattr(self.stores[message["store"]], name)
        self.passed = [*args, *kwargs.values()]
        return method(*args, **kwargs)

    def shown(self, message: Json, result: Any) -> Json:
        said = super().shown(message, result)
        if message.get("spoil"):
            for value in [result, *self.passed]:
                if isinstance(value, (list, dict)):
                    value.clear()
        return said

    def do_close(self, message: Json) -> None:
        self.call(message)

    def do_about(self, message: Json) -> Json:
        """Return the profile of the factory, and whether the suite can set its clock."""
        settable = callable(getattr(self.factory, "clock", None))
        return {"profile": self.profile, "clock": settable}

    def do_describe(self, message: Json) -> Json:
        """Describe a store (see `shape.describe_backend`)."""
        return describe_backend(self.factory, self.stores[message["store"]], self.profile)

    def do_forget(self, message: Json) -> None:
        """Drop a store without closing it."""
        self.stores.pop(message["store"], None)

    def do_reset(self, message: Json) -> None:
        """Close every store, ignore errors, and return to the first working directory."""
        for store in self.stores.values():
            with suppress(Exception):  # The case that opened it has its verdict already.
                self.close(store)
        self.stores.clear()
        os.chdir(self.home)

    def do_exit(self, message: Json) -> Json:
        """Exit normally, without closing any store."""
        sys.exit(0)

    def do_umask(self, message: Json) -> Json:
        return os.umask(message["mask"])

    def do_memory(self, message: Json) -> Json:
        """Return the peak memory of this process, in bytes."""
        import resource

        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak * 1024

    def encode(self, value: Any) -> Json:
        return encode(value)

    def describe(self, problem: BaseException, verb: str) -> Json:
        """Return an exception as plain values."""
        try:
            text = str(problem)
        except Exception:  # `__str__` of the backend's exception may raise.
            text = "(no text)"
        definite = getattr(problem, "definite", None)
        code = getattr(problem, "code", None)
        return {
            "type": type(problem).__qualname__,
            "bases": [kind.__qualname__ for kind in type(problem).__mro__],
            "text": text[:2000],
            "errno": problem.errno if isinstance(problem, OSError) else None,
            "definite": definite if isinstance(definite, bool) else None,
            "code": code if isinstance(code, str) else None,
            "trace": "".join(traceback.format_exception(problem))[-8000:],
        }
