"""Each version of the program in docs/json-store.md fails in the way that the page says."""

from __future__ import annotations

import errno
import fcntl
import json
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

PAGE = Path(__file__).parents[2] / "docs" / "json-store.md"
OLD, NEW = {"colour": "red"}, {"colour": "blue", "size": 5}

CrashStates = Callable[..., Iterator[Path]]
Program = dict[str, Any]

needs_strace = pytest.mark.skipif(
    shutil.which("strace") is None, reason="strace is not installed: apt install strace"
)


def programs() -> list[Program]:
    """Return the program as it is after each code block. Later definitions replace earlier ones."""
    found: list[Program] = []
    names: Program = {"fcntl": fcntl, "json": json, "os": os, "tempfile": tempfile}
    for block in re.findall(r"(?ms)^```python\n(.*?)^```$", PAGE.read_text(encoding="utf-8")):
        names = {**names}
        exec(compile(block, str(PAGE), "exec"), names)
        found.append(names)
    return found


IN_PLACE, RENAMED, FSYNCED, DURABLE, OWN_NAMES, UPDATES, LOCKED, OWN_LOCK, FINAL = range(9)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "f.json").write_text(json.dumps(OLD))
    return tmp_path / "f.json"


def _left(program: Program, crash_states: CrashStates, *, after_return: bool) -> set[str]:
    """Return the contents that a power cut may leave in the file."""
    path = Path("f.json")
    path.write_text(json.dumps(OLD))
    states = crash_states(lambda: program["save"](path, NEW), after_return=after_return)
    return {(state / "f.json").read_text() for state in states}


@needs_strace
@pytest.mark.parametrize(
    ("version", "may_be_empty", "may_be_old_after_return"),
    [
        (IN_PLACE, True, True),
        (RENAMED, True, True),
        (FSYNCED, False, True),
        (DURABLE, False, False),
        (FINAL, False, False),
    ],
)
def test_power_cuts(
    version: int, may_be_empty: bool, may_be_old_after_return: bool, crash_states: CrashStates
) -> None:
    """This test shows failures 1 to 3 of the page (D12)."""
    program = programs()[version]
    assert ("" in _left(program, crash_states, after_return=False)) == may_be_empty
    after = _left(program, crash_states, after_return=True)
    assert (json.dumps(OLD) in after) == may_be_old_after_return


def _before_rename(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    """Run `action` just before the first rename, as another process might."""
    rename = os.replace

    def replace(*args: Any) -> None:
        monkeypatch.setattr(os, "replace", rename)
        action()
        rename(*args)

    monkeypatch.setattr(os, "replace", replace)


def test_two_processes_share_the_temporary_file(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This test shows failure 4 of the page."""
    for version, works in ((DURABLE, False), (OWN_NAMES, True)):
        save = programs()[version]["save"]
        _before_rename(monkeypatch, partial(save, path, OLD))
        if works:
            save(path, NEW)
            assert json.loads(path.read_text()) == NEW
        else:
            with pytest.raises(FileNotFoundError):
                save(path, NEW)


def test_an_update_is_lost(path: Path) -> None:
    """In failure 5, another process updates the file between our read and our save."""
    update = programs()[UPDATES]["update"]

    def change(value: dict[str, Any]) -> None:
        update(path, lambda other: other.update(first=True))
        value["second"] = True

    update(path, change)
    assert "first" not in json.loads(path.read_text())


@pytest.mark.parametrize(("version", "excludes"), [(LOCKED, False), (OWN_LOCK, True)])
def test_the_lock(version: int, excludes: bool, path: Path) -> None:
    """In failure 6, a process that arrives after a save locks a different inode than one that
    waited.
    """
    lock_path = path if version == LOCKED else path.with_suffix(".lock")
    lock_path.touch()
    with open(lock_path) as waited:
        programs()[version]["update"](path, lambda value: value.update(a=1))
        fcntl.flock(waited, fcntl.LOCK_EX | fcntl.LOCK_NB)
        with open(lock_path) as next_one:
            try:
                fcntl.flock(next_one, fcntl.LOCK_EX | fcntl.LOCK_NB)
                both = True
            except BlockingIOError:
                both = False
    assert both != excludes


@pytest.mark.parametrize(("version", "left"), [(OWN_LOCK, 1), (FINAL, 0)])
def test_a_full_disk(version: int, left: int, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """In failure 7, a failed save leaves its temporary file behind."""

    def fsync(fd: int) -> None:
        raise OSError(errno.ENOSPC, "no space left")

    monkeypatch.setattr(os, "fsync", fsync)
    with pytest.raises(OSError, match="no space"):
        programs()[version]["save"](path, NEW)
    assert len(list(path.parent.glob("f.json?*"))) == left
    assert json.loads(path.read_text()) == OLD
