"""Run the simulator's explorer on the engine, and on engines that are broken on purpose.

These tests limit the number of workloads and not the time, so that they do the same on every
machine. `./dev explore --budget 3600` does the same for longer.
"""

from __future__ import annotations

import errno
import random
import threading
from dataclasses import replace
from pathlib import Path

import pytest

from dev.simulator.throughput import measure
from lychgate import Disk
from lychgate_conformance.crash.enumerate import crash_states_after
from lychgate_conformance.crash.models import MODELS, NUL, PORTABLE, find_model
from lychgate_conformance.crash.state import CrashState
from lychgate_conformance.crash.state_sets import SetLimits
from lychgate_tools.simulator.campaign import PARTS, CampaignPart, Search, run_part
from lychgate_tools.simulator.explorer import EngineExplorer, EngineFinding, ExplorerBounds
from lychgate_tools.simulator.fault_sweep import faults_of
from lychgate_tools.simulator.faults import SimulatedFault
from lychgate_tools.simulator.plan import RunPlan, parse_plan
from lychgate_tools.simulator.recovery import Recoverer, RecoveryOutcome
from lychgate_tools.simulator.replay import command, replay
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.shrink import shrink
from lychgate_tools.simulator.starts import DATA, PATH, PREFIX, STARTS, find_start
from lychgate_tools.simulator.target import SimulatedEngine, dead_record, task_record
from lychgate_tools.simulator.workload import generate, parse_workload

FEW = 3

KILLED_AT = frozenset(("SetFlag", "Write", "Rename", "FsyncDir", "Unlink"))
"""These tests kill processes only at these steps. `./dev explore` kills them at every step."""


def explored(
    target: SimulatedEngine,
    workload: str,
    bounds: ExplorerBounds = ExplorerBounds(),
    model: str = "portable",
) -> EngineExplorer:
    explorer = EngineExplorer(target, find_model(model), bounds)
    explorer.explore(parse_workload(workload))
    return explorer


def findings(
    target: SimulatedEngine, workload: str, bounds: ExplorerBounds = ExplorerBounds()
) -> list[EngineFinding]:
    return explored(target, workload, bounds).totals.findings


# --- The real engine -----------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("start", STARTS)
def test_every_initial_state_survives_every_crash(start: str) -> None:
    """The initial files may be intact, torn, empty or damaged (D9, D11, D16, D17, D28, W6, W7)."""
    totals = explored(SimulatedEngine(), f"{start};0;add:a,task:t,remove:p,list").totals
    assert not totals.findings
    assert totals.images > 1000 and totals.recoveries > 100


@pytest.mark.slow
@pytest.mark.parametrize(
    "part",
    [part for part in PARTS if not (part.bounds.kills and part.faults)],
    ids=lambda part: part.name,
)
def test_the_first_workloads_of_every_part(part: CampaignPart) -> None:
    """This is a sample of what `./dev explore` runs.

    See requirements D17, D29, D32, D34, W3, W5, W9, U3, U4 and F2.
    """
    many = (
        part.bounds.kills or part.bounds.depth > 1 or part.faults != () or part.shapes != ((1,),)
    ) or part.knob == "+1"
    focus = KILLED_AT if part.bounds.kills else frozenset()
    bounds = replace(part.bounds, preemptions=0, focus=focus)
    result = run_part(
        replace(part, bounds=bounds, length_max=sum(part.shapes[0])),
        Search(),
        1e9,
        workloads_max=1 if many else FEW,
    )
    assert not result.totals.findings, [str(found.plan) for found in result.totals.findings]
    assert result.totals.workloads > 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "states"), [("two;0;add:a|remove:p", 50), ("two;0;add:a/remove:p", 300)]
)
def test_all_schedules_with_one_preemption(workload: str, states: int) -> None:
    """Threads have fewer schedules than processes, because they do not poll for the lock.

    See requirements D13, D15 and D31.
    """
    totals = explored(SimulatedEngine(), workload, ExplorerBounds(1)).totals
    assert not totals.findings and totals.states > states


def test_handoff_and_retry_never_lose_a_task() -> None:
    """In both directions, the task is added to one store before it is removed from the other.

    See requirements U3 and U4.
    """
    totals = explored(SimulatedEngine(), "two;0;task:t,giveup:t,retry:p,done:u").totals
    assert not totals.findings and totals.images > 300


def test_a_batched_wal_loses_no_more_than_it_says() -> None:
    """A power cut keeps what a sync has covered, and a kill loses nothing (W3)."""
    assert not findings(SimulatedEngine(), "two;0.5;task:t,sync,task:w,done:t,sync")


def test_a_second_crash_during_recovery_brings_nothing_back() -> None:
    """A record that was absent after the first crash stays absent after the second (D29)."""
    totals = explored(
        SimulatedEngine(), "clean;0;add:a", ExplorerBounds(depth=2, second_states=1)
    ).totals
    assert not totals.findings and totals.runs > 5


def test_an_error_injected_into_a_sleep_is_not_a_finding() -> None:
    """Errors are planned by call number, and in another schedule that call may be a sleep (F2)."""
    explorer = EngineExplorer(SimulatedEngine(), bounds=ExplorerBounds(1))
    faults = [SimulatedFault(number, errno.EIO) for number in range(17, 32)]
    explorer.explore(parse_workload("new;0;remove:a/remove:p"), faults)
    assert not explorer.totals.findings


def test_every_injected_error_of_an_add_and_a_task() -> None:
    """Each call fails in every way, and the power is then cut at every step (F2, W9, D19)."""
    workload = parse_workload("clean;0;add:a,task:t,list")
    explorer = EngineExplorer(SimulatedEngine())
    faults = list(faults_of(SimulatedEngine(), workload))
    explorer.explore(workload, faults)
    assert len(faults) > 200
    assert not explorer.totals.findings, [str(f.plan) for f in explorer.totals.findings]


@pytest.mark.slow
@pytest.mark.parametrize("model", sorted(MODELS))
def test_the_engine_under_every_model(model: str) -> None:
    """This includes the file-system models that show garbage in unwritten blocks (F1)."""
    totals = explored(SimulatedEngine(), "torn-old;0;add:a,remove:p,task:t", model=model).totals
    if model == "posix-min":
        # This model renames in three steps, and F1 assumes that a rename is one.
        assert "acknowledged-add-lost" in {found.kind for found in totals.findings}
    elif model == "ext4-writeback":
        # This model reuses the blocks of a replaced file before the rename is durable.
        assert {found.kind for found in totals.findings} == {"acknowledged-add-lost"}
    else:
        assert not totals.findings, [str(found.plan) for found in totals.findings]


def test_a_lying_flush_is_noticed() -> None:
    """This shows that the oracle can fail: without an honest fsync, it finds a lost record (F1)."""
    totals = explored(SimulatedEngine(), "new;0;add:a", model="portable+lying").totals
    assert "acknowledged-add-lost" in {found.kind for found in totals.findings}


def test_a_call_without_a_step_ends_no_run() -> None:
    """Some calls make no system call, so a state must include how far each thread has come."""
    quiet = explored(SimulatedEngine(), "new;0;pending,done:x,pending,sync,task:t").totals
    plain = explored(SimulatedEngine(), "new;0;task:t").totals
    assert quiet.steps == plain.steps + 4


def test_what_a_bound_cuts_is_named() -> None:
    """The result names each bound that took effect: preemptions, crash states or time."""
    totals = explored(SimulatedEngine(), "two;0;add:a|list", ExplorerBounds(preemptions=0)).totals
    assert totals.partial["0 preemptions"]
    few = ExplorerBounds(limits=SetLimits(states_max=1, sample=5))
    cut = explored(SimulatedEngine(), "new;0;add:a", few).totals.partial
    assert any("omissions" in text for text in cut)
    assert explored(SimulatedEngine(), "new;0;add:a", ExplorerBounds(seconds=-1.0)).totals.partial[
        "out of time"
    ]


# --- Broken engines ------------------------------------------------------------------------------


def test_a_finding_is_shrunk_and_replayed_by_one_command() -> None:
    """One command replays the smallest run, and shows every step and the crash state."""
    target, bounds = SimulatedEngine("no-fsync-data"), ExplorerBounds(1)
    found = findings(target, "two;0;list,add:a/list", ExplorerBounds(0))
    small = shrink(next(f for f in found if f.kind == "acknowledged-add-lost"), target, bounds)
    assert str(small.plan.workload) == "new;0;add:a" and not any(small.plan.phases[0].choices)
    line = command(small.plan)
    assert line.startswith("lychgate replay ")
    said: list[str] = []
    text = replay(parse_plan(str(small.plan)), target, said.append)
    assert text.startswith("acknowledged-add-lost")
    assert any("Write" in entry for entry in said)
    assert any("the power is cut and leaves state" in entry for entry in said)
    # The real engine never leaves that crash state.
    with pytest.raises(LookupError, match="this crash cannot leave the state"):
        replay(small.plan, SimulatedEngine(), said.append)


def test_a_search_leaves_no_thread_behind() -> None:
    """A run may end inside a call, because of a kill, a finding, or a state that is known."""
    before = set(threading.enumerate())
    bounds = ExplorerBounds(1, kills=1, focus=frozenset({"Write"}))
    assert findings(SimulatedEngine("no-fsync-data"), "clean;0;add:a|list", bounds)
    for thread in set(threading.enumerate()) - before:
        thread.join(30)
        assert not thread.is_alive()


# --- Workloads and plans -------------------------------------------------------------------------


def test_workloads_have_a_text_form() -> None:
    """One line of text describes everything that a run does."""
    text = "torn-old;0.5;add:a,list|find:a/task:t,giveup:t,sync"
    assert str(parse_workload(text)) == text
    for bad in ("new;0", "new;0;add", "new;0;list:a", "new;x;list", "new;0;fly:a"):
        with pytest.raises(ValueError):
            parse_workload(bad)
    with pytest.raises(ValueError, match="unknown start"):
        find_start("nowhere")


def test_generation_is_complete_and_free_of_mirror_images() -> None:
    """The generator yields all sequences up to a length, but omits those that only swap workers."""
    words = ("add:a", "add:b", "list")
    single = [str(w) for w in generate(words, 2, ((1,),), ("new",), 0.0)]
    assert single == [
        "new;0;add:a,add:a",
        "new;0;add:a,add:b",
        "new;0;add:a,list",
        "new;0;list,add:a",
    ]
    pairs = [str(w) for w in generate(words, 2, ((1, 1),), ("new",), 0.0)]
    assert "new;0;add:a/list" in pairs and "new;0;list/add:a" not in pairs


def test_a_plan_has_a_text_form() -> None:
    """The text determines the workload, the injected error, the schedule and the crash states."""
    found = findings(SimulatedEngine("no-dir-fsync"), "two;0;remove:p")
    plan = found[0].plan
    assert parse_plan(str(plan)) == plan
    for bad in ("{}", "[]", '{"target":"engine"}'):
        with pytest.raises(ValueError):
            parse_plan(bad)


def test_images_give_the_same_on_real_files(tmp_path: Path) -> None:
    """The engine recovers a crash state on real files exactly as on the simulated disk."""
    target = SimulatedEngine()
    run = SimulatedRun(target, RunPlan(parse_workload("torn-old;0;add:a,remove:p,task:t")))
    recovery = Recoverer(target, "boot-2")
    images: dict[CrashState, None] = {}
    with target.constants():
        while run.enabled():
            run.take(0)
            images.update(dict.fromkeys(crash_states_after(run.machine.disk, PORTABLE).states()))
    chosen = random.Random(1).sample(list(images), 60)
    for number, image in enumerate(chosen):
        place = tmp_path / str(number)
        place.mkdir()
        image.write_to(place)
        with Disk(place / PATH.strip("/"), PREFIX, 0) as disk:
            tasks = [task_record(found) for found in disk.pending_tasks()]
            dead = [dead_record(found) for found in disk.list_dead_tasks()]
        assert recovery.outcome(image) == RecoveryOutcome(tuple(dead), tuple(tasks)), image


def test_a_deleted_lock_file_leaves_a_race_that_the_simulator_shows() -> None:
    """The inode check protects only later callers, and not one that already holds the lock.

    See requirement D24.
    """
    bounds = ExplorerBounds(2, stop_at="removed-came-back")
    found = findings(SimulatedEngine(), "clean;0;remove:p|unlock-file/list", bounds)
    assert "removed-came-back" in {finding.kind for finding in found}


def test_a_lock_file_lost_while_nobody_holds_it_does_no_harm() -> None:
    """The next caller notices that the path refers to another inode (D24)."""
    assert not findings(SimulatedEngine(), "two;0;list,lose-lock,remove:p/list", ExplorerBounds(1))


def test_a_deleted_wal_takes_nothing_that_is_acknowledged_later() -> None:
    """The next fsync notices the deletion, and every later crash state contains the new task.

    See requirement D37.
    """
    for work in ("task:t,lose-wal,task:u,pending", "task:t,lose-wal,done:t,sync,task:u"):
        assert not findings(SimulatedEngine(), f"new;0;{work}", ExplorerBounds(1))


def test_a_fork_copies_memory() -> None:
    """The child knows the tasks that its parent had at the fork, and none that come later.

    See requirements D23 and W13.
    """
    run = SimulatedRun(SimulatedEngine(), RunPlan(parse_workload("two;0;fork,task:t,pending")))
    while run.enabled():
        run.take(0)
    parent, child = run.workers
    assert parent.backend is not child.backend
    assert parent.shown == {"t", "u", "v"} and child.shown == {"k"}


def test_old_blocks_of_another_file_can_bring_a_record_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A CRC does not say to which file a line belongs.

    If a file system may expose another file's old blocks, as ext4 does with data=writeback, a
    removed record can therefore come back (F1, D28).
    """
    line = find_start("clean").state.files()[DATA]
    stale = replace(PORTABLE, name="portable-foreign", fills=(NUL, line))
    monkeypatch.setitem(MODELS, stale.name, stale)
    explorer = EngineExplorer(SimulatedEngine(), stale)
    explorer.explore(parse_workload("clean;0;remove:p,add:a"))
    assert {found.kind for found in explorer.totals.findings} == {"removed-came-back"}


def test_rates_are_measured_on_the_same_images() -> None:
    """All rates come from one set of crash states. The test asserts no time."""
    rates = measure("clean;0;add:a")
    assert rates.images > 500 and 0 < rates.recoveries < rates.images
    assert min(rates.first_pass, rates.remembered, rates.cold, rates.loops) > 0
