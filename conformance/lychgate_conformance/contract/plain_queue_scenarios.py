"""The scenarios of a plain queue, in which `task` is a push and `done` is a pop."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from lychgate_conformance.contract import concurrent_scenarios, swarm_histories, task_scenarios
from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.scenario import (
    CHILD,
    Scenarios,
    parse_operations,
    scenario,
)

_USED = "task:a task:b*200 task:c done"
_LARGE = "task:a*3000 task:b*9000 task:c*3000 task:f*9000 done"
_NEXT = "done task:d"
"""The push comes last, so that its item must survive even if a crash has left the queue empty."""

SCENARIOS = {
    name: scenario(text)
    for name, text in {
        "add-task": f"{_USED} | task:e | {_NEXT}",
        "remove-task": f"{_USED} | done | {_NEXT}",
        "first-use": f"| open task:a | {_NEXT}",
        "adopt": f"{_LARGE} exit | open | {_NEXT}",
        "only-add-task": "task:a | task:b |",
        "only-remove-task": "task:a task:b | done |",
        "remove-last": "task:a task:b done | done done | task:d task:e",
        "add-to-empty": f"task:a done done | task:b | {_NEXT}",
        "add-large": f"{_LARGE} | task:e*9000 | {_NEXT}",
        "remove-large": f"{_LARGE} | done done | {_NEXT}",
        "close-used": f"{_USED} | close | {_NEXT}",
        "close-empty": "task:a done | close | 2/task:b",
        # A queue may refuse all calls after a failed fsync, so only a restart shows what it trusts.
        "add-and-restart": "task:a | task:b | kill task:d",
        "remove-and-restart": f"{_USED} | done | kill done task:d",
    }.items()
}


def scenarios(capabilities: Capabilities) -> Scenarios:
    usual = task_scenarios.scenarios(capabilities, has_give_up=False)

    return replace(
        usual,
        short=SCENARIOS,
        swarm=partial(swarm_histories.of_plain_queue, capabilities),
        concurrent={
            "threads": partial(concurrent_scenarios.for_plain_queue, capabilities, [1, 1, 1, 1]),
            "fork": partial(concurrent_scenarios.for_plain_queue, capabilities, [1, CHILD]),
        },
        rival=parse_operations("2/task:e 2/done"),
        other_rivals=(parse_operations("2/done 2/done 2/task:g 2/close"),),
        newcomer=parse_operations("3/task:e 3/done"),
        appends=parse_operations("2/task:w"),
        # A read comes before the first push and the pop, because each may repair earlier damage.
        # The second push leaves an item even if the crash has emptied the queue.
        recovery=parse_operations("pending task:r pending done task:s pending"),
        reopen=parse_operations("close open"),
    )
