"""These cases of level 0 test the names, modes and links of files, and files of other programs."""

from __future__ import annotations

import os
import stat
from functools import partial
from pathlib import Path

from lychgate_conformance.cases.support.disk_files import (
    body_of_line,
    data_file,
    is_wal,
    lines,
    lock_file,
    the_wal_file,
)
from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import expect, expect_equal, expect_ids, rejected
from lychgate_conformance.harness.case import BATCH_S, CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import PREFIX, Store

case = CaseGroup("stores, uses_path")
layout_case = CaseGroup("stores, disk_layout")
reopen_case = CaseGroup("stores, uses_path, survives_restart")


def work(store: Store, mark: str) -> str:
    """Call most methods, and leave one pending and one dead task. Return the pending id."""
    kept = store.add_task({"mark": mark}, publish_at=YEAR_9999)
    store.remove_task(store.add_task("done"))
    store.add_dead_task(f"dead-{mark}", {"mark": mark})
    store.add_dead_task("dead-gone")
    store.remove_dead_tasks(["dead-gone"])
    store.list_dead_tasks()
    return kept


def expect_work(store: Store, mark: str, kept: str) -> None:
    """Check that the store holds exactly what `work` left."""
    waiting = store.pending_tasks()
    expect_ids(f"pending tasks of {mark!a}", [it.task_id for it in waiting], [kept])
    expect_equal("the payload", waiting[0].task, {"mark": mark})
    expect_ids(f"dead tasks of {mark!a}", store.dead_ids(), [f"dead-{mark}"])


def snapshot(root: Path) -> dict[str, tuple[bytes, int]]:
    """Return the content and modification time of every file below `root`."""
    files = [it for it in root.rglob("*") if it.is_file()]
    return {str(it.relative_to(root)): (it.read_bytes(), it.stat().st_mtime_ns) for it in files}


@case("L0-FILE-001", "every file is below the path and begins with the prefix", "D6, D7")
def files_are_named(context: Context) -> None:
    cwd = context.root / "cwd"
    cwd.mkdir()
    context.chdir(cwd)
    store = context.open(prefix="mine-")
    work(store, "m")
    store.close()
    files = [it for it in context.root.rglob("*") if it.is_file()]
    outside = [str(it) for it in files if not it.is_relative_to(context.path)]
    expect_equal("files outside the path", outside, [])
    foreign = sorted(it.name for it in context.path.iterdir() if not it.name.startswith("mine-"))
    expect_equal("names without the prefix", foreign, [])


@case("L0-FILE-002", "files of other programs in the directory are not touched", "D6, D7")
def foreign_files_are_untouched(context: Context) -> None:
    leaves_alone(
        context,
        "notes.txt",
        f"{PREFIX}notes.txt",
        f"{PREFIX}dead_tasks-1",
        f"{PREFIX}dead_tasks-0.bak",
        f"{PREFIX}dead_tasks-00",
        f"{PREFIX}1-20200101-77-00112233445566aa",
        f"x{PREFIX}0-20200101-77-00112233445566aa",
        "other-dead_tasks-0",
        "other-0-20200101-77-00112233445566aa",
    )


@case("L0-FILE-018", "a file whose name only begins like that of a log is not touched", "D7")
def similar_files_are_untouched(context: Context) -> None:
    leaves_alone(context, f"{PREFIX}0-20200101-77")


def leaves_alone(context: Context, *names: str) -> None:
    """Check that using a store twice neither changes nor deletes files with these names."""
    context.path.mkdir()
    for name in names:
        (context.path / name).write_bytes(b"not yours\n" * 3)
    before = snapshot(context.path)
    for _ in range(2):
        store = context.open()
        work(store, "m")
        store.close()
    after = snapshot(context.path)
    for name, (content, changed) in before.items():
        expect(name in after, f"{name} is gone")
        expect(after[name][0] == content, f"{name} was written to")
        expect(after[name][1] == changed, f"{name} was touched")


@case("L0-FILE-003", "only the owner can access the files, whatever the umask", "D27")
def modes_are_private(context: Context) -> None:
    before = context.umask(0)
    try:
        work(context.open(), "m")
    finally:
        context.umask(before)
    for path in context.path.iterdir():
        mode = stat.S_IMODE(path.stat().st_mode)
        expect(mode & 0o177 == 0, f"{path.name} has mode {mode:04o}, expected 0600")


@layout_case("L0-FILE-004", "compaction keeps the mode of the dead-letter file", "D27")
def compaction_keeps_the_mode(context: Context, store: Store) -> None:
    store.add_dead_task("gone")
    store.add_dead_task("kept")
    data_file(context).chmod(0o640)
    expect_equal("the count", store.remove_dead_tasks(["gone"]), 1)
    mode = stat.S_IMODE(data_file(context).stat().st_mode)
    expect(mode == 0o640, f"compaction changed the mode of the file from 0640 to {mode:04o}")


def apart(context: Context, prefixes: list[str]) -> None:
    """Check that stores with these prefixes share one directory without seeing each other."""
    kept = {}
    for prefix in prefixes:
        store = context.open(prefix=prefix)
        kept[prefix] = work(store, prefix)
        store.close()
    for _ in range(2):
        for prefix in reversed(prefixes):
            store = context.open(prefix=prefix)
            expect_work(store, prefix, kept[prefix])
            store.close()


# fmt: off
reopen_case.add("L0-FILE-005", "stores stay apart if one prefix begins with the other", "D7",
                apart, ["a-", "a-0-", "a-0-20200101-", "a", "0-", "00-"])
reopen_case.add("L0-FILE-006", "prefixes may contain glob characters and spaces", "D7", apart,
                ["*-", "?-", "[ab]-", "a-", "b-", "a b-", ".*", "{x,y}-", "$HOME-", "~"])
reopen_case.add("L0-FILE-007", "prefixes may contain letters beyond ASCII", "D7", apart,
                ["aufträge-", "auftra\u0308ge-", "任務-", "\U0001f980-"])
# fmt: on


@case("L0-FILE-008", "a prefix that cannot begin a file name is rejected", "D7")
def bad_prefixes_are_refused(context: Context) -> None:
    for prefix in ("a/b-", "/", "../up-", "nul\0-"):
        error = rejected(partial(context.open, prefix=prefix))
        expect(error is not None, f"the prefix {prefix!a} is accepted")
    left = sorted(
        str(it.relative_to(context.root)) for it in context.root.rglob("*") if it.is_file()
    )
    expect_equal("files after the rejections", left, [])


@reopen_case("L0-FILE-009", "missing parent directories are created", "D22, D9")
def directories_are_made(context: Context) -> None:
    path = context.path / "a" / "b c" / "d"
    store = context.open(path)
    kept = work(store, "m")
    store.close()
    expect_work(context.open(path), "m", kept)


@reopen_case("L0-FILE-010", "a path that is a symlink to a directory works", "D27")
def linked_directory(context: Context) -> None:
    real, link = context.root / "real", context.root / "link"
    real.mkdir()
    link.symlink_to(real)
    store = context.open(link)
    kept = work(store, "m")
    store.close()
    expect(link.is_symlink(), "the link was replaced")
    expect_work(context.open(real), "m", kept)


@reopen_case("L0-FILE-011", "a relative path means the same directory after chdir", "W14")
def relative_path(context: Context) -> None:
    first, second = context.root / "first", context.root / "second"
    first.mkdir()
    second.mkdir()
    context.chdir(first)
    store = context.open("storage")
    context.chdir(second)
    kept = work(store, "m")
    store.close()
    expect_equal("files in the other directory", [str(it) for it in second.rglob("*")], [])
    expect_work(context.open(first / "storage"), "m", kept)


@layout_case(
    "L0-FILE-012", "a dead-letter file that is a symlink is followed, and stays a symlink", "D27"
)
def linked_data_file(context: Context) -> None:
    elsewhere = context.root / "elsewhere"
    elsewhere.mkdir()
    context.path.mkdir()
    target = elsewhere / "data"
    target.write_bytes(b"")
    data_file(context).symlink_to(target)
    store = context.open()
    store.add_dead_task("gone")
    store.add_dead_task("kept")
    expect_equal("the count", store.remove_dead_tasks(["gone"]), 1)
    expect(data_file(context).is_symlink(), "the link was replaced by a file")
    expect(os.readlink(data_file(context)) == str(target), "the link leads elsewhere")
    expect_equal("lines in the target of the link", len(lines(target)), 1)
    expect_equal("dead tasks", store.dead_ids(), ["kept"])
    expect_equal("dead tasks after reopening", context.reopen(store).dead_ids(), ["kept"])


@layout_case(
    "L0-FILE-013", "the dead-letter file and its lock file have the documented names", "D6"
)
def dead_names(context: Context, store: Store) -> None:
    store.add_dead_task("job")
    expect(data_file(context).is_file(), f"there is no {data_file(context).name}")
    expect(lock_file(context).is_file(), f"there is no {lock_file(context).name}")
    names = sorted(it.name for it in context.path.iterdir() if not is_wal(it.name))
    expect_equal("files", names, sorted([data_file(context).name, lock_file(context).name]))


@layout_case("L0-FILE-014", "a dead task is one line with its CRC in front", "D8")
def dead_lines(context: Context, store: Store) -> None:
    for n in range(3):
        store.add_dead_task(f"job\n{n}", {"text": "two\nlines"})
    found = lines(data_file(context))
    expect_equal("lines of three dead tasks", len(found), 3)
    for line in found:
        whole = line.endswith(b"\n") and body_of_line(line[:-1]) is not None
        expect(whole, f"a line is not CRC, colon, body, newline: {line[:60]!r}")


@layout_case("L0-FILE-015", "a pending task is one line in the documented format", "W1, W8")
def wal_lines(context: Context) -> None:
    store = context.open(fsync_frequency=BATCH_S)
    store.add_task({"k": "two\nlines"}, task_id="a:b%c\n")
    store.add_task("later", publish_at=YEAR_9999, task_id="plain")
    store.remove_task("plain")
    found = lines(the_wal_file(context))
    bodies = [body_of_line(line[:-1]) for line in found if line.endswith(b"\n")]
    starts = (b"add:a%3Ab%25c%0A:0:", b"add:plain:253402214400", b"rem:plain")
    expect_equal("lines", len(bodies), 3)
    for body, start in zip(bodies, starts, strict=True):
        expect(body is not None and body.startswith(start), f"got {body!r}, expected {start!r}…")


@layout_case("L0-FILE-016", "removing dead tasks leaves no temporary file", "D12, D18")
def no_temporary_file_left(context: Context, store: Store) -> None:
    for n in range(4):
        store.add_dead_task(f"job-{n}")
    store.remove_dead_tasks(["job-1"])
    store.remove_dead_tasks(["unknown"])
    names = sorted(it.name for it in context.path.iterdir() if not is_wal(it.name))
    expect_equal("files", names, sorted([data_file(context).name, lock_file(context).name]))


@layout_case(
    "L0-FILE-017", "WAL files without pending tasks do not pile up", "W5, W11", "survives_restart"
)
def files_do_not_pile_up(context: Context) -> None:
    for n in range(8):
        store = context.open()
        store.remove_task(store.add_task(n))
        store.close()
    names = [it.name for it in context.path.iterdir() if is_wal(it.name)]
    expect(len(names) <= 1, f"{len(names)} WAL files are left after 8 runs that kept no task")
