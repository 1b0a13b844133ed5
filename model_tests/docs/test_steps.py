"""Step identity: ops of the engine, actions of the spec and labels of the docs are one set."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from docs.step_labels import Labels, differences, read_labels, spec_actions
from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.page.calls import engine_steps
from lychgate_tools.tlc import toolchain

ROOT = Path(__file__).resolve().parents[2]
OLD_LOG = re.compile("Wal|^Claim|^Own")  # Wal.tla describes core/wal.py, and not these steps.


def test_engine_spec_and_docs_agree() -> None:
    """A step that one of the three lacks, or calls by another name, is named."""
    spec = Spec(ROOT / "spec")
    known = manifest.load(spec)
    actions = spec_actions(toolchain.find(), spec, known)
    labels = read_labels(ROOT / "docs" / "steps.md")
    # Lock.tla and DeadTasks.tla describe the core, with which `./dev walk` compares their steps.
    old = {name for name, (module, _) in labels.steps.items() if module in ("Lock", "DeadTasks")}
    others = labels.others | (old & actions["Delivery"])  # Delivery.tla still has the old flag.
    problems = differences(
        {
            name: calls
            for name, calls in engine_steps().items()
            if name not in old and not OLD_LOG.search(name)
        },
        actions,
        Labels({name: it for name, it in labels.steps.items() if name not in old}, others),
        known.unmodelled,
    )
    assert not problems, "\n" + "\n".join(problems)


ENGINE: dict[str, tuple[str, ...]] = {"LockTry": ("try_lock",), "MakeDir": ("make_dir",)}
SPEC = {"Lock": {"LockTry", "Kill"}, "Queue": {"Enqueue"}}
LABELS = Labels(
    {"LockTry": ("Lock", "try_lock"), "MakeDir": ("-", "make_dir")}, frozenset({"Kill"})
)
REASONS = {"MakeDir": "once"}


def test_agreement_is_silence() -> None:
    """Modules without a step of the engine may call their actions as they like."""
    assert differences(ENGINE, SPEC, LABELS, REASONS) == []


@pytest.mark.parametrize(
    ("engine", "spec", "labels", "reasons", "says"),
    [
        ({**ENGINE, "Unlock": ("unlock",)}, SPEC, LABELS, REASONS, "docs/steps.md lacks"),
        ({"LockTry": ("try_lock",)}, SPEC, LABELS, {}, "a step that the engine lacks"),
        (ENGINE, SPEC, LABELS, {}, "no action of the spec, and no reason"),
        ({**ENGINE, "LockTry": ("status", "try_lock")}, SPEC, LABELS, REASONS, "makes 2 calls"),
        (ENGINE, {"Lock": {"LockTry", "Kill", "Barge"}}, LABELS, REASONS, "Lock.Barge: neither"),
        (ENGINE, {"Lock": {"LockTry"}}, LABELS, REASONS, "explains an action that no spec has"),
        (ENGINE, {"Wal": {"LockTry", "Kill"}}, LABELS, REASONS, "docs/steps.md says"),
        (ENGINE, SPEC, LABELS, {**REASONS, "LockTry": "no"}, "yet an action of Lock"),
        (ENGINE, SPEC, LABELS, {**REASONS, "Gone": "no"}, "Gone: in [[unmodelled]], yet no step"),
    ],
)
def test_every_difference_is_named(
    engine: dict[str, tuple[str, ...]],
    spec: dict[str, set[str]],
    labels: Labels,
    reasons: dict[str, str],
    says: str,
) -> None:
    assert any(says in problem for problem in differences(engine, spec, labels, reasons))


def test_every_step_has_its_one_call() -> None:
    found = engine_steps()
    assert len(found) >= 40
    assert all(len(calls) == 1 for calls in found.values())
