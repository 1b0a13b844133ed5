"""Threads and asyncio tasks of one process take turns by a flag in memory (D15); a bell wakes those
that wait.

    try:
        if flag.take(caller):
            ...
    finally:
        if caller in flag:
            flag.remove(caller)

It is the list of those who want it, and the first one has it. So a caller may give it
back, however it was interrupted, and frees nothing that another holds; and giving back is a single
call of the interpreter, with nowhere inside for a signal to come between.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from queue import Empty, SimpleQueue


class Flag(list[object]):
    """At most one caller has it. A caller is any object that stands for one call."""

    def take(self, caller: object) -> bool:
        """Whether `caller` has the flag now; never waits."""
        self.append(caller)
        if self.holder() is caller:
            return True
        self.remove(caller)
        return False

    def holder(self) -> object:
        """The caller that has it, or None."""
        return next(iter(self), None)


class Bell:
    """Ends the sleep of one caller early. It may ring before the sleep and repeatedly."""

    def __init__(self) -> None:
        self.rung = False
        self.has_blocked = False
        """Whether a thread has slept on it, rather than an asyncio task."""
        self._call: Callable[[], None] | None = None

    def ring(self) -> None:
        """Wake the caller; from any thread."""
        self.rung = True
        if self._call is not None:
            self._call()

    def heard(self) -> bool:
        """Whether it has rung since this was asked last."""
        rung, self.rung = self.rung, False
        return rung

    def connect(self, call: Callable[[], None]) -> bool:
        """Have `call` made when it rings from now on; False if it has rung already."""
        self._call = call
        return not self.rung

    def wait(self, seconds: float) -> None:
        """Block this thread until it rings, `seconds` at most."""
        self.has_blocked = True
        box: SimpleQueue[None] = SimpleQueue()
        if self.connect(partial(box.put, None)):
            try:
                box.get(timeout=seconds)
            except Empty:
                pass
        self.rung = False
