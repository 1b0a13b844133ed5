"""The cases of levels 2 to 5 combine every operation with every kind of interruption.

The rows of the table are `OPERATIONS`, and its columns are the `INTERRUPTIONS` that have a number.
A cell is tried by a scenario of `scenarios.toml` if one interrupts that operation in that way.
Every other cell becomes a case of its own, so a new operation or interruption cannot be forgotten.
The id of such a case consists of the level, the operation and the column, as in L4-TICK-103.

A pause has a second operation, which another process does meanwhile. So the case for a pause tries
every operation of the profile as the second one, unless `why_not_paired` has a reason. The cases
with the number 108 repeat a change after a kill (`_repetitions`).

A *word* is one operation of a script, such as `task:a` (see `blackbox.dialect`).
"""

from __future__ import annotations

import tomllib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from lychgate_conformance.blackbox import faults as plans
from lychgate_conformance.blackbox.dialect import CHANGES
from lychgate_conformance.cases.support.crash import crashes, real_kills, successions
from lychgate_conformance.cases.support.faults import faults
from lychgate_conformance.cases.support.queue_schedules import paused_queue
from lychgate_conformance.cases.support.scenario import Scenario
from lychgate_conformance.cases.support.schedules import paused
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context


@dataclass(frozen=True, slots=True)
class Interruption:
    """An interruption is one way to disturb an operation."""

    level: int
    needs: str
    """A backend promises nothing about this interruption unless it has these capabilities."""
    play: Callable[[Context, Scenario], None]
    number: int = 0
    """This is the number of its column. It is 0 for a variant that only scenarios use."""
    title: str = ""
    """This is the title of its generated cases, with a place for the method."""


_KILL = "survives_process_kill"
_POWER_CUT = "survives_host_crash, uses_path"
_ERROR = f"survives_restart, {_KILL}"
_FILES = f"{_ERROR}, uses_path"
_BOTH = f"{_FILES}, survives_host_crash"

INTERRUPTIONS = {
    "kill": Interruption(
        2, f"{_KILL}, uses_path", partial(crashes, boot=0), 101, "a kill at every call of {}"
    ),
    "real kill": Interruption(2, _KILL, real_kills),
    "power cut": Interruption(
        3, _POWER_CUT, partial(crashes, boot=1), 102, "a power cut at every call of {}"
    ),
    "kill, successor, power cut": Interruption(3, f"{_POWER_CUT}, {_KILL}", successions),
    "error": Interruption(
        4, _ERROR, partial(faults, plan=plans.errors), 103, "each call of {} fails"
    ),
    "short write": Interruption(
        4, _FILES, partial(faults, plan=plans.short_writes), 104, "each write of {} is cut short"
    ),
    "short read": Interruption(
        4, _FILES, partial(faults, plan=plans.short_reads), 105, "each read of {} is cut short"
    ),
    "error, then power cut": Interruption(
        4,
        _BOTH,
        partial(faults, plan=plans.failed_changes_and_syncs, power_cut=True),
        106,
        "each change or sync of {} fails, and then the power fails",
    ),
    "failed sync, then power cut": Interruption(
        4, _BOTH, partial(faults, plan=plans.failed_syncs, power_cut=True)
    ),
    "failed change, then power cut": Interruption(
        4, _BOTH, partial(faults, plan=plans.failed_changes, power_cut=True)
    ),
    "lasting error": Interruption(4, _ERROR, partial(faults, plan=plans.lasting_errors)),
    "full disk": Interruption(4, _FILES, partial(faults, plan=plans.used_up)),
    "short write, then the rest": Interruption(
        4, _FILES, partial(faults, plan=partial(plans.short_writes, resumes=True))
    ),
    "error beside another process": Interruption(
        4, f"{_ERROR}, multi_process", partial(faults, plan=plans.errors, other=True)
    ),
    "pause": Interruption(
        5,
        "multi_process, survives_restart",
        paused,
        107,
        "another process does each operation while {} is paused",
    ),
    "pause and kill": Interruption(
        5, f"multi_process, survives_restart, {_KILL}", partial(paused, killed=True)
    ),
}

QUEUE_PAUSE = Interruption(
    5,
    "exclusive, survives_restart, uses_path",
    paused_queue,
    107,
    "another process opens the queue, and uses it if it can, while {} is paused",
)


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation is a method, with a short script that calls it on a store with content."""

    method: str
    requires: str
    word: str
    then: str
    """These calls follow, so that the script builds on whatever the interruption has left."""
    first: str = ""
    """The same process makes these calls first, so that the method has work to do."""
    other: str = ""
    """With this script, another process calls the same method while the first is paused."""

    @property
    def kind(self) -> str:
        return self.word.partition(":")[0]


OPERATIONS = {
    "tasks": (
        Operation("open", "D9, W2", "open", "pending list task:c dead:c", other="3/open 3/pending"),
        Operation("close", "W3, W11", "close", "open pending", "task:c", other="2/close"),
        Operation("add_task", "W1, W8", "task:c", "task:d", other="2/task:y"),
        Operation("remove_task", "W1, W9", "done:a", "task:d", other="2/done:x"),
        Operation("pending_tasks", "W7", "pending", "task:d", other="2/pending"),
        Operation("add_dead_task", "D10, D17", "dead:c", "dead:d", other="2/dead:y"),
        Operation("list_dead_tasks", "D16", "list", "dead:d", other="2/list"),
        Operation("find_dead_task", "D16, D26", "find:b", "dead:d", other="2/find:a"),
        Operation("remove_dead_tasks", "D12, D18", "drop:a", "dead:d", other="2/drop:b"),
        Operation("sync", "D2, W3", "sync", "task:d sync", "task:c", other="2/sync"),
        Operation("tick", "D1, W5", "tick", "task:d sync", "task:c done:a", other="2/tick"),
    ),
    "delivery": (
        Operation("open", "L4, L10", "open", "items put:c", other="open"),
        Operation("close", "L4, L10", "close", "open items", "put:c", other="open close"),
        Operation("enqueue", "L2, L4", "put:c", "put:d", other="open put:y close"),
        Operation("claim", "L2, L5", "claim", "put:d", other="open claim close"),
        Operation("ack", "L2, L5", "ack:a", "put:d", "claim", other="open claim ack:a close"),
        Operation("retry", "L2, L5", "retry:a", "put:d", "claim", other="open claim retry:a close"),
        Operation(
            "quarantine",
            "L2, L8",
            "quarantine:a",
            "put:d",
            "claim",
            other="open claim quarantine:a close",
        ),
        Operation("items", "L1", "items", "put:d", other="open items close"),
        Operation("recover", "L11", "recover", "items put:d", "put:c", other="open recover close"),
    ),
}

NOT_INTERRUPTED = {
    "stats": "its counts are for people, and no guarantee depends on them",
    "clock": "it sets the time for the suite, and is not an operation of a real queue",
}
"""These methods have no row, for these reasons."""

_CONTENTS = {"tasks": "task:a task:b dead:a dead:b", "delivery": "put:a put:b"}
"""The store holds this when an operation begins."""


def columns(profile: str) -> dict[str, Interruption]:
    """Return the interruptions that every operation of a profile gets."""
    return {name: interruption(name, profile) for name, it in INTERRUPTIONS.items() if it.number}


def interruption(name: str, profile: str) -> Interruption:
    return QUEUE_PAUSE if (name, profile) == ("pause", "delivery") else INTERRUPTIONS[name]


def why_not_paired(profile: str, paused: Operation, second: Operation) -> str:
    """Return why no process can call `second` while another is paused in a call, or ""."""
    if profile == "delivery" and paused.kind not in ("open", "close") and second.kind != "open":
        return (
            f"{second.method} needs an open queue, and the process that is paused in "
            f"{paused.method} has the queue to itself; the pair with open checks that"
        )
    return ""


def _written() -> dict[str, Scenario]:
    text = Path(__file__).with_name("scenarios.toml").read_text(encoding="utf-8")
    return {case_id: Scenario(**keys) for case_id, keys in tomllib.loads(text).items()}


def _generated(written: dict[str, Scenario]) -> Iterator[tuple[str, Scenario]]:
    """Yield the id and the scenario of each cell that no written scenario tries."""
    for profile, operations in OPERATIONS.items():
        for name, column in columns(profile).items():
            alike = [
                it for it in written.values() if (it.profile, it.interruption) == (profile, name)
            ]
            tried = {kind for it in alike if not it.small for kind in it.covered}
            for operation in operations:
                if name == "pause" or operation.kind not in tried:
                    area = ("Q" if profile == "delivery" else "") + operation.kind.upper()
                    case_id = f"L{column.level}-{area}-{column.number}"
                    yield case_id, _cell(profile, operation, name)


def _cell(profile: str, operation: Operation, name: str) -> Scenario:
    """Return the scenario that interrupts one operation in one way."""
    subject = f"a queue's {operation.method}" if profile == "delivery" else operation.method
    scenario = Scenario(
        title=interruption(name, profile).title.format(subject),
        requires=operation.requires,
        interruption=name,
        script="",
        profile=profile,
        interrupts=[operation.kind],
        batched=operation.kind in ("sync", "tick", "close"),
    )
    if name == "pause":
        return _with_pause(scenario, operation)
    return _with_script(scenario, operation)


def _with_script(scenario: Scenario, operation: Operation) -> Scenario:
    """Let one process fill the store, call the operation, and go on."""
    if operation.kind == "open":
        before = _filled_by_another(scenario.profile, ending="exit")
        return replace(scenario, before=before, script=f"open {operation.then}")
    filling = f"open {_CONTENTS[scenario.profile]} {operation.first}"
    return replace(scenario, script=f"{filling} {operation.word} {operation.then}")


def _with_pause(scenario: Scenario, operation: Operation) -> Scenario:
    """Fill the store, and name the word that is paused and what others do meanwhile."""
    if operation.kind == "open":
        script = _filled_by_another(scenario.profile, ending="close")
    else:
        script = f"open {_CONTENTS[scenario.profile]} {operation.first}"
    if scenario.profile == "tasks":  # Worker 2 needs an open store, and a task that it can remove.
        script = f"2/open 2/task:x {script}"
    seconds = OPERATIONS[scenario.profile]
    others = [it.other for it in seconds if not why_not_paired(scenario.profile, operation, it)]
    return replace(scenario, script=script, word=operation.word, others=others)


def _filled_by_another(profile: str, ending: str) -> str:
    """Return a script in which worker 4 fills the store, so that `open` has something to find."""
    return " ".join(f"4/{word}" for word in ("open", *_CONTENTS[profile].split(), ending))


def _repetitions() -> Iterator[tuple[str, Scenario]]:
    """Yield a case for each change in which its caller is killed, and another process repeats it.

    The second call may find its work done, although that work is not durable yet.
    """
    for operation in OPERATIONS["tasks"]:
        if operation.kind in CHANGES:
            scenario = Scenario(
                title=f"a power cut after another process has repeated a killed {operation.method}",
                requires=operation.requires,
                interruption="kill, successor, power cut",
                script=f"open {_CONTENTS['tasks']} {operation.word}",
                others=[f"2/open 2/{operation.word}"],
                needs="not fsync_policy=never",
            )
            yield f"L3-{operation.kind.upper()}-108", scenario


def _register(case_id: str, scenario: Scenario) -> None:
    how = interruption(scenario.interruption, scenario.profile)
    assert case_id[1] == str(how.level), f"{case_id} has an interruption of level {how.level}"
    basis = "stores, caller_ids" if scenario.profile == "tasks" else ""
    if scenario.profile == "delivery" and how.level == 4:
        basis = "uses_path"  # A queue behind a connection is not tried with failing calls.
    crashes_servers = scenario.interruption in ("kill", "power cut")
    group = CaseGroup(f"{basis}, {how.needs}", scenario.profile, 240.0, crashes_servers)
    group.add(case_id, scenario.title, scenario.requires, how.play, scenario, needs=scenario.needs)


WRITTEN = _written()
SCENARIOS = WRITTEN | dict(_generated(WRITTEN)) | dict(_repetitions())
"""This holds every case of levels 2 to 5, by id."""

for _case_id, _scenario in SCENARIOS.items():
    _register(_case_id, _scenario)
