"""Reads survivors.toml, which says how to mutate a folder's modules and explains the survivors.

    [models]                                      # what to try if no configuration is named
    Lock = "Lock.cfg LockLive.cfg"

    [given]                                       # modules that it extends and that are not mutated
    Lock = "FileSystem"

    [[equivalent]]                                # or [[gap]], or [[unreviewed]]
    mutant = "guard LockTry: held = {} -> TRUE"   # one name or a list; * stands for any text
    module = "Lock"                               # optional
    reason = "…"

An *equivalent* mutant is as correct as the original, so no property should notice it. A *gap* is a
bug that no property or model notices. Nobody has looked at an *unreviewed* survivor yet.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lychgate_tools.check.spec_dir import read
from lychgate_tools.ui import UserError

FILE = "survivors.toml"
_KINDS = ("gap", "equivalent", "unreviewed")  # The first kind whose pattern fits is taken.


@dataclass(frozen=True)
class Review:
    """Holds what a person has written about the mutants that fit a pattern."""

    pattern: re.Pattern[str]  # This matches the module's name, a blank, and the mutant's name.
    kind: str
    reason: str


@dataclass(frozen=True)
class SurvivorsFile:
    models: Mapping[str, str]
    given: Mapping[str, str]
    reviews: tuple[Review, ...]

    def review(self, module: str, mutant: str) -> Review | None:
        """Return what the file says about a mutant, if anything."""
        return next((it for it in self.reviews if it.pattern.fullmatch(f"{module} {mutant}")), None)


def load(directory: Path) -> SurvivorsFile:
    """Read the file of a folder, which may have none. A mistake is a `UserError`."""
    path = directory / FILE
    try:
        tables = tomllib.loads(read(path)) if path.exists() else {}
    except tomllib.TOMLDecodeError as error:
        raise UserError(f"{path}: {error}") from error
    for name in tables.keys() - {"models", "given", *_KINDS}:
        raise UserError(f"{path}: {name} is unknown. Write [[{']], [['.join(_KINDS)}]]")
    reviews = [
        review
        for kind in _KINDS
        for entry in tables.get(kind, [])
        for review in _reviews(path, kind, entry)
    ]
    return SurvivorsFile(tables.get("models", {}), tables.get("given", {}), tuple(reviews))


def _reviews(path: Path, kind: str, entry: Mapping[str, Any]) -> Iterator[Review]:
    if not {"mutant", "reason"} <= entry.keys() <= {"mutant", "reason", "module"}:
        raise UserError(f"{path}: {entry} must have a mutant and a reason, and may have a module")
    for mutant in [entry["mutant"]] if isinstance(entry["mutant"], str) else entry["mutant"]:
        parts = f"{entry.get('module', '*')} {mutant}".split("*")
        yield Review(re.compile(".*".join(map(re.escape, parts))), kind, entry["reason"])
