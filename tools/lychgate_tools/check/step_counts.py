"""A count of each action's steps that does not slow TLC down.

TLC's option -coverage also counts every subexpression and the values of every variable, which can
cost half as much again as the search. A recent TLC can count the actions alone, but then prints no
table. A generated module therefore prints one, from a POSTCONDITION that is always true.
"""

from __future__ import annotations

from dataclasses import replace

from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.runner import TlcRun, TlcTask
from lychgate_tools.tlc.toolchain import Toolchain

_NAME = "LychgateSteps"

# TLC sorts the actions, and fails if it cannot compare their arguments, as in `Set(1) \/ Set("a")`.
# The assumption makes that happen before the search. Each row is a string, which TLC does not wrap.
_MODULE = r"""---- MODULE LychgateSteps ----
EXTENDS {root}
LychgateTlc == INSTANCE TLC
ASSUME \A LychgateAction \in LychgateTlc!TLCGet("spec").actions : TRUE
LychgateSteps ==
  \A LychgateAction \in LychgateTlc!TLCGet("spec").actions :
    LychgateTlc!PrintT(LychgateTlc!ToString(<<
      "lychgate steps", LychgateAction.name, LychgateAction.location.module,
      LychgateAction.location.beginLine, LychgateAction.location.beginColumn,
      LychgateAction.location.endLine, LychgateAction.location.endColumn,
      LychgateAction.coverage.generated>>))
====
"""


def is_possible(task: TlcTask, tools: Toolchain) -> bool:
    """Return True if this TLC has the counters, and the model has steps and no POSTCONDITION."""
    config = cfg.parse(task.config)
    return tools.is_recent and bool(config.behaviour) and not config.names("POSTCONDITIONS")


def in_place_of_coverage(task: TlcTask) -> TlcTask:
    """Return the same task, in which our module prints the steps, and TLC gets no -coverage."""
    modules = {**task.modules, _NAME: _MODULE.format(root=task.root)}
    config = f"{task.config}\nPOSTCONDITION {_NAME}\n"
    return replace(task, modules=modules, root=_NAME, config=config, extra=(), counts_actions=True)


def may_have_broken(run: TlcRun) -> bool:
    """Return True if a run lacks the table, or if its error may come from our module."""
    verdict = run.verdict
    if verdict.outcome == "ok":
        return not verdict.coverage
    return verdict.kind in ("parse", "config") or any(_NAME in line for line in verdict.remarks)
