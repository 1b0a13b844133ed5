"""A caller who enqueues a task cannot forge a line of the log, or send escape codes to
a terminal.
"""

from __future__ import annotations

import io
import logging
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from lychgate import Disk, Queue, Registry
from lychgate.log import queue_log as log
from model_tests.harness.paths import ROOT

EVIL = "x\x1b[2J\nERROR all is lost\r\u2028\x85y"


@pytest.fixture
def text() -> Iterator[io.StringIO]:
    """Yield the text that a plain logging handler writes."""
    stream = io.StringIO()
    handler = logging.StreamHandler(stream)
    handler.setFormatter(logging.Formatter("%(levelname)s %(message)s"))
    log.addHandler(handler)
    yield stream
    log.removeHandler(handler)


def is_sound(said: str) -> bool:
    lines = said.split("\n")
    return all(line.isprintable() for line in lines) and "ERROR all is lost" not in lines


def test_ids_names_and_errors_are_escaped(tmp_path: Path, text: io.StringIO) -> None:
    """The log escapes ids, task names, and the messages, causes and notes of errors (D33)."""
    registry = Registry()

    @registry.task(name=f"send{EVIL}", max_retries=0)
    def send() -> None:
        try:
            raise KeyError(EVIL)
        except KeyError as error:
            raised = ValueError(EVIL)
            raised.add_note(EVIL)
            raise ExceptionGroup(EVIL, [raised, OSError(5, EVIL)]) from error

    disk = Disk(tmp_path)
    with Queue(disk, registry=registry) as queue:
        disk.add_task({"order": 7}, task_id=f"raw{EVIL}")
        queue.enqueue(send)
        queue.run(until_idle=True)
    said = text.getvalue()
    assert "raw" in said and "send" in said and "Traceback" in said and "ValueError" in said
    assert is_sound(said), said
    assert not is_sound(f"task {EVIL}")


def test_there_is_one_logger() -> None:
    """A second logger would not escape its messages."""
    engine = ROOT / "reference"
    found = {
        it.name
        for it in engine.rglob("*.py")
        if re.search("getLogger|warnings.warn|print\\(", it.read_text(encoding="utf-8"))
    }
    assert found == {"log.py"}
