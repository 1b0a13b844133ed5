"""A case ends with a verdict, which it gives by returning or by raising a `CaseEnd`.

A case that was not tried never passes. A timeout is inconclusive, because the machine may be slow,
unless the case tests that a call ends in time. A backend that dies has failed, even where the case
would have accepted an error.

This module also derives a *signature* from the message of a failure. The signature is the same in
each run, so that reports can group failures and recognise known ones.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable
from typing import NamedTuple


class Verdict(enum.Enum):
    """A verdict says how one case ended. Every report prints its value."""

    PASS = "pass"
    FAIL = "fail"
    NOT_SUPPORTED = "not supported"  # The backend lacks a capability that the case needs.
    # The backend has the capability, but this machine cannot test it.
    NOT_MEASURED = "NOT MEASURED"
    SKIPPED = "skipped by user"  # The user has given a reason.
    INCONCLUSIVE = "inconclusive"  # The case gave no result in time.
    HARNESS_ERROR = "harness error"  # The suite or the adapter has failed.


class ExitCode(enum.IntEnum):
    """The exit code sums up a whole run."""

    CONFORMANT = 0
    NOT_CONFORMANT = 1
    INCONCLUSIVE = 2
    TOOL_ERROR = 3
    USAGE = 4


def counts_as(
    verdict: Verdict, *, known: bool = False, must: bool = True, unmeasured_ok: bool = False
) -> Verdict:
    """Return the verdict that counts for the exit code and for every form of the report.

    A known failure does not fail the run, and neither does an ignored recommendation. A capability
    that could not be measured fails it, unless the user allows that.
    """
    if verdict is Verdict.FAIL and (known or not must):
        return Verdict.SKIPPED
    if verdict is Verdict.NOT_MEASURED and unmeasured_ok:
        return Verdict.SKIPPED
    return verdict


_NUMBER = re.compile(r"0x[0-9a-f]+|\b[0-9a-f]*[0-9][0-9a-f]{7,}\b|\d+(\.\d+)?", re.IGNORECASE)
_LONG_NUMBER = re.compile(r"\b[0-9a-f]*[0-9][0-9a-f]{7,}\b|\d{6,}(\.\d+)?", re.IGNORECASE)
_UNEXPLAINED = re.compile(r"worker \d+: (\w+)\(.* cannot follow from .*?(: a task is lost)?$")


ANOTHER_BUG = "\nanother bug: "
"""This separates the bugs of one message. The signature has one line for each of them."""
THROUGH = "; caused by "
"""This separates the effect from the cause in a signature, if the cause is known."""
CHARGED = "; without the interruption, under "
"""This separates the effect from the guarantee that is really broken (see `charged_to`)."""
HIT_UNDER = "hit under: "
"""This begins the line of a message that names the file systems on which a bug can happen."""

EFFECTS = {
    "hangs": r"waits? for ever|does not end|within its time",
    "cannot be opened afterwards": r"(open|opening and reading the store) raised|not be opened",
    "dies": r"(process|adapter) .*ended|died",
    "loses tasks": r"(?<!connection )\blost\b|(?<!:)\bmissing\b",
    "shows what is gone": r"came back|never added|too many|twice",
    "keeps a lock": r"lock was left",
    "misreports errors": r"reported as an invalid task|says that nothing happened",
    "raises errors": r"\braised\b",
    "wrong results": r"",
}
"""Each effect has a pattern for the first line of a message. The worst effect comes first."""


def effect_of(message: str) -> str:
    """Return the effect of a failure with this message or signature, in a few words."""
    first = message.partition("\n")[0]
    named = [it for it in EFFECTS if first.startswith(it)]
    return (named or [it for it, words in EFFECTS.items() if re.search(words, first)])[0]


UNREPAIRED = "an unfinished write that it does not repair"
SHORT_WRITE = "a short write"
FAILED = "a failed "
"""This begins a cause that names the system call of an injected error."""


def cause_at(what: str, method: str, file: str) -> str:
    """Return the text of a cause that lies in one method and concerns one file."""
    return f"{what} in {method} ({file})"


class _Cause(NamedTuple):
    """These are the parts of a text from `cause_at`. Any other text is held whole in `what`."""

    what: str
    method: str = ""
    file: str = ""


def _parts(cause: str) -> _Cause:
    text = cause.replace(SHORT_WRITE, UNREPAIRED)  # It leaves an unfinished write, as a kill does.
    found = re.fullmatch(r"(.*?) in (\w+).* \((.*)\)", text)
    return _Cause(text) if found is None else _Cause(*found.groups())


def same_cause(one: str, other: str, power_cut: bool = True) -> bool:
    """Tell whether two causes are one bug. `power_cut` is false if both show without one.

    Methods share the code that writes a file, and one method may write files of many names. So the
    same mistake is one bug if either its method or its file is the same.
    """
    first, second = _parts(one), _parts(other)
    if first.what.startswith(FAILED) and second.what.startswith(FAILED):
        return _same_handling(first, second, power_cut)
    return first.what == second.what and (
        first.method == second.method or first.file == second.file
    )


def _same_handling(first: _Cause, second: _Cause, power_cut: bool) -> bool:
    """Tell whether two failed calls show one mistake in the handling of errors.

    A store handles the errors of one system call in one place. And a method that cannot stop
    halfway through its work on a file does harm whichever call stops it. If a power cut follows, a
    failed sync is a case of its own, because it also loses what was written before.
    """
    if first.what == second.what:
        return True
    if power_cut and ("sync" in first.what or "sync" in second.what):
        return False
    return bool(first.file) and (first.method, first.file) == (second.method, second.file)


def file_systems_in(message: str) -> tuple[str, ...]:
    """Return the file-system models that the message of a power cut names."""
    found = re.search(rf"(?m)^{HIT_UNDER}([^;\n]*)", message)
    return tuple(found[1].split(", ")) if found else ()


def charged_to(guarantee: str, message: str) -> str:
    """Return the signature of a failure that also happens without the interruption of its case.

    The report lists it under `guarantee`, and leaves the guarantee of the case unjudged.
    """
    return f"{effect_of(message)}{CHARGED}{guarantee}"


def signature_of(message: str, exact: bool) -> str:
    """Return the first line of a message, without the parts that differ from run to run.

    If `exact` is true, the case is deterministic, so short numbers are kept to tell bugs apart.
    """
    first = re.sub(r"/[^\s'\"]*/", "…/", message.partition("\n")[0])
    first = _UNEXPLAINED.sub(r"the result of \1 fits no order of the calls\2", first)
    return (_LONG_NUMBER if exact else _NUMBER).sub("#", first)[:300]


def exit_code(verdicts: Iterable[Verdict]) -> ExitCode:
    """Return the exit code for the worst verdict. A failure is worse than a missing result."""
    seen = set(verdicts)
    if Verdict.FAIL in seen:
        return ExitCode.NOT_CONFORMANT
    if Verdict.HARNESS_ERROR in seen:
        return ExitCode.TOOL_ERROR
    if Verdict.INCONCLUSIVE in seen or Verdict.NOT_MEASURED in seen:
        return ExitCode.INCONCLUSIVE
    if Verdict.PASS not in seen:  # A run in which nothing passed has shown no guarantee.
        return ExitCode.INCONCLUSIVE
    return ExitCode.CONFORMANT


class CaseEnd(Exception):
    """A case raises a subclass of this to end early, with the verdict `verdict`."""

    verdict: Verdict
    signature = ""
    """This names the bug in the same words in each run. If empty, it is derived from the message.
    """


class Failed(CaseEnd):
    """A guarantee does not hold."""

    verdict = Verdict.FAIL

    def __init__(self, message: str, signature: str = "") -> None:
        super().__init__(message)
        self.signature = signature


class BackendDied(Failed):
    """The process of the backend ended during a call, although the case did not kill it."""


class NotSupported(CaseEnd):
    """The backend turned out to lack something that the case needs."""

    verdict = Verdict.NOT_SUPPORTED


class NoConnection(NotSupported):
    """The store is neither below its path nor behind a connection, so its calls are unknown."""


class NotMeasured(CaseEnd):
    """The backend declares the capability, but the suite cannot test it here."""

    verdict = Verdict.NOT_MEASURED


class Inconclusive(CaseEnd):
    """The case gave no result in time."""

    verdict = Verdict.INCONCLUSIVE


class AdapterError(Exception):
    """The backend cannot be tested at all, because it does not load or lacks required methods.

    `trace` is the traceback of the cause, which `--debug` shows.
    """

    def __init__(self, message: str, trace: str = "") -> None:
        super().__init__(message)
        self.trace = trace


class UsageError(Exception):
    """The user asked for a case, level, capability or option that does not exist."""
