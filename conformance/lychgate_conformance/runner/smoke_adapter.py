"""The checks of `smoke` talk to the adapter through this class."""

from __future__ import annotations

from pathlib import Path

from lychgate_conformance.adapter.adapter_errors import ProtocolError
from lychgate_conformance.adapter.session import Command, Reply, Session
from lychgate_conformance.adapter.shape import ESSENTIAL
from lychgate_conformance.adapter.wire import Json, short
from lychgate_conformance.capabilities import STDIO, Capabilities, merge
from lychgate_conformance.harness.store import OPTIONS
from lychgate_conformance.verdict import Failed, NotMeasured, UsageError


class AdapterUnderTest:
    """This holds an adapter, the directory of its store, and the time limit of each call."""

    def __init__(self, command: Command, path: Path, limit_s: float) -> None:
        self.path = path
        self.limit_s = limit_s
        self.session = Session(command)

    @property
    def queue(self) -> bool:
        """Tell whether the backend is a delivery queue."""
        return self.capabilities.profile == "delivery"

    @property
    def capabilities(self) -> Capabilities:
        try:
            return merge(STDIO, self.session.hello().capabilities)
        except UsageError as error:
            what = f"reply to hello: ok.capabilities: {error}"
            raise ProtocolError("not-by-schema", what, self.session.line) from error

    def crash_check(self) -> Json:
        """Close the store and call `crash_check` on it. Raise NotMeasured if it is missing."""
        if "crash_check" not in self.session.hello().features:
            raise NotMeasured("the adapter does not offer crash_check")
        self.ask("close", store=1)
        return self.ask(
            "crash_check", path=str(self.path), options=OPTIONS[self.capabilities.profile]
        )

    def ask(self, verb: str, **fields: Json) -> Json:
        """Send a request and return its result.

        Raise Failed if the backend rejects it, and NotMeasured if it lacks an optional method.
        """
        reply = self.reply(verb, **fields)
        if reply.error is not None:
            error = reply.error
            if error["code"] == "unsupported" and verb not in ESSENTIAL:
                raise NotMeasured(f"the backend has no {verb}()")
            raise Failed(f"{verb} was rejected: {error['code']}: {short(error['message'])}")
        return reply.ok

    def stores(self) -> None:
        """Raise NotMeasured if the backend stores nothing."""
        if not self.capabilities.stores:
            raise NotMeasured("the backend declares that it stores nothing")

    def persists(self) -> None:
        """Raise NotMeasured if the backend need not keep anything across a restart."""
        if not self.capabilities.survives_restart:
            raise NotMeasured("not supported: survives_restart")

    def reply(self, verb: str, **fields: Json) -> Reply:
        return self.session.ask(verb, self.limit_s, **fields)

    def open(self) -> None:
        self.ask("open", store=1, path=str(self.path), options=OPTIONS[self.capabilities.profile])

    def pending(self) -> dict[str, Json]:
        return {it["task_id"]: it["task"] for it in self.ask("pending_tasks", store=1)}

    def add(self, task: Json, task_id: str | None = None) -> Reply:
        return self.reply("add_task", store=1, task=task, publish_at=None, task_id=task_id)

    def start_again(self) -> None:
        """End the input of the adapter, and start another process."""
        self.session.exit(self.limit_s)
        self.session.end()
        self.session = Session(self.session.command)
