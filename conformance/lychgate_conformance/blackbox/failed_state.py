"""A failed crash state in a report, so that an adapter can be tested on it again.

Which crash states a run builds depends on names and times that differ from run to run; the crash
state that failed is therefore kept itself: every file, and what the adapter made of it. `lychgate
replay REPORT --image DIGEST` puts the same bytes before the same adapter.
"""

from __future__ import annotations

import base64

from lychgate_conformance.blackbox.checker import Checker
from lychgate_conformance.crash.state import DIRECTORY, Content, CrashState, Symlink
from lychgate_conformance.protocol.wire import Json

BYTES_MAX = 1_000_000
"""A larger crash state is not kept."""


def evidence(crash_state: CrashState, checker: Checker, frequency: float, boot: int) -> Json:
    """The crash state and what is seen of it, as plain values; None when it is too large."""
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
    """Every name and byte as plain values."""
    entries = [{"path": path, **_as_json(it)} for path, it in crash_state.by_path().items()]
    return {"entries": entries, "links": [list(group) for group in crash_state.groups]}


def crash_state_from(found: Json) -> CrashState:
    """The crash state that `as_json` took apart."""
    entries = sorted(found["entries"], key=lambda it: str(it["path"]))
    paths, links = tuple(it["path"] for it in entries), tuple(map(tuple, found["links"]))
    return CrashState(paths, tuple(map(_content, entries)), links)


def seen(crash_state: CrashState, checker: Checker) -> str:
    """What an adapter makes of a crash state: what it lists, or that it cannot; and what comes
    later."""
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
