"""A control run repeats a case of level 1 without kills and without calls that overlap."""

from __future__ import annotations

from collections import deque

from lychgate_conformance.adapter.host import KillableHost
from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.harness.store import StoreCall

_LIMIT_S = 30.0


class UndisturbedHost:
    """This host finishes each call at once, so that calls of different processes never overlap.

    In place of a kill it closes its stores and ends in the ordinary way.
    """

    def __init__(self, host: KillableHost, can_close: bool) -> None:
        self._host, self._can_close = host, can_close
        self._replies: deque[Json] = deque()
        self._stores: set[int] = set()

    @property
    def pid(self) -> int:
        return self._host.pid

    @property
    def output(self) -> str:
        return self._host.output

    def ask(self, request: Json, limit_s: float) -> Json:
        reply = self._host.ask(request, limit_s)
        if request["do"] == "open" and "error" not in reply:
            self._stores.add(request["store"])
        elif request["do"] in ("close", "forget"):
            self._stores.discard(request["store"])
        return reply

    def send(self, request: Json) -> None:
        self._replies.append(self.ask(request, _LIMIT_S))

    def take(self, limit_s: float) -> Json:
        return self._replies.popleft()

    def has_reply(self) -> bool:
        return bool(self._replies)

    def drain(self, limit_s: float = 10.0) -> list[Json]:
        return [self._replies.popleft() for _ in range(len(self._replies))]

    def kill(self) -> None:
        for handle in sorted(self._stores) if self._can_close else ():
            self.ask(StoreCall(handle, "close").request(), _LIMIT_S)
        self.exit(_LIMIT_S)

    def exit(self, limit_s: float) -> None:
        self._host.exit(limit_s)

    def end(self) -> None:
        self._host.end()

    def errors(self) -> str:
        return self._host.errors()
