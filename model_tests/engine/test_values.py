"""A task gets the same arguments in its first run, in a retry and after a restart (D30, D39)."""

from __future__ import annotations

import enum
import threading
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lychgate import Disk, Queue, Refused, Registry
from lychgate.records import JSON
from lychgate_core.nesting import NESTING_MAX

TIMES = st.datetimes() | st.datetimes(timezones=st.just(UTC)) | st.dates() | st.times()
LEAVES = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(exclude_categories=["Cs"]))
    | st.binary()
    | st.uuids()
    | TIMES
    | st.timedeltas()
    | st.decimals(allow_nan=False)
)
KEYS = st.sampled_from(["$", "$date", "$$date", "$bytes", "a"]) | st.text(max_size=3)
VALUES = st.recursive(LEAVES, lambda it: st.lists(it) | st.dictionaries(KEYS, it, max_size=2))


@given(VALUES)
def test_every_value_comes_back(value: object) -> None:
    """A value keeps its type, even if it looks like the encoding of another type (D30, D39)."""
    try:
        data = JSON.dumps(value)
    except ValueError:  # The value contains a surrogate pair, which is refused.
        return
    back = JSON.loads(data)
    assert back == value and type(back) is type(value) and b"\n" not in data and data.isascii()


@pytest.mark.parametrize("core", ["core", {"$date": "an argument"}])
def test_deep_values(core: object) -> None:
    """The deepest value survives a round trip, and a deeper stored one is still read (D43)."""
    value = core
    for _ in range(NESTING_MAX - 1):
        value = [value]
    assert JSON.loads(JSON.dumps(value)) == value

    stored = b"[" * 400 + JSON.dumps(value) + b"]" * 400
    for _ in range(400):
        value = [value]
    assert JSON.loads(stored) == value


@pytest.mark.parametrize("value", [{1: 2}, {"a": [{None: 1, "null": 2}]}, float("nan"), {1}])
def test_what_would_change_is_rejected(tmp_path: Path, value: object) -> None:
    """The store refuses a value that it would read back as something else (D39)."""
    with Disk(tmp_path) as disk:
        with pytest.raises(Refused):
            disk.add_task({"order": value})
        assert disk.pending_tasks() == []


class Size(enum.StrEnum):
    SMALL = "s"


class Level(enum.IntEnum):
    HIGH = 3


def test_the_first_run_gets_what_a_restart_reads(tmp_path: Path) -> None:
    """A task that is enqueued into a running queue gets the same values as after a restart.

    See requirement D39.
    """
    given_, got, registry = [Size.SMALL, Level.HIGH, (date(2026, 1, 31), b"\0")], [], Registry()

    @registry.task(name="resize", retry_in={OSError: 0.0})
    def resize(*values: object) -> None:
        got.append(repr(values))
        if len(got) == 1:
            raise OSError
        done.set()

    done = threading.Event()
    with Queue(Disk(tmp_path), registry=registry) as queue:
        thread = threading.Thread(target=queue.run, kwargs={"signals": False})
        thread.start()
        queue.enqueue(resize, *given_)
        assert done.wait(30)
        queue.stop()
        thread.join()
        queue.enqueue(resize, *given_)
    with Queue(Disk(tmp_path), registry=registry) as queue:
        queue.run(until_idle=True)
    assert got == [repr(("s", 3, [date(2026, 1, 31), b"\0"]))] * 3


def test_the_types(tmp_path: Path) -> None:
    """The default codec stores datetimes, times, durations, decimals and UUIDs (D30)."""
    moment = datetime(2026, 1, 31, tzinfo=UTC)
    values = [moment, time(12), timedelta(1), Decimal("1.10"), UUID(int=7)]
    with Disk(tmp_path) as disk:
        disk.add_task(values)
        assert [task for _, task, _ in disk.pending_tasks()] == [values]


def test_a_key_is_checked_below_one_that_looks_like_a_tag() -> None:
    """The message names the cause (D39)."""
    with pytest.raises(TypeError, match="keys of a dictionary must be strings, not int"):
        JSON.dumps({"$a": {1: 1}})
