"""A case calls a task store through `Store`, in whichever process the backend runs.

Each method checks the shape of its result, for example that an id is a string and that a dead task
has all its fields (D2, D30). If the backend raises, the method raises `CallError`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from types import NoneType
from typing import Any, Protocol

from lychgate_conformance.adapter.python_adapter import METHODS
from lychgate_conformance.adapter.wire import ErrorText, Json, decode, encode, short
from lychgate_conformance.verdict import Failed, NotSupported


class Asked(Protocol):
    """This holds a backend object. It takes a request and returns the reply."""

    methods: frozenset[str]
    """The backend has these methods."""

    def ask(self, request: Json) -> Json: ...


class CallError(Exception):
    """A call of the backend raised an error. This fails the case, unless the case expects it."""

    def __init__(self, method: str, error: Json) -> None:
        super().__init__(f"{method} raised {error['type']}: {short(error['text'])}")
        self.method = method
        self.type_name: str = error["type"]
        self.bases: list[str] = error["bases"]
        self.text: str = error["text"]
        self.errno: int | None = error["errno"]
        self.definite: bool | None = error["definite"]
        self.code: str | None = error["code"]
        """This is the error code of the protocol, if the backend gives one."""
        self.trace: str = error["trace"]


@dataclass(frozen=True, slots=True)
class Pending:
    """`pending_tasks` returned this task."""

    task_id: str
    task: object
    publish_at: float | None


@dataclass(frozen=True, slots=True)
class Dead:
    """`list_dead_tasks` or `find_dead_task` returned this task."""

    task_id: str
    task_class: str
    attempts: int
    context: object
    error_class: str
    error_message: str
    failed_at: float
    enqueued_at: float | None


@dataclass(frozen=True, slots=True)
class StoreCall:
    """This describes a call, so that a thread or a forked child can make it later."""

    handle: int
    method: str
    args: tuple[object, ...] = ()
    kwargs: tuple[tuple[str, object], ...] = ()

    def request(self) -> Json:
        """Return the request for this call, as docs/protocol.md describes it."""
        names = METHODS[self.method]
        fields = {**_DEFAULTS, **dict(zip(names, self.args, strict=False)), **dict(self.kwargs)}
        given = {name: encode(fields[name]) for name in names}
        return {"do": self.method, "store": self.handle, **given}


_DEFAULTS: dict[str, object] = {"publish_at": None, "task_id": None, "limit": None, "offset": 0}


def open_request(handle: int, path: object, **options: object) -> Json:
    """Return the request that opens a store."""
    return {"do": "open", "store": handle, "path": str(path), "options": options}


PREFIX = "deferred-"
"""A store has this prefix unless its case chooses another one."""

OPTIONS: dict[str, dict[str, Json]] = {
    "tasks": {"prefix": PREFIX, "fsync_frequency": 0.5},
    "delivery": {},
}
"""The suite usually opens a backend of each profile with these options."""


def ok_of(what: str, reply: Json) -> Json:
    """Return the value of a reply. Raise CallError if the reply is an error."""
    if "error" in reply:
        raise CallError(what, reply["error"])
    return reply["ok"]


def value_of(call: StoreCall, reply: Json) -> object:
    """Return the result of a call, with its shape checked. Raise CallError for an error."""
    if "error" in reply and reply["error"]["code"] == "unsupported":
        raise NotSupported(f"not supported: {reply['error']['text']}")
    value, check = ok_of(call.method, reply), _SHAPES.get(call.method)
    return value if check is None else check(value)


class OpenBackend:
    """This is one open backend object of either profile."""

    def __init__(self, worker: Asked, handle: int) -> None:
        self._worker = worker
        self.handle = handle

    def call(self, method: str, *args: object, **kwargs: object) -> StoreCall:
        """Describe a call without making it. Raise NotSupported if the method is missing."""
        if not self.offers(method):
            raise NotSupported(f"not supported: the backend has no {method}()")
        return StoreCall(self.handle, method, args, tuple(kwargs.items()))

    def offers(self, method: str) -> bool:
        return method in self._worker.methods

    def close(self) -> None:
        """Call `close` if the backend has it, and drop the object."""
        if self.offers("close"):
            call = self.call("close")
            value_of(call, self.ask(call))
        self._worker.ask({"do": "forget", "store": self.handle})

    def ask(self, call: StoreCall) -> Json:
        """Make a call and return its reply, even if that is an error."""
        return self._worker.ask(call.request())


class Store(OpenBackend):
    """This has the methods of a task store."""

    def make(self, call: StoreCall, spoil: bool = False) -> Any:
        reply = self._worker.ask({**call.request(), "spoil": spoil})
        return value_of(call, reply)

    # --- tasks --------------------------------------------------------------------------------

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        call = self.call("add_task", task, publish_at=publish_at, task_id=task_id)
        return str(self.make(call))

    def remove_task(self, task_id: str) -> None:
        self.make(self.call("remove_task", task_id))

    def pending_tasks(self) -> list[Pending]:
        return list(self.make(self.call("pending_tasks")))

    def pending_ids(self) -> list[str]:
        """Return the ids of the pending tasks. They are sorted, because no order is promised."""
        return sorted(it.task_id for it in self.pending_tasks())

    # --- dead tasks ---------------------------------------------------------------------------

    def add_dead_task(
        self,
        task_id: str,
        context: object = None,
        exception: ErrorText | None = None,
        task_class: str = "shop.Ship",
        attempts: int = 1,
    ) -> None:
        error = exception or ErrorText("out of stock")
        self.make(self.call("add_dead_task", task_id, context, error, task_class, attempts))

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[Dead]:
        return list(self.make(self.call("list_dead_tasks", limit=limit, offset=offset)))

    def dead_ids(self) -> list[str]:
        """Return the ids of the dead tasks, in the order of the list."""
        return [it.task_id for it in self.list_dead_tasks()]

    def find_dead_task(self, task_id: str) -> Dead | None:
        found = self.make(self.call("find_dead_task", task_id))
        assert found is None or isinstance(found, Dead)
        return found

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        return int(self.make(self.call("remove_dead_tasks", list(task_ids))))

    def optional(self, method: str, *args: object) -> object:
        """Call a method whose result has no shape of its own."""
        return decode(self.make(self.call(method, *args)))


# --- shapes of results ------------------------------------------------------------------------


def _id(value: Json) -> str:
    if not isinstance(value, str) or not value:
        raise Failed(f"add_task returned {short(value)} instead of a task id")
    return value


def field_of(what: str, value: Json, name: str, *kinds: type) -> Any:
    """Return a field of a result. Raise Failed for a wrong type. A bool is not a number here."""
    found = decode(value.get(name))
    if not isinstance(found, kinds) or isinstance(found, bool):
        raise Failed(f"{what} the {name} {short(found)}")
    return found


def _pending(value: Json) -> Pending:
    field = partial(field_of, "pending_tasks has", value)
    publish_at = _time(field("publish_at", int, float, NoneType))
    return Pending(field("task_id", str), decode(value["task"]), publish_at)


def _time(value: Any) -> Any:
    """Convert a time to a float, because some languages do not tell 1 from 1.0."""
    return float(value) if type(value) is int else value


def _dead(value: Json) -> Dead:
    field = partial(field_of, "a dead task has", value)
    return Dead(
        **{it: field(it, str) for it in ("task_id", "task_class", "error_class", "error_message")},
        attempts=field("attempts", int),
        context=decode(value.get("context")),
        failed_at=_time(field("failed_at", int, float)),
        enqueued_at=_time(field("enqueued_at", int, float, NoneType)),
    )


def _count(value: Json) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or value < 0:
        raise Failed(f"remove_dead_tasks returned {short(decode(value))} instead of a count")
    return value


_SHAPES: dict[str, Callable[[Any], object]] = {
    "add_task": _id,
    "pending_tasks": lambda found: [_pending(it) for it in found],
    "list_dead_tasks": lambda found: [_dead(it) for it in found],
    "find_dead_task": lambda found: None if found is None else _dead(found),
    "remove_dead_tasks": _count,
    "tick": _time,
}
