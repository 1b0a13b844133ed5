"""Build the command lines of the example adapters, for every language that is installed."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from examples import EXAMPLES
from lychgate_conformance.adapter import HOME
from lychgate_conformance.adapter.session import Command

STORE = "lychgate_conformance.backends.sqlite_store:Wal"
LANGUAGES = ("python", "node", "ruby", "c")

_PROGRAMS = {"node": "node", "ruby": "ruby", "c": "cc"}


def adapter(language: str, place: Path) -> Command:
    """Return the command of an example adapter, or skip the test if its language is missing.

    An adapter in C is compiled into the directory `place`.
    """
    if language == "python":
        return python_adapter(STORE)
    program = shutil.which(_PROGRAMS[language])
    if program is None:
        pytest.skip(f"{language} is not installed: no {_PROGRAMS[language]} on PATH")
    if language == "c":
        return Command((str(_compiled(program, place)),))
    ending = {"node": "node_adapter.mjs", "ruby": "ruby_adapter.rb"}[language]
    return Command((program, str(EXAMPLES / ending)))


def python_adapter(spec: str, *capabilities: str) -> Command:
    return Command((sys.executable, str(HOME / "python_adapter.py"), spec, *capabilities))


def _compiled(compiler: str, place: Path) -> Path:
    program = place / "c_adapter"
    if not program.exists():
        words = [compiler, "-O1", "-Wall", "-Wextra", "-Werror", "-o", str(program)]
        subprocess.run([*words, str(EXAMPLES / "c_adapter.c")], check=True)
    return program


def processes_below(path: Path) -> list[str]:
    """Return the ids of the processes whose environment variable MARK names this directory."""
    found = []
    for environ in Path("/proc").glob("[0-9]*/environ"):
        try:
            if f"MARK={path}".encode() in environ.read_bytes():
                found.append(environ.parent.name)
        except OSError:
            continue
    return found
