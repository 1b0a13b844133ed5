"""The lazy listing of crash states agrees with the exhaustive enumerator and with brute force."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given, note, settings
from hypothesis import strategies as st

from conformance.brute_force import brute
from lychgate_conformance.crash.enumerate import crash_states_after
from lychgate_conformance.crash.fix import blame
from lychgate_conformance.crash.listing import Listing
from lychgate_conformance.crash.micro_ops import ROOT, Recorder, Scope, SizeSet, UnitWrite
from lychgate_conformance.crash.models import FILE_SYSTEMS, MODELS, PORTABLE, Model
from lychgate_conformance.crash.paths import dirty_units
from lychgate_conformance.crash.replay import Cut, Replayer
from lychgate_conformance.crash.state import CrashState, cached_state, crash_state_of
from lychgate_conformance.crash.timeline import Missing, Timeline

UNTORN = replace(PORTABLE, name="untorn", torn_prefixes=False)
SIMPLE = ("create", "append", "overwrite", "rename", "link", "unlink", "fsync", "fsync directory")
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
                # If such a sync leaves a growth of the file pending, only the enumerator lets the
                # grown part read as zeros although its page is durable. That case is left out.
                resizes = [it for it in disk.log if isinstance(it, SizeSet) and it.inode == inode]
                if all(it.before < len(data) for it in resizes):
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
                # A page that a truncation has cut off is not written back, so no failed fsync loses
                # it. The two implementations disagree about what would follow if one did.
                pages = [it for it in disk.log if isinstance(it, UnitWrite) and it.inode == inode]
                cut = {it.unit for it in pages if it.freed}
                disk.sync_failed(inode, frozenset(dirty_units(disk, inode)) - cut)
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


@settings(max_examples=150, deadline=None)
@given(runs((*ALL, "exchange")))
def test_a_cut_that_loses_nothing_has_the_files_of_the_cache(disk: Recorder) -> None:
    assert Replayer(disk).files(Cut(len(disk.log))) == cached_state(disk)


@settings(max_examples=100, deadline=None)
@given(runs(SIMPLE).filter(_small))
def test_the_listing_equals_brute_force(disk: Recorder) -> None:
    assert _listed(disk, UNTORN, [len(disk.log)]) == brute(disk, "posix")


@pytest.mark.parametrize("model", [UNTORN, *FILE_SYSTEMS.values()], ids=lambda it: it.name)
@settings(max_examples=100, deadline=None)
@given(data=st.data())
def test_the_listing_equals_the_enumerator(model: Model, data: st.DataObject) -> None:
    """Under `portable`, only the enumerator lets a truncation stop halfway."""
    kinds = (*set(ALL) - {"truncate"}, "synchronous write", "exchange") if model is UNTORN else ALL
    disk = data.draw(runs(tuple(sorted(kinds))).filter(_small))
    moments = Replayer(disk).moments
    expected = {it for at in moments for it in crash_states_after(disk, model, at).states()}
    assert _listed(disk, model) == expected


@pytest.mark.parametrize("model", [PORTABLE, MODELS["process-kill"]], ids=lambda it: it.name)
@settings(max_examples=60, deadline=None)
@given(disk=runs(("create", "append", "rename", "fsync"), sizes=(1, 4)).filter(_small))
def test_every_length_of_a_torn_append_is_listed(model: Model, disk: Recorder) -> None:
    moments = Replayer(disk).moments
    expected = {it for at in moments for it in crash_states_after(disk, model, at).states()}
    assert _listed(disk, model) == expected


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
    assert found.sync == Missing(before_rename, Scope.FILE, new)
    assert {replay.changes[it].inode for it in found.cut.lost} == {new}
