"""This is the one language of the suite. Every test is a `Scenario`, which is one line of text.

    fsync_frequency=3600 task:a 2/dead:b*200 | drop:b @3:go(2/list) @5:kill | pending
    option               before                during, with two faults       after

A *word* is one call. `2/dead:b*200` lets worker 2 add the dead task `b` with 200 bytes, and
`list,limit=3` sets a field of the request. The model of the backend says which verbs there are. A
worker opens the store by itself before a word that needs it, and `exit` and `kill` end its process.
`fill:tasks*300` stands for the first 300 calls of the model's workload `tasks`, and
`fill:tasks*20,skip=300` for the next 20.

A *fault* says what happens while worker 1 is held before one of the system calls that it makes in
the middle part. `str` of a scenario gives a text that `scenario` reads again.
"""

from __future__ import annotations

import enum
import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

Json = Any
"""`json` takes and returns such values. No static type describes them better."""

FILL = "fill"

_WORD = re.compile(r"(?:([1-9])/)?([a-z]+)(?::([\w+-]+))?(?:\*(\d+))?((?:,\w+=[\w.+-]+)*)")
_FAULT = re.compile(r"@([1-9]\d*):([a-z]+)(?:\(([^()]*)\))?")
_OPTION = re.compile(r"(?<!\S)(\w+)=(\S+)")


@dataclass(frozen=True)
class Operation:
    """A word is one operation of one worker."""

    worker: int
    verb: str
    key: str = ""
    size: int = 0
    fields: tuple[tuple[str, str], ...] = ()
    """These replace fields of the usual request. Each value is JSON, or the name of a value."""

    def values(self, named: Mapping[str, Json]) -> dict[str, Json]:
        """Return the fields with their values. `named` has the values that are hard to type."""
        return {name: named[it] if it in named else json.loads(it) for name, it in self.fields}

    def __str__(self) -> str:
        who = f"{self.worker}/" if self.worker > 1 else ""
        key = f":{self.key}" if self.key else ""
        size = f"*{self.size}" if self.size else ""
        fields = "".join(f",{name}={value}" for name, value in self.fields)
        return f"{who}{self.verb}{key}{size}{fields}"


Operations = tuple[Operation, ...]


class FaultKind(enum.StrEnum):
    """This says how a held system call goes on."""

    GO = "go"
    SHORT = "short"  # The call moves only a part of its bytes.
    ALMOST = "almost"  # An append moves all its bytes but the last.
    FAIL = "fail"
    BREAK = "break"  # The call fails, and so do the later calls of the same name.
    KILL = "kill"  # The worker dies before the call.


@dataclass(frozen=True)
class Fault:
    """Worker 1 is held before its system call number `at`, while other workers do `meanwhile`."""

    system_call_number: int
    kind: FaultKind
    concurrent_operations: Operations = ()

    def __str__(self) -> str:
        return f"@{self.system_call_number}:{self.kind}" + (
            f"({_text(self.concurrent_operations)})" if self.concurrent_operations else ""
        )


@dataclass(frozen=True)
class Scenario:
    """The system calls of worker 1 are numbered, and can be struck, in the words of `during`."""

    before: Operations
    during: Operations = ()
    after: Operations = ()
    options: Mapping[str, Json] = field(default_factory=dict)
    """Every worker opens the store with these options."""
    faults: tuple[Fault, ...] = ()

    def __str__(self) -> str:
        options = (f"{name}={json.dumps(value)}" for name, value in self.options.items())
        parts = [_text((*options, *self.before))]
        if self.during or self.after:
            parts += [_text((*self.during, *self.faults)), _text(self.after)]
        return " | ".join(parts).strip()


@dataclass(frozen=True)
class Workload:
    """An endless series of calls by worker 1, which makes a store grow until it compacts."""

    before: Operations
    operations: Callable[[], Iterator[Operation]]
    after: Operations
    """These follow an interrupted compaction. They restart the store, read it, and change it."""
    needs: frozenset[str]
    """Without one of these methods, the store would not grow, or would keep every record."""
    options: Mapping[str, Json] = field(default_factory=dict)


def _text(items: tuple[object, ...]) -> str:
    return " ".join(map(str, items))


def parse_operations(text: str) -> Operations:
    """Parse words that are separated by spaces. Raise ValueError for anything else."""
    return tuple(map(_word, text.split()))


def _word(text: str) -> Operation:
    found = _WORD.fullmatch(text)
    if found is None:
        raise ValueError(f"{text!r} is not a word such as task:a or 2/dead:b*200")
    worker, verb, key, size, fields = found.groups(default="")
    pairs = tuple(re.findall(r",(\w+)=([^,]+)", fields))
    return Operation(int(worker or 1), verb, key, int(size or 0), pairs)


def scenario(text: str) -> Scenario:
    """Parse `before | during | after`, or only `before`. Raise ValueError for anything else."""
    parts = text.split("|") if "|" in text else [text, "", ""]
    if len(parts) != 3:
        raise ValueError("a scenario has one part, or three parts with a | between them")
    before, during, after = parts
    options = {name: json.loads(value) for name, value in _OPTION.findall(before)}
    faults = tuple(
        Fault(int(at), FaultKind(then), parse_operations(meanwhile))
        for at, then, meanwhile in _FAULT.findall(during)
    )
    if any(word.worker == 1 for fault in faults for word in fault.concurrent_operations):
        raise ValueError("worker 1 is held during a fault, so only other workers can act")
    before, during = _OPTION.sub("", before), _FAULT.sub("", during)
    return Scenario(
        parse_operations(before), parse_operations(during), parse_operations(after), options, faults
    )
