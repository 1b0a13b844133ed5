"""The conformance suite finds out which guarantees of a backend hold.

It judges a backend by its calls, and by the `Capabilities` that it declares.
Each case tries one promise. It has an id that never changes, a level, the requirements that it
cites, and a mutant: a backend with one fault, on which the case is shown to fail.

    cases/      try one promise each; begin here
    harness/    gives a case its backend, its directory, its processes and its clock
    runner/     runs the cases and writes the report
    oracle/     knows what a backend may show after the calls that it acknowledged
    protocol/   talks to a backend in this process, in another one, or behind an adapter
    crash/      computes every state in which a crash may leave the files
    blackbox/   runs any adapter under strace, and kills, crashes, pauses or fails it at each call
    mutants/    have one fault each, and prove that the cases find it
    adapters/   connect Python objects and the built-in backends

`claims` and `verdict` are the words that all of them use; `plugin` runs the suite under pytest.

Imports are lazy, because the pytest plugin lives here: importing this package must not import
anybody's backend before coverage has started.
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
"""Where the public names are, the quickest to import first."""


def __getattr__(name: str) -> object:
    """The public name, from its module, on first use."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    modules = (import_module(f"{__name__}.{it}") for it in _MODULES.split())
    return next(getattr(it, name) for it in modules if hasattr(it, name))
