"""The answer of a report: what holds when, and which distinct faults there are.

    process kill: loses tasks · power cut: safe · races: hangs

Every form of the report opens with this line. A fault shows in many cases, so that failures are
grouped by their signature, and the shortest message of a group stands for it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from lychgate_conformance.runner.result import Result
from lychgate_conformance.verdict import ANOTHER_FAULT, Verdict

GUARANTEES = {
    "calls": r"L0-",
    "process kill": r"L1-Q?KILL|L2-",
    "power cut": r"L3-|L4-(SYNC|CRASH|QSYNC|QCRASH)",
    "failed calls, full disk": r"L4-",
    "restarts": r"L1-Q?OPEN",
    "races": r"L[15]-",
}
"""What a user asks for: the cases that answer it. The first that fits a case counts."""

_EFFECTS = {
    "hangs": r"waits? for ever|does not end|within its time",
    "cannot be opened afterwards": r"open(ed)?( and read it)? raised|cannot be opened",
    "dies": r"process .*ended|died",
    "loses tasks": r"\blost\b|\bmissing\b|not what was acknowledged",
    "shows what is gone": r"came back|never added|too many|twice",
    "raises errors": r"\braised\b",
}
"""What a failure means to a user: words of its first line."""
_OTHERWISE = "wrong results"


@dataclass(frozen=True, slots=True)
class DistinctFault:
    """One fault, the cases in which it shows, and its shortest example."""

    guarantee: str
    effect: str
    signature: str
    example: str
    """Its first line."""
    case_ids: tuple[str, ...]
    """The case of the example comes first."""

    def __str__(self) -> str:
        ids = ", ".join(self.case_ids[:4])
        more = f" and {len(self.case_ids) - 4} more" if len(self.case_ids) > 4 else ""
        example = self.example.removeprefix("process kill: ").removeprefix("host crash: ")
        return f"{self.guarantee}: {example} ({ids}{more})"


def guarantee_of(case_id: str) -> str:
    return next(name for name, pattern in GUARANTEES.items() if re.match(pattern, case_id))


def effect_of(message: str) -> str:
    """What a failure with this message means, in two or three words."""
    first = message.partition("\n")[0]
    return next((it for it, pattern in _EFFECTS.items() if re.search(pattern, first)), _OTHERWISE)


def faults_of(results: Sequence[Result]) -> list[DistinctFault]:
    """The distinct faults behind the failures that count."""
    groups: dict[tuple[str, str], dict[str, str]] = {}
    for result in results:
        if result.counts_as is Verdict.FAIL:
            texts = result.message.split(ANOTHER_FAULT)
            for signature, text in zip(result.signature.split("\n"), texts, strict=False):
                key = guarantee_of(result.case.id), signature
                groups.setdefault(key, {})[result.case.id] = text
    found = []
    for (guarantee, signature), group in groups.items():
        ids = tuple(sorted(group, key=lambda it: ("\ncure: " not in group[it], len(group[it]))))
        first = group[ids[0]].partition("\n")[0]
        found.append(DistinctFault(guarantee, effect_of(first), signature, first, ids))
    return found


def answers(found: Sequence[Result]) -> dict[str, str]:
    """What holds and what does not, for each guarantee of which there is something to say."""
    words = {}
    for name in GUARANTEES:
        results = [it for it in found if guarantee_of(it.case.id) == name]
        if any(it.verdict not in (Verdict.NOT_CLAIMED, Verdict.SKIPPED) for it in results):
            words[name] = _word(results)
    return words


def _word(results: Sequence[Result]) -> str:
    if effects := {it.effect for it in faults_of(results)}:
        return min(effects, key=[*_EFFECTS, _OTHERWISE].index)
    if any(it.known for it in results):
        return "known failures only"
    for verdict, word in (
        (Verdict.HARNESS_ERROR, "not judged: the adapter or the suite failed"),
        (Verdict.INCONCLUSIVE, "no answer in time"),
        (Verdict.NOT_MEASURED, "NOT MEASURED"),
    ):
        if verdict in {it.verdict for it in results}:
            return word
    return "safe in what was tried" if any(it.partial for it in results) else "safe"


def headline(results: Sequence[Result]) -> str:
    """The answer in one line; empty when nothing was tried."""
    return " · ".join(f"{name}: {word}" for name, word in answers(results).items())
