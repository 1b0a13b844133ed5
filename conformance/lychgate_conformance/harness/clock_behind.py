"""Python backends in a process whose wall clock is a day behind: `behind(NAME)` names one.

Somebody has set the clock of a host back, or another host shares the store. What a backend reads
through `time.time` and `time.time_ns` is a day older; other processes keep the right time.
"""

from __future__ import annotations

import time

from lychgate_conformance.protocol.resolve import Factory, resolve

_DAY_S = 86_400


def behind(spec: str) -> str:
    """The name by which such a process loads the backend of this name."""
    return f"{__name__}:{spec.replace('.', '/')}"


def __getattr__(name: str) -> Factory:
    if name.startswith("__"):
        raise AttributeError(name)
    now_s, now_ns = time.time, time.time_ns
    time.time = lambda: now_s() - _DAY_S
    time.time_ns = lambda: now_ns() - _DAY_S * 10**9
    return resolve(name.replace("/", "."))
