"""A run has one result for each case, and a report that sums them up.

Every form of the report, the exit code and the pytest plugin go by `Result.counts_as`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass

from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.case import Case
from lychgate_conformance.verdict import ExitCode, Verdict, counts_as, exit_code


@dataclass(frozen=True, slots=True)
class Known:
    """A known failure has the user's reason and the signature of its bug."""

    reason: str
    signature: str = ""
    """If this is empty, the entry covers every bug of the case."""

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
    """A result says how one case ended, and has the command that runs it again."""

    case: Case
    verdict: Verdict
    message: str
    trace: str
    stderr: str
    seconds: float
    replay: tuple[str, ...]
    expected: str | None = None
    """If the failure is known, this is the user's reason."""
    crash_state: Json = None
    """If a crash state made the case fail, this holds its files (`blackbox.failed_state`)."""

    signature: str = ""
    """This has one line for each bug of a failure, and is the same in each run."""
    partial: str = ""
    """This says how large the sample was. It is empty if the case tried everything."""
    unmeasured_ok: bool = False
    """The user accepts that a capability cannot be measured here."""
    unused: tuple[str, ...] = ()
    """The case did not call these optional methods of the backend."""

    @property
    def counts_as(self) -> Verdict:
        """Return the verdict that counts for the run (see `verdict.counts_as`)."""
        return counts_as(
            self.verdict, known=self.known, must=self.case.must, unmeasured_ok=self.unmeasured_ok
        )

    @property
    def ending(self) -> str:
        """Return `passed`, `skipped`, `failed` or `error`, for pytest and for JUnit XML."""
        return _ENDINGS[self.counts_as]

    @property
    def untried(self) -> bool:
        """Tell whether the run stopped before it began this case."""
        return self.verdict is Verdict.INCONCLUSIVE and self.message.startswith("not tried: ")

    @property
    def known(self) -> bool:
        """Tell whether the case failed in the way that the user expected."""
        return self.verdict is Verdict.FAIL and self.expected is not None


@dataclass(frozen=True, slots=True)
class Understated:
    """The backend does not declare this capability, although it passes the cases that test it."""

    capability: str
    value: object
    case_ids: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Report:
    """A report holds everything that is known about one run."""

    backend: str
    type_name: str
    command: tuple[str, ...]
    """This is the command of an adapter. It is empty for a backend in Python."""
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
    """Power cuts followed this file-system model."""
    server: tuple[str, ...] = ()
    """This is the command of the server, if the suite has started one."""

    @property
    def exit_code(self) -> ExitCode:
        """Return the exit code. An interrupted run is never conformant, nor is a stale one."""
        seen = [(it.verdict, it.counts_as) for it in self.results]
        return run_code(seen, bool(self.stale), self.complete)

    @property
    def stale(self) -> dict[str, str]:
        """Return the verdicts of the cases that were expected to fail and did not."""
        return stale([(it.case.id, it.verdict) for it in self.results], self.expected)

    def counts(self, level: int | None = None) -> dict[Verdict, int]:
        """Count the cases of one level, or of all levels, by verdict."""
        chosen = [it for it in self.results if level in (None, it.case.level)]
        counted = Counter(it.verdict for it in chosen)
        return {verdict: counted[verdict] for verdict in Verdict}

    @property
    def sentence(self) -> str:
        """Return the verdict of the run in one sentence."""
        tried = [it for it in self.results if it.verdict is Verdict.PASS]
        known = sum(it.known for it in self.results)
        failed = self.counts()[Verdict.FAIL]
        if not self.complete:
            return f"{self.backend}: interrupted after {_cases(len(self.results))}"
        match self.exit_code:
            case ExitCode.CONFORMANT if known:
                return (
                    f"{self.backend} violates a guarantee in {_cases(known)}, as expected, "
                    f"and keeps the others that were tried ({_cases(len(tried))})"
                )
            case ExitCode.CONFORMANT:
                count = _cases(len(tried))
                return f"{self.backend} gives every guarantee that was tested ({count})"
            case ExitCode.NOT_CONFORMANT if self.stale and failed == known:
                return f"{self.backend}: {_cases(len(self.stale))} did not fail as expected"
            case ExitCode.NOT_CONFORMANT:
                also = f", {known} of them expected" if known else ""
                total = _cases(len(self.results))
                return f"{self.backend} violates a guarantee in {failed} of {total}{also}"
            case ExitCode.TOOL_ERROR:
                return f"{self.backend}: the adapter or the suite failed; see the harness errors"
            case _:
                return f"{self.backend}: not every declared capability could be tested"


def _cases(count: int) -> str:
    return "1 case" if count == 1 else f"{count} cases"


def run_code(seen: Iterable[tuple[Verdict, Verdict]], is_stale: bool, complete: bool) -> ExitCode:
    """Return the exit code for pairs of a verdict and what it counts as.

    A failure that does not count is treated as a pass, because its case was tried.
    """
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
    """Return the name of an exit code in a report, such as `not conformant`."""
    return code.name.lower().replace("_", " ")


def stale(verdicts: Sequence[tuple[str, Verdict]], expected: Container[str]) -> dict[str, str]:
    """Return the known failures whose cases have passed, or are no longer supported."""
    over = (Verdict.PASS, Verdict.NOT_SUPPORTED)
    return {
        case_id: verdict.value
        for case_id, verdict in verdicts
        if case_id in expected and verdict in over
    }
