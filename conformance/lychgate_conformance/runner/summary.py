"""The summary of a report says which guarantees hold, and lists the distinct bugs.

    process kill: loses tasks · power cut: safe · races: hangs

Every form of the report opens with such a line. One bug makes many cases fail, so failures are
grouped by their cause. The shortest message with the worst effect represents its group.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from lychgate_conformance.powercut.models import VERDICT_MODELS
from lychgate_conformance.runner.result import Result
from lychgate_conformance.verdict import (
    ANOTHER_BUG,
    CHARGED,
    EFFECTS,
    THROUGH,
    Verdict,
    effect_of,
    file_systems_in,
    same_cause,
)

GUARANTEES = {
    "calls": r"L0-",
    "process kill": r"L1-(Q?KILL|OWN-00[2-7])|L2-",
    "power cut": r"L3-",
    "failed calls, full disk": r"L4-",
    "restarts": r"L1-Q?OPEN",
    "races": r"L[15]-",
}
"""Each guarantee has a pattern for the ids of its cases. A case belongs to the first match."""


@dataclass(frozen=True, slots=True)
class Bug:
    """A bug has the cases in which it appears, and its shortest example."""

    guarantee: str
    effect: str
    signature: str
    example: str
    """This is the first line of the example's message."""
    case_ids: tuple[str, ...]
    """The case of the example comes first."""
    file_systems: tuple[str, ...] = ()
    """If the bug needs a power cut, it was seen under these file-system models."""

    @property
    def cause(self) -> str:
        return self.signature.partition(THROUGH)[2]

    @property
    def is_charged(self) -> bool:
        """Tell whether a case of another guarantee hit this bug without its interruption."""
        return CHARGED in self.signature

    def explains(self, other: Bug) -> bool:
        """Tell whether another failure has the same cause as this one.

        A proven cause is the same in every case and at every level, and may have several effects.
        A failure without one, such as that of a kill at a random moment, belongs to a bug with
        the same guarantee and effect.
        """
        if other.cause:
            power_cut = bool(self.file_systems or other.file_systems)
            return same_cause(self.cause, other.cause, power_cut)
        if self.guarantee != other.guarantee:
            return False
        if self.guarantee != "calls" or other.is_charged:
            return self.effect == other.effect
        return self.signature == other.signature

    def __str__(self) -> str:
        ids = ", ".join(self.case_ids[:4])
        more = f" and {len(self.case_ids) - 4} more" if len(self.case_ids) > 4 else ""
        example = self.example.removeprefix("process kill: ").removeprefix("power cut: ")
        where = f"; on {', '.join(self.file_systems)}" if self.file_systems else ""
        return f"{self.guarantee}: {self.signature if self.cause else example}{where} ({ids}{more})"


def guarantee_of(case_id: str) -> str:
    return next(name for name, pattern in GUARANTEES.items() if re.match(pattern, case_id))


def _examples(results: Sequence[Result]) -> Iterator[Bug]:
    """Yield each bug of each failure that counts, beginning with the shortest messages."""
    for result in sorted(results, key=lambda it: (len(it.message), it.case.id)):
        if result.counts_as is not Verdict.FAIL:
            continue
        texts = result.message.split(ANOTHER_BUG)
        for signature, text in zip(result.signature.split("\n"), texts, strict=False):
            guarantee = signature.partition(CHARGED)[2] or guarantee_of(result.case.id)
            first, named = text.partition("\n")[0], file_systems_in(text)
            effect = effect_of(signature)
            yield Bug(guarantee, effect, signature, first, (result.case.id,), named)


def bugs_of(results: Sequence[Result]) -> list[Bug]:
    """Return the distinct bugs that cause the failures that count."""

    def precedence(it: Bug) -> tuple[bool, bool, int, int]:
        mildest = [*GUARANTEES].index(it.guarantee)
        return not it.cause, it.is_charged, mildest, [*EFFECTS].index(it.effect)

    groups: list[list[Bug]] = []
    for it in sorted(_examples(results), key=precedence):
        fitting = [group for group in groups if any(one.explains(it) for one in group)]
        if not fitting and not it.cause and (it.is_charged or it.guarantee == "process kill"):
            # Nothing shows that this is a separate bug, so it joins one that is listed already.
            fitting = [group for group in groups if it.guarantee in _guarantees(group)]
        if not fitting:
            groups.append([it])
            continue
        fitting[0].append(it)
        for group in fitting[1:] if it.cause else ():  # It shows that these groups are one.
            fitting[0] += group
            groups.remove(group)
    found = list(map(_merged, groups))
    return sorted(found, key=lambda it: ([*GUARANTEES].index(it.guarantee), min(it.case_ids)))


def _guarantees(group: Sequence[Bug]) -> set[str]:
    return {it.guarantee for it in group}


def _merged(group: Sequence[Bug]) -> Bug:
    """Return the first example of a bug, with the cases and file systems of all its examples."""
    case_ids = tuple(dict.fromkeys(it.case_ids[0] for it in group))
    named = {
        name for it in group if bool(it.cause) == bool(group[0].cause) for name in it.file_systems
    }
    file_systems = (
        tuple(filter(named.__contains__, VERDICT_MODELS)) if group[0].file_systems else ()
    )
    return replace(group[0], case_ids=case_ids, file_systems=file_systems)


def summary_of(found: Sequence[Result]) -> dict[str, str]:
    """Return the result for each guarantee of which at least one case applies."""
    examples = list(_examples(found))
    words = {}
    for name in GUARANTEES:
        results = [it for it in found if guarantee_of(it.case.id) == name]
        if effects := {it.effect for it in examples if it.guarantee == name}:
            words[name] = min(effects, key=[*EFFECTS].index)
        elif any(it.verdict not in (Verdict.NOT_SUPPORTED, Verdict.SKIPPED) for it in results):
            words[name] = _word(results)
    return words


def _word(results: Sequence[Result]) -> str:
    """Sum up the cases of a guarantee to which no failure is charged."""
    if any(it.counts_as is Verdict.FAIL for it in results):
        return "not judged: another bug comes first"
    if any(it.known for it in results):
        return "known failures only"
    for verdict, word in (
        (Verdict.HARNESS_ERROR, "not judged: the adapter or the suite failed"),
        (Verdict.INCONCLUSIVE, "no result in time"),
        (Verdict.NOT_MEASURED, "NOT MEASURED"),
    ):
        if verdict in {it.verdict for it in results}:
            return word
    cut = any(it.partial or it.verdict is Verdict.SKIPPED for it in results)
    return "safe in what was tried" if cut else "safe"


def headline(results: Sequence[Result]) -> str:
    """Return the summary in one line, which is empty if nothing was tried."""
    return " · ".join(f"{name}: {word}" for name, word in summary_of(results).items())


def unexercised(results: Sequence[Result]) -> list[str]:
    """Return the optional methods of the backend that none of these cases has called."""
    unused = [set(it.unused) for it in results]
    return sorted(set.intersection(*unused)) if unused else []


def opening_lines(results: Sequence[Result]) -> list[str]:
    """Return the summary, the bugs and the unused methods, with which every report begins."""
    lines = [headline(results)]
    lines += [f"bug {number}, {it}" for number, it in enumerate(bugs_of(results), 1)]
    if names := unexercised(results):
        lines.append(f"optional methods that this run did not call: {', '.join(names)}")
    return lines
