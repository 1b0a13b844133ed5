"""`./dev contracts` checks these contracts of the engine's pure functions (D11, W4).

A contract is a function whose docstring has `pre:` and `post:`. CrossHair uses symbolic execution
to search for arguments that violate it. Sizes are bounded wherever CrossHair would explore a loop
forever. The functions contain no constant that only a longer input could reach.
"""

from __future__ import annotations

from typing import cast

from lychgate.core import lines
from lychgate.core.fs import Fs
from lychgate.ids import next_stamp


class _OneFile:
    def __init__(self, data: bytes) -> None:
        self._data = data

    def read(self, fd: int, offset: int, size: int) -> bytes:
        return self._data[offset : offset + size]


def tail_scan(data: bytes, window: int) -> int:
    r"""Scanning backwards in windows finds the same last newline as a plain search (D11).

    pre: 0 < window <= 4
    pre: len(data) <= 6
    post: __return__ == data.rfind(b"\n") + 1
    """
    before, lines.TAIL_BYTES = lines.TAIL_BYTES, window
    try:
        return lines.end_of_last_line(cast(Fs, _OneFile(data)), 0, len(data))
    finally:
        lines.TAIL_BYTES = before


def stamp(last: int, seconds: int) -> int:
    r"""The next timestamp is later than the last one, and not earlier than the clock (W4).

    post: __return__ > last
    post: __return__ >= seconds * 1_000_000
    """
    return next_stamp(last, seconds)
