"""Backend objects of the suite's own processes, or of this one: the Python adapter, and what no
protocol has.

Requests and replies are those of docs/protocol.md, with these differences:
  * An error has the classes of its exception.
  * A value that JSON does not have arrives as `wire.Strange`.
  * A store can be used after its `close`, until it is forgotten.

The backend is foreign code: it may raise anything, print, hang or end the process. Nothing of that
is hidden here; the other side tells them apart.
"""

from __future__ import annotations

import os
import sys
import traceback
from contextlib import suppress
from typing import Any

from lychgate_conformance.adapters.python_adapter import Adapter, argument
from lychgate_conformance.protocol.resolve import Factory
from lychgate_conformance.protocol.shape import describe_backend, parameters_of
from lychgate_conformance.protocol.wire import Json, encode


class BackendServer(Adapter):
    """Backend objects by number, and the verbs on them."""

    def __init__(self, factory: Factory) -> None:
        super().__init__(factory, {})
        self.home = os.getcwd()
        self.profile = str(self.claims.get("profile", "tasks"))
        self.passed: list[Any] = []

    def offers(self, message: Json) -> bool:
        return True  # a case asks for nothing else

    def begin(self, message: Json) -> Any:
        """Arguments are given by position or by name, as callers do. `spoil`: they are overwritten
        afterwards, and so is the result."""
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
        """The factory's profile, and whether the suite may set the clock of what it opens."""
        settable = callable(getattr(self.factory, "clock", None))
        return {"profile": self.profile, "clock": settable}

    def do_describe(self, message: Json) -> Json:
        """What a store is: see `shape.describe_backend`."""
        return describe_backend(self.factory, self.stores[message["store"]], self.profile)

    def do_forget(self, message: Json) -> None:
        """Lets go of a store without closing it."""
        self.stores.pop(message["store"], None)

    def do_reset(self, message: Json) -> None:
        """Closes every store, quietly, and goes back to the first working directory."""
        for store in self.stores.values():
            with suppress(Exception):  # the case that opened it has its verdict already
                self.close(store)
        self.stores.clear()
        os.chdir(self.home)

    def do_exit(self, message: Json) -> Json:
        """The ordinary end of a program, which closes nothing."""
        sys.exit(0)

    def do_umask(self, message: Json) -> Json:
        return os.umask(message["mask"])

    def do_memory(self, message: Json) -> Json:
        """The most memory that this process ever had, in bytes."""
        import resource

        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak * 1024

    def encode(self, value: Any) -> Json:
        return encode(value)

    def describe(self, problem: BaseException, verb: str) -> Json:
        """An exception as plain values: names of its classes, text, errno, definite, traceback."""
        try:
            text = str(problem)
        except Exception:  # foreign code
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
