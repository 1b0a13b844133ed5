"""A `datetime` or a `time` reaches its task in its named zone (U23)."""

from __future__ import annotations

import zoneinfo
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, time, timedelta, timezone
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from lychgate import Disk, Limits, Queue
from lychgate.clock import SystemClock
from lychgate.queue import zones
from lychgate.queue.job import Job, to_json, with_own_arguments
from lychgate.queue.runner import Run, Runner
from lychgate.queue.task import Registry
from lychgate.stats import Stats
from lychgate.store import Claim, Slot
from lychgate.testing import Memory
from lychgate.values import dumps, loads

BERLIN = ZoneInfo("Europe/Berlin")
MORNING = datetime(2027, 3, 27, 9, tzinfo=BERLIN)


def stored(*args: object, **kwargs: object) -> Any:
    return loads(dumps(to_json(with_own_arguments(Job("plan", args, kwargs, 0.0)))))


def run_with(value: object) -> Any:
    """Run a stored job, and return the positional and the keyword arguments that its task gets."""
    tasks, got = Registry(), []
    tasks.task(name="plan")(lambda *args, **kwargs: got.append((list(args), kwargs)))

    runner = Runner(tasks, Limits(), None, SystemClock(), Stats())
    run = runner.load(Claim(Slot("worker", 0), "a", 1, value, was_interrupted=False))
    assert isinstance(run, Run) and runner.call(run, print, print) is None
    return got[0]


def arguments_of(value: object) -> Any:
    return run_with(value)[0]


@contextmanager
def host_without_zones() -> Iterator[None]:
    class Missing(ZoneInfo):
        def __new__(cls, key: str) -> Any:
            raise zoneinfo.ZoneInfoNotFoundError(key)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(zones, "ZoneInfo", Missing)
        yield


@pytest.mark.parametrize(
    "value",
    [
        MORNING,
        datetime(2027, 10, 31, 2, 30, tzinfo=BERLIN),  # The clocks show this time twice.
        datetime(2027, 10, 31, 2, 30, tzinfo=BERLIN, fold=1),
        datetime(2027, 3, 28, 2, 30, tzinfo=BERLIN),  # The clocks skip this time.
        datetime(2027, 3, 28, 2, 30, tzinfo=BERLIN, fold=1),
        datetime.min.replace(tzinfo=BERLIN),
        datetime.max.replace(tzinfo=ZoneInfo("America/New_York")),
        time(9, tzinfo=BERLIN),
        time(9, tzinfo=ZoneInfo("UTC")),
        datetime(2027, 1, 1, tzinfo=UTC),
        datetime(2027, 1, 1),
        [1, {"$datetime": [MORNING]}, {"0": time(9, tzinfo=ZoneInfo("Asia/Tokyo"))}],
    ],
    ids=str,
)
def test_a_time_comes_back_as_it_was(value: object) -> None:
    assert repr(run_with(stored(value, start=value))) == repr(([value], {"start": value}))


def test_a_worker_that_ignores_the_names_gets_the_same_moment() -> None:
    value = stored(MORNING)
    assert value.pop("zones") == [["Europe/Berlin", "args", 0]]
    assert dumps(value) == dumps(stored(MORNING.astimezone(timezone(timedelta(hours=1)))))


def test_other_rules_for_a_zone_keep_the_moment() -> None:
    value = stored(MORNING)
    value["args"] = [MORNING.astimezone(UTC)]
    assert repr(arguments_of(value)) == repr([MORNING])


def test_a_codec_may_have_its_own_class_of_times():
    class Timestamp(datetime):
        combine = None  # That of pandas takes no zone.

    decoded = Timestamp.fromisoformat(MORNING.isoformat())
    [start] = arguments_of({**stored(MORNING), "args": [decoded]})
    assert (type(start), start, start.tzinfo) == (Timestamp, MORNING, BERLIN)


class OwnZone(ZoneInfo):
    """A zone of a library such as pendulum."""


@pytest.mark.parametrize(
    "decoded",
    [
        datetime(2027, 3, 27, 8),  # BSON gives the time in UTC, and no offset.
        MORNING.isoformat(),  # orjson gives a text.
        MORNING.replace(tzinfo=OwnZone("Europe/Berlin")),  # pickle keeps the zone.
        time(9, tzinfo=OwnZone("Europe/Berlin")),
    ],
    ids=repr,
)
def test_what_another_codec_makes_of_a_time_stays(
    decoded: object, caplog: pytest.LogCaptureFixture
) -> None:
    assert repr(arguments_of({**stored(MORNING), "args": [decoded]})) == repr([decoded])
    assert not caplog.text


@pytest.mark.parametrize(
    "entry",
    [
        7,
        [],
        ["Mars/Olympus", "args", 0],
        ["../x", "args", 0],
        ["UTC", "args", 1],
        ["UTC", "task", 0],
    ],
    ids=str,
)
def test_a_wrong_entry_stops_no_task(entry: object, caplog: pytest.LogCaptureFixture) -> None:
    assert arguments_of({**stored(MORNING), "zones": [entry]}) == [MORNING]
    assert "without its zone" in caplog.text


def test_a_host_without_the_zone_runs_the_task_and_keeps_the_name(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    tasks = Registry()
    seen = []

    @tasks.task(name="plan", max_retries=1, retry_in={ValueError: 0.0})
    def plan(start: datetime) -> None:
        seen.append(start)
        raise ValueError

    with Queue(Disk(tmp_path), registry=tasks) as queue:
        queue.enqueue(plan, MORNING)
    with host_without_zones(), Queue(Disk(tmp_path), registry=tasks) as queue:
        queue.run(until_idle=True)
        assert len(queue.retry_all_dead()) == 1
    with Queue(Disk(tmp_path), registry=tasks) as queue:
        queue.run(until_idle=True)

    fixed = timezone(timedelta(hours=1))
    assert seen == [MORNING] * 4
    assert [start.tzinfo for start in seen] == [fixed, fixed, BERLIN, BERLIN]
    assert "Europe/Berlin" in caplog.text


def test_a_function_gets_one_warning_of_each_missing_zone(caplog: pytest.LogCaptureFixture) -> None:
    tasks = Registry()
    plan = tasks.task(name="plan")(lambda times: None)
    with Queue(Memory(), registry=tasks) as queue:
        for _ in range(5):
            queue.enqueue(plan, [MORNING, time(9, tzinfo=ZoneInfo("Asia/Tokyo"))] * 20)
        with host_without_zones():
            queue.run(until_idle=True)

    lacked = sorted(text.partition("this host lacks ")[2] for text in caplog.messages)
    assert lacked == ["Asia/Tokyo; install tzdata.", "Europe/Berlin; install tzdata."]
