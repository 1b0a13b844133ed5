"""The table that generates levels 2 to 5 is complete, and its samples are spread evenly."""

from __future__ import annotations

import random
from itertools import pairwise, product
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lychgate_conformance import Options, all_cases, load_target, run
from lychgate_conformance.adapter.python_adapter import METHODS
from lychgate_conformance.blackbox.examination import Bounds, CrashCounts
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.faults import Fault, ordered
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.cases.support.sampling import evenly
from lychgate_conformance.cases.support.scenario import words_in
from lychgate_conformance.cases.table import (
    NOT_INTERRUPTED,
    OPERATIONS,
    SCENARIOS,
    columns,
    why_not_paired,
)
from lychgate_conformance.powercut.strace import strace_path

INTERRUPTIONS = {
    *("kill", "power cut", "error", "short read", "short write"),
    *("error, then power cut", "pause"),
}


def test_every_method_of_the_protocol_has_a_row_or_a_reason() -> None:
    rows = {it.method for operations in OPERATIONS.values() for it in operations}
    assert rows | NOT_INTERRUPTED.keys() == {"open", *METHODS}
    assert rows.isdisjoint(NOT_INTERRUPTED) and all(NOT_INTERRUPTED.values())


@pytest.mark.parametrize("profile", OPERATIONS)
def test_every_operation_gets_every_interruption(profile: str) -> None:
    assert columns(profile).keys() == INTERRUPTIONS
    assert SCENARIOS.keys() == {it.id for it in all_cases() if it.level >= 2}
    covered = {
        (word.kind, it.interruption)
        for it in SCENARIOS.values()
        if it.profile == profile
        for word in words_in(profile, it.word or it.script)
        if word.kind in it.covered
    }
    assert set(product((it.kind for it in OPERATIONS[profile]), INTERRUPTIONS)) <= covered


@pytest.mark.parametrize("profile", OPERATIONS)
def test_every_ordered_pair_of_operations_meets_or_has_a_reason(profile: str) -> None:
    pairs = {
        (words_in(profile, it.word)[0].kind, other)
        for it in SCENARIOS.values()
        if (it.profile, it.interruption) == (profile, "pause")
        for other in it.others
    }
    for paused, second in product(OPERATIONS[profile], repeat=2):
        assert second.kind in [it.kind for it in words_in(profile, second.other)]
        meets = (paused.kind, second.other) in pairs
        assert meets != bool(why_not_paired(profile, paused, second)), (paused, second)


@given(st.integers(1, 500), st.integers(1, 60), st.integers())
def test_a_sample_leaves_no_large_gap(size: int, count: int, seed: int) -> None:
    order = evenly(range(size), count, random.Random(seed))
    assert sorted(order) == list(range(size))
    gaps = [after - before for before, after in pairwise([-1, *order[:count], size])]
    assert min(gaps) > 0 and max(gaps) <= size / count + 1


@given(st.lists(st.integers(1, 30), min_size=1, max_size=8), st.integers())
def test_the_first_injected_errors_reach_every_operation(sizes: list[int], seed: int) -> None:
    faults = [
        Fault("", (str(word), str(site)), word)
        for word, size in enumerate(sizes)
        for site in range(size)
    ]
    assert {it.word for it in ordered(faults, seed)[: len(sizes)]} == set(range(len(sizes)))


@pytest.mark.skipif(strace_path() is None, reason="strace is not installed: apt install strace")
@pytest.mark.parametrize("boot", [0, 1], ids=["kill", "power cut"])
def test_a_sample_of_crash_states_uses_its_whole_allowance(boot: int, tmp_path: Path) -> None:
    """SQLite has many moments with identical files, and duplicates must not use up the sample."""
    target = load_target("lychgate_conformance.backends.sqlite_store:Rollback")
    explorer = Explorer(target, tmp_path, Bounds())
    try:
        script = Script.of("open task:a dead:a done:a")
        examination = explorer.examine(script, explorer.run(script), boot)
        for most in (20, 75):
            tally = CrashCounts()
            assert list(examination.failures(examination.timeline, most, tally)) == []
            assert tally.states == most
            assert tally.moments + tally.moments_left_out == len(examination.moments)
    finally:
        explorer.end()


@pytest.mark.slow
@pytest.mark.skipif(strace_path() is None, reason="strace is not installed: apt install strace")
def test_a_budget_buys_a_larger_sample() -> None:
    target = load_target("lychgate_conformance.mutants.stores.durable:Durable")
    plain, whole = (
        run(target, Options(case_ids=("L4-DEAD-002",), budget_s=it)).results[0]
        for it in (None, 600.0)
    )
    assert plain.partial.startswith("32 of ") and plain.partial.endswith("errors were tried")
    assert whole.verdict.value == "pass" and not whole.partial
