"""Load a Python backend in a process whose wall clock is a day behind.

This happens if somebody sets the clock back, or if another host shares the store. `time.time` and
`time.time_ns` are replaced in that process only, when it loads the name that `behind` returns.
"""

from __future__ import annotations

import time

from lychgate_conformance.adapter.resolve import Factory, resolve

_DAY_S = 86_400


def behind(spec: str) -> str:
    """Return the name that loads the backend `spec` and sets the clock of the process back."""
    return f"{__name__}:{spec.replace('.', '/')}"


def __getattr__(name: str) -> Factory:
    if name.startswith("__"):
        raise AttributeError(name)
    now_s, now_ns = time.time, time.time_ns
    time.time = lambda: now_s() - _DAY_S
    time.time_ns = lambda: now_ns() - _DAY_S * 10**9
    return resolve(name.replace("/", "."))
