"""The inputs of the simulated queue: tasks, retry policies, errors, and bad values."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Any, NamedTuple

from lychgate.queue.policy import Interval
from lychgate.records import JSON, Undecodable

SECONDS_MAX = 20
"""No run and no fault lasts longer."""

RETRY_S = 1.0
ROUNDING_S = 0.01  # Two times that should be equal may differ by this much.
MAX_RETRIES = {"function": 1, "coroutine": 1, "new": 1, "class": 3}


class Work(NamedTuple):
    """A task with a script. Each run takes the next step, and later runs repeat the last step."""

    script: tuple[str | float, ...] = ("succeed",)  # A number sleeps that long, and succeeds.
    # Only `aio.Queue` runs this task as a coroutine. An old release does not know the name "new".
    name: str = "coroutine"
    value: str = "sound"  # The other values are WRITE_ONCE and the keys of DAMAGE and REFUSED.


class Delay(NamedTuple):
    """The range of seconds that a retry may wait."""

    shortest: float
    longest: float


RETRY_IN: dict[type[BaseException], Interval] = {
    **dict.fromkeys([ValueError, OSError, SystemExit, asyncio.CancelledError], RETRY_S),
    LookupError: None,
    KeyError: lambda attempt: attempt / 2,
    ArithmeticError: lambda attempt: attempt / 0,
    OverflowError: lambda attempt: math.inf,
}

ERRORS: dict[str, type[BaseException]] = {
    "fail": UnicodeError,  # `RETRY_IN` has no entry for this class, so that of ValueError applies.
    "fail for good": IndexError,
    "fail with a growing delay": KeyError,
    "fail with a broken interval": ZeroDivisionError,
    "fail with an endless interval": OverflowError,
    "fail without an entry": RuntimeError,
    "exit": SystemExit,
    "cancel": asyncio.CancelledError,
}
"""A task whose script contains one of these steps raises the given error."""


def delay_after(error: BaseException, attempt: int) -> Delay | None:
    """Return the range of delays that `RETRY_IN` allows, or None if it forbids a retry."""
    if isinstance(error, ValueError | OSError | SystemExit | asyncio.CancelledError):
        return Delay(RETRY_S, RETRY_S)
    if isinstance(error, KeyError):
        return Delay(attempt / 2, attempt / 2)
    if isinstance(error, LookupError):
        return None
    return Delay(attempt**4 + 10, attempt**4 + 10 + 14 * attempt)


DAMAGE: dict[str, Callable[[dict[str, Any]], object]] = {
    "broken JSON": lambda job: Undecodable("json", b'{"task":'),
    "another codec": lambda job: Undecodable("other", b"\0\n"),
    "a list": lambda job: [job],
    "no name": lambda job: {**job, "task": 7},
    "no arguments": lambda job: {**job, "args": None},
    "no time": lambda job: {**job, "enqueued_at": "today"},
    "no count": lambda job: {**job, "crashes": -1},
    "no key": lambda job: {**job, "key": 7},
}
"""The store gets such a value in place of the job, as if another program had written it."""

_ENDLESS: list[object] = []
_ENDLESS.append(_ENDLESS)

REFUSED: dict[str, object] = {"an object": object(), "a number as key": {1: 1}, "a cycle": _ENDLESS}
"""An enqueue must refuse each of these arguments, because JSON cannot represent it."""

WRITE_ONCE = "write once"
"""`Codec` reads this argument back as a value that it cannot write again."""


class Codec:
    """A JSON codec that can write the argument WRITE_ONCE only once."""

    name = JSON.name

    def dumps(self, value: object) -> bytes:
        data = JSON.dumps(value)
        if b'"unwritable"' in data:
            raise TypeError("this value cannot be written")
        return data

    def loads(self, data: bytes) -> object:
        return JSON.loads(data.replace(f'"{WRITE_ONCE}"'.encode(), b'"unwritable"'))
