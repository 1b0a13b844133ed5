"""Checking traces with TLC, all of one kind in one run.

TLC says which traces are behaviours of the spec: the node of a trace's end is printed
when it is reached. For a trace that is none, `explain` finds the step and the guard.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from dev.trace import module
from dev.trace.dead_tasks_spec import DEAD
from dev.trace.delivery_spec import DELIVERY
from dev.trace.format import Trace
from dev.trace.module import TraceTree
from dev.trace.spec_binding import TOLD, TraceBinding
from dev.trace.wal_spec import WAL
from lychgate_tools.check.spec_dir import Spec, in_words
from lychgate_tools.tlc import sany
from lychgate_tools.tlc.runner import Runner, TlcRun, TlcTask
from lychgate_tools.tlc.sany import Parsed
from lychgate_tools.ui import ExitCode, UserError, nearest, unknown

_KINDS = {kind.module: kind for kind in (DEAD, DELIVERY, WAL)}
_CODES = {"parse": ExitCode.SHORT, "timeout": ExitCode.INCONCLUSIVE}


@dataclass
class Batch:
    """Traces of one kind and one set of constants, and what TLC said of them."""

    kind: TraceBinding
    traces: list[Trace]
    accepted: list[bool] = field(default_factory=list)
    distinct: int = 0  # steps that are left after equal beginnings were joined
    states: int = 0
    seconds: float = 0.0

    @property
    def steps(self) -> int:
        return sum(len(trace.events) for trace in self.traces)


@dataclass
class TraceChecker:
    """A spec that was parsed once, and a runner."""

    spec: Spec
    runner: Runner
    memory: str = "2g"  # of Java
    timeout_s: float = 600.0  # for one run of TLC
    invariants: bool = False
    _parsed: dict[str, Parsed] = field(default_factory=dict)
    _arms: dict[str, dict[str, str]] = field(default_factory=dict)
    _heads: dict[tuple[str, str, str, str], str] = field(default_factory=dict)

    @cached_property
    def modules(self) -> dict[str, str]:
        return in_words(self.spec.modules())

    def parsed(self, kind: TraceBinding) -> Parsed:
        if kind.root not in self.modules:
            raise UserError(f"no module {kind.root}.tla in {self.spec.root}", ExitCode.FAULT)
        if kind.root not in self._parsed:
            self._parsed[kind.root] = sany.parse(self.runner.tools, self.modules, kind.root)
        return self._parsed[kind.root]

    def arms(self, kind: TraceBinding) -> dict[str, str]:
        """Per action of the spec, how it is applied to an event; worked out once."""
        if kind.root not in self._arms:
            self._arms[kind.root] = module.arms_of(self.parsed(kind), self.modules, kind)
        return self._arms[kind.root]

    def check(
        self, traces: Sequence[Trace], on_progress: Callable[[int], None] | None = None
    ) -> list[Batch]:
        """All traces, one run of TLC for each kind and set of constants."""
        batches: dict[tuple[str, str], Batch] = {}
        for trace in traces:
            if (kind := _KINDS.get(trace.module)) is None:
                error = unknown("module to check traces of", trace.module, _KINDS)
                raise UserError(f"{trace.name}: {error.message}", ExitCode.USAGE)
            self._look(trace, kind)
            key = kind.module, json.dumps(dict(trace.constants), sort_keys=True)
            batches.setdefault(key, Batch(kind, [])).traces.append(kind.prepared(trace))
        for batch in batches.values():
            begun, tree = time.monotonic(), TraceTree(batch.traces, batch.kind)
            run = self.run(batch, tree, on_progress=on_progress)
            reached = {int(line) for line in run.output.loose if line.isdigit()}
            batch.accepted = [tree.ends[number] in reached for number in range(len(batch.traces))]
            batch.distinct = sum(node > 0 for node in tree.nodes)
            batch.states, batch.seconds = run.verdict.distinct or 0, time.monotonic() - begun
        return list(batches.values())

    def _look(self, trace: Trace, kind: TraceBinding) -> None:
        """What no spec could make sense of is a mistake in the file and no verdict."""
        self._demand(trace, 1, kind.constant in trace.constants, f"no constant {kind.constant}")
        names, said = set(kind.names), f"seen has to hold {', '.join(sorted(kind.names))}"
        self._demand(trace, 1, not names or set(trace.seen) == names, said)
        seen = trace.seen
        for event in trace.events:
            head = kind.module, event.action, event.worker, event.fiber
            if head not in self._heads:
                self._heads[head] = self._wrong(kind, *head[1:])
            self._demand(trace, event.line, not self._heads[head], self._heads[head])
            if event.seen is not seen:
                seen = event.seen
                self._demand(trace, event.line, not names or set(seen) == names, said)

    def _wrong(self, kind: TraceBinding, action: str, worker: str, fiber: str) -> str:
        """What is wrong with who did what in an event; empty if nothing is."""
        known = {*self.arms(kind), *TOLD}
        if action not in known:
            return f"{kind.module} has no action {action!r}{nearest(action, known)}"
        for name in (worker, fiber):
            if name and not name.isidentifier():
                return f"{name!r} is not a name"
        step = self.parsed(kind).named(action)
        needs = {"w", "f"} if step is None else set(module.parameters(step, self.modules))
        for parameter, name, what in (("w", worker, "worker"), ("f", fiber, "fiber")):
            if parameter in needs and not name:
                return f"{action} needs a {what}"
        return ""

    def _demand(self, trace: Trace, line: int, fine: bool, said: str) -> None:
        if not fine:
            raise UserError(f"{trace.name}:{line}: {said}", ExitCode.USAGE)

    def run(
        self,
        batch: Batch,
        tree: TraceTree,
        watch: str = "",
        on_progress: Callable[[int], None] | None = None,
    ) -> TlcRun:
        """Run TLC with the constants of the whole batch. `watch` defines `WatchNext`, which is the
        next-state relation then. Raises UserError if TLC has not judged the traces."""
        kind = batch.kind
        definitions, values = kind.constants(batch.traces)
        config = ["CONSTANTS", *(f"  {name} {value}" for name, value in values.items())]
        config += ["INIT RunInit", "NEXT WatchNext" if watch else "NEXT RunNext"]
        if self.invariants and not watch:
            config.append(f"INVARIANTS {' '.join(kind.invariants)}")
        task = TlcTask(
            modules=self.modules | module.sources(tree, kind, self.arms(kind), definitions, watch),
            root=module.ROOT,
            config="\n".join(config) + "\n",
            deadlock=False,
            small=True,  # one state after another: the optimising compiler costs more than it gives
            memory=self.memory,
            timeout_s=self.timeout_s,
        )
        run = self.runner.run(task, on_progress)
        verdict = run.verdict
        if verdict.outcome == "violates":
            raise UserError(f"a trace of {kind.module} {verdict.said}", ExitCode.SHORT)
        if verdict.outcome != "ok":
            said = f"traces of {kind.module} were not checked: {verdict.detail or verdict.said}"
            raise UserError(said, _CODES.get(verdict.kind, ExitCode.FAULT))
        return run


@dataclass(frozen=True)
class TraceCoverage:
    """The actions of the spec that accepted traces took, and those that none took."""

    actions: list[str]
    not_visited: list[str]
    successions: int  # different pairs of one fiber's step and its next step


def coverage(checker: TraceChecker, batches: Sequence[Batch]) -> dict[str, TraceCoverage]:
    """The coverage of the accepted traces, by module."""
    found = {}
    for name, kind in {batch.kind.module: batch.kind for batch in batches}.items():
        possible = set(checker.arms(kind)) - kind.unseen
        pairs = {pair for batch in batches if batch.kind is kind for pair in _successions(batch)}
        taken = {action for _, action in pairs}
        found[name] = TraceCoverage(sorted(possible & taken), sorted(possible - taken), len(pairs))
    return found


def _successions(batch: Batch) -> Iterator[tuple[str, str]]:
    """Each step of an accepted trace with the step of the same fiber before it."""
    for trace, accepted in zip(batch.traces, batch.accepted, strict=True):
        before: dict[tuple[str, str], str] = {}
        for event in trace.events if accepted else ():
            who, action = (event.worker, event.fiber), batch.kind.action_of(event)
            yield before.get(who, ""), action
            before[who] = action
