"""Verdicts, and the exceptions by which a case gives one.

Rules
  * A pass is only ever the absence of everything else: what was not tried is never a pass.
  * A time-out is inconclusive, not a failure, unless ending in time is what the case is about.
  * A backend that dies is a failure of the backend, never an expected rejection.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable
from typing import NamedTuple


class Verdict(enum.Enum):
    """How one case ended. The value is the word in every report."""

    PASS = "pass"
    FAIL = "fail"
    NOT_SUPPORTED = "not supported"  # the backend does not promise this: not tried, listed
    NOT_MEASURED = "NOT MEASURED"  # promised, but it cannot be tried here
    SKIPPED = "skipped by user"  # with the user's reason
    INCONCLUSIVE = "inconclusive"  # tried, and no answer within the time
    HARNESS_ERROR = "harness error"  # the suite itself failed


class ExitCode(enum.IntEnum):
    """What a whole run amounts to."""

    CONFORMANT = 0
    NOT_CONFORMANT = 1
    INCONCLUSIVE = 2
    TOOL_ERROR = 3
    USAGE = 4


def counts_as(
    verdict: Verdict, *, known: bool = False, must: bool = True, unmeasured_ok: bool = False
) -> Verdict:
    """What a result means for the run; the exit code and every form of the report go by it.

    A known failure and a recommendation that is not followed do not fail the run. What is claimed
    and was not measured does, unless the user allows it.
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
"""Stands between the faults of one message. Its signature has one line for each of them."""
THROUGH = "; through "
"""Stands between the effect and the cause in a signature, if the cause is known."""
CHARGED = "; without the interruption, under "
"""Stands between the effect and another guarantee than that of the case (`charged_to`)."""
HIT_UNDER = "hit under: "
"""Begins the line of a message that names the file systems of a fault."""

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
"""What a failure means to a user, the worst first: words of its first line."""


def effect_of(message: str) -> str:
    """What a failure with this message or signature means, in two or three words."""
    first = message.partition("\n")[0]
    named = [it for it in EFFECTS if first.startswith(it)]
    return (named or [it for it, words in EFFECTS.items() if re.search(words, first)])[0]


UNREPAIRED = "an unfinished write that it does not repair"
SHORT_WRITE = "a short write"
FAILED = "a failed "
"""Begins the cause that names the system call of an injected error."""


def cause_at(what: str, method: str, file: str) -> str:
    """Return the text of a cause that lies in one method and concerns one file."""
    return f"{what} in {method} ({file})"


class _Cause(NamedTuple):
    """The parts of a text that `cause_at` has made. Any other text is all `what`."""

    what: str
    method: str = ""
    file: str = ""


def _parts(cause: str) -> _Cause:
    text = cause.replace(SHORT_WRITE, UNREPAIRED)  # It leaves an unfinished write, as a kill does.
    found = re.fullmatch(r"(.*?) in (\w+).* \((.*)\)", text)
    return _Cause(text) if found is None else _Cause(*found.groups())


def same_cause(one: str, other: str) -> bool:
    """Tell whether two causes are one bug.

    Methods share the code that writes a file, and one method may write files of many names. So the
    same mistake is one bug if either its method or its file is the same.
    """
    first, second = _parts(one), _parts(other)
    if first.what.startswith(FAILED) and second.what.startswith(FAILED):
        return _same_handling(first, second)
    return first.what == second.what and (
        first.method == second.method or first.file == second.file
    )


def _same_handling(first: _Cause, second: _Cause) -> bool:
    """Tell whether two failed calls show one mistake in the handling of errors.

    A store handles the errors of one system call in one place. And a method that cannot stop
    halfway through its work on a file does harm whichever call stops it. A failed sync is a case of
    its own, because it also loses what was written before.
    """
    if first.what == second.what:
        return True
    if "sync" in first.what or "sync" in second.what:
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
    """The fault behind a message: its first line, without what differs from run to run.

    `exact`: nothing is left to chance in the case, so that short numbers tell faults apart.
    """
    first = re.sub(r"/[^\s'\"]*/", "…/", message.partition("\n")[0])
    first = _UNEXPLAINED.sub(r"the result of \1 fits no order of the calls\2", first)
    return (_LONG_NUMBER if exact else _NUMBER).sub("#", first)[:300]


def exit_code(verdicts: Iterable[Verdict]) -> ExitCode:
    """The worst thing that was seen; a failure weighs more than not knowing."""
    seen = set(verdicts)
    if Verdict.FAIL in seen:
        return ExitCode.NOT_CONFORMANT
    if Verdict.HARNESS_ERROR in seen:
        return ExitCode.TOOL_ERROR
    if Verdict.INCONCLUSIVE in seen or Verdict.NOT_MEASURED in seen:
        return ExitCode.INCONCLUSIVE
    if Verdict.PASS not in seen:  # nothing was tried at all: no promise was seen to hold
        return ExitCode.INCONCLUSIVE
    return ExitCode.CONFORMANT


class CaseEnd(Exception):
    """The root of what ends a case early; `verdict` is how it ended."""

    verdict: Verdict
    signature = ""
    """The fault in words that are the same in each run; empty: those of the message."""


class Failed(CaseEnd):
    """A guarantee does not hold."""

    verdict = Verdict.FAIL

    def __init__(self, message: str, signature: str = "") -> None:
        super().__init__(message)
        self.signature = signature


class BackendDied(Failed):
    """The process that held the backend ended inside a call that nobody told it to end in."""


class NotSupported(CaseEnd):
    """The backend turned out not to offer what the case is about."""

    verdict = Verdict.NOT_SUPPORTED


class NoConnection(NotSupported):
    """The store is neither below its path nor behind a connection, so its calls are unknown."""


class NotMeasured(CaseEnd):
    """Promised, but this machine or this kind of backend does not allow to try it."""

    verdict = Verdict.NOT_MEASURED


class Inconclusive(CaseEnd):
    """No answer within the time."""

    verdict = Verdict.INCONCLUSIVE


class AdapterError(Exception):
    """The backend cannot be tried at all: it does not load, or does not have the contract's shape.

    `trace` is the traceback of the cause, shown on request only.
    """

    def __init__(self, message: str, trace: str = "") -> None:
        super().__init__(message)
        self.trace = trace


class UsageError(Exception):
    """Somebody asked for a case, level, claim or option that does not exist."""
