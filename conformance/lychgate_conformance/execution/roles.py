"""The roles of files: names that are the same in every run, so that failures can be compared.

A store may put a process id, a time or random letters into a name, and no pattern finds them all.
So a path stands for itself only if two new stores both have it. Any other file is known by the
operation that created it.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path


def paths_below(directory: Path) -> set[str]:
    """Return the relative paths of a directory itself, and of all that it contains."""
    paths = {"."}
    for parent, directories, files in os.walk(directory):
        for name in (*directories, *files):
            paths.add(f"{parent}/{name}".removeprefix(f"{directory}/"))
    return paths


class Roles:
    """The role of each file that a run has had."""

    def __init__(self, fixed_paths: Iterable[str] = ()) -> None:
        self._roles = {path: path for path in fixed_paths}

    def note_new_files(self, directory: Path, operation: str) -> None:
        """Attribute the new files in the directory to an operation that has just ended."""
        for path in paths_below(directory) - self._roles.keys():
            self._roles[path] = self.of(path, operation)

    def inherit(self, earlier: Roles) -> None:
        """Take over the roles from the run before a crash, whose files this run has found."""
        self._roles |= earlier._roles

    def of(self, path: str, operation: str) -> str:
        """Return the role of a file that an operation uses. An unknown file is its own creation."""
        return self._roles.get(path, f"a file created by {operation}")
