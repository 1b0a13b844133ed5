"""`lychgate crash` and `crash_states` on real programs under strace (F1)."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lychgate_tools.cli import main

pytestmark = pytest.mark.skipif(
    shutil.which("strace") is None, reason="strace is not installed: it records the program"
)

CrashStates = Callable[..., Iterator[Path]]

SAVE = """
import os, sys
with open("f.tmp", "w") as file:
    file.write("new")
    file.flush()
    {sync}
os.replace("f.tmp", "f")
{sync_directory}
print("saved")
"""
SYNC = "os.fsync(file.fileno())"
SYNC_DIRECTORY = "os.fsync(os.open('.', os.O_RDONLY))"


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    files = tmp_path / "files"
    files.mkdir()
    (files / "f").write_text("old")
    monkeypatch.chdir(files)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return files


def _program(sync: str = "", sync_directory: str = "") -> list[str]:
    return [sys.executable, "-S", "-c", SAVE.format(sync=sync, sync_directory=sync_directory)]


def test_a_finding_names_the_calls_and_the_cure(
    place: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    page = place.parent / "page.html"
    kept = place.parent / "kept"
    assert main(["crash", "--page", str(page), "--keep", str(kept), "--", *_program()]) == 1
    out, err = capfd.readouterr()
    assert out.startswith("f   may be EMPTY") and "xfs, any POSIX file system" in out
    assert "rename f.tmp -> f   the new name may reach the disk before the data" in out
    assert "cure: fsync(f.tmp) before call 3, and fsync of the directory after call 3" in out
    assert "saved" in err
    assert (kept / "2" / "f").read_text() == "old"
    assert "may be EMPTY" in page.read_text("utf-8")


def test_a_finding_can_be_replayed_without_the_program(
    place: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """The files have changed since then; the finding is the same."""
    assert main(["crash", "--", *_program()]) == 1
    first, second = re.findall(r"(?m)^f   may.*$", shown := capfd.readouterr().out)
    _, *words = shlex.split(shown.partition("replay: ")[2].partition("\n")[0])
    assert main(words) == 1
    again = capfd.readouterr().out
    assert first in again and second not in again
    for checker, code in (("test -s f", 1), ("test -e f", 0)):
        assert main([*words, "--check", checker]) == code
    shutil.rmtree(Path(words[-1]).parent)
    assert main(words) == 2
    assert "is no finding that `lychgate crash` has kept" in capfd.readouterr().err


def test_the_cure_that_it_names_cures(place: Path, capfd: pytest.CaptureFixture[str]) -> None:
    assert main(["crash", "--json", "--", *_program(SYNC, SYNC_DIRECTORY)]) == 0
    found = json.loads(capfd.readouterr().out)
    assert found["files"] == [] and found["files_checked"] == 1 and found["crash_states"] > 4


def test_a_checker_judges_the_reports(place: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Without an fsync of the directory the old version may be back after `saved`."""
    check = place.parent / "check.sh"
    check.write_text(
        '[ -z "$LYCHGATE_REPORTED" ] || [ "$(cat f)" = new ] || { echo "lost"; exit 1; }'
    )
    words = ["crash", "--check", f"sh {check}", "--"]
    page = place.parent / "page.html"
    assert main([*words[:-1], "--page", str(page), "--", *_program(SYNC)]) == 1
    assert "The checker says: lost" in page.read_text("utf-8")
    assert "lost\n  a power cut after 'saved'" in capfd.readouterr().out
    (place / "f").write_text("old")
    assert main([*words, *_program(SYNC, SYNC_DIRECTORY)]) == 0


def test_a_checker_that_stays(place: Path, capfd: pytest.CaptureFixture[str]) -> None:
    check = place.parent / "check.py"
    check.write_text(
        "import json, sys\n"
        "for line in sys.stdin:\n"
        "    text = open(json.loads(line)['path'] + '/f').read()\n"
        "    print('ok' if text in ('old', 'new') else f'it holds {text!r}', flush=True)\n"
    )
    words = ["crash", "--stays", "--check", f"{sys.executable} -S {check}", "--"]
    assert main([*words, *_program()]) == 1
    assert "it holds ''" in capfd.readouterr().out


@pytest.mark.parametrize("check", [[], ["--check", "grep -q -x -e old -e new f"]])
def test_the_verdict_for_one_file_system(place: Path, check: list[str]) -> None:
    """btrfs writes the data before it renames a file over another one; xfs does not."""
    program = _program(sync_directory=SYNC_DIRECTORY)
    codes = {}
    for model in ("portable", "xfs", "btrfs"):
        (place / "f").write_text("old")
        codes[model] = main(["crash", "--model", model, *check, "--", *program])
    assert codes == {"portable": 1, "xfs": 1, "btrfs": 0}


def test_sqlite_raises_no_false_alarm(place: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """Its default journal mode, with a report after each commit."""
    program = (
        "import sqlite3\n"
        "base = sqlite3.connect('shop.db')\n"
        "base.execute('create table orders (id)')\n"
        "for order in range(3):\n"
        "    base.execute('insert into orders values (?)', (order,))\n"
        "    base.commit()\n"
        "    print(order, flush=True)\n"
    )
    assert main(["crash", "--", sys.executable, "-c", program]) == 0


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        (["crash"], 4, "name the program after `--`"),
        (["crash", "--", "no-such-program"], 4, "there is no program"),
        (["crash", "--files", "nowhere", "--", "true"], 4, "no directory"),
        (["crash", "--", "true"], 2, "changed no file"),
    ],
)
def test_a_wrong_call_is_told_in_one_line(
    words: list[str], code: int, says: str, place: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(words) == code
    err = capfd.readouterr().err
    assert says in err and err.count("\n") == 1


def _save(name: str, text: str, sync: bool) -> None:
    with open(f"{name}.tmp", "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        if sync:
            os.fsync(file.fileno())
    os.replace(f"{name}.tmp", name)


def test_the_fixture_shows_every_state(crash_states: CrashStates) -> None:
    _save("f", "old", True)
    found = {(state / "f").read_text() for state in crash_states(lambda: _save("f", "new", True))}
    assert found == {"old", "new"}
    found = {(state / "f").read_text() for state in crash_states(lambda: _save("f", "no", False))}
    assert "" in found


def test_states_after_the_return(crash_states: CrashStates) -> None:
    """The name is not durable before the directory is: the old version may be back."""
    _save("f", "old", True)
    states = crash_states(lambda: _save("f", "new", True), after_return=True)
    assert {(state / "f").read_text() for state in states} == {"old", "new"}


def test_what_the_function_raises_is_raised(crash_states: CrashStates) -> None:
    with pytest.raises(ZeroDivisionError):
        next(crash_states(lambda: 1 // 0))
