"""Finds the objects that a task's result holds, without running any code of theirs.

We follow the references that the garbage collector knows. That may happen on the application's
event loop, so a search stays short however much data the result has.
"""

from __future__ import annotations

import asyncio
import gc
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from concurrent.futures import Future
from itertools import chain, islice
from types import FunctionType, ModuleType
from typing import Any

_CONTAINERS: tuple[Any, ...] = (list, tuple, set, dict, frozenset, deque)
_WORK = (Awaitable, Generator, AsyncGenerator, Future)

# These lead to the whole program, so the search does not enter them.
_PROGRAM = (type, ModuleType, FunctionType, asyncio.AbstractEventLoop)

_ITEMS_MAX = 100  # We look at only a sample of a container with more items.
_PARTS_MAX = 2 * _ITEMS_MAX  # A dictionary has two parts for each item.
_FOUND_MAX = 100  # One search ends when it has found this many objects.
_SAMPLES_MAX = 3  # One search takes a sample of this many containers, and skips further ones.

PartsOf = Callable[[object], list[object]]


def has_type(result: object, *classes: type) -> bool:
    """Tell whether a result has one of these types. Unlike isinstance, this loads no lazy proxy."""
    try:
        return issubclass(type(result), classes)
    except TypeError:  # An abstract class cannot be asked about a type that has no hash.
        return False


def is_plain_container(result: object) -> bool:
    return type(result) in _CONTAINERS


def nearest(result: object, parts_of: PartsOf) -> list[object]:
    """Return a result and the objects nearest to it."""
    found, seen, large_count = [result], {id(result)}, 0
    for held in found:  # The list grows, which makes this a breadth-first search.
        if _large_type(held) is not None:
            large_count += 1
            if large_count > _SAMPLES_MAX:
                continue

        parts = {id(part): part for part in parts_of(held) if id(part) not in seen}
        found += parts.values()
        seen.update(parts)
        if len(found) >= _FOUND_MAX:
            break
    return found


def tracked_parts(holder: object) -> list[object]:
    """Return those parts of an object that may hold others, unlike a string or a number."""
    parts = islice(filter(gc.is_tracked, referents(holder)), _PARTS_MAX)
    return [part for part in parts if not issubclass(type(part), _PROGRAM)]


def referents(holder: object) -> list[object]:
    """Return what an object refers to, but leave out the program and large amounts of data."""
    if issubclass(type(holder), _PROGRAM):
        return []

    container = _large_type(holder)
    if container is None:
        return gc.get_referents(holder)

    sample = list(filter(gc.is_tracked, _sample(holder, container)))
    one_of_each_type = {id(type(item)): item for item in sample}.values()
    is_batch_of_calls = any(has_type(item, *_WORK) for item in one_of_each_type)
    return sample if is_batch_of_calls else []


def _large_type(holder: object) -> type | None:
    """Return the built-in type of a container with more than _ITEMS_MAX items, or else None."""
    kind = type(holder)
    if not issubclass(kind, _CONTAINERS):
        return None

    container = next(each for each in _CONTAINERS if issubclass(kind, each))
    return container if container.__len__(holder) > _ITEMS_MAX else None


def _sample(holder: Any, container: Any) -> list[object]:
    """Return both ends of a sequence, or the start of another container. Run no subclass's code."""
    if container is list or container is tuple:
        first = container.__getitem__(holder, slice(_ITEMS_MAX))
        last = container.__getitem__(holder, slice(-_ITEMS_MAX, None))
        return [*first, *last]

    try:
        if container is dict:
            return list(chain.from_iterable(islice(dict.items(holder), _ITEMS_MAX)))
        return list(islice(container.__iter__(holder), _ITEMS_MAX))
    except RuntimeError:  # Another thread has changed the container.
        return []
