"""Frees the variables of a task that has failed, so that its locks do not block the next task.

Clearing the frames of the traceback frees most variables at once. Only the garbage collector frees
a reference cycle, and each connection of sqlite3 is one. A partial collection is quick, and frees
whatever a short task has left. A full one is slow, but a long task needs it, so we first look
whether the task's variables lead to an open transaction or file.
"""

from __future__ import annotations

import gc
import inspect
import sqlite3
import threading
import traceback
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from io import FileIO
from types import FrameType, ModuleType
from typing import Any
from weakref import WeakSet

from lychgate.log import linked_errors

_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR

# These limits keep the search for open files and transactions short, also among large variables.
_OBJECTS_MAX = 2000
_MEMBERS_MAX = 100

# Partial collections keep Python from making full ones, without which memory would grow for ever.
_PARTIAL_COLLECTIONS_MAX = 100


class Cleanup:
    """Frees what the failed runs of one worker have left behind."""

    def __init__(self) -> None:
        self._collecting = threading.Lock()  # Python skips a collection while another is under way.
        self._shared_files = WeakSet[FileIO]()  # These have survived a collection, as a log does.

    def after_failure(self, error: BaseException) -> None:
        """Free the variables of a failed task, so that its files and transactions are closed.

        A full garbage collection is slow. We make one if the task has left something open, unless
        that is a file which has survived an earlier one, and after many partial collections.
        """
        has_transaction, files = _left_open(error)
        _drop_frames(error)  # A file that this frees disappears from the weak set.

        with self._collecting:
            _, _, partial_collections = gc.get_count()  # They count from the last full one.
            is_overdue = partial_collections >= _PARTIAL_COLLECTIONS_MAX
            if is_overdue or has_transaction or files - self._shared_files:
                gc.collect()
                self._shared_files |= files
            else:
                gc.collect(generation=1)  # No search finds a lock that has lost its variable.


def _left_open(error: BaseException) -> tuple[bool, WeakSet[FileIO]]:
    """Return whether a task's variables lead to an SQLite transaction, and to which open files."""
    has_transaction = False
    files = WeakSet[FileIO]()
    for value in _reachable(error):
        kind = type(value)  # `isinstance` would run the code of a lazy proxy.
        if kind is FileIO and not value.closed:
            files.add(value)
        elif issubclass(kind, sqlite3.Connection):
            with suppress(Exception):  # It is closed, or a subclass has redefined the attribute.
                has_transaction |= value.in_transaction
    return has_transaction, files


def _reachable(error: BaseException) -> Iterator[Any]:
    """Yield the application's variables in a traceback, and then their members, breadth first."""
    waiting = deque[object]()
    for frame in _frames(error):
        if not str(frame.f_globals.get("__name__")).startswith("lychgate."):
            waiting.extend(gc.get_referents(frame))  # `f_locals` may keep a copy of the variables.

    seen = set[int]()
    while waiting and len(seen) < _OBJECTS_MAX:
        value = waiting.popleft()
        if id(value) in seen or not gc.is_tracked(value):
            continue
        seen.add(id(value))
        yield value

        leads_to_globals = callable(value) or type(value) in (ModuleType, FrameType)
        if not leads_to_globals:
            waiting.extend(gc.get_referents(value)[:_MEMBERS_MAX])


def _frames(error: BaseException) -> Iterator[FrameType]:
    for linked in linked_errors(error):
        for frame, _ in traceback.walk_tb(linked.__traceback__):
            yield frame


def _drop_frames(error: BaseException) -> None:
    """Clear the frames of an error and cut its traceback, which a log handler may keep."""
    for frame in _frames(error):
        if not frame.f_code.co_flags & _RESUMABLE:  # `clear` would end a suspended coroutine.
            with suppress(RuntimeError):  # The frame is still running.
                frame.clear()

    for linked in linked_errors(error):
        if linked.__traceback__ is not None:
            linked.__traceback__.tb_next = None
        BaseException.with_traceback(linked, None)  # This works for a frozen dataclass too.
