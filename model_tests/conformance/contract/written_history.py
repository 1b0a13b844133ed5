"""A history that a test writes by hand, and its verdict."""

from __future__ import annotations

from typing import Any

from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.linearizability import (
    Call,
    Effect,
    Violation,
    after_power_cut,
    judge,
)
from lychgate_conformance.contract.profiles import client_for, model_for
from lychgate_conformance.contract.scenario import parse_operations

FAILED = {"error": {"code": "storage", "message": "EIO", "definite": False}}


class History:
    """This writes a history of calls that follow each other. A worker is one session."""

    def __init__(self, **capabilities: Any) -> None:
        self.model = model_for(Capabilities(uses_path=True, **capabilities), ["give_up"])
        self.client = client_for(self.model.capabilities, ["give_up"])
        self.calls: list[Call] = []
        self.start = frozenset([self.model.empty])

    def add(
        self, text: str, result: Any = None, reply: Any = None, is_faulted: bool = False
    ) -> Any:
        """Add a call, and return its request."""
        [word], now = parse_operations(text), 2 * len(self.calls)
        request = self.client.request(word, {}, self.calls)
        reply = reply or {"ok": result}
        self.calls.append(
            Call(word, word.worker, request, now, now + 1, reply, is_faulted=is_faulted)
        )
        return request

    def effect(self) -> Effect | None:
        try:
            judge(self.model, self.calls, self.start)
        except Violation as violation:
            return violation.effect
        return None

    def ids_after_power_cut(self, **options: float) -> set[str]:
        """Return the ids of the tasks in each state, as one text for each state."""
        states = after_power_cut(self.model, self.calls, options, self.start)
        return {"".join(sorted(task.task_id for task in it.tasks)) for it in states}
