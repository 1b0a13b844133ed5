"""The lister of crash states allows nothing that FileSystem.tla forbids (F1).

The models of our stores hold on FileSystem.tla, and users get their verdicts from the lister. This
test is the link between the two. For every short program on two names, TLC computes the files that
a power cut may leave, and the lister must stay within them. A power cut is also one of the calls,
so what the first one hides beyond the end of a file may show after the second (D29).

The test does not ask for equality, because a model that holds on a weaker file system says more.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

import pytest

from lychgate_conformance.powercut.cuts import Replayer
from lychgate_conformance.powercut.listing import Listing
from lychgate_conformance.powercut.micro_ops import BLOCK_BYTES, ROOT, Recorder, Scope
from lychgate_conformance.powercut.models import PORTABLE, VERDICT_MODELS, Model
from lychgate_conformance.powercut.paths import dirty_units
from lychgate_conformance.powercut.state import CrashState, crash_state_of
from lychgate_conformance.powercut.timeline import Timeline
from lychgate_tools.tlc import toolchain
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.tlc.spec_dir import own_spec
from lychgate_tools.tlc.values import parse, render

Call = tuple[str, str]
"""A call is a verb and the name of a file. An empty name stands for the directory."""
Files = frozenset[tuple[str, tuple[int, ...]]]

START = crash_state_of({"f": bytes([9, 9])})
POWER_CUT = ("power cut", "")
ON_CONTENT = ("append", "overwrite", "truncate", "extend", "fsync", "fsync fails")
ON_DIRECTORY = [("fsync", ""), ("fsync fails", "")]
EVERY_CALL = [*product((*ON_CONTENT, "unlink", "rename"), "fg"), *ON_DIRECTORY, POWER_CUT]
ON_ONE_FILE = [*product(ON_CONTENT, "f"), POWER_CUT]
ON_SIZE = [*product(("truncate", "extend", "fsync"), "f"), POWER_CUT]
ON_NAMES = [("append", "g"), ("fsync", "g"), *product(("unlink", "rename"), "fg"), *ON_DIRECTORY]


def allowed_by_tlc(calls: Sequence[Call], length: int) -> dict[tuple[Call, ...], frozenset[Files]]:
    """Return, for each program of up to `length` calls, what FileSystem.tla may leave after it."""
    given = render(frozenset(calls))
    modules = {
        "FileSystem": own_spec().modules()["FileSystem"],
        "ShortPrograms": Path(__file__).with_name("ShortPrograms.tla").read_text("utf-8"),
        "MC": f"---- MODULE MC ----\nEXTENDS ShortPrograms\nGiven == {given}\n====\n",
    }
    config = f"INIT Init NEXT Next CONSTANTS Calls <- Given Length = {length} INVARIANT Printed"
    with Runner(toolchain.find()) as runner, NamedTemporaryFile("r", encoding="utf-8") as printed:
        task = TlcTask(modules, "MC", config, deadlock=False, extra=("-userFile", printed.name))
        run = runner.run(task)
        rows: list[Any] = [parse(str(parse(line))) for line in printed]
    assert run.verdict.summary == "ok", run.verdict.detail
    assert len(rows) == sum(len(calls) ** it for it in range(length + 1))
    return dict(rows)


def make(disk: Recorder, call: Call, number: int) -> None:
    """Make a call other than the power cut, as ShortPrograms.tla defines it."""
    verb, name = call
    if verb == "append" and name not in disk.nodes[ROOT].entries:
        disk.create(ROOT, name)
    inode = disk.nodes[ROOT].entries.get(name) if name else ROOT
    if inode is None:
        return
    size = len(disk.nodes[inode].data)
    match verb:
        case "append" | "overwrite":
            disk.write(inode, size if verb == "append" else 0, bytes([number, number]))
        case "truncate":
            disk.truncate(inode, 1)
        case "extend":
            disk.truncate(inode, size + 1)
        case "fsync":
            disk.sync(Scope.FILE if name else Scope.DIR, inode)
        case "fsync fails" if name:
            disk.sync_failed(inode, frozenset(dirty_units(disk, inode)))
        case "fsync fails":
            disk.sync_failed(ROOT, lost_names=frozenset("fg"))
        case "unlink":
            disk.unlink(ROOT, name)
        case "rename":
            disk.rename(ROOT, name, ROOT, "g" if name == "f" else "f")


def listed(
    program: Sequence[Call], model: Model, unit: int, start: CrashState = START, done: int = 0
) -> Iterator[Files]:
    """Yield what the lister leaves after a program, whose first `done` calls have left `start`."""
    disk = start.mount(unit)
    while done < len(program) and program[done] != POWER_CUT:
        make(disk, program[done], done + 1)
        done += 1
    timeline = Timeline(Replayer(disk), model)
    listing = Listing(timeline, 100_000, [len(disk.log)], for_second_cut=True)
    for _, state in listing:
        if done < len(program):
            yield from listed(program, model, unit, state, done + 1)
        else:
            yield frozenset((name, tuple(content)) for name, content in state.files().items())
    assert not str(listing.coverage), "the listing is complete"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("calls", "length"),
    [
        (EVERY_CALL, 3),
        (ON_SIZE, 4),
        pytest.param(ON_ONE_FILE, 4, marks=pytest.mark.weekly),
        pytest.param(ON_NAMES, 4, marks=pytest.mark.weekly),
    ],
    ids=["every call", "size", "one file", "names"],
)
def test_the_lister_stays_within_the_specification(calls: list[Call], length: int) -> None:
    """A cell is one byte, and the disk writes either single cells or whole files atomically.

    With single cells, four calls can have more crash states than the lister lists exhaustively.
    """
    beyond = [
        (program, model.name, unit, [dict(files) for files in extra])
        for program, allowed in allowed_by_tlc(calls, length).items()
        for model in VERDICT_MODELS.values()
        for unit in ((1, BLOCK_BYTES) if model is PORTABLE and len(program) < 4 else (BLOCK_BYTES,))
        if (extra := set(listed(program, model, unit)) - allowed)
    ]
    assert not beyond, f"{len(beyond)} programs leave more, such as {beyond[0]}"


def test_a_lost_record_may_come_back_after_a_second_power_cut() -> None:
    """The first cut keeps the bytes of an append without its size, and the second the reverse."""
    program = [("append", "f"), POWER_CUT, ("append", "f")]
    disk = START.mount()
    make(disk, program[0], 1)
    listing = Listing(Timeline(Replayer(disk), PORTABLE), 100, [len(disk.log)], for_second_cut=True)
    without_record = [state for _, state in listing if state == START]
    after = {
        it for state in without_record for it in listed(program, PORTABLE, BLOCK_BYTES, state, 2)
    }
    assert frozenset({("f", (9, 9, 1, 1))}) in after and frozenset({("f", (9, 9, 0, 0))}) in after
