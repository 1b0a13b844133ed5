"""How work flows through each sort of task store: what it takes to add a task, and to finish it.

A queue refuses to remove a task that its worker has not claimed, or that is not the oldest. So the
workloads, histories and scenarios that several sorts share are written with a few more words, which
`Flow` turns into the operations of one sort::

    word        a store with ids    a store that claims                 a plain queue
    claim       nothing             pending                             nothing
    claim:a     nothing             task:a pending                      nothing
    done:a      done:a              done:a                              done, which pops
    done:next   done:<oldest id>    pending done:oldest                 done
    dead:a      dead:a              task:a pending dead:a, if it must   nothing

`claim` stands wherever a worker will finish a task that is there. `claim:a` stands where an earlier
operation may have ended the task `a`. `task:new` adds a task under a key that was never used.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.scenario import (
    HELD,
    OLDEST,
    Operation,
    Operations,
    Scenario,
    parse_operations,
)

_NOT_IN_A_PLAIN_QUEUE = ("dead", "drop", "list", "find", "handoff", "tick", "sync")


@dataclass(frozen=True)
class Flow:
    """The way in which the workers of one store add, claim and finish their tasks."""

    capabilities: Capabilities

    def operations(self, text: str) -> Operations:
        """Parse a text, and return the operations with which this store does what it says."""
        return tuple(self.fitted(parse_operations(text)))

    def scenario(self, shared: Scenario) -> Scenario:
        """Return a scenario in the operations of this store."""
        before = tuple(self.fitted(shared.before))
        during = tuple(self.fitted(shared.during))
        after = tuple(self.fitted(shared.after))
        return replace(shared, before=before, during=during, after=after)

    def fitted(self, operations: Iterable[Operation]) -> Iterator[Operation]:
        """Replace each word with the operations of this store. There may be no end to them."""
        capabilities = self.capabilities
        for operation in operations:
            add = replace(operation, verb="task", fields=())
            claim = Operation(operation.worker, "pending")
            match operation.verb:
                case "claim" if capabilities.claims:
                    yield from (add, claim) if operation.key else (claim,)
                case "claim":
                    continue
                case "dead" if capabilities.fails_in_place:
                    yield from (add, claim, operation)
                case "done" if capabilities.is_plain_queue:
                    yield Operation(operation.worker, "done")
                case verb if verb in _NOT_IN_A_PLAIN_QUEUE and capabilities.is_plain_queue:
                    continue
                case _:
                    yield operation

    def in_order(self, operations: Operations, backlog_max: int) -> Iterator[Operation]:
        """Give each `task:new` an id that was never used, and each `done:next` the oldest of those.

        A `task:new` also finishes the oldest task if the backlog would otherwise be too large.
        """
        added = finished = 0
        for operation in operations:
            if operation.key == "new":
                added += 1
                yield replace(operation, key=f"n{added}")
            elif operation.key != "next":
                yield operation

            if (operation.verb, operation.key) == ("done", HELD):  # This finishes the backlog.
                finished = added

            backlog_wanted = 0 if operation.key == "next" else backlog_max
            if added - finished > backlog_wanted:
                finished += 1
                yield from self._finish(operation.worker, f"n{finished}")

    def _finish(self, worker: int, oldest_key: str) -> Operations:
        """Return the operations with which a worker takes the oldest task, and finishes it."""
        # A store chooses the tasks of a claim, so only the run can tell which one the worker gets.
        key = OLDEST if self.capabilities.claims else oldest_key
        return self.operations(f"{worker}/claim {worker}/done:{key}")

    @property
    def going_on(self) -> Operations:
        """The work with which worker 1 of a queue goes on after an error. Other stores have none.

        It works alone, because another worker would make up for what it has forgotten. It ends
        without `close`, which might write from memory what the files lack.
        """
        capabilities = self.capabilities
        end = "exit" if capabilities.uses_path else ""
        if capabilities.is_plain_queue:
            return parse_operations(f"task:y done done task:z done done task:x {end}")
        if not capabilities.claims:
            return ()

        # A claim may skip tasks until time has passed since the error, so the last one comes late.
        work = "tick task:y pending done:oldest done:newest"
        sweeps = "wait*2 tick wait tick"
        return parse_operations(f"{work} {sweeps} task:z pending done:newest {end}")
