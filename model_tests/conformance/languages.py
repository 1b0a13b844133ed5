"""Build the command lines of the example adapters, for every language that is installed."""

from __future__ import annotations

import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from lychgate_conformance.adapter import python_adapter as python_source
from lychgate_conformance.linux import procfs
from model_tests.harness.paths import EXAMPLES

STORE = "lychgate_conformance.backends.sqlite_store:Wal"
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


def fields_of_stat() -> list[tuple[int, list[bytes]]]:
    """Return the id of each process, with its state, parent, group and session."""
    return [(pid, it.rpartition(b")")[2].split()) for pid, it in procfs.of_every_process("stat")]


def children_of(parent: int) -> list[int]:
    return [pid for pid, it in fields_of_stat() if int(it[1]) == parent]


def processes_below(path: Path) -> list[int]:
    """Return the ids of the processes whose environment variable MARK names this directory."""
    mark = f"MARK={path}".encode()
    return [pid for pid, it in procfs.of_every_process("environ") if mark in it.split(b"\0")]


def survivors(path: Path) -> list[int]:
    """Return the marked processes that nobody has killed.

    A killed process disappears only when it next gets the processor, and only its parent can wait
    for that. Until then, /proc shows SIGKILL among its pending signals.
    """
    statuses = dict(procfs.of_every_process("status"))
    return [pid for pid in processes_below(path) if not _is_killed(statuses.get(pid, b""))]


def _is_killed(status: bytes) -> bool:
    pending = re.search(rb"ShdPnd:\t(\w+)", status)
    return pending is not None and bool(int(pending[1], 16) & 1 << (signal.SIGKILL - 1))
