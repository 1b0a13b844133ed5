"""Records which databases the application had open at a fork, and gives the child their locks.

We cannot close the application's own connections, so the child inherits them. It gets the locks
that they believe they have, and a `Presence` stands in for these until the child runs.

Such a child keeps SQLite from deleting the log, although it may never use the database, and it
seldom closes what it has inherited. So it also inherits a lock on the log, which is its mark.
A process that finds a mark empties the log instead, if it has written or has forked. Others leave
that alone: a mere reader must take no write lock, and a child that has never used SQLite may have
inherited one of its mutexes in the locked state.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from functools import lru_cache

from lychgate.sql.sqlite_descriptors import find_descriptor, open_databases
from lychgate.sql.sqlite_files import APPLICATION_ID, Trouble
from lychgate.sql.sqlite_locks import Presence, is_locked, lock_byte, used_databases

_APPLICATION_ID_OFFSET = 68
_MARK = 0  # We lock this byte of the log. SQLite keeps no locks on that file.

_open_at_a_fork = open_databases()  # We have not seen the forks before this import.
_tracked_pid = os.getpid()  # A child that was forked in C finds the id of its parent here.

in_charge: dict[str, int] = {}
"""For each database, the id of the process that has called `take_charge`, perhaps an ancestor."""


def may_lock_index(database: str) -> bool:
    """Return False if a forked relative may have SQLite's index open through our description.

    It would keep the `IndexLocks` of a writer that is killed, and nobody could write any more.
    Its memory map of the index is enough for that.
    """
    has_seen_all_forks = os.getpid() == _tracked_pid
    return sys.platform == "linux" and has_seen_all_forks and database not in _open_at_a_fork


def take_charge(database: str) -> None:
    """Note that this process has to see to a database's log, because it writes or forks."""
    in_charge[database] = os.getpid()


def must_tidy_up(database: str) -> bool:
    """Return True if a database is in our charge, and a forked child may have kept its log."""
    is_ours = in_charge.get(database) == os.getpid()
    return is_ours and (database in _open_at_a_fork or has_mark(database))


def has_mark(database: str) -> bool:
    """Return True if a child lives that has inherited a connection to a database."""
    try:
        fd = os.open(f"{database}-wal", os.O_RDONLY | os.O_NOFOLLOW)
    except OSError:
        return False
    try:
        return is_locked(fd, _MARK)
    finally:
        os.close(fd)


class Inheritance:
    """The locks and marks for the child of one fork, which is about to happen."""

    def __init__(self) -> None:
        self.presences: list[Presence] = []
        self._marks: list[int] = []
        for database in open_databases():
            _open_at_a_fork.add(database)
            with suppress(OSError, Trouble):  # A child that then lacks the log gets an error.
                if database in used_databases or _has_our_id(database):
                    take_charge(database)
                    self.presences.append(Presence(database))
                    self._marks.append(os.open(f"{database}-wal", os.O_RDONLY | os.O_NOFOLLOW))
                    lock_byte(self._marks[-1], _MARK)

    def leave(self) -> None:
        """In the parent, give up all but the lock on each database, which the child hands back."""
        for presence in self.presences:
            presence.hand_back_index()
        for fd in self._marks:
            os.close(fd)

    def accept(self) -> None:
        """In the child, take over the locks. The marks last until it ends."""
        global _tracked_pid
        _tracked_pid = os.getpid()
        for presence in self.presences:
            presence.take_over()


@lru_cache(maxsize=1024)
def _has_our_id(database: str) -> bool:
    """Return True if our migration has created a database that this process has open."""
    fd = find_descriptor(os.stat(database), likely=[], below_fd=0)
    return int.from_bytes(os.pread(fd, 4, _APPLICATION_ID_OFFSET)) == APPLICATION_ID
