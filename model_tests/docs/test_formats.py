"""Each example in docs/reference/formats.md decodes, and encodes back to the same bytes."""

from __future__ import annotations

import re
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from lychgate import Disk
from lychgate.disk.format import (
    WalAdd,
    dead_line,
    decode_payload,
    parse_dead,
    parse_wal,
    wal_add_line,
    wal_remove_line,
)
from lychgate.queue.job import Job, to_json, with_own_arguments
from lychgate.records import ERROR_TEXT_MAX, JSON, Undecodable
from lychgate_core import Minimal
from lychgate_core.lines import LINE_BYTES_MAX, is_valid, seal
from lychgate_core.lock import DIRTY_FLAG, clean_flag
from lychgate_core.posix import PosixFs
from model_tests.harness.paths import ROOT

PAGE = (ROOT / "docs/reference/formats.md").read_text(encoding="utf-8")


def examples(kind: str) -> list[str]:
    found = re.findall(rf"^```{kind}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
    lines = "".join(found).splitlines()
    assert lines, f"the page has no example of kind {kind}"
    return lines


class Raw:
    """This codec writes back the name and the bytes that an example contains."""

    def __init__(self, name: str) -> None:
        self.name = name

    def dumps(self, value: object) -> bytes:
        assert isinstance(value, Undecodable)
        return value.data

    def loads(self, data: bytes) -> object:
        raise ValueError("for writing only")


@pytest.mark.parametrize("text", examples("wal"))
def test_wal_lines(text: str) -> None:
    """Every example is a valid line, and the engine writes exactly these bytes (W1)."""
    line = text.encode("utf-8")
    assert is_valid(line + b"\n")
    record = parse_wal(line[9:])
    assert record is not None
    if isinstance(record, WalAdd):
        task = decode_payload(JSON, record.payload)
        codec = Raw(task.codec) if isinstance(task, Undecodable) else JSON
        again = wal_add_line(codec, record.task_id, task, record.publish_at)
    else:
        again = wal_remove_line(record.task_id)
    assert again == line + b"\n"


@pytest.mark.parametrize("text", examples("dead"))
def test_dead_lines(text: str) -> None:
    """Each example survives a round trip, and has the keys that the page's table lists.

    See requirements D8 and D30.
    """
    line = text.encode("ascii")
    assert is_valid(line + b"\n")
    dead = parse_dead(JSON, line[9:])
    assert dead is not None and dead_line(JSON, dead) == line + b"\n"
    table = re.findall(r"^\| `(\w+)` \| (?:text|integer|time|the context)", PAGE, re.MULTILINE)
    keys = re.findall(r'[{,]"(\w+)":', text.partition('"context":')[0] + '"context":')
    expected = [key for key in table if key != "traceback" or dead.traceback]
    assert keys == expected or '"codec"' in text


def test_names(tmp_path: Path) -> None:
    """A store uses the files that have the names of the examples (D6, D7)."""
    wal, data, temporary, lock = examples("names")
    with Disk(tmp_path) as disk:
        disk.add_task("task")
        disk.add_dead_task("dead", None, ValueError(), "Job", 1)
    [log] = {path.name for path in tmp_path.iterdir()} - {data, lock}
    (tmp_path / log).rename(tmp_path / wal)
    (tmp_path / temporary).touch()
    with Disk(tmp_path) as disk:
        assert len(disk.pending_tasks()) == disk.remove_dead_tasks(["dead"]) == 1
    assert not (tmp_path / temporary).exists()


def test_job() -> None:
    start = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Berlin"))
    job = Job("shop.send", [start], {"to": "ada"}, 1767225600.25)
    assert examples("text")[0] == JSON.dumps(to_json(with_own_arguments(job))).decode()

    required_or_not = re.findall(r"^\| (.*) \| (?:yes|no) \|", PAGE, re.MULTILINE)
    assert set(Job._fields) <= set(re.findall(r"\w+", " ".join(required_or_not)))


def test_files_of_the_minimal_engine(tmp_path: Path) -> None:
    class StoppedClock(PosixFs):
        def now(self) -> float:
            return 1767312000.5

    store = Minimal(str(tmp_path), fs=StoppedClock())
    store.add_task({"to": "ada"}, task_id="order:7")
    store.give_up("order:7", {"to": "ada"}, TimeoutError("no reply"), "Send", 3)
    log, dead, lock = sorted(tmp_path.iterdir())
    lines = (log.read_text() + dead.read_text()).splitlines()
    store.close()

    assert lines == examples("text")[1:]  # The first example is the job.
    assert re.fullmatch(r"minimal-20260102-\d+-[0-9a-f]{16}", log.name)
    assert f"`{{prefix}}{dead.name}`" in PAGE and f"`{{prefix}}{lock.name}`" in PAGE


def test_flags() -> None:
    """The clean flag and the dirty flag each have 64 bytes, padded with spaces before the newline.

    See requirement D32.
    """
    clean, unfinished = examples("lock")
    assert clean_flag(clean.removeprefix("clean ")) == clean.encode("ascii").ljust(63) + b"\n"
    assert unfinished.encode("ascii").ljust(63) + b"\n" == DIRTY_FLAG
    assert "64 bytes" in PAGE


def test_numbers() -> None:
    """The limits of the page are those of the engine (D25)."""
    assert f"{LINE_BYTES_MAX:,} bytes" in PAGE
    assert f"0 to {LINE_BYTES_MAX - len(seal(b'')):,}" in PAGE
    assert f"at most {ERROR_TEXT_MAX:,} characters" in PAGE
