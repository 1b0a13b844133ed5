"""The walk of the WAL notices what it must notice: the engine is changed, and the walk ends there.

Small models of TLC; the quick ones are walked by `./dev walk`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest

from derived.mismatch import mismatch_of
from dev.walk import graph as graphs
from dev.walk import wal
from dev.walk.dead_tasks_cells import Cells
from dev.walk.graph import Graph
from dev.walk.tour import walk
from dev.walk.wal_cells import TORN, line_of
from lychgate.delivery.programs.io import append_all
from lychgate.delivery.programs.op import Program, StepError
from lychgate.delivery.programs.steps import FsyncWal, UnlinkWal
from lychgate.disk import wal as disk_wal
from lychgate.disk.wal import Wal
from lychgate.disk.wal_file import Own, Replay, WalFile, close_wal
from lychgate_tools.check.spec_dir import locate

CONFIG = """SPECIFICATION LeftSystem
CONSTANTS
  Names = {1, 2, 3, 4}
  Inodes = {1, 2, 3, 4, 5}
  Fds <- AllFds
  Records <- AllRecords
  Nul <- NulCell
  AtomicRename = TRUE
  HonestFsync = TRUE
  TornWrites = FALSE
  NulTails = TRUE
  StaleTails = FALSE
  FailModes = {"drop"}
  Workers = {"w1"}
  Tasks = {"a"}
  Eager = FALSE
  StartMax = 1
  RotationMax = 1
  ForkMax = 0
  KillMax = 0
  CrashMax = 0
  FailMax = 1
  AgainMax = 0
"""
FRESH = CONFIG.replace("LeftSystem", "WalSystem")
PAIR = CONFIG.replace('{"w1"}', '{"w1", "w2"}').replace("RotationMax = 1", "RotationMax = 0")
PAIR = PAIR.replace("StartMax = 1", "StartMax = 2").replace("FailMax = 1", "FailMax = 0")
ROLES = locate().config("wal/WalRoles.cfg")


@pytest.fixture(scope="module")
def roles() -> Graph:
    """A producer leaves its file, and a worker adopts it while it runs."""
    return graphs.load(locate().modules(), "Wal", ROLES)


@pytest.fixture(scope="module")
def alone() -> Graph:
    """One worker on a file that was left: merge, remove, rotation, one failure."""
    return graphs.load(locate().modules(), "Wal", CONFIG)


@pytest.fixture(scope="module")
def fresh() -> Graph:
    """One worker without a file: add, remove, rotation, one failure."""
    return graphs.load(locate().modules(), "Wal", FRESH)


@pytest.fixture(scope="module")
def pair() -> Graph:
    """Two workers start at once on a file that was left."""
    return graphs.load(locate().modules(), "Wal", PAIR)


def outcome(graph: Graph, config: str) -> str:
    """What the walk of the engine ends with, empty for full coverage."""
    side = wal.WalBinding(graph, config)
    done = walk(graph, side)
    return mismatch_of(done)


def test_the_engine_takes_every_step_of_the_small_models(
    alone: Graph, fresh: Graph, pair: Graph
) -> None:
    """Control of the mutants below (W2, W5, W6, W9, W11)."""
    assert outcome(alone, CONFIG) == ""
    assert outcome(fresh, FRESH) == ""
    assert outcome(pair, PAIR) == ""


async def _leaves_at_once(self: Wal) -> None:
    """A producer leaves a file whose tasks are not durable."""
    with self._own() as own:
        await self._let_go(own)


def test_the_engine_takes_every_step_of_the_two_roles(roles: Graph) -> None:
    """U10, W15: and a producer that leaves its file in another way ends the walk."""
    assert outcome(roles, ROLES) == ""
    with mock.patch.object(Wal, "let_go", _leaves_at_once):
        assert "FsyncWal" in outcome(roles, ROLES)


def test_records_and_cells_are_the_same_pieces() -> None:
    """A line of the engine is two cells; a torn tail is none."""
    cells = Cells(["+a", "-a", "+b", "-b"], line_of)
    data = line_of("+a") + line_of("-b")
    assert cells.to_cells(data) == ("+a<", "+a>", "-b<", "-b>")
    assert cells.to_bytes(cells.to_cells(data)) == data
    assert cells.to_cells(cells.without_last(data)) == ("+a<", "+a>", "-b<")
    assert cells.to_cells(data + TORN)[-1].startswith("?")


# --- mutants of the engine ----------------------------------------------------------------------


async def _fsync_first(self: Wal, own: Own) -> None:
    """A sync whose batch comes before the names that a failed rotation has left."""
    if own.file is not None and own.file.suspect:
        await self._rotate(own)
    if own.file is not None and (own.file.dirty or own.file.live):
        await self._fsync(own, own.file)
    await self._settle(own)
    own.due = None


async def _close_first(file: WalFile, _stats: object) -> None:
    await close_wal(file.fd)
    try:
        await UnlinkWal(file.path)
    except StepError:
        pass


async def _unlink_first(self: Wal, own: Own, fd: int, replay: Replay) -> None:
    await self._sound(own)


async def _no_turning_back(file: WalFile, step: type[Any], data: bytes, _stats: object) -> None:
    await append_all(step, file.fd, data)


async def _settled(self: Wal, own: Own) -> None:
    """The directory is never synced after an unlink."""
    await self._unlink_retired(own)
    own.names_unsynced = False


async def _fsync_twice(self: Wal, own: Own, file: WalFile) -> None:
    await FsyncWal(file.fd)
    await FsyncWal(file.fd)
    file.synced()
    own.due = None


async def _gives_up(self: Wal, own: Own) -> None:
    """A file that cannot be unlinked is forgotten: the next call does not try again."""
    while own.retired:
        file = own.retired.pop()
        own.names_unsynced = True
        await UnlinkWal(file.path)
        await close_wal(file.fd)


def _trusted(self: WalFile) -> object:
    """Records that no fsync has covered are read back from the file."""
    return self.live


def _forgetful(self: WalFile, task_id: str, length: int, line: bytes | None) -> None:
    """Memory keeps no line that an fsync has not covered."""
    _appended(self, task_id, length, line)
    self.unsynced.clear()


_appended = WalFile.appended

MUTANTS: list[tuple[object, str, Callable[..., Any], str]] = [
    (Wal, "_make_durable", _fsync_first, "sync begins with ('FsyncWal', 'own')"),
    (disk_wal, "discard_wal", _close_first, "CloseWal"),
    (Wal, "_merge", _unlink_first, "UnlinkWal"),
    (disk_wal, "write_wal", _no_turning_back, "TruncateWal"),
    (Wal, "_settle", _settled, "FsyncWalDir"),
    (Wal, "_fsync", _fsync_twice, "FsyncWal"),
    (Wal, "_unlink_retired", _gives_up, "has failed, and sync begins with"),
    (WalFile, "on_disk", _trusted, "ReadWal own"),
    (WalFile, "appended", _forgetful, "'tail': frozenset({'a'})"),
]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "broken", "said"), MUTANTS, ids=[mutant[2].__name__ for mutant in MUTANTS]
)
def test_another_order_or_a_step_left_out_ends_the_walk(
    alone: Graph,
    fresh: Graph,
    owner: object,
    name: str,
    broken: Callable[..., Program[None]],
    said: str,
) -> None:
    """Both sides are shown, one line each (W5, W6, W9, W11)."""
    with mock.patch.object(owner, name, broken):
        message = outcome(alone, CONFIG) or outcome(fresh, FRESH)
    assert said in message
    assert "model" in message or "of w1 has failed" in message
