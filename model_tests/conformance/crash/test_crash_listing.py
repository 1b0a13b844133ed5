"""The lazy listing of crash states agrees with brute force."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given, note, settings
from hypothesis import strategies as st

from lychgate_conformance.powercut.cuts import Cut, Replayer
from lychgate_conformance.powercut.fix import blame
from lychgate_conformance.powercut.listing import Listing
from lychgate_conformance.powercut.micro_ops import ROOT, Recorder, Scope
from lychgate_conformance.powercut.models import PORTABLE, Model
from lychgate_conformance.powercut.paths import dirty_units
from lychgate_conformance.powercut.state import CrashState, cached_state, crash_state_of
from lychgate_conformance.powercut.timeline import MissingSync, Timeline
from model_tests.conformance.crash.brute_force import brute
from model_tests.harness.profiles import scaled

UNTORN = replace(PORTABLE, name="untorn", torn_prefixes=False)
WRITES = ("append", "overwrite", "synchronous write")
SIMPLE = (*WRITES, "create", "rename", "link", "unlink", "fsync", "fsync directory")
ALL = (*SIMPLE, "truncate", "fdatasync", "sync", "move", "failed fsync")


@st.composite
def runs(
    draw: st.DrawFn, kinds: tuple[str, ...], sizes: tuple[int, ...] = (3, 4096, 5000)
) -> Recorder:
    """Generate a few system calls on a few files."""
    start = {"a": b"a" * draw(st.sampled_from(sizes)), "b": b"bb"}
    disk = crash_state_of(start | ({"d/x": b"x"} if "move" in kinds else {})).mount()
    root = disk.nodes[ROOT].entries
    for number in range(draw(st.integers(1, 6))):
        kind = draw(st.sampled_from(kinds))
        names = sorted(root.keys() - {"d"})
        if kind == "create" or not names:
            disk.create(ROOT, f"new{number}")
            continue
        name = draw(st.sampled_from(names))
        inode = root[name]
        size = len(disk.nodes[inode].data)
        data = b"%d" % number * draw(st.sampled_from(sizes))
        match kind:
            case "append" | "overwrite":
                disk.write(inode, size if kind == "append" else 0, data)
            case "synchronous write":
                disk.write(inode, 0, data)
                disk.sync(Scope.DATA, inode, span=range(len(data)))
            case "truncate":
                disk.truncate(inode, draw(st.sampled_from([0, size // 2, size + 10])))
            case "rename":
                disk.rename(ROOT, name, ROOT, draw(st.sampled_from("abc")))
            case "exchange":
                disk.exchange(ROOT, name, ROOT, draw(st.sampled_from(names)))
            case "move":
                disk.rename(ROOT, name, root["d"], f"moved{number}")
            case "link":
                disk.link(ROOT, f"link{number}", inode)
            case "unlink":
                disk.unlink(ROOT, name)
            case "fsync" | "fdatasync":
                disk.sync(Scope.FILE if kind == "fsync" else Scope.DATA, inode)
            case "failed fsync":
                disk.sync_failed(inode, frozenset(dirty_units(disk, inode)))
            case _:
                disk.sync(Scope.ALL if kind == "sync" else Scope.DIR, ROOT)
    return disk


def _listed(disk: Recorder, model: Model, moments: list[int] | None = None) -> set[CrashState]:
    note("\n".join(f"{op!r:.200}" for op in disk.log))
    listing = Listing(Timeline(Replayer(disk), model), 100_000, moments)
    found = {files for _, files in listing}
    assert not str(listing.coverage)
    return found


def _small(disk: Recorder) -> bool:
    return len(disk.log) <= 11


@settings(max_examples=scaled(150))
@given(runs((*ALL, "exchange")))
def test_a_cut_that_loses_nothing_has_the_files_of_the_cache(disk: Recorder) -> None:
    assert Replayer(disk).files(Cut(len(disk.log))) == cached_state(disk)


@settings(max_examples=scaled(100))
@given(runs(SIMPLE).filter(_small))
def test_the_listing_equals_brute_force(disk: Recorder) -> None:
    assert _listed(disk, UNTORN, [len(disk.log)]) == brute(disk, "posix")


def test_a_part_of_a_timeline_may_lack_what_a_failed_fsync_has_lost() -> None:
    disk = crash_state_of({"a": b"old", "b": b"old"}).mount()
    a, b = disk.nodes[ROOT].entries.values()
    disk.write(a, 0, b"new")
    disk.sync_failed(a, frozenset((0,)))
    disk.write(b, 0, b"new")
    replay = Replayer(disk)
    listing = Listing(Timeline(replay, UNTORN).only(replay.of_file[b]), 100, [len(disk.log)])
    assert {state.contents for _, state in listing} == {(b"old", b"old"), (b"old", b"new")}


def test_a_small_budget_is_spread_over_the_run_and_says_what_it_left_out() -> None:
    disk = crash_state_of({"log": b""}).mount()
    inode = disk.nodes[ROOT].entries["log"]
    for number in range(1000):
        disk.write(inode, number, b"x")
    listing = Listing(Timeline(Replayer(disk), PORTABLE), 100)
    assert {cut.at * 5 // (len(disk.log) + 1) for cut, _ in listing} == set(range(5))
    assert not listing.coverage.every_moment


def test_only_the_sync_that_matters_is_blamed() -> None:
    disk = crash_state_of({"f": b"old"}).mount()
    for number in range(50):
        disk.write(disk.create(ROOT, f"other{number}").number, 0, b"unrelated")
    new = disk.create(ROOT, "new").number
    disk.write(new, 0, b"new")
    before_rename = len(disk.log)
    disk.rename(ROOT, "new", ROOT, "f")
    disk.sync(Scope.DIR, ROOT)
    replay = Replayer(disk)
    timeline = Timeline(replay, PORTABLE)
    durable = timeline.losing(len(disk.log), timeline.numbers)
    found = blame(timeline, durable, lambda cut: replay.files(cut).get("f") not in (b"old", b"new"))
    assert found.sync == MissingSync(before_rename, Scope.FILE, new)
    assert {replay.changes[it].inode for it in found.cut.lost} == {new}


@pytest.mark.parametrize(
    ("size", "offset", "written", "expected"),
    [
        (None, 4, b"new\n", b"\0\0\0\0new\n"),  # The store only appends.
        (4, 4, b"new\n", b"\0\0\0\0new\n"),  # Its tail repair cuts nothing off.
        (3, 3, b"\nnew\n", b"bad\nnew\n"),  # It cuts into the failed record.
        (None, 3, b"\nnew\n", b"bad\nnew\n"),  # It writes the last newline again.
    ],
)
def test_only_a_plain_append_stands_for_one_that_begins_a_page(
    size: int | None, offset: int, written: bytes, expected: bytes
) -> None:
    disk = crash_state_of({"log": b""}).mount()
    log = disk.nodes[ROOT].entries["log"]
    disk.write(log, 0, b"bad\n")
    disk.sync_failed(log, frozenset(dirty_units(disk, log)))
    if size is not None:
        disk.truncate(log, size)
    disk.write(log, offset, written)
    disk.sync(Scope.FILE, log)

    replay = Replayer(disk, assume_page_end=True)
    cut = Timeline(replay, PORTABLE).losing(len(disk.log), ())
    assert replay.files(cut).get("log") == expected
    exact = Replayer(disk).files(cut)
    assert replay.files(replay.with_recorded_lengths(cut)) == exact
    assert exact.get("log") == b"bad\nnew\n"


def test_the_loss_in_one_file_is_blamed_although_the_fsync_of_another_has_failed() -> None:
    disk = crash_state_of({"ours": b"", "other": b""}).mount()
    ours = disk.nodes[ROOT].entries["ours"]
    other = disk.nodes[ROOT].entries["other"]
    disk.write(other, 0, b"discarded")
    disk.sync_failed(other, frozenset(dirty_units(disk, other)))
    disk.write(ours, 0, b"unsynced")
    disk.ack("saved")

    replay = Replayer(disk)
    timeline = Timeline(replay, PORTABLE).only(replay.of_file[ours])
    end = len(disk.log)

    def is_bad(cut: Cut) -> bool:
        return cut.at == end and replay.files(cut).get("ours") != b"unsynced"

    cause = blame(timeline, timeline.losing(end, timeline.numbers), is_bad)
    assert cause.sync == MissingSync(end - 1, Scope.FILE, ours)
