"""Each machine notices its deliberate bugs, which conformance/lychgate_selftest defines."""

from __future__ import annotations

import pytest

from lychgate_conformance.mutants import Mutant, catalogue, planted
from model_tests.derived.queue.failing_calls import Sweep, fail_each_step
from model_tests.derived.queue.machine import quiet, search  # noqa: F401  # `quiet` is a fixture.
from model_tests.derived.queue.stories import sweep
from model_tests.harness.machines import machine_of
from model_tests.harness.queue_history import Rejected
from model_tests.harness.walk import Difference, walk_every_edge

pytestmark = pytest.mark.slow


def with_note(key: str) -> pytest.MarkDecorator:
    bugs = {name: bug for name, bug in catalogue().items() if key in bug.notes}
    return pytest.mark.parametrize("bug", bugs.values(), ids=bugs)


@with_note("walk")
def test_a_walk_finds_a_bug(bug: Mutant) -> None:
    model = bug.notes["walk"]
    with planted(bug), pytest.raises(Difference, match=bug.notes["finds"]):
        walk_every_edge(machine_of(model), model)


@with_note("story")
def test_the_specification_rejects_a_story_with_a_bug(bug: Mutant) -> None:
    story, storage = bug.notes["story"].split()
    with planted(bug), pytest.raises(Rejected, match=bug.notes["finds"]):
        sweep(story, storage, times=1000)


@with_note("call")
def test_the_comparison_with_the_store_finds_a_bug(bug: Mutant) -> None:
    call, storage, *ending = bug.notes["call"].split()
    errors = Sweep(storage, "error")
    if ending == ["power-cut"]:
        errors = errors._replace(fsync_frequency=0.5, ends_in_power_cut=True)
    with planted(bug), pytest.raises(AssertionError, match=bug.notes["finds"]):
        fail_each_step(call, errors)


def test_hypothesis_shrinks_a_failure_of_the_queue_to_a_few_steps() -> None:
    """This bug needs no fault and no special schedule, so the shrunk example has neither."""
    bug = catalogue()["delay-is-ignored"]
    with planted(bug), pytest.raises(Rejected, match=bug.notes["finds"]) as failure:
        search("plain", examples=500, repeatable=True)
    steps = [note for note in failure.value.__notes__ if note.startswith("state.")]
    assert len(steps) <= 5 and not any("Trap(" in step for step in steps), steps
