r"""Finds the TLA+ specification and its models, and reads their files.

A *model* is a configuration (.cfg), and has the name of that file. Its module is the one in the
same folder with whose name the configuration's name begins. Its first comment says what TLC must
find, in one of these forms, and then why the model exists:

    \* This model holds.
    \* This model violates NoLoss.
    \* This large model holds.

A model that holds may be too small for some of its properties. Its comment must then say so:

    \* It never reaches the condition of OneAtATime or TasksStayPut.

A module whose name ends in "Broken" has rejected designs.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from pathlib import Path

from lychgate_tools.check.spec_text import used_by
from lychgate_tools.tlc import cfg
from lychgate_tools.ui import ExitCode, UserError, nearest

_FIRST_COMMENT = re.compile(r"\s*(?:\\\*.*\n\s*)*")
_EXPECTATION = re.compile(r"This (large )?model (holds|violates \w+)\.(.*)")
_UNREACHED = re.compile(r"It never reaches the condition of ([\w, ]+)\.")


@dataclass(frozen=True)
class TlcModel:
    """Holds a configuration, and what its first comment says."""

    path: Path
    module: str
    config: str  # This is the text of the file.
    expect: str  # This is "ok" or "violates NAME", as in `TlcVerdict.said`.
    is_large: bool
    about: str
    unreached: frozenset[str]  # The model never reaches the conditions of these properties.

    @property
    def name(self) -> str:
        return self.path.stem

    @property
    def holds(self) -> bool:
        return self.expect == "ok"

    def modules(self) -> dict[str, str]:
        """Return the source of each module in the model's folder, where plain TLC would look."""
        return {path.stem: read(path) for path in sorted(self.path.parent.glob("*.tla"))}


def _modules_for(config: Path) -> list[str]:
    """Return the modules in a configuration's folder with whose names its own name begins."""
    return [it.stem for it in config.parent.glob("*.tla") if config.stem.startswith(it.stem)]


def _is_for_tlc(path: Path) -> bool:
    """Return False for a file such as setup.cfg, which belongs to another program."""
    try:
        return bool(_modules_for(path) or cfg.parse(read(path)).behaviour)
    except UserError:
        return False


def read_model(path: Path) -> TlcModel:
    """Read a configuration. Raise `UserError` unless it has a module, a verdict and a property."""
    config = read(path)
    modules = _modules_for(path)
    if not modules:
        raise UserError(
            f"{path} belongs to no module. Begin its name with that of a module in its folder",
            ExitCode.SHORT,
        )
    first_comment = _FIRST_COMMENT.match(config)
    assert first_comment, "the pattern also matches an empty text"
    comment = " ".join(first_comment[0].replace("\\*", " ").split())
    expectation = _EXPECTATION.match(comment)
    if expectation is None:
        raise UserError(
            f"{path} does not say what TLC must find. Begin it with the comment "
            '"\\* This model holds." or "\\* This model violates NAME."',
            ExitCode.SHORT,
        )
    is_large, verdict, about = expectation.groups()
    if not cfg.parse(config).checked and verdict != "violates Deadlock":
        raise UserError(
            f"{path} checks nothing. Give it an INVARIANT or a PROPERTY", ExitCode.SHORT
        )
    unreached = frozenset(re.findall(r"\w+", " ".join(_UNREACHED.findall(about)))) - {"or"}
    if unchecked := sorted(unreached.difference(cfg.parse(config).checked)):
        message = f"the first comment of {path} names {unchecked[0]}, which it does not check"
        raise UserError(message, ExitCode.SHORT)
    return TlcModel(
        path=path,
        module=max(modules, key=len),
        config=config,
        expect="ok" if verdict == "holds" else verdict,
        is_large=bool(is_large),
        about=_UNREACHED.sub("", about).strip(),
        unreached=unreached,
    )


@dataclass(frozen=True)
class Spec:
    """Holds a directory with modules and configurations, which may lie in subfolders."""

    root: Path

    def configs(self) -> dict[str, Path]:
        """Return the file of each model, by name. Raise `UserError` if two have the same name."""
        found: dict[str, Path] = {}
        for path in filter(_is_for_tlc, self._files(".cfg")):
            if found.setdefault(path.stem, path) != path:
                message = f"{found[path.stem]} and {path} have the same name. Rename one of them"
                raise UserError(message, ExitCode.SHORT)
        return found

    def model(self, name: str) -> TlcModel:
        """Return one model. Raise `UserError` if there is none, or as `read_model` does."""
        configs = self.configs()
        if name not in configs:
            hint = nearest(name, configs) or "; lychgate check --list shows them"
            raise UserError(f"{self.root} has no model named {name!r}{hint}", ExitCode.USAGE)
        return read_model(configs[name])

    def models(self) -> list[TlcModel]:
        """Return all models, those at the top first. Raise as `read_model` does."""
        return [read_model(path) for path in self.configs().values()]

    def paths(self) -> dict[str, Path]:
        """Return the file of each module, by name. Of several copies, the top one counts."""
        return {path.stem: path for path in reversed(self._files(".tla"))}

    def modules(self) -> dict[str, str]:
        """Return the source of each module, by name."""
        return {name: read(path) for name, path in self.paths().items()}

    def stale_copy(self, model: TlcModel) -> str:
        """Say which module of a model differs from its original, or return an empty string.

        Somebody who has edited the original would be misled by a verdict about the copy.
        """
        sources, originals = model.modules(), self.paths()
        for name in used_by(sources, model.module):
            if sources[name] != read(originals[name]):
                copy = model.path.with_name(f"{name}.tla")
                return f"{copy} differs from {originals[name]}. Copy the right one over the other"
        return ""

    def _files(self, suffix: str) -> list[Path]:
        """Return the files of one kind, those at the top first.

        Hidden folders and Python environments are passed over, because they belong to other tools.
        """
        found: list[Path] = []
        for folder, below, names in os.walk(self.root):
            below[:] = [
                name
                for name in below
                if not name.startswith(".") and not Path(folder, name, "pyvenv.cfg").exists()
            ]
            found += [Path(folder, name) for name in names if name.endswith(suffix)]
        return sorted(found, key=lambda path: (len(path.parts), path))


def given_spec(directory: str) -> Spec:
    """Return the specification in a directory. Raise `UserError` if it has no model."""
    spec = Spec(Path(directory).absolute())
    if not spec.configs():
        raise UserError(f"{directory} has no configuration (.cfg)", ExitCode.USAGE)
    return spec


def nearby_spec() -> Spec | None:
    """Return the specification in front of the user, or None if there is none.

    That is the current directory if it has a module or a configuration, or else the nearest spec/
    that has modules, or else the current directory if a folder in it has some.
    """
    here = Path.cwd()
    if any(here.glob("*.tla")) or any(map(_is_for_tlc, here.glob("*.cfg"))):
        return Spec(here)
    for directory in (here, *here.parents):
        if Spec(directory / "spec").paths():
            return Spec(directory / "spec")
    return Spec(here) if any(here.glob("*/*.tla")) else None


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


def read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        why = error.strerror if isinstance(error, OSError) else "not UTF-8"
        raise UserError(f"cannot read {path}: {why}") from error
