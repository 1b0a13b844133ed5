"""The conformance suite finds out which guarantees of a backend hold.

It judges a backend by the results of its calls, and by the `Capabilities` that it declares. Each
case tests one guarantee. A case has an id that never changes, a level, and the requirements that it
cites. A mutant is a backend with one deliberate bug, which shows that a case can fail.

    cases/      test one guarantee each; begin here
    harness/    gives a case its backend, its directory, its processes and its clock
    runner/     runs the cases and writes the report
    oracle/     knows what a backend may show after the calls that it acknowledged
    protocol/   talks to a backend in this process, in another one, or behind an adapter
    crash/      computes every state in which a crash may leave the files
    blackbox/   runs any adapter under strace, and kills, crashes, pauses or fails it at each call
    mutants/    have one bug each, and prove that the cases find it
    adapters/   connect Python objects and the built-in backends

`capabilities` and `verdict` define the terms that all of these use. `plugin` runs the suite under
pytest.

Imports are lazy, because pytest loads the plugin from this package, and no backend may be imported
before coverage has started.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from lychgate_conformance.capabilities import Capabilities
    from lychgate_conformance.harness.case import Case, all_cases
    from lychgate_conformance.harness.target import Target, load_target
    from lychgate_conformance.runner.options import Options
    from lychgate_conformance.runner.result import Report
    from lychgate_conformance.runner.run import run
    from lychgate_conformance.verdict import AdapterError, UsageError, Verdict

__all__ = [
    "AdapterError",
    "Case",
    "Capabilities",
    "Options",
    "Report",
    "Target",
    "UsageError",
    "Verdict",
    "all_cases",
    "load_target",
    "run",
]


_MODULES = (
    "verdict capabilities harness.case harness.target runner.result runner.options runner.run"
)
"""These modules hold the public names. The quickest to import comes first."""


def __getattr__(name: str) -> object:
    """Import a public name from its module when it is first used."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    modules = (import_module(f"{__name__}.{it}") for it in _MODULES.split())
    return next(getattr(it, name) for it in modules if hasattr(it, name))
