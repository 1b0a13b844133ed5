"""A step has the same name in the engine, in the specification and in docs/steps.md."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from docs.step_labels import Labels, differences, read_labels, spec_actions
from engine.faults import FaultyFs
from lychgate import DeliveryQueue
from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.simulator.plan import RunPlan
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.steps import NAMINGS, Step
from lychgate_tools.simulator.target import SimulatedEngine
from lychgate_tools.simulator.workload import parse_workload
from lychgate_tools.tlc import toolchain

ENGINE_STEPS = {naming.action: naming.call for naming in NAMINGS}
ROOT = Path(__file__).resolve().parents[2]


def test_engine_spec_and_docs_agree() -> None:
    """The failure names each step that one of the three lacks or calls by another name."""
    spec = Spec(ROOT / "spec")
    known = manifest.load(spec)
    problems = differences(
        ENGINE_STEPS,
        spec_actions(toolchain.find(), spec, known),
        read_labels(ROOT / "docs" / "steps.md"),
        known.unmodelled,
    )
    assert not problems, "\n" + "\n".join(problems)


def test_the_simulator_calls_a_step_as_the_comment_on_its_line_does() -> None:
    """A line that makes its call through a helper, such as `_repair_tail`, is not compared."""
    workload = parse_workload("torn-old;0;add:a,remove:p,task:t,done:t,reopen")
    run = SimulatedRun(SimulatedEngine(), RunPlan(workload))
    while run.enabled():
        run.take(0)
    steps = [step for _, _, step in run.trace if isinstance(step, Step)]
    assert {step.action for step in steps} <= set(ENGINE_STEPS)
    compared = set()
    for step in steps:
        if step.place is not None and step.call.name != "is_named":
            path, number = step.place
            line = (ROOT / "reference/lychgate" / path).read_text().splitlines()[number - 1]
            if comment := re.search(r"  # (\w+)$", line):
                assert step.action == comment[1], line
                compared.add(step.action)
    assert {"Lock", "Write", "Rename", "FsyncDir", "FsyncName", "FsyncMerge"} <= compared


ENGINE: dict[str, str] = {"LockTry": "try_lock", "MakeDir": "make_dir"}
SPEC = {"Lock": {"LockTry", "Kill"}, "Queue": {"Enqueue"}}
LABELS = Labels(
    {"LockTry": ("Lock", "try_lock"), "MakeDir": ("-", "make_dir")}, frozenset({"Kill"})
)
REASONS = {"MakeDir": "once"}


def test_agreement_gives_no_difference() -> None:
    """A module without any step of the engine may name its actions freely."""
    assert differences(ENGINE, SPEC, LABELS, REASONS) == []


@pytest.mark.parametrize(
    ("engine", "spec", "labels", "reasons", "says"),
    [
        ({**ENGINE, "Unlock": "unlock"}, SPEC, LABELS, REASONS, "docs/steps.md lacks"),
        ({"LockTry": "try_lock"}, SPEC, LABELS, {}, "a step that the engine lacks"),
        (ENGINE, SPEC, LABELS, {}, "no action of the spec, and no reason"),
        (ENGINE, {"Lock": {"LockTry", "Kill", "Barge"}}, LABELS, REASONS, "Lock.Barge: neither"),
        (ENGINE, {"Lock": {"LockTry"}}, LABELS, REASONS, "explains an action that no spec has"),
        (ENGINE, {"Wal": {"LockTry", "Kill"}}, LABELS, REASONS, "docs/steps.md says"),
        (ENGINE, SPEC, LABELS, {**REASONS, "LockTry": "no"}, "yet an action of Lock"),
        (ENGINE, SPEC, LABELS, {**REASONS, "Gone": "no"}, "Gone: in [[unmodelled]], yet no step"),
    ],
)
def test_every_difference_is_named(
    engine: dict[str, str],
    spec: dict[str, set[str]],
    labels: Labels,
    reasons: dict[str, str],
    says: str,
) -> None:
    assert any(says in problem for problem in differences(engine, spec, labels, reasons))


def test_a_name_stands_for_one_call() -> None:
    assert len({(it.action, it.call) for it in NAMINGS}) == len(ENGINE_STEPS) >= 40


def test_every_call_of_the_delivery_queue_has_its_name(tmp_path: Path) -> None:
    """The run takes each step that the page lists for the delivery queue."""
    fs = FaultyFs()
    (tmp_path / "queue.manifest.tmp").touch()
    for _ in range(2):
        with DeliveryQueue(tmp_path, fs=fs) as queue:
            queue.enqueue(b"a")
            queue.recover()
    page = (ROOT / "docs" / "steps.md").read_text(encoding="utf-8")
    section = page[page.index("## The delivery queue") : page.index("## Combined operations")]
    assert set(fs.steps) == set(re.findall(r"`([A-Z]\w+)`", section))
