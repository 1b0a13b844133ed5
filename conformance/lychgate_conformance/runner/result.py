"""Results of a run: one for each case, and the verdict on all.

Every form of the report, the exit code and the pytest plugin go by `Result.counts_as`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass

from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.case import Case
from lychgate_conformance.protocol.wire import Json
from lychgate_conformance.verdict import ExitCode, Verdict, counts_as, exit_code


@dataclass(frozen=True, slots=True)
class Known:
    """A failure that is known: the reason, and the fault that it is about."""

    reason: str
    signature: str = ""
    """Empty in lists of older releases: any fault of the case."""

    def covers(self, signature: str) -> bool:
        return not self.signature or set(signature.split("\n")) <= set(self.signature.split("\n"))


_ENDINGS = {
    Verdict.PASS: "passed",
    Verdict.NOT_SUPPORTED: "skipped",
    Verdict.SKIPPED: "skipped",
    Verdict.FAIL: "failed",
    Verdict.NOT_MEASURED: "failed",
    Verdict.INCONCLUSIVE: "error",
    Verdict.HARNESS_ERROR: "error",
}


@dataclass(frozen=True, slots=True)
class Result:
    """How one case ended, and the command that does it again."""

    case: Case
    verdict: Verdict
    message: str
    trace: str
    stderr: str
    seconds: float
    replay: tuple[str, ...]
    expected: str | None = None
    """Why it was known to fail."""
    crash_state: Json = None
    """The crash state that failed, if it was one (`blackbox.failed_state`)."""

    signature: str = ""
    """The faults of a failure, one in each line; the same in each run."""
    partial: str = ""
    """What a bound has left out; empty when everything was looked at."""
    unmeasured_ok: bool = False
    """The user allows what is claimed and cannot be measured here."""
    unused: tuple[str, ...] = ()
    """Capabilities of the backend that this case has not used."""

    @property
    def counts_as(self) -> Verdict:
        """What it means for the run (`verdict.counts_as`)."""
        return counts_as(
            self.verdict, known=self.known, must=self.case.must, unmeasured_ok=self.unmeasured_ok
        )

    @property
    def ending(self) -> str:
        """`passed`, `skipped`, `failed` or `error`: the same under pytest and in JUnit's form."""
        return _ENDINGS[self.counts_as]

    @property
    def untried(self) -> bool:
        """It was never begun."""
        return self.verdict is Verdict.INCONCLUSIVE and self.message.startswith("not tried: ")

    @property
    def known(self) -> bool:
        """It failed, and that was expected."""
        return self.verdict is Verdict.FAIL and self.expected is not None


@dataclass(frozen=True, slots=True)
class Understated:
    """A claim that is lower than what the backend does, and the cases that say so."""

    capability: str
    value: object
    case_ids: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Report:
    """Everything that is said about one run."""

    backend: str
    type_name: str
    command: tuple[str, ...]
    """An adapter's; empty for a backend in Python."""
    capabilities: Capabilities
    declared: bool
    seed: int
    levels: tuple[int, ...]
    case_ids: tuple[str, ...]
    expected: Mapping[str, Known]
    understated: tuple[Understated, ...]
    results: tuple[Result, ...]
    complete: bool
    seconds: float
    model: str = "portable"
    """The file-system model of its power cuts."""
    server: tuple[str, ...] = ()
    """The command of the server, if the suite has started one."""

    @property
    def exit_code(self) -> ExitCode:
        """A run that was cut short is never conformant, nor is one with a stale expectation."""
        seen = [(it.verdict, it.counts_as) for it in self.results]
        return run_code(seen, bool(self.stale), self.complete)

    @property
    def stale(self) -> dict[str, str]:
        """Expected failures that did not fail, and how their cases ended."""
        return stale([(it.case.id, it.verdict) for it in self.results], self.expected)

    def counts(self, level: int | None = None) -> dict[Verdict, int]:
        """How many cases ended how; of one level or of all."""
        chosen = [it for it in self.results if level in (None, it.case.level)]
        counted = Counter(it.verdict for it in chosen)
        return {verdict: counted[verdict] for verdict in Verdict}

    @property
    def sentence(self) -> str:
        """The verdict in one sentence."""
        tried = [it for it in self.results if it.verdict is Verdict.PASS]
        known = sum(it.known for it in self.results)
        failed = self.counts()[Verdict.FAIL]
        if not self.complete:
            return f"{self.backend}: interrupted after {len(self.results)} cases"
        match self.exit_code:
            case ExitCode.CONFORMANT if known:
                return (
                    f"{self.backend} violates a guarantee in {known} cases, all of them expected, "
                    f"and keeps the others that were tried ({len(tried)} cases)"
                )
            case ExitCode.CONFORMANT:
                return f"{self.backend} gives every guarantee that was tested ({len(tried)} cases)"
            case ExitCode.NOT_CONFORMANT if self.stale and failed == known:
                return f"{self.backend}: {len(self.stale)} expected failures did not fail"
            case ExitCode.NOT_CONFORMANT:
                also = f", {known} of them expected" if known else ""
                total = len(self.results)
                return f"{self.backend} violates a guarantee in {failed} of {total} cases{also}"
            case ExitCode.TOOL_ERROR:
                return f"{self.backend}: the adapter or the suite failed; see the harness errors"
            case _:
                return f"{self.backend}: not everything that is claimed could be tried"


def run_code(seen: Iterable[tuple[Verdict, Verdict]], is_stale: bool, complete: bool) -> ExitCode:
    """What a run amounts to: its verdicts with what they count as, and whether an expectation is
    stale. A failure that does not count was tried all the same."""
    counted = {
        counts if verdict is not Verdict.FAIL or counts is verdict else Verdict.PASS
        for verdict, counts in seen
    }
    code = exit_code(counted)
    if code is not ExitCode.NOT_CONFORMANT and is_stale:
        return ExitCode.NOT_CONFORMANT
    if code is ExitCode.CONFORMANT and not complete:
        return ExitCode.INCONCLUSIVE
    return code


def verdict_word(code: ExitCode) -> str:
    """An exit code as a report names it: `not conformant`."""
    return code.name.lower().replace("_", " ")


def stale(verdicts: Sequence[tuple[str, Verdict]], expected: Container[str]) -> dict[str, str]:
    """Expectations of failure whose case passed, or is not even claimed any more."""
    over = (Verdict.PASS, Verdict.NOT_SUPPORTED)
    return {
        case_id: verdict.value
        for case_id, verdict in verdicts
        if case_id in expected and verdict in over
    }
