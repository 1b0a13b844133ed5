"""The suite reports each bug of the two designs that we follow once, and nothing else.

The lists of bugs are complete: a run of all cases, which takes minutes, reports the same ones. The
cases here are those that show each bug, and those in which one bug once looked like two.
"""

from __future__ import annotations

import re

import pytest

from lychgate_conformance import Options, Verdict, load_target, run
from lychgate_conformance.powercut.strace import strace_path
from lychgate_conformance.runner.summary import bugs_of

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(strace_path() is None, reason="strace is not installed: apt install strace"),
]

DISK_CASES = (
    *("L0-FILE-002", "L0-FILE-005", "L0-FILE-018", "L1-KILL-003", "L1-OWN-002", "L2-CUT-003"),
    *("L3-WAL-001", "L3-WAL-002", "L3-RECOVER-005", "L4-SHORT-002", "L5-TICK-107", "L5-TASK-107"),
    *("L1-OWN-005", "L4-CRASH-001", "L4-TASK-002", "L5-WAL-003", "L5-WAL-005"),
)
DISK_BUGS = (
    r"a missing flush before the acknowledgement",
    r"an unfinished write that it does not repair in \w+ \(deferred-\*",
    r"an unfinished write that it cannot read in \w+ \(deferred-\*",
    r"fsync of the parent directory after a new entry in open",
    r"fsync of the directory store after a new entry in \w+ \(deferred-\*",
    r"fsync of the directory store after an unlink in \w+ \(deferred-\*",
    r"fsync of the directory store after a rename in remove_dead_tasks that was killed",
    r"a pause in tick",
    r"a pause in open",
    r"a failed \w+ in tick \(deferred-\*",
    r"^calls: pending tasks: 1 missing, such as 'job'",
)
QUEUE_CASES = (
    *("L0-QPUT-003", "L0-QROOM-001", "L0-QROOM-003", "L0-QSEQ-001", "L1-QLOCK-004"),
    *("L2-QCUT-003", "L3-QCRASH-002", "L4-QOPEN-105", "L4-QPUT-106", "L5-QCLOSE-107"),
)
QUEUE_BUGS = (
    r"an unfinished write that it cannot read in \w+ \(segment",
    r"fsync of the parent directory after a new entry in open",
)


@pytest.mark.parametrize(
    ("spec", "case_ids", "bugs"),
    [
        ("original_disk:OriginalDisk", DISK_CASES, DISK_BUGS),
        ("original_queue:OriginalQueue", QUEUE_CASES, QUEUE_BUGS),
    ],
    ids=["Rage", "DurableDeliveryQueue"],
)
def test_each_bug_is_reported_once(
    spec: str, case_ids: tuple[str, ...], bugs: tuple[str, ...]
) -> None:
    options = Options(case_ids=case_ids)
    results = run(load_target(f"mutants.stores.{spec}"), options).results
    assert {it.verdict for it in results} <= {Verdict.PASS, Verdict.FAIL, Verdict.NOT_SUPPORTED}
    faults = bugs_of(results)
    named = [[bug for bug in bugs if re.search(bug, it.cause or str(it))] for it in faults]
    assert sorted(named) == sorted([bug] for bug in bugs), "\n".join(map(str, faults))
