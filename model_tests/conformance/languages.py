"""Build the command lines of the example adapters, for every language that is installed."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from examples import EXAMPLES
from lychgate_conformance.adapter import python_adapter as python_source
from lychgate_conformance.powercut.strace import strace_path

STORE = "lychgate_conformance.backends.sqlite_store:Wal"
LANGUAGES = ("python", "node", "ruby", "c")

_PROGRAMS = {"node": "node", "ruby": "ruby", "c": "cc"}

needs_strace = pytest.mark.skipif(
    strace_path() is None, reason="strace is not installed: apt install strace"
)


def adapter(language: str, place: Path) -> tuple[str, ...]:
    """Return the command of an example adapter, or skip the test if its language is missing.

    An adapter in C is compiled into the directory `place`.
    """
    if language == "python":
        return python_adapter(STORE)
    program = shutil.which(_PROGRAMS[language])
    if program is None:
        pytest.skip(f"{language} is not installed: no {_PROGRAMS[language]} on PATH")
    if language == "c":
        return (str(_compiled(program, place)),)
    ending = {"node": "node_adapter.mjs", "ruby": "ruby_adapter.rb"}[language]
    return program, str(EXAMPLES / ending)


def python_adapter(spec: str, *capabilities: str) -> tuple[str, ...]:
    return (sys.executable, python_source.__file__, spec, *capabilities)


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
