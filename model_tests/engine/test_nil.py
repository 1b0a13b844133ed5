"""`Nil` accepts every call, and stores nothing (D4)."""

from __future__ import annotations

import asyncio
import inspect
from pathlib import Path
from typing import Any

from lychgate.backend import AsyncBackend, Backend
from lychgate.nil import AioNil, Nil


def answers(result: Any) -> Any:
    return asyncio.run(result) if inspect.iscoroutine(result) else result


def check(nil: Any) -> None:
    first, second = answers(nil.add_task({"a": 1})), answers(nil.add_task(object(), 5.0))
    assert first != second and answers(nil.add_task(1, None, "mine")) == "mine"
    assert answers(nil.pending_tasks()) == []
    assert answers(nil.remove_task(first)) is None
    assert answers(nil.add_dead_task(first, {}, ValueError(), "work", 1)) is None
    assert answers(nil.list_dead_tasks()) == answers(nil.list_dead_tasks(1, 2)) == []
    assert answers(nil.find_dead_task(first)) is None
    assert answers(nil.remove_dead_tasks([first])) == 0
    assert answers(nil.tick(0.0)) is None
    assert answers(nil.sync()) is None
    assert answers(nil.stats()) == {}
    assert answers(nil.close()) is None


def test_nil() -> None:
    """`Nil` accepts any options, has all methods, and keeps nothing (D2, D4)."""
    nil: Backend = Nil(path="p", prefix="q", fsync_frequency=-1, anything=object())
    check(nil)


def test_aio_nil() -> None:
    """`aio.Nil` behaves like `Nil`, with coroutines as methods (D2, D4)."""
    nil: AsyncBackend = AioNil(path="p", anything=object())
    check(nil)


def test_nil_writes_no_file(tmp_path: Path) -> None:
    check(Nil(path=tmp_path / "storage"))
    assert list(tmp_path.iterdir()) == []
