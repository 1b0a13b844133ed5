"""Runs small programs on a SQLite file, each in a process of its own."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

PRELUDE = """
import os, sqlite3, subprocess, sys, lychgate
path = sys.argv[1]
url = f"sqlite:///{path}"

def connect():
    connection = sqlite3.connect(path)
    connection.execute("SELECT * FROM sqlite_schema").fetchall()
    return connection

def add_and_die(task):
    program = f"import os, lychgate; lychgate.Sql({url!r}).add_task({task}); os._exit(0)"
    subprocess.run([sys.executable, "-c", program], check=True)
"""


def in_another_process(path: Path | str, program: str) -> str:
    command = [sys.executable, "-c", PRELUDE + program, str(path)]
    return subprocess.check_output(command, text=True).strip()


def count_tasks(path: Path | str) -> int:
    """Count in a new process, which shares none of SQLite's memory with the test."""
    return int(in_another_process(path, "print(lychgate.Sql(url).depth().waiting)"))


def files_beside(path: Path) -> list[str]:
    return sorted(file.name for file in path.parent.iterdir())
