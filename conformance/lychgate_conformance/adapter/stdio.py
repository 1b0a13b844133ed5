"""This host sends the suite's requests to an adapter, over standard input and output.

If a case needs a feature that the adapter lacks, the case is NOT MEASURED. `spoil` has no effect
here, because every value that crosses a pipe is a copy.
"""

from __future__ import annotations

import errno
import sys
import time
from collections.abc import Callable
from pathlib import Path

from lychgate_conformance.adapter.session import Command, Reply, Session
from lychgate_conformance.adapter.wire import ASKED, Json
from lychgate_conformance.verdict import AdapterError, BackendDied, CaseEnd, NotMeasured

_NOBODY = "asked-once-by-the-suite"
_PROBES: dict[str, dict[str, dict[str, Json]]] = {
    "tasks": {
        "remove_task": {"task_id": _NOBODY},
        "list_dead_tasks": {"limit": None, "offset": 0},
        "find_dead_task": {"task_id": _NOBODY},
        "remove_dead_tasks": {"task_ids": [_NOBODY]},
    },
    "delivery": {
        "retry": {"seq": 4711, "receipt": None, "delay_ms": 0},
        "quarantine": {"seq": 4711, "receipt": None, "reason": ""},
        "items": {},
    },
}
"""An adapter may lack these methods. Each has a harmless request that finds that out."""
_ALWAYS = {
    "tasks": ("add_task", "pending_tasks", "close"),
    "delivery": ("enqueue", "claim", "ack", "close"),
}

_BASES = {
    "refused": ("Refused", "ValueError"),
    "bad_option": ("ConfigError", "ValueError"),
    "lock_timeout": ("DeadTasksLockTimeout", "TimeoutError", "OSError"),
    "storage": ("StorageError", "OSError"),
}
"""In Python, an error with this code has these classes. Some cases check them."""


class StdioHost:
    """Translates between the suite's requests and the protocol of one adapter."""

    def __init__(self, command: Command) -> None:
        self._command = command
        self._session: Session | None = Session(command)
        self._umask = -1
        self._stores: set[int] = set()
        self._moved = False
        self._lingers = False
        self._sent: list[Json] = []  # `take` has not returned the replies to these yet.

    @property
    def session(self) -> Session:
        """Return the session of the adapter, and start a new one if it has ended."""
        if self._session is None:
            self._session = Session(self._command, self._umask)
        return self._session

    @property
    def pid(self) -> int:
        return self.session.group.pid

    @property
    def output(self) -> str:
        return self.session.pipes.output

    # --- one request --------------------------------------------------------------------------

    def ask(self, request: Json, limit_s: float) -> Json:
        assert not self._sent, "a reply to an earlier request was not taken"
        verb: Callable[[Json, float], Json] | None = getattr(self, f"_do_{request['do']}", None)
        if verb is not None:
            ASKED.add(request["do"])
            begun = time.monotonic_ns()
            return {"ok": verb(request, limit_s), "t": [begun, time.monotonic_ns()]}
        self.send(request)
        return self.take(limit_s)

    def send(self, request: Json) -> None:
        ASKED.add(request["do"])
        self._sent.append(request)
        self.session.send(request["do"], **_fields(request))
        if request["do"] == "open":
            self._stores.add(request["store"])

    def take(self, limit_s: float) -> Json:
        reply = self.session.take(limit_s)
        return self._converted(self._sent.pop(0), reply)

    def has_reply(self) -> bool:
        return self.session.pipes.has_line()

    def drain(self, limit_s: float = 10.0) -> list[Json]:
        replies = self.session.drain(limit_s)
        return [self._converted(self._sent.pop(0), reply) for reply in replies]

    def _converted(self, request: Json, reply: Reply) -> Json:
        """Convert a reply, and describe an error as a Python host would."""
        times = [reply.begun, reply.ended]
        if reply.error is not None:
            return {"error": _error(reply.error, self.session.pipes.errors()), "t": times}
        if request["do"] == "close":
            self._stores.discard(request["store"])
        return {"ok": reply.ok, "t": times}

    # --- what is not a call -------------------------------------------------------------------

    def _do_about(self, request: Json, limit_s: float) -> Json:
        hello = self.session.hello()
        profile = hello.capabilities.get("profile", "tasks")
        return {"profile": profile, "clock": "clock" in hello.features}

    def _do_describe(self, request: Json, limit_s: float) -> Json:
        hello = self.session.hello()
        return {
            "type": f"{hello.name} {hello.version}".strip(),
            "methods": sorted(self._methods(request["store"], limit_s)),
            "capabilities": hello.capabilities,
        }

    def _methods(self, store: int, limit_s: float) -> set[str]:
        """Return the features, and the methods for which the reply is not `unsupported`."""
        hello = self.session.hello()
        profile = str(hello.capabilities.get("profile", "tasks"))
        found = {*hello.features, *_ALWAYS.get(profile, ())}
        for method, fields in _PROBES.get(profile, {}).items():
            try:
                error = self.session.ask(method, limit_s, store=store, **fields).error
            except (AdapterError, CaseEnd):  # The cases will report this failure.
                self.end()
                return found | {*_PROBES[profile], "add_dead_task"}
            if error is None or error["code"] != "unsupported":
                found.add(method)
        return found | ({"add_dead_task"} if "list_dead_tasks" in found else set())

    def _do_forget(self, request: Json, limit_s: float) -> Json:
        """Do nothing. A store that was not closed stays open in the adapter."""

    def _do_reset(self, request: Json, limit_s: float) -> Json:
        """Close every store. End the adapter if a case has changed its directory or umask."""
        if self._session is None:
            return None
        for store in sorted(self._stores):
            self.session.ask("close", limit_s, store=store)
        self._stores.clear()
        if self._moved or self._umask != -1:
            self.end()
        self._moved, self._umask = False, -1
        return None

    def _offered(self, feature: str, request: Json, limit_s: float) -> Reply:
        """Send a request that needs a feature. Raise NotMeasured if it cannot be done."""
        verb = request["do"]
        if feature not in self.session.hello().features:
            raise NotMeasured(f"the adapter lacks the feature {feature}, which {verb} needs")
        reply = self.session.ask(verb, limit_s, **_fields(request))
        if reply.error is not None:
            raise NotMeasured(f"the adapter offers {verb}, but it failed: {reply.error['message']}")
        return reply

    def _do_chdir(self, request: Json, limit_s: float) -> Json:
        self._moved = True
        return self._offered("chdir", request, limit_s).ok

    def _do_umask(self, request: Json, limit_s: float) -> Json:
        """End the adapter, so that the next one inherits the new umask."""
        if not self._stores:
            self.end()
        self._umask = request["mask"]
        return 0o022

    def _do_parallel(self, request: Json, limit_s: float) -> list[list[Json]]:
        """Run several lists of calls at once, and return their replies."""
        self.session.hello()
        plans = [
            [self.session.request(call["do"], **_fields(call)) for call in plan]
            for plan in request["plans"]
        ]
        reply = self._offered(request["do"], {**request, "plans": plans}, limit_s)
        converted = []
        for plan, said in zip(plans, reply.ok, strict=True):
            replies = [Reply.of(it, reply.begun, reply.ended) for it in said]
            converted.append([self._converted(*it) for it in zip(plan, replies, strict=True)])
        return converted

    def _do_memory(self, request: Json, limit_s: float) -> Json:
        """Return the peak memory of the adapter in bytes, as /proc shows it."""
        self.session.hello()
        try:
            status = Path(f"/proc/{self.pid}/status").read_text(encoding="ascii", errors="replace")
        except OSError:
            raise NotMeasured(f"{sys.platform} does not tell another process's memory") from None
        peak = next((line for line in status.splitlines() if line.startswith("VmHWM:")), None)
        if peak is None:
            raise BackendDied("the adapter's process ended")
        return int(peak.split()[1]) * 1024

    def _do_fork(self, request: Json, limit_s: float) -> Json:
        self._lingers = self._lingers or request["linger"]
        return self._do_parallel(request, limit_s)

    def _do_spawn(self, request: Json, limit_s: float) -> Json:
        self._lingers = True
        return self._offered("fork", request, limit_s).ok

    # --- the end ------------------------------------------------------------------------------

    def kill(self) -> None:
        if self._lingers:  # The case is about the children that outlive the adapter.
            self.session.group.kill_leader()
        else:
            self.session.pipes.kill()

    def exit(self, limit_s: float) -> None:
        self.session.exit(limit_s)

    def end(self) -> None:
        if self._session is not None:
            self._session.end()
            self._session = None
            self._stores.clear()

    def errors(self) -> str:
        return "" if self._session is None else self._session.pipes.errors()


def _fields(request: Json) -> dict[str, Json]:
    """Return the fields of a request that are sent besides its verb."""
    return {name: value for name, value in request.items() if name not in ("do", "spoil")}


def _error(error: Json, stderr: str) -> Json:
    code = error["code"]
    number = error.get("errno")
    name = errno.errorcode.get(number, str(number)) if number is not None else ""
    return {
        "type": " ".join(filter(None, (code, name))),
        "bases": [code, *_BASES.get(code, ()), "Exception"],
        "text": error["message"][:2000],
        "errno": number,
        "definite": error["definite"],
        "code": code,
        "trace": "\n".join(filter(None, (error.get("detail", ""), stderr)))[-8000:],
    }
