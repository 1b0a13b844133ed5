"""Defines the words of a script. A word is one operation, which means one call of a task store.

    open   close   exit (without closing)
    task:ID   done:ID   dead:ID   drop:ID+ID   sync   tick   list   find:ID   pending
    task:ID*9000   dead:ID*9000 (with a payload of 9000 bytes)
    (task:ID done:ID)x100 (these words 100 times)

Worker 1 does each word, unless a prefix such as `2/` names another worker.
"""

from __future__ import annotations

import re
import time
from collections.abc import Container, Sequence
from dataclasses import dataclass

from lychgate_conformance.adapter.wire import ErrorText
from lychgate_conformance.harness.store import StoreCall
from lychgate_conformance.verdict import NotSupported

CHANGES = frozenset(("task", "done", "dead", "drop", "put", "ack", "retry", "delay", "quarantine"))
"""These words change the content of the store."""
SILENT = ("sync", "tick")
"""These words change nothing that a caller can see."""
READS = ("list", "find", "pending", "items")
"""These words only read the store."""
_DEAD = ("add_dead_task", "list_dead_tasks")
_METHODS = {
    "done": ("remove_task",),
    "dead": _DEAD,
    "drop": (*_DEAD, "remove_dead_tasks"),
    "list": _DEAD,
    "find": (*_DEAD, "find_dead_task"),
    "retry": ("retry",),
    "delay": ("retry",),
    "quarantine": ("quarantine",),
    **{name: (name,) for name in ("sync", "tick", "close", "items", "recover")},
}
"""Maps a kind of word to the optional methods that a backend needs for it."""

YEAR_9999 = 253_370_764_800.0


@dataclass(frozen=True, slots=True)
class Word:
    """Describes one operation of one worker."""

    worker: int
    kind: str
    keys: tuple[str, ...] = ()
    size: int = 0

    def __str__(self) -> str:
        who = f"{self.worker}/" if self.worker > 1 else ""
        what = f":{'+'.join(self.keys)}" if self.keys else ""
        return f"{who}{self.kind}{what}{f'*{self.size}' if self.size else ''}"


_KINDS = (
    "open",
    "close",
    "exit",
    "task",
    "done",
    "dead",
    "drop",
    "sync",
    "tick",
    "list",
    "find",
    "pending",
)


def parse_words(text: str) -> tuple[Word, ...]:
    """Parse a script for a task store. Raise ValueError for an unknown word."""
    return words_of(text, _KINDS)


def words_of(text: str, kinds: Sequence[str]) -> tuple[Word, ...]:
    """Parse a script. Raise ValueError for a word that is not of one of these kinds."""
    text = re.sub(r"\((.*?)\)x(\d+)", lambda group: f"{group[1]} " * int(group[2]), text)
    found = []
    for part in text.split():
        who, slash, rest = part.rpartition("/")
        kind, _, keys = rest.partition(":")
        keys, _, size = keys.partition("*")
        if kind not in kinds:
            raise ValueError(f"unknown word {part!r} of a script")
        names = tuple(keys.split("+")) if keys else ()
        found.append(Word(int(who) if slash else 1, kind, names, int(size or 0)))
    return tuple(found)


def call_of(word: Word, place: int, handle: int) -> StoreCall:
    """Return the call that a word means. `place` makes every payload different."""
    value = {"n": place, **({"pad": "x" * word.size} if word.size else {})}
    match word.kind:
        case "task":
            kwargs: dict[str, object] = {"publish_at": YEAR_9999, "task_id": word.keys[0]}
            return StoreCall(handle, "add_task", (value,), tuple(kwargs.items()))
        case "done":
            return StoreCall(handle, "remove_task", (word.keys[0],))
        case "dead":
            error = ErrorText(f"failed in step {place}")
            return StoreCall(
                handle, "add_dead_task", (word.keys[0], value, error, "shop.Ship", place)
            )
        case "drop":
            return StoreCall(handle, "remove_dead_tasks", (list(word.keys),))
        case "list":
            return StoreCall(handle, "list_dead_tasks", (), (("limit", None), ("offset", 0)))
        case "find":
            return StoreCall(handle, "find_dead_task", (word.keys[0],))
        case "pending":
            return StoreCall(handle, "pending_tasks")
        case "tick":  # An hour later, everything that the store does by the clock is due.
            return StoreCall(handle, "tick", (time.time() + 3600.0,))
        case _:
            assert word.kind in ("sync", "close"), word.kind
            return StoreCall(handle, word.kind)


def lacking(word: Word, methods: Container[str]) -> str | None:
    """Return a method that the word needs and the backend lacks, or None."""
    return next((it for it in _METHODS.get(word.kind, ()) if it not in methods), None)


def offered(words: Sequence[Word], methods: Container[str]) -> tuple[Word, ...]:
    """Return the words for which the backend has the methods."""
    return tuple(it for it in words if lacking(it, methods) is None)


def fitted(
    words: Sequence[Word], methods: Container[str], needs_sync: bool = True
) -> tuple[Word, ...]:
    """Adapt a script to a backend with these methods.

    If the backend has `tick`, one is inserted before the last change, or after the only one, so
    that a crash hits both the timed work and what is built on it. Raise NotSupported if no change
    is left, or if `needs_sync` is set and the backend lacks the `sync` that the script uses.
    """
    found = offered(words, methods)
    changes = [place for place, it in enumerate(found) if it.kind in CHANGES]
    for word in words:
        name = lacking(word, methods)
        is_needed = needs_sync if word.kind == "sync" else word.kind in CHANGES and not changes
        if name is not None and is_needed:
            raise NotSupported(f"not supported: the backend has no {name}()")
    if not changes or "tick" not in methods or any(it.kind == "tick" for it in found):
        return found
    place = changes[-1] + (len(changes) == 1)
    return (*found[:place], Word(found[changes[-1]].worker, "tick"), *found[place:])
