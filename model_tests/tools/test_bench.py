"""Test the arithmetic, output and clean-up of `./dev bench`. No test asserts a time."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from dev.bench import peers, queue_peers
from dev.bench.command import BENCHES
from dev.bench.measure import compare, in_child
from dev.bench.store import PREFIX, Plan, task_id, write_dead, write_wal
from dev.cli import main as dev
from lychgate import Disk
from lychgate.disk.names import wal_name
from lychgate_tools.sql_server import PostgresServer
from lychgate_tools.ui import UserError

SMALL = ["--size", "100", "--count", "1"]


def _side(name: str, log: list[str], seconds: float) -> Callable[[], float]:
    def side() -> float:
        log.append(name)
        return seconds

    return side


def test_both_sides_take_turns() -> None:
    """Both sides are measured in the same run, and every second round begins with the other one."""
    log: list[str] = []
    found = compare(_side("a", log, 3.0), _side("b", log, 2.0), rounds=3, each=2)
    assert "".join(log) == "aabb" + "bbaa" + "aabb"
    assert (found.first, found.second, found.ratio) == (3.0, 2.0, 1.5)


def test_ratio_is_the_median_of_the_rounds() -> None:
    """A changing load slows both sides of a round alike, so it does not change the ratio."""
    loads = [1.0, 10.0, 1.0, 1.0, 7.0]
    first, second = iter([2 * load for load in loads]), iter(loads)
    assert compare(lambda: next(first), lambda: next(second), rounds=5).ratio == 2.0


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in BENCHES if "peers" not in name])
def test_every_bench_measures(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each benchmark reports ratios and the machine's description, and leaves no file behind.

    See requirements D14 and W9.
    """
    assert dev(["bench", name, "--path", str(tmp_path), "--json", *SMALL]) == 0
    said = json.loads(capsys.readouterr().out)
    assert {"machine", "kernel", "file system", "python", "command"} <= set(said["where"])
    assert said["results"] and all(
        result["bench"] == name and result["ratio"] > 0 for result in said["results"]
    )
    assert list(tmp_path.iterdir()) == []


def test_table_names_goals(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The table shows each goal as met or missed, and the exit code does not depend on that."""
    assert dev(["bench", "first-page", "--path", str(tmp_path), *SMALL]) == 0
    out = capsys.readouterr().out
    assert "command:" in out and "list_dead_tasks(limit=50)" in out
    assert "met" in out or "missed" in out


def test_a_missing_peer_is_not_a_pass(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without the other packages, the command says how to install them, and exits with 2."""

    def missing(path: Path, durable: bool) -> Callable[[], object]:
        raise peers.PeerMissing("no module")

    monkeypatch.setattr(peers, "PEERS", {"huey": ("enqueue", missing)})
    assert dev(["bench", "peers", "--path", str(tmp_path), *SMALL]) == 2
    assert ".venv/bin/pip install -e .[bench]" in capsys.readouterr().out


def test_missing_peers_of_the_queue(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The benchmark of whole queues also says how to install the other packages (Q5)."""
    monkeypatch.setattr(PostgresServer, "missing", lambda: "no server here")
    monkeypatch.setattr(queue_peers, "version_of", lambda peer: None)
    assert dev(["bench", "queue-peers", "--path", str(tmp_path), *SMALL]) == 2
    assert ".venv/bin/pip install -e .[bench]" in capsys.readouterr().out


def test_peers_take_part(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another package is compared with the engine's call that has the same durability."""
    monkeypatch.setattr(peers, "PEERS", {"other": ("put", lambda path, durable: path.exists)})
    plan = Plan(tmp_path, 100, 1, lambda text: None)
    found = peers.peers(plan)
    assert {it.what: it.reference.rpartition(", ")[2] for it in found} == {
        "add_task": "default settings",
        "add_task, fsync_frequency=0": "durable",
        "add_dead_task": "durable",
    }


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (["dead-ad"], "did you mean dead-add?"),
        (["--size", "3"], "whole number of at least 100"),
        (["--count", "x"], "whole number of at least 1"),
    ],
)
def test_bad_input(arguments: list[str], says: str, capsys: pytest.CaptureFixture[str]) -> None:
    """The command prints one line on standard error, and exits with 4."""
    assert dev(["bench", *arguments]) == 4
    err = capsys.readouterr().err
    assert says in err and err.count("\n") == 1


def test_a_place_that_is_not_there(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The message names the option to change."""
    assert dev(["bench", "dead-add", "--path", str(tmp_path / "no"), *SMALL]) == 3
    assert "--path" in capsys.readouterr().err


def test_no_room(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command checks the free space before it writes anything (F2)."""
    assert dev(["bench", "compaction", "--path", str(tmp_path), "--size", str(10**15)]) == 2
    assert "smaller --size" in capsys.readouterr().err


def test_the_engine_can_read_the_generated_stores(tmp_path: Path) -> None:
    """The benchmarks write their stores without the engine, and the engine can read them.

    See requirements D8 and W1.
    """
    write_dead(tmp_path / "dead", 120)
    with Disk(tmp_path / "dead") as disk:
        assert [dead.task_id for dead in disk.list_dead_tasks()] == [task_id(n) for n in range(120)]
        assert disk.stats().get("dead_lines_skipped", 0) == 0
    (tmp_path / "wal").mkdir()
    write_wal(tmp_path / "wal" / wal_name(PREFIX, "20260101", 1, bytes(8)), 120)
    with Disk(tmp_path / "wal") as disk:
        assert len(disk.pending_tasks()) == 120


def test_a_child_reports_its_own_peak(tmp_path: Path) -> None:
    """The peak memory is that of the child process, and a failed child causes a clear error."""
    write_dead(tmp_path, 120)
    assert in_child("page", str(tmp_path)).peak_bytes > 1_000_000
    with pytest.raises(UserError, match="the child process that measures"):
        in_child("remove", str(tmp_path), "no such id")
