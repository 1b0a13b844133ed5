"""`lychgate replay REPORT --image DIGEST` tests a backend on a failed crash state again.

The report holds every byte of the crash state (`blackbox.failed_state`). This command only compares
what the backend lists now with what it listed then. It does not judge whether that is correct.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from lychgate_conformance import Target, UsageError
from lychgate_conformance.blackbox.delivery_checker import checker_for
from lychgate_conformance.blackbox.explain import crash_state_lines
from lychgate_conformance.blackbox.failed_state import crash_state_from, seen
from lychgate_conformance.blackbox.reboot import can_reboot
from lychgate_conformance.cases.support.scenario import script_of
from lychgate_tools.ui import ExitCode, UserError, print_json


def run(
    said: Any, digest: str, directory: str | None, load: Callable[[Any], Target], as_json: bool
) -> int:
    """Return 0 if the backend lists the same as in the report, and 1 if it does not."""
    result = _result(said, digest)
    kept = result["image"]
    crash_state = crash_state_from(kept)
    if directory is not None:
        _write(crash_state.write_to, Path(directory))
    target = load(said)
    checker = checker_for(target, script_of(target, "", kept["frequency"]), kept["boot"])
    try:
        now = seen(crash_state, checker)
    finally:
        checker.end()
    same = now == kept["seen"]
    if as_json:
        print_json({"digest": kept["digest"], "case": result["id"], "seen": now, "same": same})
        return ExitCode.OK if same else ExitCode.SHORT
    print(f"{result['id']}  crash state {kept['digest']}")
    print("\n".join(f"  {line}" for line in crash_state_lines(crash_state)))
    print(f"then: {kept['seen']}\nnow:  {now}")
    if kept["boot"] and not can_reboot():
        print("the boot id was not changed, because this machine does not allow mounts")
    print("as in the report" if same else "not as in the report")
    return ExitCode.OK if same else ExitCode.SHORT


def _result(said: Any, digest: str) -> Any:
    """Return the one result whose crash state has a digest that begins like this."""
    kept = [it for it in said["results"] if "image" in it]
    found = [it for it in kept if it["image"]["digest"].startswith(digest.lower())]
    if len(found) != 1:
        there = ", ".join(f"{it['image']['digest']} ({it['id']})" for it in kept) or "none"
        raise UsageError(f"{len(found)} crash states begin with {digest!r}; there are: {there}")
    return found[0]


def _write(put: Callable[[Path], None], directory: Path) -> None:
    try:
        directory.mkdir(parents=True, exist_ok=True)
        if any(directory.iterdir()):
            raise UsageError(f"{directory} is not empty")
        put(directory)
    except OSError as error:
        raise UserError(f"the crash state cannot be written: {error}", ExitCode.FAULT) from error
