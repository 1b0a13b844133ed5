"""Build the command lines of the example adapters, for every language that is installed."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from lychgate_conformance.adapter import python_adapter as python_source
from model_tests.harness.paths import EXAMPLES

STORE = "examples.sqlite_store:Wal"
LANGUAGES = ("python", "node", "ruby", "c")

_PROGRAMS = {"node": "node", "ruby": "ruby", "c": "cc"}


def adapter(language: str, place: Path) -> tuple[str, ...]:
    """Return the command of an example adapter, or skip the test if its language is missing.

    An adapter in C is compiled into the directory `place`.
    """
    if language == "python":
        return python_adapter(STORE)
    program = shutil.which(_PROGRAMS[language])
    if program is None:
        pytest.skip(f"{_PROGRAMS[language]} is not installed")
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
