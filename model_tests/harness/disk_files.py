"""Decoders for the files of `Disk`. They do not use the engine, so they cannot share its bugs.

The id of a task is any text, a slash, and the task's name in the specification.
"""

from __future__ import annotations

import json
from ast import literal_eval
from functools import lru_cache
from typing import Any
from urllib.parse import unquote
from zlib import crc32

from lychgate.records import JSON, Codec
from lychgate_tools.tlc.values import Fn

PREFIX = "p-"
LIVE = f"{PREFIX}dead_tasks-0"
COPY = f"{PREFIX}dead_tasks-0.tmp"
LOCK = f"{PREFIX}dead_tasks.lock"
LOG = f"{PREFIX}0-"  # The name of each log begins with this.

CHECKSUM_BYTES = 9
"""A line begins with eight hexadecimal digits and a colon."""

AWKWARD = 'a:%41"\\\n\0é\U0001f600'
"""Ids and values consist of these characters, which the formats must quote."""

File = Fn
"""A member of the set `File` of DeadLetter.tla."""


class Literals:
    """A codec that is not JSON, so that `Disk` must store its bytes in another way."""

    name = "literals"

    def dumps(self, value: object) -> bytes:
        return f"{value!r}\n".encode()

    def loads(self, data: bytes) -> object:
        return literal_eval(data.decode())


CODECS: list[Codec] = [JSON, Literals()]


def text(length: int) -> str:
    """Return a text of this many awkward characters."""
    start = length % len(AWKWARD)  # Even short texts then have each of the characters at times.
    return (AWKWARD * length)[start : start + length].ljust(length, "a")


def task_of(task_id: str) -> str:
    return task_id.rpartition("/")[2]


def line_of(body: bytes) -> bytes:
    return b"%08x:%b\n" % (crc32(body), body)


def valid_bodies(data: bytes) -> list[bytes]:
    """Return each complete line whose checksum is right, without that checksum."""
    *lines, _torn_tail = data.split(b"\n")
    bodies = []
    for line in lines:
        body = line[CHECKSUM_BYTES:]
        if line + b"\n" == line_of(body):
            bodies.append(body)
    return bodies


@lru_cache(maxsize=4096)
def dead_records(data: bytes) -> list[dict[str, Any]]:
    """Return the fields of the valid lines of a dead-letter file."""
    return [json.loads(body) for body in valid_bodies(data)]


@lru_cache(maxsize=4096)
def as_file(data: bytes) -> File:
    """Return the content of a dead-letter file as a member of `File`."""
    tasks = frozenset(task_of(record["task_id"]) for record in dead_records(data))
    return Fn([("recs", tasks), ("torn", data[-1:] not in (b"", b"\n"))])


def log_entry(body: bytes) -> tuple[str, str]:
    """Return the verb of a line of a log, and its task."""
    verb, quoted_id = body.decode().split(":")[:2]
    return verb, task_of(quoted_id)


@lru_cache(maxsize=4096)
def waiting_tasks(log: bytes) -> frozenset[str]:
    """Return the tasks that a log has added and not removed."""
    last_verb = {task: verb for verb, task in map(log_entry, valid_bodies(log))}
    return frozenset(task for task, verb in last_verb.items() if verb == "add")


@lru_cache(maxsize=64)
def due_times(log: bytes) -> dict[str, float]:
    """Return the due time of each task that waits in a log, or 0 if it has none."""
    # The fields of an entry are its verb, the quoted id, and for "add" the due time and the value.
    entries = (body.decode().split(":") for body in valid_bodies(log))
    last = {unquote(entry[1]): entry for entry in entries}
    return {task_id: float(entry[2]) for task_id, entry in last.items() if entry[0] == "add"}
