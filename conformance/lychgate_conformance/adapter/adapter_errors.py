"""This module names the mistakes that an adapter can make, which are called findings.

A finding says nothing about the backend. The case in which it appears is a harness error, and the
run ends with exit code 3. If an adapter dies during a case, that is not a finding, because its
backend has failed the case.
"""

from __future__ import annotations

from pathlib import Path

from lychgate_conformance.verdict import AdapterError

_PACKAGE = Path(__file__).parents[1]
_IN_WHEEL = _PACKAGE / "docs" / "protocol.md"
PAGE = str(_IN_WHEEL if _IN_WHEEL.exists() else _PACKAGE.parents[1] / "docs" / "protocol.md")
"""This is the path of the protocol's description on this machine."""

FINDINGS: dict[str, tuple[str, str]] = {
    "does-not-start": ("the command cannot be started, or ends before its greeting", "greeting"),
    "no-greeting": ("no readable greeting came in time", "greeting"),
    "wrong-protocol": ("the adapter speaks another version", "greeting"),
    "noise-on-stdout": ("a line of standard output is not a message", "lines"),
    "not-utf-8": ("a line of standard output is not UTF-8", "lines"),
    "endless-line": ("a line of standard output has no end", "lines"),
    "not-by-schema": ("a field is missing, or has the wrong type", "messages"),
    "out-of-order": ("a reply has the id of another request", "lines"),
    "unrequested": ("a reply came without a request", "lines"),
    "error-class": ("`definite` does not fit the error code", "errors"),
    "lies-about-error": (
        "an error says that nothing happened, but the store has changed",
        "errors",
    ),
    "hangs": ("no reply came in time", "lines"),
    "dies": ("the process ended inside a call", "the-end-of-a-process"),
    "does-not-end": ("the process continues after the end of its input", "the-end-of-a-process"),
    "leaves-children": ("processes are left when the adapter has ended", "the-end-of-a-process"),
    "fills-disk": ("the store grew beyond the limit", "files"),
    "path-outside": ("a returned path is outside the store's directory", "files"),
}
"""Each finding has its meaning, and the heading of docs/protocol.md that explains the rule."""


class ProtocolError(AdapterError):
    """The adapter broke the protocol. `line` is the line of its output, or 0 if there is none."""

    def __init__(self, name: str, what: str, line: int = 0, trace: str = "") -> None:
        where = f"line {line} of its output: " if line else ""
        super().__init__(f"[{name}] {where}{what} ({PAGE}#{FINDINGS[name][1]})", trace)
        self.name = name
        self.line = line
