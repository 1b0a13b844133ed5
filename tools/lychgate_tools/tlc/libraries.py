"""The folders and jars of modules that `--library` names.

A library serves in two ways. Its modules are read like the model's own, so that their properties,
actions and PlusCal are examined too. It is also on Java's class path, where TLC finds the code of
its operators. As on that path, TLC's standard modules come first, then those that a library adds to
them, and then the modules at the top of each library in turn.
"""

from __future__ import annotations

import os
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from lychgate_tools.ui.errors import ExitCode, UserError

ModuleFile = Path | zipfile.Path
"""The file of a module, in a folder or in a jar."""

_STANDARD_MODULES = "tla2sany/StandardModules/"


@dataclass(frozen=True, eq=False)
class Libraries:
    """The absolute paths of some libraries, and the file of each of their modules, by name."""

    paths: tuple[Path, ...] = ()
    files: Mapping[str, ModuleFile] = field(default_factory=dict)


def open_libraries(words: Sequence[str], tlc_jar: Path) -> Libraries:
    """Find the modules in these folders and jars. Raise `UserError` if one is neither."""
    if not words:
        return Libraries()

    files: dict[str, ModuleFile] = {}
    for folder in ("", _STANDARD_MODULES):  # The later folder wins.
        for word in reversed(words):  # The earlier library wins.
            files.update(_modules_in(word, folder))

    # TLAPS has its own FiniteSets and Bags, which need not suit the Java code of this TLC.
    if zipfile.is_zipfile(tlc_jar):  # Otherwise Java will say what is wrong with it.
        for standard in zipfile.Path(tlc_jar, _STANDARD_MODULES).iterdir():
            files.pop(standard.name.removesuffix(".tla"), None)
    return Libraries(tuple(Path(word).resolve() for word in words), files)


def _modules_in(word: str, folder: str) -> dict[str, ModuleFile]:
    """Return the modules in one folder of a library, by name. Its top is the folder ""."""
    path = Path(word).resolve()
    if os.pathsep in str(path):
        message = f"Java cannot use the library {path}, because its path has a {os.pathsep!r}"
        raise UserError(f"{message}. Give each library its own --library", ExitCode.USAGE)

    try:
        top: ModuleFile = path if path.is_dir() else zipfile.Path(path)
        inside = top / folder if folder else top
        files: list[ModuleFile] = list(inside.iterdir()) if inside.is_dir() else []
    except OSError as error:
        message = f"cannot read the library {word}: {error.strerror}"
        raise UserError(message, ExitCode.USAGE) from error
    except zipfile.BadZipFile as error:
        message = f"the library {word} is neither a folder nor a jar"
        raise UserError(message, ExitCode.USAGE) from error
    return {file.name.removesuffix(".tla"): file for file in files if file.name.endswith(".tla")}
