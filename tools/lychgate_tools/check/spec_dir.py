"""Finds the TLA+ specification, and reads its files.

A specification is a directory with modules, their configurations and a manifest.toml, or with one
such folder for each subject, or with both. A folder reaches the modules of other folders through
symbolic links, so that plain TLC runs there. A wheel and some copies turn these links into files.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from lychgate_tools.ui import ExitCode, UserError

MANIFEST = "manifest.toml"


@dataclass(frozen=True)
class Spec:
    """Holds a directory with modules and manifests, which lie in it or one level down."""

    root: Path

    def manifests(self) -> list[Path]:
        """Return the files with the expected results, the one at the top first."""
        return self._files(MANIFEST)

    def paths(self) -> dict[str, Path]:
        """Return the file of each module, by name. A file is preferred to a link to it."""
        found: dict[str, Path] = {}
        for path in sorted(self._files("*.tla"), key=Path.is_symlink):
            found.setdefault(path.stem, path)
        return found

    def modules(self) -> dict[str, str]:
        """Return the source of each module, by name. Raise as `read_modules` does."""
        return read_modules(self._files("*.tla"))

    def config(self, name: str) -> str:
        """Return the text of a configuration, given its path below the root."""
        return read(self.root / name)

    def _files(self, pattern: str) -> list[Path]:
        return [*sorted(self.root.glob(pattern)), *sorted(self.root.glob(f"*/{pattern}"))]


def read_modules(paths: Iterable[Path]) -> dict[str, str]:
    """Return the sources of these files, by module name.

    Raise `UserError` if two files of one name differ. That happens when somebody edits one copy of
    a shared module, and a verdict about the other copy would mislead them.
    """
    sources: dict[str, str] = {}
    first: dict[str, Path] = {}
    for path in paths:
        source = read(path)
        first.setdefault(path.stem, path)
        if sources.setdefault(path.stem, source) != source:
            raise UserError(
                f"{first[path.stem]} and {path} differ, but a module can have only one text. "
                "Copy the right file over the others of its name, or link them to it"
            )
    return sources


def in_words(modules: Mapping[str, str]) -> dict[str, str]:
    """Return the same modules, with each identifier written as one word (see Words.tla)."""
    if "Words" not in modules:  # This is somebody else's specification.
        return dict(modules)
    return {**modules, "Identifiers": modules["Words"].replace("Words", "Identifiers", 1)}


def locate(named: str | None = None) -> Spec:
    """Return the specification that the user means. `named` is the value of --spec.

    The first of these is taken: the directory that --spec or LYCHGATE_SPEC names; spec/ in the
    current directory; the current directory itself; spec/ in a directory above it; our own.
    Raise `UserError` if the directory that was found has no manifest.
    """
    explicit = named or os.environ.get("LYCHGATE_SPEC")
    if explicit:
        spec = Spec(Path(explicit).absolute())
        if not spec.manifests():
            what = "--spec" if named else "LYCHGATE_SPEC"
            raise UserError(f"{what} {explicit} has no {MANIFEST}", ExitCode.USAGE)
        return spec
    here = Path.cwd()
    for directory in (here, *here.parents):
        spec = Spec(directory / "spec")
        if spec.paths():
            if not spec.manifests():
                raise UserError(
                    f"{spec.root} has modules but no {MANIFEST}. "
                    "Write one, or name another directory with --spec DIR",
                    ExitCode.USAGE,
                )
            return spec
        # Other programs have a manifest.toml as well, so a module must lie beside it.
        if directory == here and any(any(it.parent.glob("*.tla")) for it in Spec(here).manifests()):
            return Spec(here)
    return own_spec()


def own_spec() -> Spec:
    """Return the specification that came with this package, whatever the current directory is."""
    packaged = Path(__file__).resolve().parents[1] / "_spec"
    root = checkout()
    if packaged.is_dir():
        return Spec(packaged)
    if root is None:
        raise UserError("no specification was found. Name its directory with --spec DIR")
    return Spec(root / "spec")


def checkout() -> Path | None:
    """Return the root of the checkout that this package runs from, or None if it is installed."""
    for directory in Path(__file__).resolve().parents:
        if (directory / "spec").is_dir() and (directory / "pyproject.toml").is_file():
            return directory
    return None


def reports_dir(named: str | None = None) -> Path:
    """Create and return the named directory, or else reports/ in the checkout or in this one."""
    root = Path(named) if named else (checkout() or Path.cwd()) / "reports"
    try:
        root.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UserError(
            f"cannot create {root} ({error.strerror}). Name another directory with --report DIR"
        ) from error
    return root


def read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        why = error.strerror if isinstance(error, OSError) else "not UTF-8"
        raise UserError(f"cannot read {path}: {why}") from error
