"""`python python_adapter.py module:factory [capability=value …]` serves any Python backend.

The factory of a task store is called with `path`, `prefix` and `fsync_frequency`, and returns an
object with the seven methods. The factory of a delivery queue declares `"profile": "delivery"`, and
is called with `path` and its own options. Its methods return the mappings of docs/protocol.md.

The attribute `claims` of the factory is a mapping of capabilities, which the command line can
override. The factory and the methods may be coroutines. This file uses only the standard library,
so you can copy it, or read it and write your own.
"""

from __future__ import annotations

import base64
import builtins
import importlib
import inspect
import json
import os
import select
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, NoReturn

if TYPE_CHECKING:
    import asyncio

Json = Any

FIELDS = (
    *("task_id", "task_class", "attempts", "context"),
    *("error_class", "error_message", "failed_at", "enqueued_at"),
)
METHODS = {
    "add_task": ("task", "publish_at", "task_id"),
    "remove_task": ("task_id",),
    "pending_tasks": (),
    "add_dead_task": ("task_id", "context", "exception", "task_class", "attempts"),
    "list_dead_tasks": ("limit", "offset"),
    "find_dead_task": ("task_id",),
    "remove_dead_tasks": ("task_ids",),
    "tick": ("now",),
    "sync": (),
    "stats": (),
    "enqueue": ("payload",),
    "claim": ("lease_ms",),
    "ack": ("seq", "receipt"),
    "retry": ("seq", "receipt", "delay_ms"),
    "quarantine": ("seq", "receipt", "reason"),
    "items": (),
    "clock": ("now_ms",),
    "recover": (),
    "close": (),
}
"""Each method has these arguments, which are also the fields of its request."""

OPTIONAL = ("tick", "sync", "stats", "clock", "recover")


class Adapter:
    """Executes the requests of the protocol on the objects of one factory."""

    def __init__(self, factory: Callable[..., Any], overrides: Mapping[str, Json]) -> None:
        self.factory = factory
        declared = getattr(factory, "claims", None)
        self.claims = {**(declared if isinstance(declared, Mapping) else {}), **overrides}
        self.queue = self.claims.get("profile") == "delivery"
        self.stores: dict[int, Any] = {}
        self.output = -1
        self.started: list[subprocess.Popen[bytes]] = []
        self.runner: asyncio.Runner | None = None

    def answer(self, message: Json) -> Json:
        """Execute one request and return its reply."""
        begun = time.monotonic_ns()
        reply: dict[str, Json] = {"id": message.get("id")}
        try:
            verb = getattr(self, f"do_{message['do']}", None)
            if verb is not None:
                reply["ok"] = verb(message)
            elif message["do"] in METHODS and self.offers(message):
                reply["ok"] = self.call(message)
            else:
                reply["error"] = error("unsupported", f"no verb {message['do']}", True)
        except Exception as problem:  # The backend may raise anything.
            reply["error"] = self.describe(problem, message["do"])
        reply["t"] = [begun, time.monotonic_ns()]
        return reply

    def offers(self, message: Json) -> bool:
        """Tell whether the store has the method. A missing method is reported as unsupported."""
        store = self.stores.get(message["store"])
        return store is None or callable(getattr(store, message["do"], None))

    def do_hello(self, message: Json) -> Json:
        offers = [it for it in OPTIONAL if callable(getattr(self.factory, it, None))]
        fork = ["fork"] if hasattr(os, "fork") and not self.queue else []
        return {
            "protocol": 1,
            "name": getattr(self.factory, "__qualname__", "a factory")[:80],
            "capabilities": self.claims,
            "features": [*offers, *fork, "chdir", "parallel", "times", "crash_check"],
        }

    def do_open(self, message: Json) -> None:
        made = self.factory(path=message["path"], **message["options"])
        self.stores[message["store"]] = self.settle(made)

    def do_close(self, message: Json) -> None:
        self.close(self.stores.pop(message["store"]))

    def do_chdir(self, message: Json) -> None:
        os.chdir(message["path"])

    def do_parallel(self, message: Json) -> Json:
        """Run all plans at once, each in a thread or in an asyncio task."""
        plans = message["plans"]
        stores = [self.stores[call["store"]] for plan in plans for call in plan]
        if any(inspect.iscoroutinefunction(getattr(it, "add_task", None)) for it in stores):
            return self.settle(self.gather(plans))
        replies: list[list[Json]] = [[] for _ in plans]
        barrier = threading.Barrier(len(plans))

        def work(n: int) -> None:
            barrier.wait()
            replies[n] = [self.answer(call) for call in plans[n]]

        threads = [threading.Thread(target=work, args=(n,)) for n in range(len(plans))]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        return replies

    async def gather(self, plans: list[list[Json]]) -> list[list[Json]]:
        """Run the plans as tasks of one event loop."""
        import asyncio

        async def work(plan: list[Json]) -> list[Json]:
            replies: list[Json] = []
            for call in plan:
                begun = time.monotonic_ns()
                reply = {"id": call.get("id")}
                try:
                    reply["ok"] = self.shown(call, await self.begin(call))
                except Exception as problem:  # The backend may raise anything.
                    reply["error"] = self.describe(problem, call["do"])
                replies.append({**reply, "t": [begun, time.monotonic_ns()]})
            return replies

        return await asyncio.gather(*map(work, plans))

    def do_fork(self, message: Json) -> Json:
        """Run the first plan in this process, and the second in a forked child."""
        mine, theirs = message["plans"]
        heard, told = os.pipe()
        pid = os.fork()
        if pid == 0:
            self.child(theirs, told, message["linger"])
        os.close(told)
        os.read(heard, 1)  # Wait for the child, so that both begin at the same time.
        replies = [self.answer(call) for call in mine]
        with os.fdopen(heard) as lines:
            said = json.loads(lines.readline())
        if not message["linger"]:
            os.waitpid(pid, 0)
        return [replies, said]

    def child(self, calls: list[Json], told: int, linger: bool) -> NoReturn:
        """Make the calls of the forked child, and exit. Never write to the adapter's output.

        The child also ends as soon as the suite closes its input. It must neither use nor close the
        event loop of its parent, because the two share its descriptors.
        """
        watch = threading.Thread(target=end_with_input, daemon=True)
        watch.start()
        _parents_runner, self.runner = self.runner, None
        try:
            os.close(self.output)
            os.write(told, b" ")
            with os.fdopen(told, "w") as replies:
                replies.write(json.dumps([self.answer(call) for call in calls]) + "\n")
            if linger:
                watch.join()
        finally:
            os._exit(0)

    def do_spawn(self, message: Json) -> None:
        """Start an unrelated program, which gets every inheritable descriptor."""
        quiet = subprocess.DEVNULL
        self.started.append(subprocess.Popen(message["words"], close_fds=False, stdout=quiet))

    def do_crash_check(self, message: Json) -> Json:
        store = self.settle(self.factory(path=message["path"], **message["options"]))
        methods = {"pending": "pending_tasks", "dead": "list_dead_tasks"}
        try:
            found = {}
            for name, method in ({"items": "items"} if self.queue else methods).items():
                result = self.settle((getattr(store, method, None) or list)())
                found[name] = shape(method, result, self.encode)
            return found
        finally:
            self.close(store)

    def call(self, message: Json) -> Json:
        """Call one method of one store, and return its result for the reply."""
        return self.shown(message, self.settle(self.begin(message)))

    def begin(self, message: Json) -> Any:
        """Call the method, and return its result or its awaitable."""
        name = message["do"]
        method = getattr(self.stores[message["store"]], name)
        return method(*(argument(field, message[field]) for field in METHODS[name]))

    def shown(self, message: Json, result: Any) -> Json:
        """Convert a result to its form in the protocol."""
        return shape(message["do"], result, self.encode)

    def settle(self, value: Any) -> Any:
        """Return the value, after awaiting it if necessary."""
        if not inspect.isawaitable(value):
            return value

        async def wait() -> Any:
            return await value

        if self.runner is None:
            import asyncio

            self.runner = asyncio.Runner()
        return self.runner.run(wait())

    def close(self, store: Any) -> None:
        if callable(getattr(store, "close", None)):
            self.settle(store.close())

    def encode(self, value: Any) -> Json:
        return encode(value)

    def describe(self, problem: Exception, verb: str) -> dict[str, Json]:
        """Convert an exception to an error of the protocol. In doubt, it is not definite."""
        said = getattr(problem, "definite", None)
        text = f"{type(problem).__name__}: {problem}"
        code = getattr(problem, "code", None)
        if isinstance(code, str):  # The exception names its own code.
            found = {**error(code, text, said is True), "errno": getattr(problem, "errno", None)}
        elif isinstance(problem, KeyError) and verb != "open":
            found = error("closed", f"no such store or record: {text}", True)
        elif isinstance(problem, TimeoutError):
            found = error("lock_timeout", text, True)
        elif isinstance(problem, OSError):
            found = {**error("storage", text, said is True), "errno": problem.errno}
        elif isinstance(problem, (ValueError, TypeError)) and said is not False:
            found = error("bad_option" if verb == "open" else "refused", text, True)
        else:
            found = error("internal", text, False)
        return {**found, "detail": "".join(traceback.format_exception(problem))[-4000:]}


def end_with_input() -> None:
    """End this process when the other end of its standard input is closed."""
    # Some builds for macOS lack `poll`. The suite then kills us.
    while not hasattr(select, "poll"):
        time.sleep(60)
    wait = select.poll()
    wait.register(0, 0)
    wait.poll()
    os._exit(0)


# --- values: JSON, but for objects with the key "$" -------------------------------------------


def argument(field: str, value: Json) -> Any:
    return exception(value) if field == "exception" else decode(value)


def exception(value: Json) -> BaseException:
    """Build an exception with this class name. Without a message, its `__str__` raises."""
    known = getattr(builtins, value["class"], None)
    if isinstance(known, type) and issubclass(known, Exception) and value["message"] is not None:
        return known(value["message"])
    made = type(value["class"], (Exception,), {} if value["message"] is not None else MUTE)
    problem: BaseException = made(value["message"])
    return problem


def _no_text(self: object) -> str:
    raise RuntimeError("this exception has no text")


MUTE = {"__str__": _no_text}


def decode(value: Json) -> Any:
    if isinstance(value, list):
        return [decode(item) for item in value]
    if not isinstance(value, dict):
        return value
    if "$" not in value:
        return {key: decode(item) for key, item in value.items()}
    if value["$"] == "bytes":
        return base64.b64decode(value["data"])
    if value["$"] == "pairs":
        return {decode(key): decode(item) for key, item in value["pairs"]}
    return object()  # The tag is "opaque", so no codec may be able to store this.


def encode(value: Any, other: Callable[[Any], Json] = lambda it: it) -> Json:
    """Convert a value for JSON. `other` converts each plain value that needs no tag."""
    if isinstance(value, (list, tuple)):
        return [encode(item, other) for item in value]
    if isinstance(value, (bytes, bytearray)):
        return {"$": "bytes", "data": base64.b64encode(value).decode("ascii")}
    if isinstance(value, dict):
        if "$" in value or not all(isinstance(key, str) for key in value):
            return {"$": "pairs", "pairs": encode(list(value.items()), other)}
        return {key: encode(item, other) for key, item in value.items()}
    if hasattr(value, "codec") and isinstance(getattr(value, "data", None), bytes):
        data = base64.b64encode(value.data).decode("ascii")
        return {"$": "undecodable", "codec": value.codec, "data": data}
    return other(value)


def shape(name: str, result: Any, encode: Callable[[Any], Json]) -> Json:
    """Convert the result of the method `name` to its form in the protocol."""

    def dead(record: Any) -> Json:
        """Convert a dead task, which may be a mapping or an object with attributes."""
        if isinstance(record, Mapping):
            return {name: encode(record.get(name)) for name in FIELDS}
        return {name: encode(getattr(record, name, None)) for name in FIELDS}

    if name == "pending_tasks":
        return [{"task_id": i, "task": encode(t), "publish_at": at} for i, t, at in result]
    if name == "list_dead_tasks":
        return [dead(it) for it in result]
    if name == "find_dead_task":
        return None if result is None else dead(result)
    return encode(result)


# --- errors -----------------------------------------------------------------------------------


def error(code: str, message: str, definite: bool) -> dict[str, Json]:
    return {"code": code, "message": message, "definite": definite}


# --- lines ------------------------------------------------------------------------------------


def serve(adapter: Adapter) -> None:
    """Reply until the input ends. Whatever the backend prints goes to standard error."""
    replies = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    adapter.output = replies.fileno()
    for line in sys.stdin.buffer:
        reply = json.dumps(adapter.answer(json.loads(line)), allow_nan=False)
        replies.write(reply.encode("ascii") + b"\n")
        replies.flush()


def main(words: list[str]) -> int:
    if not words:
        print(f"usage: {sys.argv[0]} module:factory [capability=value …]", file=sys.stderr)
        return 4
    sys.path.insert(0, os.getcwd())
    module, _, names = words[0].partition(":")
    factory: Any = importlib.import_module(module)
    for name in names.split("."):
        factory = getattr(factory, name)
    yes_no: dict[str, Json] = {"yes": True, "no": False}
    given = dict(word.split("=", 1) for word in words[1:])
    serve(Adapter(factory, {name: yes_no.get(value, value) for name, value in given.items()}))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
