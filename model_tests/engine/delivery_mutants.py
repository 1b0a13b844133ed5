"""Reads the mutants of the delivery queue, and runs the test that must notice one."""

from __future__ import annotations

from pathlib import Path

from engine import delivery_behaviour, delivery_damage
from engine.delivery_simulator import DeliveryExplorer, faults
from lychgate_tools.simulator.mutant import EngineMutant, read_mutants

ALL = tuple(read_mutants(Path(__file__).with_suffix(".txt")))


def detect(mutant: EngineMutant) -> None:
    """Raises an error when the test of this mutant notices something."""
    if mutant.part == "crashed":
        DeliveryExplorer().explore(mutant.workload, 1)
    elif mutant.part == "failing":
        explorer = DeliveryExplorer(after_fault=30)
        calls = explorer.calls(mutant.workload)
        for fault in faults(calls):
            if calls[fault.at - 1] in mutant.focus:
                explorer.explore(mutant.workload, 1, fault)
    else:
        module = {"behaviour": delivery_behaviour, "damage": delivery_damage}[mutant.part]
        getattr(module, mutant.workload)()
