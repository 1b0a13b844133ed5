"""Test the verdicts of `lychgate crash` on programs that read a file and then destroy it."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

from lychgate_tools.cli import main

pytestmark = pytest.mark.skipif(
    shutil.which("strace") is None, reason="strace is not installed: apt install strace"
)

TOOLS = """
import os
from os import unlink, rename
def sync(path='.'):
    fd = os.open(path, os.O_RDONLY); os.fsync(fd); os.close(fd)
def write(path, data, mode='w'):
    with open(path, mode) as file: file.write(data)
def synced(path, data, mode='w'):
    write(path, data, mode); sync(path)
def save(path, data):
    synced(path + '.tmp', data); rename(path + '.tmp', path); sync()
"""
READ = "old = open('a').read(); new = old.upper(); "
TRASH = "rename('a', 't'); sync(); old = open('t').read(); "
GOOD, LOST, DOUBT = (0, "No damage"), (1, "may be LOST"), (2, "If the data has moved there")

PROGRAMS = {
    "split, one part unsynced": (
        READ + "write('p', new); [save(f'p{n}', new[n]) for n in range(5)]; unlink('a')",
        DOUBT,
    ),
    "split safely": (READ + "[save(f'p{n}', new[n]) for n in range(6)]; unlink('a')", GOOD),
    "converted from the trash": (TRASH + "write('b', old.upper()); unlink('t')", DOUBT),
    "copied from the trash": (TRASH + "write('b', old); unlink('t')", LOST),
    "copied safely from the trash": (TRASH + "save('b', old); unlink('t')", GOOD),
    "made anew with O_APPEND": ("unlink('a'); synced('a', 'new', 'a')", (1, "a may be MISSING")),
    "rewritten, then removed": (READ + "synced('a', new); save('b', new); unlink('a')", DOUBT),
    "emptied, then removed": (READ + "write('b', new); synced('a', ''); unlink('a')", DOUBT),
    "copied, emptied and removed": (READ + "write('b', old); synced('a', ''); unlink('a')", LOST),
    "removed first": (READ + "unlink('a'); sync(); save('b', new)", DOUBT),
    "removed before its namesake": (READ + "unlink('a'); save('a.gz', new)", DOUBT),
    "queue replaced by an empty one": (READ + "write('b', new); save('a', '')", DOUBT),
    "queue copied and replaced": (READ + "write('b', old); save('a', '')", LOST),
    "queue emptied safely": (READ + "save('b', new); save('a', '')", GOOD),
    "file in place of a directory": ("os.mkdir('e'); os.rmdir('e'); save('e', 'x')", GOOD),
    "safe, with a status": (READ + "save('b', new); write('status', 'ok'); unlink('a')", DOUBT),
    "safe, with a namesake": (READ + "save('b', new); write('a.ok', 'ok'); unlink('a')", DOUBT),
    "stale PID file": (READ + "write('log', 'stale', 'a'); unlink('a'); save('b', 'x')", DOUBT),
    "compressed": (READ + "write('a.gz', new); unlink('a')", LOST),
    "compressed safely": (READ + "save('a.gz', new); unlink('a'); save('b', 'x')", GOOD),
    "one safe copy of two": (READ + "save('b', old); write('c', old); unlink('a')", GOOD),
    "linked": ("os.link('a', 'b'); unlink('a')", LOST),
    "updated beside another file": (READ + "save('a', new); save('b', 'x')", GOOD),
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_the_exit_code_follows_the_evidence(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Each program syncs everything at its end, so that its exit does not report success
    too early.
    """
    program, (code, says) = PROGRAMS[name]
    files = tmp_path / "files"
    files.mkdir()
    (files / "a").write_text("precious")
    monkeypatch.chdir(files)
    script = f"{TOOLS}{program}; import ctypes; ctypes.CDLL(None).syncfs(os.open('.', 0))"
    words = ["crash", "--keep", str(tmp_path / "kept"), "--", sys.executable, "-S", "-c", script]
    assert main(words) == code
    assert says in capfd.readouterr().out
