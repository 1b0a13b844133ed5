"""What a finding calls its tasks, and which calls concern the task that has gone wrong.

A store that chooses its own ids often chooses UUIDs, which nobody can follow through a history. So
a finding calls each task by its key in the scenario, and shows the store's id only once.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from functools import cached_property

from lychgate_conformance.contract.linearizability import Call, Effect, Model, Statement, Violation
from lychgate_conformance.contract.own_ids import NO_ID, listed_id
from lychgate_conformance.contract.records import short
from lychgate_conformance.contract.scenario import Json


class Focus:
    """A violation in the words of a finding, and the names of the tasks in its history."""

    def __init__(self, model: Model, history: Sequence[Call], violation: Violation) -> None:
        """Name the tasks of a history, which includes all earlier runs on the same store."""
        self.violation = violation
        self.new_names: dict[int, str] = {}
        """The name of each task whose id the store chose, by the start of the call that adds it."""
        self.is_plain = model.capabilities.is_plain
        """Whether the store is a plain queue or a key-value store, which knows no due times."""
        self._names: dict[Hashable, str] = {}
        self._added_at: dict[Hashable, int] = {}
        self._model = model
        self._has_dead_tasks = any(call.method in ("add_dead_task", "give_up") for call in history)

        uses: Counter[str] = Counter()
        for index, call in enumerate(history):
            key = call.operation.key
            if call.method != "add_task" or call.request["task_id"] is not None or not key:
                continue
            uses[key] += 1
            name = key if uses[key] == 1 else f"{key}#{uses[key]}"
            self.new_names[call.begun] = name

            task_id = listed_id(call, history[index:]) if call.is_uncertain else call.result
            if task_id is not None:
                self._names.setdefault(task_id, name)
                self._added_at.setdefault(task_id, call.begun)

    @property
    def text(self) -> str:
        """The sentence that says what is wrong."""
        text = self.violation.text
        if isinstance(text, str):
            return text
        return f"the {text.noun} {short(self.name_of(text.record_id), 40)} {text.predicate}"

    @property
    def remark(self) -> str:
        """The words beside the wrong result in a history."""
        remark = self.violation.remark
        if isinstance(remark, str):
            return remark
        if isinstance(remark.record_id, str):
            return f"{short(self.name_of(remark.record_id), 24)} {remark.predicate}"
        return f"{remark.noun} {remark.record_id} {remark.predicate}"  # A number needs its noun.

    def name_of(self, task_id: Hashable) -> Hashable:
        """Return the name of a task, which is its id unless the store has chosen that."""
        return self._names.get(task_id, task_id)

    def is_wrong(self, call: Call) -> bool:
        """Tell whether a call shows the violation. The judge may have copied that call."""
        return self.violation.call is not None and self.violation.call.begun == call.begun

    def is_noise(self, call: Call) -> bool:
        """Tell whether a call without a fault has nothing to say about any task."""
        if call.method == "list_dead_tasks":
            return call.returned and not self._has_dead_tasks
        return call.request.get("task_id") == NO_ID and call.code == "claim_lost"

    def concerns(self, call: Call) -> bool:
        """Tell whether a call has shown the task that has gone wrong, or may have changed it."""
        named = _ids_in(call.request)
        if self._wrong_ids & (named | _ids_in(call.result)):
            return True

        if call.method == "pop":
            return not call.returned
        if named or call.method in ("add_task", *self._model.reads):
            return False
        if call.ended < self._added_at.get(self.violation.record_id, 0):
            return False
        if call.method == "pending_tasks":  # It may have taken the task without returning it.
            return self.violation.effect is Effect.LOST

        # A `tick`, the end of a worker and time itself end claims without naming their tasks.
        return self._model.capabilities.claims

    @cached_property
    def _wrong_ids(self) -> set[Hashable]:
        """The ids of the tasks or items that the violation, or else its call, names."""
        for words in (self.violation.remark, self.violation.text):
            if isinstance(words, Statement):
                return {words.record_id}

        call = self.violation.call
        if call is None:
            return set()
        return _ids_in(call.result if call.method == "claim" else call.request)


def _ids_in(value: Json) -> set[Hashable]:
    """Return the ids of the tasks, or the numbers of the items, in a request or a result."""
    match value:
        case str(record_id) | {"task_id": str(record_id)}:
            return {record_id}
        case {"seq": int(number)}:
            return {number}
        case list(records) | {"task_ids": list(records)}:
            return set().union(*map(_ids_in, records))
    return set()
