"""Each file-system model allows the measured states of the litmus programs, and no others than its
rules permit (F1).
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from lychgate_conformance.powercut.micro_ops import ROOT, OpKind, Recorder
from lychgate_conformance.powercut.models import PORTABLE, find_model
from lychgate_conformance.powercut.moment import Moment
from lychgate_conformance.powercut.state import CrashState, crash_state_of
from lychgate_tools.litmus.program import (
    Litmus,
    LitmusRun,
    apply,
    bytes_of,
    shown,
    simulate,
    start_of,
    states,
    step_of,
)
from lychgate_tools.litmus.programs import LITMUS, read

pytestmark = [pytest.mark.slow, pytest.mark.weekly]

EXT4, XFS, BTRFS = "ext4", "xfs", "btrfs"
CASES = [
    pytest.param(litmus, model, id=f"{litmus.name}, {model}")
    for litmus in LITMUS
    for model in sorted(litmus.allowed.keys() | litmus.measured.keys())
]


def at_the_end(litmus: Litmus, model: str) -> set[CrashState]:
    return simulate(litmus).allowed_after(len(litmus.program()), find_model(model))


def inode(disk: Recorder, name: str) -> int:
    return disk.nodes[ROOT].entries[name]


def take(text: str, disk: Recorder) -> None:
    for step in text.split(";"):
        apply(step_of(step), disk)


@pytest.mark.parametrize(("litmus", "model"), CASES)
def test_litmus(litmus: Litmus, model: str) -> None:
    """Every measured state is reachable, and no state outside the model's rules is (F1)."""
    seen = {shown(image) for image in at_the_end(litmus, model)}
    if model in litmus.allowed:
        assert seen == states(litmus.allowed[model])
    if model in litmus.measured:
        assert states(litmus.measured[model]) <= seen


def test_there_are_enough_programs_each_with_a_name_of_its_own() -> None:
    """There are at least 45 programs (F1)."""
    assert len({litmus.name for litmus in LITMUS}) == len(LITMUS) >= 45


@pytest.mark.parametrize("litmus", LITMUS, ids=lambda litmus: litmus.name)
def test_portable_includes_every_named_model(litmus: Litmus) -> None:
    """A verdict under `portable` therefore also holds for ext4, xfs and btrfs (F1)."""
    untorn = replace(PORTABLE, torn_prefixes=False)  # Torn writes only add states.
    widest = simulate(litmus).allowed_after(len(litmus.program()), untorn)
    for model in (EXT4, XFS, BTRFS):
        narrow = at_the_end(litmus, model)
        assert narrow <= widest, (model, [shown(image) for image in narrow - widest])


def test_a_crash_during_a_step_may_leave_what_the_step_did_but_not_what_it_promised() -> None:
    """A sync guarantees nothing until it has returned (F1)."""
    run: LitmusRun = simulate(Litmus("", "f=1a", "append f 1b; fsync f"))
    model = find_model(EXT4)
    seen = [{shown(i) for i in run.allowed_after(done, model)} for done in range(3)]
    assert seen[0] == seen[1] == {"f=1a", "f=1a+1b", "f=1a+1."}
    assert seen[2] == {"f=1a+1b"}


def test_states_and_starts_are_written_as_they_are_read() -> None:
    """The notation covers names, directories, links, runs of letters and NULs (F1)."""
    for text in ("", "f=", "d d/f=3a g=2.+1b", "d d/g=1a f=d/g"):
        assert shown(start_of(text)) == text
    assert bytes_of("2a+1.") == b"aa\0"
    for wrong in ("append f", "append f 3", "jump f", "truncate f x"):
        with pytest.raises(ValueError):
            step_of(wrong)


def test_old_bytes_return_when_a_second_crash_tears_an_append() -> None:
    """A crash loses an append's size but keeps its bytes, and a later torn append exposes them.

    An fsync in between does not prevent that, but a durable truncation does (D29).
    """
    for repaired in (False, True):
        disk = crash_state_of({"f": b"old\n"}).mount()
        disk.write(inode(disk, "f"), 4, b"LOST!\n")
        first = next(
            image
            for image in Moment(disk, find_model("ext4")).states()
            if image.get("f") == b"old\n" and image.hidden
        )
        disk = first.mount()
        if repaired:
            take("truncate f 4; fsync f", disk)
        disk.write(inode(disk, "f"), 4, b"newer\n")
        after = {image.get("f") for image in Moment(disk, find_model("ext4")).states()}
        assert (b"old\nLOST!\n" in after) is not repaired


def test_a_lying_flush_forces_nothing() -> None:
    """Without the assumption of an honest fsync, even a synced file may be lost (F1)."""
    disk = crash_state_of({}).mount()
    take("create f; append f 100b; fsync f; fsyncdir .", disk)
    for model, lost in (("portable", False), ("portable+lying", True), ("xfs+lying", True)):
        seen = {shown(image) for image in Moment(disk, find_model(model)).states()}
        assert ("" in seen) is lost


def test_a_process_that_ends_loses_nothing_but_the_rest_of_its_write() -> None:
    """SIGKILL in the middle of a write leaves a prefix of that write (F1)."""
    disk = crash_state_of({"f": b"a"}).mount()
    disk.create(ROOT, "x", OpKind.FILE)
    disk.write(inode(disk, "f"), 1, b"bc")
    moments = (Moment(disk, find_model("process-kill"), at) for at in (1, len(disk.log)))
    seen = {shown(image) for it in moments for image in it.states()}
    assert seen == {"f=1a x=", "f=1a+1b x=", "f=1a+1b+1c x="}


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("p | create f", "neither"),
        ("  seen xfs: f=", "neither"),
        ("p | | create f\n  alowed xfs: f=", "neither"),
        ("p | | create f\n seen xfs: f=", "neither"),
        ("p | | create f\n  seen xfs: f=\n    f=1a", "neither"),
        ("p | | create f\n  seen xfs: f=\n  seen ext4 xfs: f=1a", "two lines for 'seen xfs'"),
        ("p | | create f\np | | create g", "have the name p"),
    ],
)
def test_no_line_of_the_programs_is_skipped(text: str, complaint: str) -> None:
    with pytest.raises(ValueError, match=complaint):
        read(text)
