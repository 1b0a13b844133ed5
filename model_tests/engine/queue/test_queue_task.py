"""Test how tasks are declared, and how a job is stored (U6, U7, U9)."""

from __future__ import annotations

import dataclasses
import importlib
import json
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lychgate.errors import ConfigError, Refused
from lychgate.queue.errors import Unloadable
from lychgate.queue.job import Job, from_json, to_json, with_own_arguments
from lychgate.queue.policy import Limits
from lychgate.queue.task import Registry, Task, current, registry, task

TEXT = st.text(max_size=8)
NUMBERS = st.integers() | st.floats(allow_nan=False, allow_infinity=False)
VALUES = st.recursive(
    st.none() | st.booleans() | NUMBERS | TEXT,
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.tuples(inner, inner)
        | st.dictionaries(TEXT, inner, max_size=3)
    ),
    max_leaves=8,
)


def copied(value: object) -> object:
    return with_own_arguments(Job("copy", [value], {}, 0.0)).args[0]


JOBS = st.builds(
    Job,
    task=TEXT,
    args=st.lists(VALUES.map(copied), max_size=3),
    kwargs=st.dictionaries(TEXT, VALUES.map(copied), max_size=3),
    enqueued_at=st.floats(0, 1e10),
    attempts=st.integers(1, 99),
    crashes=st.integers(0, 9),
    alone=st.booleans(),
    key=st.none() | TEXT,
    retry_of=st.none() | TEXT,
    zones=st.just(()) | st.just([["Asia/Tokyo", "args", 0]]),
)
ANYTHING = VALUES | st.dictionaries(st.sampled_from(Job._fields), VALUES)


# --- Jobs ----------------------------------------------------------------------------------------


@given(JOBS)
def test_jobs_survive_json(job: Job) -> None:
    """A job is stored as a JSON value, from which the same job is read back (U6, D30)."""
    assert from_json(json.loads(json.dumps(to_json(job)))) == job


@given(ANYTHING)
def test_any_value_is_a_job_or_unloadable(value: object) -> None:
    """Reading a stored value raises nothing but Unloadable (U6)."""
    try:
        job = from_json(value)
    except Unloadable:
        return
    assert from_json(to_json(job)) == job


@given(VALUES)
def test_arguments_are_copied_as_json_reads_them(value: object) -> None:
    """Copying the arguments gives the same result as a round trip through JSON (U1)."""
    assert copied(value) == json.loads(json.dumps(value))


def test_arguments_that_json_would_change() -> None:
    """Keys that are not strings are refused, because JSON would turn them into strings (U1)."""
    with pytest.raises(Refused, match="keys"):
        copied([{1: 2}])


# --- Declarations --------------------------------------------------------------------------------


def test_a_function_stays_a_function() -> None:
    """The decorator returns a callable function, with and without options (U9)."""
    tasks = Registry()

    @tasks.task
    def plain(number: int) -> int:
        return number + 1

    @tasks.task(name="other", max_retries=3)
    def named() -> str:
        return "x"

    assert plain(1) == 2 and named() == "x"
    assert tasks.declared(plain).name == f"{__name__}.{plain.__qualname__}"
    assert tasks.named("other") is tasks.declared(named)
    assert tasks.declared(named).policy.max_retries == 3


def test_a_class_with_its_policy() -> None:
    """The attributes of a task class are its retry policy, and it inherits them from its bases.

    See requirements U9 and U2.
    """
    tasks = Registry()

    class Base(Task, abstract=True, registry=tasks):
        max_retries = 7

    class Work(Base, registry=tasks, name="work"):
        retry_in = {ValueError: None}

        def run(self, left: int, *, right: int = 2) -> int:
            return left * right

    spec = tasks.declared(Work)
    assert (spec.name, spec.policy.max_retries, dict(spec.policy.retry_in)) == (
        "work",
        7,
        {ValueError: None},
    )
    assert spec.call(4, right=3) == 12
    spec.signature.bind(4, right=3)
    with pytest.raises(TypeError, match="missing a required argument"):
        spec.signature.bind()
    with pytest.raises(ConfigError):
        tasks.declared(Base)


def test_wrong_declarations() -> None:
    """A task that could never run is rejected where it is declared (U9)."""
    tasks = Registry()
    with pytest.raises(ConfigError, match="generator"):

        @tasks.task
        def stream() -> object:
            yield 1

    with pytest.raises(ConfigError, match="a class must derive from Task"):
        tasks.task(Registry)
    for run in (None, staticmethod(len), 3):
        with pytest.raises(ConfigError, match="no method `run`"):
            type("Work", (Task,), {"run": run}, registry=tasks)


def test_two_tasks_of_one_name() -> None:
    """A stored name must identify one task (U6)."""
    tasks = Registry()

    def first() -> None: ...

    def second() -> None: ...

    tasks.task(name="work")(first)
    with pytest.raises(ConfigError, match="two tasks are named 'work'"):
        tasks.task(name="work")(second)
    again = dataclasses.replace(tasks.declared(first))
    tasks.task(name="work")(first)
    assert tasks.named("work") == again


def test_tasks_that_differ_only_in_their_closure_or_options_need_two_names() -> None:
    """Their module and name are the same, as under a decorator without `functools.wraps`."""
    tasks = Registry()

    def made(number: int) -> Callable[[], int]:
        return lambda: number

    first = tasks.task(made(1))
    with pytest.raises(ConfigError, match="functools.wraps"):
        tasks.task(made(2))
    with pytest.raises(ConfigError, match="two tasks are named"):
        tasks.task(max_retries=0)(first)


def test_a_module_may_be_reloaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "reloaded.py").write_text("from lychgate import task\n@task\ndef work(): ...\n")
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.reload(importlib.import_module("reloaded"))
    assert registry.named("reloaded.work").call is module.work


def test_the_common_registry() -> None:
    """`task` and `Task` declare their tasks in the same default registry (U9)."""

    @task(name="test_queue_task.common")
    def work() -> None: ...

    assert registry.named("test_queue_task.common") is registry.declared(work)
    assert current() is None


@pytest.mark.parametrize(
    "bounds",
    [
        {"concurrency": 0},
        {"high_water": 0},
        {"high_water": 5, "low_water": 5},
        {"low_water": -1},
        {"enqueue_timeout": -1.0},
        {"grace": float("nan")},
        {"max_crashes": 0},
        {"low_water": 5},
        {"store_timeout": -1.0},
    ],
    ids=repr,
)
def test_invalid_limits_are_rejected(bounds: dict[str, float]) -> None:
    """An invalid limit raises ConfigError (U5, U7, U9)."""
    with pytest.raises(ConfigError):
        Limits(**bounds)  # type: ignore[arg-type]  # It is wrong on purpose.
