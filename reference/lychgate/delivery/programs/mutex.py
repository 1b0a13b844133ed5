"""Threads and asyncio tasks of one process take turns by a flag in memory.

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
