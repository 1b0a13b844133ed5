"""`lychgate depth` counts the waiting tasks of a store from outside its workers (U17)."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from lychgate import Disk
from lychgate_tools.cli import main
from model_tests.tools.operate import dead_stores
from model_tests.tools.operate.dead_stores import backend, job, make


@pytest.mark.parametrize("kind", dead_stores.KINDS)
def test_what_waits(kind: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It counts the tasks of all processes.

    Finished and delayed tasks do not count as due (U17).
    """
    target, now = make(kind, tmp_path), time.time()

    def asked(*options: str) -> tuple[int, dict[str, float]]:
        capsys.readouterr()
        code = main(["depth", target, "--json", *options])
        return code, json.loads(capsys.readouterr().out)

    code, found = asked("--late", "0")
    assert (code, found) == (0, {"waiting": 0, "due": 0, "oldest_s": None, "late": False})
    with backend(target) as one, backend(target) as other:
        one.add_task(job(), now - 100)
        other.add_task(job(), now - 50)
        other.add_task(job(), now + 5000)
        other.remove_task(one.add_task(job()) if kind == "sqlite" else other.add_task(job()))
        code, found = asked("--late", "60")
        assert (code, found["waiting"], found["due"]) == (1, 3, 2)
        assert 100 <= found["oldest_s"] < 200
        assert asked("--late", "1000")[0] == 0


def test_counting_changes_nothing(tmp_path: Path) -> None:
    """The command changes no file of the store, and creates no missing directory (U17, W2)."""
    with Disk(tmp_path) as disk:
        disk.add_task(job())
        before = {it.name: it.read_bytes() for it in tmp_path.iterdir()}
        assert disk.depth()[:2] == (1, 1)
        assert main(["depth", str(tmp_path)]) == 0
        assert {it.name: it.read_bytes() for it in tmp_path.iterdir()} == before
    assert main(["depth", str(tmp_path / "nowhere")]) == 4
    assert not (tmp_path / "nowhere").exists()


@pytest.mark.parametrize("kind", dead_stores.KINDS)
@pytest.mark.parametrize("command", ["depth", "dead list"])
def test_a_wrong_prefix_is_an_error(
    kind: str, command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*command.split(), make(kind, tmp_path), "--prefix", "defered-"]) == 4
    assert "--prefix" in capsys.readouterr().err
