"""Compare the enumeration of crash states with brute force and with known answers (F1)."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import hypothesis.strategies as st
import pytest
from hypothesis import given, settings

from lychgate_conformance.powercut.micro_ops import (
    ROOT,
    Growth,
    OpKind,
    Recorder,
    Scope,
    SizeSet,
    Sync,
)
from lychgate_conformance.powercut.models import PORTABLE, find_model
from lychgate_conformance.powercut.moment import Moment
from lychgate_conformance.powercut.state import (
    DIRECTORY,
    Content,
    Symlink,
    cached_state,
    crash_state_of,
)
from model_tests.conformance.crash.brute_force import brute
from model_tests.harness.profiles import scaled

# --- Random programs -----------------------------------------------------------------------------

NAMES = st.sampled_from("fgh")
STEPS = st.one_of(
    st.tuples(st.just("create"), NAMES),
    st.tuples(st.just("append"), NAMES, st.integers(1, 6)),
    st.tuples(st.just("write"), NAMES, st.integers(0, 6)),
    st.tuples(st.just("unlink"), NAMES),
    st.tuples(st.just("rename"), NAMES, NAMES),
    st.tuples(st.just("fsync"), NAMES),
    st.tuples(st.just("fsync_dir")),
)


def play(steps: list[tuple[object, ...]], unit: int = 4096) -> Recorder:
    """Apply the steps to a disk with one durable file, and skip those that are impossible."""
    disk = crash_state_of({"f": b"base"}).mount(unit)
    entries = disk.nodes[ROOT].entries
    for number, (kind, *words) in enumerate(steps):
        letter = bytes([ord("A") + number])
        name = str(words[0]) if words else ""
        if kind == "create":
            if name not in entries:
                disk.create(ROOT, name)
        elif kind == "fsync_dir":
            disk.sync(Scope.DIR)
        elif name in entries:
            inode = entries[name]
            if kind == "append":
                data = letter * int(str(words[1]))
                disk.write(inode, len(disk.nodes[inode].data), data)
            elif kind == "write":
                offset = min(int(str(words[1])), len(disk.nodes[inode].data))
                disk.write(inode, offset, letter)
            elif kind == "unlink":
                disk.unlink(ROOT, name)
            elif kind == "rename":
                disk.rename(ROOT, name, ROOT, str(words[1]))
            else:
                disk.sync(Scope.FILE, inode)
    return disk


@settings(max_examples=scaled(250))
@given(st.lists(STEPS, max_size=8))
def test_the_free_order_is_every_subset(steps: list[tuple[object, ...]]) -> None:
    """Combining versions, sizes and names gives the same crash states as trying all subsets.

    See requirement F1.
    """
    disk = play(steps)
    if len(disk.log) > 13:
        return
    model = find_model("portable")
    plain = type(model)("atomic", model.order, split_cross_rename=True)
    found = list(Moment(disk, plain).states())
    assert len(found) == len(set(found))
    assert set(found) == brute(disk, "posix")


def grows_inside_a_durable_block(disk: Recorder) -> bool:
    return any(
        isinstance(op, SizeSet)
        and op.growth is Growth.IN
        and (op.before <= 4096 and _durable_at(disk, op))
        for op in disk.log
    )


def _durable_at(disk: Recorder, op: SizeSet) -> bool:
    node = disk.nodes[op.inode]
    synced = any(
        isinstance(s, Sync) and s.scope is Scope.FILE and s.inode == op.inode
        for s in disk.log[: op.index]
    )
    return bool(node.base_size) or synced


@settings(max_examples=scaled(250))
@given(st.lists(STEPS, max_size=8))
def test_the_journal_is_every_legal_subset(steps: list[tuple[object, ...]]) -> None:
    """The ext4 model agrees with brute force, unless a file grows inside a durable block (F1)."""
    disk = play(steps)
    if len(disk.log) > 13 or grows_inside_a_durable_block(disk):
        return
    assert set(Moment(disk, find_model("ext4")).states()) == brute(disk, "journal")


def test_small_units_tear_where_pages_do_not() -> None:
    """The device may write only 512 bytes atomically, in place of 4096 (F1)."""
    for knob, tears in (("", False), ("+512", True)):
        model = replace(find_model(f"portable{knob}"), torn_prefixes=False)
        disk = crash_state_of({"f": b"a" * 600}).mount(model.unit)
        disk.write(disk.nodes[ROOT].entries["f"], 0, b"b" * 600)
        found = {image.get("f") for image in Moment(disk, model).states()}
        assert (b"b" * 512 + b"a" * 88 in found) is tears
        assert {b"a" * 600, b"b" * 600} <= found


def test_single_bytes_tear_in_any_way() -> None:
    """A unit of one byte allows every mixture of old and new bytes (F1)."""
    model = replace(find_model("portable+1"), torn_prefixes=False)
    disk = crash_state_of({"f": b"aaaa"}).mount(model.unit)
    disk.write(disk.nodes[ROOT].entries["f"], 0, b"bbbb")
    assert len(set(Moment(disk, model).states())) == 16


def test_options_follow_the_name_of_a_model() -> None:
    """A model's name may have several options, and an error names an unknown one (F1)."""
    model = find_model("xfs+512+lying")
    assert (model.name, model.unit) == ("xfs+512+lying", 512)
    assert model.lying_flush
    with pytest.raises(ValueError, match="unknown option 'x'"):
        find_model("xfs+x")
    with pytest.raises(ValueError, match="unknown file-system model 'zfs'"):
        find_model("zfs+1")


# --- The exact crash states of the portable model ------------------------------------------------


def contents(disk: Recorder, name: str = "f") -> set[object]:
    return {it.get(name) for it in Moment(disk).states()}


def test_portable_has_every_prefix_and_the_same_length_as_nuls() -> None:
    """The last write may be torn at any byte, or its new size may survive without its bytes.

    See requirement D28.
    """
    disk = crash_state_of({"f": b"old"}).mount()
    disk.write(disk.nodes[ROOT].entries["f"], 3, b"NEW")
    expected = {b"old" + b"NEW"[:n] for n in range(4)} | {b"old" + bytes(n) for n in range(4)}
    assert contents(disk) == expected


def test_an_earlier_write_of_the_same_unit_comes_along_or_not_at_all() -> None:
    """The cache writes whole pages, so only the last write to a page can be torn (F1)."""
    disk = crash_state_of({"f": b""}).mount()
    inode = disk.nodes[ROOT].entries["f"]
    disk.write(inode, 0, b"ab")
    disk.write(inode, 2, b"cd")
    assert contents(disk) == {
        b"",
        b"ab",
        b"abc",
        b"abcd",
        b"\0\0",
        b"\0\0\0",
        b"\0\0\0\0",
        b"ab\0",
        b"ab\0\0",
    }


def test_an_overwrite_may_be_torn_between_old_and_new() -> None:
    """This matters for the dirty flag, which is overwritten in place (D32)."""
    disk = crash_state_of({"f": b"oldold"}).mount()
    disk.write(disk.nodes[ROOT].entries["f"], 0, b"NEW")
    assert contents(disk) == {b"oldold", b"Nldold", b"NEdold", b"NEWold"}


def test_what_this_inode_held_before_may_come_back() -> None:
    """After a truncation, an append whose data is lost shows either zeros or the old bytes.

    See requirement D29.
    """
    disk = crash_state_of({"f": b"line\ntorn"}).mount()
    inode = disk.nodes[ROOT].entries["f"]
    disk.truncate(inode, 5)
    disk.write(inode, 5, b"new\n")
    found = contents(disk)
    assert {b"line\ntorn", b"line\nnew\n", b"line\n\0\0\0\0", b"line\n", b"line\nne"} <= found
    disk.sync(Scope.FILE, inode)
    assert contents(disk) == {b"line\nnew\n"}


def test_hidden_bytes_are_carried_to_the_next_mount() -> None:
    """A crash state remembers the bytes that lie beyond the end of each file (D29)."""
    disk = crash_state_of({"f": b"a"}).mount()
    disk.write(disk.nodes[ROOT].entries["f"], 1, b"bc")
    (short,) = [i for i in Moment(disk, PORTABLE).states() if i.get("f") == b"a"]
    assert short.hidden == {"f": b"bc"}
    again = short.mount()
    again.write(again.nodes[ROOT].entries["f"], 1, b"XY")
    assert {b"abc", b"aXY", b"a"} <= contents(again)


def test_a_rename_inside_a_directory_is_atomic_and_two_names_are_not() -> None:
    """A crash leaves the state before or after a rename, but separate changes are independent.

    See requirement F1.
    """
    disk = crash_state_of({"f": b"1", "g": b"2"}).mount()
    disk.rename(ROOT, "g", ROOT, "f")
    assert {tuple(i.files().items()) for i in Moment(disk, PORTABLE).states()} == {
        (("f", b"1"), ("g", b"2")),
        (("f", b"2"),),
    }


def test_a_file_is_lost_with_its_directory() -> None:
    """A file survives only if every directory on its path is durable in its parent (D22)."""
    disk = Recorder()
    parent = disk.create(ROOT, "d", OpKind.DIR).number
    inode = disk.create(parent, "f").number
    disk.write(inode, 0, b"x")
    disk.sync(Scope.FILE, inode)
    disk.sync(Scope.DIR, parent)
    images = list(Moment(disk, PORTABLE).states())
    assert {i.paths for i in images} == {(), ("d", "d/f")}


def test_lost_pages_reach_no_image_until_they_are_rewritten() -> None:
    """After a failed fsync, the next one succeeds without writing the lost pages (W9)."""
    disk = crash_state_of({"f": b"old"}).mount()
    inode = disk.nodes[ROOT].entries["f"]
    disk.write(inode, 3, b"new")
    disk.sync_failed(inode, frozenset((0,)))
    disk.sync(Scope.FILE, inode)
    assert contents(disk) == {b"old\0\0\0"}
    disk.write(inode, 6, b"!")
    disk.sync(Scope.FILE, inode)
    assert contents(disk) == {b"oldnew!"}


def test_a_lost_directory_entry_never_becomes_durable() -> None:
    """After a failed directory fsync, the next one succeeds without writing the lost entry.

    See requirement D19.
    """
    disk = crash_state_of({}).mount()
    disk.create(ROOT, "f")
    disk.sync_failed(ROOT, lost_names=frozenset(("f",)))
    disk.sync(Scope.DIR)
    for name in ("portable", "ext4", "xfs", "btrfs"):
        assert {i.paths for i in Moment(disk, find_model(name)).states()} == {()}


@pytest.mark.parametrize("name", ["portable", "ext4", "xfs", "btrfs"])
@pytest.mark.parametrize("syncs_again", [False, True])
def test_no_crash_state_loses_a_name_and_follows_a_change_after_its_failed_fsync(
    name: str, syncs_again: bool
) -> None:
    """A file system on which the fsync of a directory has failed accepts no further change."""
    disk = crash_state_of({}).mount()
    disk.create(ROOT, "f")
    disk.directory_sync_failed(ROOT)
    if syncs_again:
        disk.sync(Scope.DIR)
    disk.ack("saved")
    acknowledged = len(disk.log)
    disk.create(ROOT, "g")

    def names(at: int) -> set[tuple[str, ...]]:
        return {state.paths for state in Moment(disk, find_model(name), at).states()}

    assert names(acknowledged) == ({("f",)} if syncs_again else {(), ("f",)})
    assert names(len(disk.log)) == {("f",), ("f", "g")}


@pytest.mark.parametrize(("unit", "count"), [(4096, 3), (2, 9)])
def test_the_torn_unit_is_an_option(unit: int, count: int) -> None:
    """With small units, any subset of them may reach the disk (F1)."""
    disk = crash_state_of({"f": b"aaaa"}).mount(unit)
    inode = disk.nodes[ROOT].entries["f"]
    disk.write(inode, 0, b"bbbb")
    disk.write(inode, 0, b"cccc")
    model = type(PORTABLE)("units", PORTABLE.order)
    assert len(list(Moment(disk, model).states())) == count


def test_a_torn_write_touches_its_own_file_only() -> None:
    """Two files have equal bytes, but only one of them was written (F1)."""
    disk = crash_state_of({"f": b"xyz"}).mount()
    disk.write(disk.create(ROOT, "g").number, 0, b"xyz")
    assert contents(disk) == {b"xyz"}


# --- Crash states as values ----------------------------------------------------------------------


def test_an_image_is_written_out_and_mounted_alike(tmp_path: Path) -> None:
    """Names, types, bytes and hard links survive both conversions (F1)."""
    disk = crash_state_of({"d/f": b"1", "way": Symlink("d/f"), "e": DIRECTORY}).mount()
    directory = disk.nodes[ROOT].entries["d"]
    disk.link(directory, "g", disk.nodes[directory].entries["f"])
    image = cached_state(disk)
    assert image.groups and cached_state(image.mount()) == image
    target = tmp_path / "out"
    target.mkdir()
    image.write_to(target)
    assert (target / "way").read_bytes() == b"1" and (target / "e").is_dir()
    assert (target / "d/f").stat().st_ino == (target / "d/g").stat().st_ino
    assert (target / "d/f").stat().st_mode & 0o777 == 0o600


def test_only_equal_images_have_the_same_digest() -> None:
    """The digest depends on names, types and bytes, and not on their order (F1)."""
    first, same = crash_state_of({"a": b"1", "b": b""}), crash_state_of({"b": b"", "a": b"1"})
    assert first == same and first.digest() == same.digest()
    others: list[dict[str, Content]] = [
        {"a": b"1"},
        {"a": b"1", "b": DIRECTORY},
        {"a": b"1", "b": Symlink("")},
        {"a1": b"b"},
    ]
    digests = {crash_state_of(files).digest() for files in others} | {first.digest()}
    assert len(digests) == 5
