"""Stores a failed crash state in a report, so that an adapter can be tested on it again.

The crash states of a run depend on names and times that differ from run to run. The report
therefore keeps the failed state itself, with every file and with what the adapter showed for it.
`lychgate replay REPORT --image DIGEST` gives the same bytes to the same adapter.
"""

from __future__ import annotations

import base64

from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.blackbox.checker import Checker
from lychgate_conformance.powercut.state import DIRECTORY, Content, CrashState, Symlink

BYTES_MAX = 1_000_000
"""A larger crash state is not kept."""


def evidence(crash_state: CrashState, checker: Checker, frequency: float, boot: int) -> Json:
    """Return a crash state and what the adapter shows for it as JSON, or None if it is large."""
    if sum(map(len, crash_state.files().values())) > BYTES_MAX:
        return None
    return {
        "digest": crash_state.digest()[:16],
        **as_json(crash_state),
        "frequency": frequency,
        "boot": boot,
        "seen": seen(crash_state, checker),
    }


def as_json(crash_state: CrashState) -> dict[str, Json]:
    """Return every name and byte of a crash state as JSON."""
    entries = [{"path": path, **_as_json(it)} for path, it in crash_state.by_path().items()]
    return {"entries": entries, "links": [list(group) for group in crash_state.groups]}


def crash_state_from(found: Json) -> CrashState:
    """Rebuild a crash state from the result of `as_json`."""
    entries = sorted(found["entries"], key=lambda it: str(it["path"]))
    paths, links = tuple(it["path"] for it in entries), tuple(map(tuple, found["links"]))
    return CrashState(paths, tuple(map(_content, entries)), links)


def seen(crash_state: CrashState, checker: Checker) -> str:
    """Say what the adapter lists in a crash state, and whether it can open and use the store."""
    outcome = checker.outcome(crash_state)
    later = "" if outcome.error else checker.further(crash_state, outcome.view)
    text = "it cannot be opened" if outcome.error else str(outcome.view)
    return f"{text}; it cannot be used after that" if later else text


def _as_json(content: Content) -> dict[str, Json]:
    if isinstance(content, bytes):
        return {"bytes": base64.b64encode(content).decode("ascii")}
    return {"target": content.target} if isinstance(content, Symlink) else {}


def _content(entry: Json) -> Content:
    if "bytes" in entry:
        return base64.b64decode(entry["bytes"])
    return Symlink(entry["target"]) if "target" in entry else DIRECTORY
