"""Run the conformance suite on the stores of other projects, and collect the results.

Only a few cases are run for each question of the page, so that a store takes a minute or two.
`lychgate conform` runs the rest. A store that does not promise to survive a kill or a power cut is
tried all the same, because its users want to know what they may lose.
"""

from __future__ import annotations

import os
import re
import shlex
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace

from examples.third_party import Listed, all_stores, spec
from examples.third_party.mapping_adapter import DURABLE
from lychgate_conformance import Options, Report, Target, Verdict, load_target, run
from lychgate_conformance.adapter.served import ServerCommand
from lychgate_conformance.capabilities import STORE, as_mapping, merge
from lychgate_conformance.harness.case import LEVELS, all_cases
from lychgate_conformance.harness.target import on_server
from lychgate_conformance.runner.result import Result
from lychgate_conformance.verdict import ANOTHER_BUG, THROUGH, file_systems_in

SEED = 0
CASES = (
    *("L1-KILL-001", "L1-KILL-002", "L1-KILL-003", "L2-CUT-004"),
    "L3-HANDOFF-001",
    *("L4-DEAD-001", "L4-SHORT-001", "L4-TASK-001"),
)
BEYOND = ("L3-HANDOFF-001",)
"""These cases are also run on a store that does not promise to survive a power cut."""
FEW = ("L0-ADD-001", "L0-DEAD-001", "L1-OPEN-003")
"""If two settings differ only in durability, one of them gets only these cases and `BEYOND`."""
ON_SERVERS = ("L0-ADD-001", "L0-DEAD-001", "L2-CUT-004", "L3-HANDOFF-001")
"""A server gets only these cases, because it is started once for each crash state."""

COUNTED = {
    "passed": (Verdict.PASS,),
    "failed": (Verdict.FAIL,),
    "not supported": (Verdict.NOT_SUPPORTED,),
    "NOT MEASURED": (Verdict.NOT_MEASURED,),
    "no verdict": (Verdict.INCONCLUSIVE, Verdict.HARNESS_ERROR),
    "left out": (Verdict.SKIPPED,),
}


@dataclass(frozen=True, slots=True)
class Observation:
    """This describes a case that did not pass, and has the command that reproduces it."""

    case_id: str
    title: str
    verdict: str
    what: str
    after: str
    """These calls came before the failure, if the suite has shrunk the example."""
    where: str
    """The failure can happen under these file-system models. This is empty below level 3."""
    replay: str
    crash: str = ""
    """This lists the files that were left, the first calls that were lost, the cause and the fix.
    """


@dataclass(frozen=True, slots=True)
class ListedStore:
    """This holds the results of one store with one setting."""

    spec: str
    version: str | None
    capabilities: str
    counts: dict[str, dict[str, int]]
    """This counts the verdicts of each level. It is empty if the store is not installed."""
    observations: tuple[Observation, ...]
    beyond: tuple[Observation, ...]
    beyond_passed: int
    """This many cases of `BEYOND` passed. It is -1 if the store promises to survive a power cut."""
    measured: str = ""
    """This sentence says when and where the store was measured."""


def store_named(name: str) -> type[Listed]:
    return next(it for it in all_stores() if spec(it) == name)


def hold(name: str) -> ListedStore:
    """Run the cases on the store of this name."""
    store = store_named(name)
    if store.peer.version is None:
        return ListedStore(name, None, "", {}, (), (), -1)
    chosen = tuple(it.id for it in all_cases() if _is_chosen(it.id, store))
    options = Options(case_ids=chosen, skip=_skipped(store, chosen), seed=SEED)
    with ExitStack() as stack:
        if store.peer.server:
            target = stack.enter_context(on_server(_server(store), lambda: load_target(name)))
        else:
            target = load_target(name)
        report = _run(target, options)
        beyond = (
            None if target.capabilities.survives_host_crash else _beyond(target, store, options)
        )
    return ListedStore(
        name,
        store.peer.version,
        _capabilities(report),
        _counts(report, store),
        _observations(report),
        () if beyond is None else _observations(beyond),
        -1 if beyond is None else beyond.counts()[Verdict.PASS],
    )


def _run(target: Target, options: Options) -> Report:
    report = run(target, options)
    if not report.complete:  # An interrupted measurement must not replace a whole one.
        raise KeyboardInterrupt
    return report


def _server(store: type[Listed]) -> ServerCommand:
    words, setup = (tuple(shlex.split(it)) for it in (store.peer.server, store.peer.setup))
    return ServerCommand(words, setup, user="nobody" if os.geteuid() == 0 else "")


def _beyond(target: Target, store: type[Listed], options: Options) -> Report:
    """Try power cuts on a store that promises nothing for them, and kills likewise."""
    more = dict(DURABLE)
    case_ids = [it for it in BEYOND if not store.peer.server or it in ON_SERVERS]
    if not target.capabilities.survives_process_kill:
        more["survives_process_kill"] = True
        case_ids.append("L2-CUT-004")
    words = [
        word for key, value in more.items() for word in ("--capability", f"{key}={_word(value)}")
    ]
    options = replace(
        options, case_ids=tuple(case_ids), skip={}, replay_options=(*options.replay_options, *words)
    )
    return _run(replace(target, capabilities=merge(target.capabilities, more)), options)


def _is_chosen(case_id: str, store: type[Listed]) -> bool:
    if store.peer.server:
        return case_id in ON_SERVERS
    if store.peer.like:
        return case_id in (*FEW, *(BEYOND if store.claims["survives_host_crash"] else ()))
    return case_id in (*FEW, *CASES)


def _skipped(store: type[Listed], chosen: tuple[str, ...]) -> dict[str, str]:
    return {key: why for key, why in store.peer.leaves_out.items() if key in chosen}


def _counts(report: Report, store: type[Listed]) -> dict[str, dict[str, int]]:
    """Count the verdicts of each level. A case that was not chosen counts as left out."""
    found = {}
    for level in LEVELS:
        counted = Counter(report.counts(level))
        row = {word: sum(counted[it] for it in verdicts) for word, verdicts in COUNTED.items()}
        others = [it for it in all_cases() if it.level == level and not _is_chosen(it.id, store)]
        row["left out"] += len(others)
        found[str(level)] = row
    return found


def _capabilities(report: Report) -> str:
    """Describe the capabilities that differ from the debugs."""
    plain, mine = as_mapping(STORE), as_mapping(report.capabilities)
    differ = [f"{name}={_word(value)}" for name, value in mine.items() if value != plain[name]]
    return ", ".join(differ) or "the defaults"


def _word(value: object) -> str:
    return ("yes" if value else "no") if isinstance(value, bool) else str(value)


def _observations(report: Report) -> tuple[Observation, ...]:
    quiet = (Verdict.PASS, Verdict.NOT_SUPPORTED, Verdict.SKIPPED)
    tried = (it for it in report.results if not it.untried)
    return tuple(_observation(it) for it in tried if it.verdict not in quiet)


def _observation(result: Result) -> Observation:
    """Describe the bug of a result that can happen on the most file systems."""
    bugs = result.message.split(ANOTHER_BUG)
    shown = max(range(len(bugs)), key=lambda it: len(file_systems_in(bugs[it])))
    fix = [it for it in bugs[-1].splitlines() if it.startswith("suggested fix: ")]
    cause = result.signature.split("\n")[shown].partition(THROUGH)[2]
    lines = bugs[shown].splitlines() or [""]
    words = [it.strip() for it in lines[1:] if re.match(r"  \S", it)]
    history = words[: _end_of_history(lines)] if len(lines) > 1 else []
    hit = [it.removeprefix("hit under: ") for it in lines if it.startswith("hit under: ")]
    what = _lasting(lines[0].removeprefix("power cut: "))
    return Observation(
        result.case.id,
        result.case.title,
        result.verdict.value,
        what if len(what) <= _WHAT_MAX else f"{what[:_WHAT_MAX]}…",
        _lasting("; ".join(history)),
        hit[0] if hit else "",
        shlex.join(result.replay),
        _lasting("\n".join(_crash(lines, cause, fix))),
    )


_WHAT_MAX = 240
_LINES_MAX = 4


def _crash(lines: list[str], cause: str, fix: list[str]) -> Iterator[str]:
    """Yield the files that a bug leaves, what was lost, the cause and the suggested fix."""
    own = "\n".join(lines)
    for head, body in re.findall(r"^(crash state|lost with the crash).*((?:\n  .*)+)", own, re.M):
        found = re.findall(r"^  \S.*[^/\n]$", body, re.M) or ["  no file"]
        yield from (f"{head}:", *found[:_LINES_MAX], *(["  …"] if found[_LINES_MAX:] else []))
    yield from [f"cause: {cause}"] if cause else []
    yield from (it.replace(", and ", ",\n  and ") for it in fix)


def _lasting(text: str) -> str:
    """Remove the directories and temporary names of this run from the text of a report."""
    return re.sub(r"\btmp[\w*]+", "tmp…", re.sub(r"/[^\s'\"]*/store\b", "/store", text))


def _end_of_history(lines: list[str]) -> int:
    """Return the number of indented lines before the crash state begins."""
    count = 0
    for line in lines[2:]:
        if not line.startswith(" "):
            break
        count += bool(re.match(r"  \S", line))
    return count
