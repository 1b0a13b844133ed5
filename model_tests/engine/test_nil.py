"""`Nil` accepts every call, and stores nothing (D4)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from lychgate.nil import Nil


def test_nil() -> None:
    """`Nil` accepts any options, has all methods, and keeps nothing (D2, D4)."""
    nil: Any = Nil(path="p", prefix="q", fsync_frequency=-1, anything=object())
    first, second = nil.add_task({"a": 1}), nil.add_task(object(), 5.0)
    assert first != second and nil.add_task(1, None, "mine") == "mine"
    assert nil.pending_tasks() == []
    assert nil.remove_task(first) is None
    assert nil.add_dead_task(first, {}, ValueError(), "work", 1) is None
    assert nil.list_dead_tasks() == nil.list_dead_tasks(1, 2) == []
    assert nil.find_dead_task(first) is None
    assert nil.remove_dead_tasks([first]) == 0
    assert nil.tick(0.0) is None
    assert nil.sync() is None
    assert nil.stats() == {}
    assert nil.close() is None


def test_nil_writes_no_file(tmp_path: Path) -> None:
    nil = Nil(path=tmp_path / "storage")
    nil.add_dead_task(nil.add_task(1), 1, None, "work", 1)
    nil.close()
    assert list(tmp_path.iterdir()) == []
