"""Check the list of cases itself: its ids, its citations of requirements, and its mutants."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

from lychgate_conformance import Capabilities, all_cases
from lychgate_conformance.backends.delivery_queue import Engine
from lychgate_conformance.capabilities import DISK, NIL, STORE, merge
from lychgate_conformance.mutants import all_mutants

IDS = Path(__file__).with_name("case_ids.txt")
LAST = {"D": 41, "W": 16, "U": 18, "Q": 14, "L": 16, "F": 3}


def test_no_case_was_taken_out_or_renamed() -> None:
    """Users refer to cases by id, so `case_ids.txt` may only grow."""
    listed = IDS.read_text().split()
    assert listed == sorted(listed)
    present = [case.id for case in all_cases()]
    assert [it for it in listed if it not in present] == []
    assert [it for it in present if it not in listed] == [], f"add the new ids to {IDS.name}"


def test_there_are_enough_cases_at_both_levels() -> None:
    counted = Counter(case.level for case in all_cases())
    assert counted[0] >= 60 and counted[1] >= 40


def test_every_case_cites_requirements_that_exist() -> None:
    for case in all_cases():
        assert case.requires and case.title and case.function.__doc__ is None
        for cited in case.requires:
            match = re.fullmatch(r"([DWUQLF])(\d+)", cited)
            assert match and 1 <= int(match[2]) <= LAST[match[1]], (case.id, cited)


def test_titles_differ() -> None:
    titles = Counter(case.title for case in all_cases())
    assert [title for title, count in titles.items() if count > 1] == []


def test_every_mutant_says_what_is_wrong_with_it() -> None:
    faults = [mutant.bug for mutant in all_mutants()]
    assert len(set(faults)) == len(faults) >= 60
    assert all(
        fault.endswith(".") and mutant.kills
        for fault, mutant in zip(faults, all_mutants(), strict=True)
    )


def test_every_case_applies_to_some_backend() -> None:
    """Each case applies to at least one of the engine's backends, or to a close variant of one."""
    queue = merge(STORE, Engine.claims)
    counts_retries = merge(queue, {"attempts": "retries"})
    for case in all_cases():
        met = [
            capabilities
            for capabilities in (DISK, NIL, queue, counts_retries)
            if case.unmet(capabilities) is None
        ]
        assert met, case.id
    assert [it.id for it in all_cases() if it.unmet(STORE) and "disk_layout" not in it.needs] != []


def test_a_backend_without_capabilities_gets_no_case_that_needs_one() -> None:
    modest = Capabilities(survives_restart=False, survives_process_kill=False, multi_process=False)
    for case in all_cases():
        if case.unmet(modest) is None:
            assert case.level == 0 or "multi_thread" in case.needs, case.id
