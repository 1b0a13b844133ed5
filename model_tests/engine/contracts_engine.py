"""CrossHair contracts of the engine's pure functions (D11, W4).

    ./dev contracts

A contract is a function whose docstring has `pre:` and `post:`; CrossHair looks for arguments that
break it, by symbolic execution. Sizes are bounded where a loop would be explored for ever: the
functions have no constant that a longer input could reach.
"""

from __future__ import annotations

from lychgate.disk.lines import end_of_last_line, windows_backward
from lychgate.ids import next_stamp


def tail_scan(data: bytes, window: int) -> int:
    r"""The tail scan of the dead-task store, window by window, is the naive one (D11).

    pre: 0 < window <= 4
    pre: len(data) <= 6
    post: __return__ == data.rfind(b"\n") + 1
    """
    for offset, length in windows_backward(len(data), window):
        end = end_of_last_line(data[offset : offset + length])
        if end:
            return offset + end
    return 0


def windows(size: int, window: int) -> list[tuple[int, int]]:
    r"""Windows are neighbours, none is empty or too long, and together they cover the file (D11).

    pre: 0 <= size <= 12 and 0 < window
    post: sum(length for _, length in __return__) == size
    post: all(0 < length <= window for _, length in __return__)
    post: all(a[0] == b[0] + b[1] for a, b in zip(__return__, __return__[1:]))
    post: not __return__ or (__return__[-1][0] == 0 and sum(__return__[0]) == size)
    """
    return list(windows_backward(size, window))


def stamp(last: int, seconds: int) -> int:
    r"""The next stamp is above the last and not below the clock (W4).

    post: __return__ > last
    post: __return__ >= seconds * 1_000_000
    """
    return next_stamp(last, seconds)
