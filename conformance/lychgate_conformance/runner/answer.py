"""The answer of a report: what holds when, and which distinct faults there are.

    process kill: loses tasks · power cut: safe · races: hangs

Every form of the report opens with this line. A fault shows in many cases, so that failures are
grouped by their cause. The shortest message with the worst effect stands for its group.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from lychgate_conformance.runner.result import Result
from lychgate_conformance.verdict import (
    ANOTHER_FAULT,
    EFFECTS,
    NO_MISSING_CALL,
    THROUGH,
    Verdict,
    effect_of,
)

GUARANTEES = {
    "calls": r"L0-",
    "process kill": r"L1-Q?KILL|L2-",
    "power cut": r"L3-|L4-(SYNC|CRASH|QSYNC|QCRASH)",
    "failed calls, full disk": r"L4-",
    "restarts": r"L1-Q?OPEN",
    "races": r"L[15]-",
}
"""What a user asks for: the cases that answer it. The first that fits a case counts."""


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

    @property
    def cause(self) -> str:
        return self.signature.partition(THROUGH)[2]

    def explains(self, other: DistinctFault) -> bool:
        """One cause may have several effects. Some cases see an effect and cannot name its cause,
        such as kills at random moments."""
        if self.guarantee != other.guarantee:
            return False
        if self.cause and not other.cause:
            return self.effect == other.effect
        if self.cause in ("", NO_MISSING_CALL):
            return self.signature == other.signature
        return self.cause == other.cause

    def __str__(self) -> str:
        ids = ", ".join(self.case_ids[:4])
        more = f" and {len(self.case_ids) - 4} more" if len(self.case_ids) > 4 else ""
        example = self.example.removeprefix("process kill: ").removeprefix("host crash: ")
        return f"{self.guarantee}: {self.signature if self.cause else example} ({ids}{more})"


def guarantee_of(case_id: str) -> str:
    return next(name for name, pattern in GUARANTEES.items() if re.match(pattern, case_id))


def faults_of(results: Sequence[Result]) -> list[DistinctFault]:
    """The distinct faults behind the failures that count."""
    examples = []
    for result in sorted(results, key=lambda it: (len(it.message), it.case.id)):
        if result.counts_as is Verdict.FAIL:
            texts = result.message.split(ANOTHER_FAULT)
            for signature, text in zip(result.signature.split("\n"), texts, strict=False):
                case_id, first = result.case.id, text.partition("\n")[0]
                named = guarantee_of(case_id), effect_of(signature), signature
                examples.append(DistinctFault(*named, first, (case_id,)))
    groups: list[list[DistinctFault]] = []
    for it in sorted(examples, key=lambda it: (not it.cause, [*EFFECTS].index(it.effect))):
        if group := next((some for some in groups if any(one.explains(it) for one in some)), None):
            group.append(it)
        else:
            groups.append([it])
    found = [
        replace(some[0], case_ids=tuple(dict.fromkeys(it.case_ids[0] for it in some)))
        for some in groups
    ]
    return sorted(found, key=lambda it: ([*GUARANTEES].index(it.guarantee), min(it.case_ids)))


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
        return min(effects, key=[*EFFECTS].index)
    if any(it.known for it in results):
        return "known failures only"
    for verdict, word in (
        (Verdict.HARNESS_ERROR, "not judged: the adapter or the suite failed"),
        (Verdict.INCONCLUSIVE, "no answer in time"),
        (Verdict.NOT_MEASURED, "NOT MEASURED"),
    ):
        if verdict in {it.verdict for it in results}:
            return word
    cut = any(it.partial or it.verdict is Verdict.SKIPPED for it in results)
    return "safe in what was tried" if cut else "safe"


def headline(results: Sequence[Result]) -> str:
    """The answer in one line; empty when nothing was tried."""
    return " · ".join(f"{name}: {word}" for name, word in answers(results).items())


def unexercised(results: Sequence[Result]) -> list[str]:
    """The capabilities that the backend offers, and that none of these cases has used."""
    unused = [set(it.unused) for it in results]
    return sorted(set.intersection(*unused)) if unused else []


def opening_lines(results: Sequence[Result]) -> list[str]:
    """The first lines of each form of the report: the answer, the faults, what was not tried."""
    lines = [headline(results)]
    lines += [f"fault {number}, {it}" for number, it in enumerate(faults_of(results), 1)]
    if names := unexercised(results):
        lines.append(f"offered and not exercised: {', '.join(names)}")
    return lines
