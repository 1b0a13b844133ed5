"""Cells: how the content of files in module DeadTasks stands for bytes.

A record of the model is a line of two cells, its front and its back, which carries the newline.
State-graph tests and simulated traces write lines of two times CELL bytes, so that bytes, cells and
the units that a disk loses are the same pieces. In traces of real files, lines have any length.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import lru_cache

from lychgate.delivery.programs.lock import clean_mark
from lychgate.disk.format import record_id
from lychgate.disk.lines import LineScanner, seal, unseal
from lychgate.disk.names import dead_data_name, dead_lock_name, staging_name
from lychgate_tools.simulator.starts import PREFIX

CELL = 64
UNKNOWN = "!"
"""Bytes that are no part of any record: no cell of the model."""
_LIVE = dead_data_name(PREFIX)
FILES = {"live": _LIVE, "tmp": staging_name(_LIVE), "lock": dead_lock_name(PREFIX)}
"""The files, by the model's names for them."""

_FRONT = re.compile(rb'.*"task_id":"([^"\\]*)"', re.S)


def line_of(record: str) -> bytes:
    """The two cells of a record."""
    name = record.encode("ascii")
    front, back = b'{"task_id":"%b","pad":"' % name, b'%b"}' % name
    pad = 2 * CELL - len(seal(front + back))
    line = seal(front + b"." * pad + back)
    assert len(line) == 2 * CELL and record_id(line[9:-1]) == name
    return line


class Cells:
    """Cells to bytes and back, for the records of one model. A line is cut in its middle."""

    def __init__(self, records: list[str], line_of: Callable[[str], bytes] = line_of) -> None:
        self._bytes: dict[str, bytes] = {"0": bytes(CELL)}
        for record in records:
            line = line_of(record)
            middle = len(line) // 2
            self._bytes[f"{record}<"], self._bytes[f"{record}>"] = line[:middle], line[middle:]

    def to_bytes(self, cells: tuple[str, ...]) -> bytes:
        return b"".join(self._bytes[cell] for cell in cells)

    def to_cells(self, data: bytes) -> tuple[str, ...]:
        """The cells of a content; what is none of them stands in the last place as it is."""
        found: list[str] = []
        while data:
            for name, cell in self._bytes.items():
                if data.startswith(cell):
                    found.append(name)
                    data = data[len(cell) :]
                    break
            else:
                return (*found, f"?{data!r}")
        return tuple(found)

    def without_last(self, data: bytes) -> bytes:
        """What a write that stops inside its last line leaves: all but one cell."""
        last = self.to_cells(data)[-1]
        return data[: -len(self._bytes[last])]


def ids_in(data: bytes) -> list[str]:
    """The ids of the valid lines of a file, in order."""
    return [
        (record_id(line.body) or b"").decode("ascii")
        for line in LineScanner().feed(data)
        if line.body is not None
    ]


def cells_of_lines(
    data: bytes, whole: Callable[[bytes], str | None], front: Callable[[bytes], str | None]
) -> tuple[str, ...]:
    """The cells of lines of any length. `whole` names the record of a line's body, `front` that of
    a line that was cut."""
    found: list[str] = []
    *lines, rest = data.split(b"\n")
    for line in lines:
        body = unseal(line)
        name = None if body is None else whole(body)
        found += [UNKNOWN] if name is None else [f"{name}<", f"{name}>"]
    if rest:
        name = front(rest)
        found.append(UNKNOWN if name is None else f"{name}<")
    return tuple(found)


@lru_cache(maxsize=4096)
def dead_cells(data: bytes) -> tuple[str, ...]:
    """The cells of a file of dead tasks, as the public API writes it."""
    return cells_of_lines(data, _name_of, _name_in_front)


def store_cells(
    files: Mapping[str, bytes], cells: Callable[[bytes], tuple[str, ...]], boot: str
) -> dict[str, tuple[str, ...] | None]:
    """The files of a store as the model has them; None for one that is not there."""
    live, staging, mark = map(files.get, FILES.values())
    return {
        "live": None if live is None else cells(live),
        "tmp": None if staging is None else cells(staging),
        "lock": None if mark is None else ("clean" if mark == clean_mark(boot) else "dirty",),
    }


def _name_of(body: bytes) -> str | None:
    name = record_id(body)
    return None if name is None else name.decode()


def _name_in_front(line: bytes) -> str | None:
    front = _FRONT.match(line)
    return None if front is None else front[1].decode()
