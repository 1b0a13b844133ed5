"""Findings: what an adapter may do wrong, by name, and where docs/protocol.md speaks of it.

A finding is a fault of the adapter and never a verdict on its backend: the case in which it shows
is a harness error, and the run ends with exit code 3. An adapter that dies inside a call is no
finding: its backend has failed the case.
"""

from __future__ import annotations

from pathlib import Path

from lychgate_conformance.verdict import AdapterError

_PACKAGE = Path(__file__).parents[1]
_IN_WHEEL = _PACKAGE / "docs" / "protocol.md"
PAGE = str(_IN_WHEEL if _IN_WHEEL.exists() else _PACKAGE.parents[1] / "docs" / "protocol.md")
"""Where the text of the protocol is on this machine."""

FINDINGS: dict[str, tuple[str, str]] = {
    "does-not-start": ("the command cannot be started, or ends before its greeting", "greeting"),
    "no-greeting": ("no readable greeting came in time", "greeting"),
    "wrong-protocol": ("the adapter speaks another version", "greeting"),
    "noise-on-stdout": ("a line of standard output is not a message", "lines"),
    "not-utf-8": ("a line of standard output is not UTF-8", "lines"),
    "endless-line": ("a line of standard output has no end", "lines"),
    "not-by-schema": ("a field is missing, or has the wrong type", "messages"),
    "out-of-order": ("a reply has the id of another request", "lines"),
    "unrequested": ("a reply without a request", "lines"),
    "error-class": ("`definite` does not fit the error code", "errors"),
    "lies-about-error": ("an error says that nothing happened, and something did", "errors"),
    "hangs": ("no reply in time", "lines"),
    "dies": ("the process ended inside a call", "the-end-of-a-process"),
    "does-not-end": ("the process continues after the end of its input", "the-end-of-a-process"),
    "leaves-children": ("processes are left when the adapter has ended", "the-end-of-a-process"),
    "fills-disk": ("the store grew beyond the limit", "files"),
    "path-outside": ("a returned path is outside the store's directory", "files"),
}
"""Name: what it means, and the heading of the page."""


class ProtocolError(AdapterError):
    """One finding, with the line of the adapter's output where there is one."""

    def __init__(self, name: str, what: str, line: int = 0, trace: str = "") -> None:
        where = f"line {line} of its output: " if line else ""
        super().__init__(f"[{name}] {where}{what} ({PAGE}#{FINDINGS[name][1]})", trace)
        self.name = name
        self.line = line
