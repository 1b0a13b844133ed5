"""A plan holds everything that determines one run. `lychgate replay` takes its JSON form:

    {"target": …, "model": …, "workload": …, "setting": {…}, "fault": […],
     "phases": [[choices, crash state, how], …]}

A phase is a list of choices and an ending. It ends with a power cut that left the crash state with
this digest, with a kill of all processes (`kill`), or with the violation itself. The target is
`engine` or the name of a mutant. The setting lists only the values that differ from the defaults.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from dataclasses import fields as dataclass_fields
from itertools import groupby

from lychgate_tools.simulator.faults import Lasting, Loss, SimulatedFault
from lychgate_tools.simulator.target import ATTEMPTS, ENGINE, ROTATE_NEVER, SimulatedEngine
from lychgate_tools.simulator.workload import Workload, parse_workload


@dataclass(frozen=True, slots=True)
class RunPhase:
    """Holds the choices up to a crash, and the crash state that it left."""

    choices: tuple[int, ...]
    state: str | None = None
    how: str = ""


@dataclass(frozen=True, slots=True)
class Setting:
    """Holds what a run needs to know besides its workload. The explorer takes it from
    its bounds.
    """

    kills: int = 0
    revive: str = ""
    """These are the steps of a new process after a kill."""
    second: str = "list,pending,add:z,list"
    """These are the steps of the first process between a power cut and a second one."""
    attempts: int = ATTEMPTS
    """This is the number of attempts on the lock of the dead-letter store before a call
    times out.
    """
    rotate: int = ROTATE_NEVER
    """This is the size in bytes at which a WAL is rotated."""
    images_max: int = 50_000
    torn_max: int = 4096
    sample: int = 2_000
    seed: int = 1


@dataclass(frozen=True, slots=True)
class RunPlan:
    """Holds everything that determines one run."""

    workload: Workload
    target: str = ENGINE
    model: str = "portable"
    fault: SimulatedFault | None = None
    phases: tuple[RunPhase, ...] = ()
    setting: Setting = Setting()

    def engine(self) -> SimulatedEngine:
        """Return the target with this plan's limits. Raises UserError for an unknown mutant."""
        return SimulatedEngine(self.target, self.setting.attempts, self.setting.rotate)

    def then(self, phase: RunPhase) -> RunPlan:
        return replace(self, phases=(*self.phases, phase))

    def __str__(self) -> str:
        fault = None
        if it := self.fault:
            fault = [it.at, it.code, it.keep, it.lasting.value, it.loss.value, it.lost]
            fault += [True] if it.cancels else []
        fields = {
            "target": self.target,
            "model": self.model,
            "workload": str(self.workload),
            "fault": fault,
            "setting": {
                field.name: getattr(self.setting, field.name)
                for field in dataclass_fields(Setting)
                if getattr(self.setting, field.name) != field.default
            },
            "phases": [[_packed(phase.choices), phase.state, phase.how] for phase in self.phases],
        }
        return json.dumps(fields, separators=(",", ":"))


def parse_plan(text: str) -> RunPlan:
    """Parse the JSON form of a plan. Raises ValueError."""
    try:
        fields = json.loads(text)
        fault = fields["fault"]
        if fault is not None:
            at, code, keep, lasting, loss, *rest = fault
            fault = SimulatedFault(at, code, keep, Lasting(lasting), Loss(loss), *rest)
        return RunPlan(
            parse_workload(fields["workload"]),
            str(fields["target"]),
            str(fields["model"]),
            fault,
            tuple(RunPhase(_unpacked(c), state, how) for c, state, how in fields["phases"]),
            Setting(**fields.get("setting", {})),
        )
    except (KeyError, TypeError, IndexError, AttributeError, json.JSONDecodeError) as error:
        hint = "copy the whole JSON text that the simulator printed, with its quotes"
        raise ValueError(f"this is not a valid plan ({error!r}); {hint}") from error


def _packed(choices: tuple[int, ...]) -> list[object]:
    """Shorten each run of zeros to a text, such as "12x" for twelve zeros."""
    found: list[object] = []
    for choice, group in groupby(choices):
        run = list(group)
        found += run if choice else [f"{len(run)}x"]
    return found


def _unpacked(packed: list[object]) -> tuple[int, ...]:
    found: list[int] = []
    for item in packed:
        if isinstance(item, str):
            found += [0] * int(item.removesuffix("x"))
        elif isinstance(item, int):
            found.append(item)
        else:
            raise ValueError(f"a choice in a plan must be a number, not {item!r}")
    return tuple(found)
