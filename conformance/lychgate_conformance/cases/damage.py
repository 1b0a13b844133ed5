"""These cases of level 0 damage the files of a backend that has the layout of the disk backend.

A crash, a full disk or another program can leave each kind of damage. The cases check that valid
records next to it are unharmed, that no damaged record is taken for valid, and that `stats` counts
the damage.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping

from lychgate_conformance.cases.support.disk_files import (
    data_file,
    flip,
    lines,
    seal,
    temporary_file,
    the_wal_file,
)
from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import (
    expect,
    expect_equal,
    expect_ids,
    expect_order,
    rejected,
)
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import PREFIX, Store
from lychgate_conformance.verdict import NotMeasured

case = CaseGroup("stores, disk_layout")

JUNK = (
    b"\n",
    b"junk\n",
    b"\xff\xfe\x00\x01\n",
    b"00000000:{}\n",
    b"zzzzzzzz:x\n",
    b":::\n",
    b"12345678\n",
)


def three(context: Context, store: Store) -> list[bytes]:
    """Add the dead tasks a, b and c, and return their lines."""
    for task_id in "abc":
        store.add_dead_task(task_id, {"id": task_id})
    return lines(data_file(context))


def rewrite(context: Context, content: bytes) -> None:
    data_file(context).write_bytes(content)


def expect_dead(store: Store, ids: str) -> None:
    """Check that exactly these dead tasks are listed, whole and in this order."""
    listed = store.list_dead_tasks()
    expect_order("dead tasks", [it.task_id for it in listed], list(ids))
    for it in listed:
        expect_equal("a context", it.context, {"id": it.task_id})


def repaired(context: Context, store: Store, before: str) -> None:
    """Check that the store lists `before`, and that adding, reopening and removing still work."""
    expect_dead(store, before)
    store.add_dead_task("n", {"id": "n"})
    expect_dead(store, before + "n")
    again = context.reopen(store)
    expect_dead(again, before + "n")
    expect_equal("the count", again.remove_dead_tasks([before[0]]), 1)
    expect_dead(again, before[1:] + "n")


def tail_case(context: Context, damage: Callable[[bytes, bytes, bytes], bytes], left: str) -> None:
    """Damage the lines of three dead tasks, and check that those of `left` survive the repair."""
    store = context.open()
    rewrite(context, damage(*three(context, store)))
    repaired(context, store, left)


@case("L0-DMG-001", "junk lines are skipped, and the dead tasks around them stay", "D16, F3")
def junk_is_skipped(context: Context, store: Store) -> None:
    a, b, c = three(context, store)
    rewrite(context, JUNK[0] + a + b"".join(JUNK) + b + JUNK[2] + c + JUNK[1])
    expect_dead(store, "abc")
    expect_dead(context.reopen(store), "abc")


@case("L0-DMG-002", "a line with a wrong CRC is not listed and not found", "D16")
def bad_crc_is_skipped(context: Context, store: Store) -> None:
    a, b, c = three(context, store)
    for at in (0, len(b) // 2, len(b) - 2):
        rewrite(context, a + flip(b, at) + c)
        expect_dead(store, "ac")
        expect(store.find_dead_task("b") is None, f"b is found with byte {at} changed")


@case("L0-DMG-003", "a last line without a newline counts as torn, whatever its CRC", "D16")
def torn_line_is_skipped(context: Context, store: Store) -> None:
    a, b, c = three(context, store)
    for torn in (c[:-1], c[:-2], c[:9], c[:1]):
        rewrite(context, a + b + torn)
        expect_dead(store, "ab")
        expect(store.find_dead_task("c") is None, "a torn record is found")


# fmt: off
case.add("L0-DMG-004", "adding after a torn line harms neither the new record nor the old", "D11",
         tail_case, lambda a, b, c: a + b + c[: len(c) // 2], "ab")
case.add("L0-DMG-006", "a whole line that lacks only its newline does not swallow the next",
         "D11, D16", tail_case, lambda a, b, c: a + b + c[:-1], "ab")
case.add("L0-DMG-007", "a tail of NULs is repaired", "D28", tail_case,
         lambda a, b, c: a + b + b"\0" * len(c), "ab")
case.add("L0-DMG-008", "NULs after part of a line, and NULs longer than a block, are repaired",
         "D28", tail_case, lambda a, b, c: a + b + c[:20] + b"\0" * 10_000, "ab")
case.add("L0-DMG-010", "whole lines that follow a line of NULs are still read", "D28, D16",
         tail_case, lambda a, b, c: a + b"\0" * 300 + b"\n" + b + c, "abc")
# fmt: on


@case("L0-DMG-005", "a file that holds only a torn line is repaired", "D11")
def only_a_torn_line(context: Context, store: Store) -> None:
    a, _, _ = three(context, store)
    rewrite(context, a[:-1])
    expect_dead(store, "")
    store.add_dead_task("n", {"id": "n"})
    expect_dead(store, "n")


@case("L0-DMG-009", "a NUL tail of 32 MB is repaired like any torn line", "D28, F3")
def huge_nul_tail(context: Context, store: Store) -> None:
    three(context, store)
    with data_file(context).open("ab") as file:
        file.truncate(file.tell() + 32 * 1024 * 1024)
    repaired(context, store, "abc")


@case("L0-DMG-011", "a newer damaged record does not hide an older whole one", "D26")
def damaged_does_not_hide(context: Context, store: Store) -> None:
    store.add_dead_task("job", {"n": 1})
    store.add_dead_task("job", {"n": 2})
    old, new = lines(data_file(context))
    for damaged in (flip(new, len(new) // 2), new[:-1]):
        rewrite(context, old + damaged)
        found = store.find_dead_task("job")
        expect(found is not None and found.context == {"n": 1}, f"find returns {found!r}")


@case("L0-DMG-012", "adding touches no complete line, not even a damaged one", "D11")
def complete_lines_are_untouched(context: Context, store: Store) -> None:
    a, b, c = three(context, store)
    content = a + JUNK[1] + flip(b, 12) + c
    rewrite(context, content + c[:15])
    store.add_dead_task("n", {"id": "n"})
    now = data_file(context).read_bytes()
    expect(now.startswith(content), "complete lines in front of a torn one were changed")


@case("L0-DMG-013", "removing drops damaged lines and keeps every whole one", "D12")
def removing_drops_damage(context: Context, store: Store) -> None:
    a, b, c = three(context, store)
    rewrite(context, JUNK[1] + a + flip(b, 12) + JUNK[2] + b + c[:11])
    expect_equal("the count", store.remove_dead_tasks(["a"]), 1)
    expect_dead(store, "b")
    left = lines(data_file(context))
    expect(left == [b], f"{len(left)} lines are left, expected the one of b")


@case("L0-DMG-014", "a damaged record of a requested id is not counted as found", "D12, D16")
def damaged_is_not_found(context: Context, store: Store) -> None:
    a, b, c = three(context, store)
    rewrite(context, a + flip(b, 12) + c[:-1])
    expect_equal("the count", store.remove_dead_tasks(["b", "c"]), 0)
    expect_dead(store, "a")


@case("L0-DMG-015", "stats counts the lines that were skipped or repaired", "D33")
def damage_is_counted(context: Context, store: Store) -> None:
    a, b, c = three(context, store)
    before = store.optional("stats")
    rewrite(context, a + flip(b, 12) + c[:20])
    store.list_dead_tasks()
    store.add_dead_task("n", {"id": "n"})
    after = store.optional("stats")
    assert isinstance(before, Mapping) and isinstance(after, Mapping)
    grown = sorted(name for name, count in after.items() if count > before.get(name, 0))
    expect(bool(grown), "stats counts neither the skipped line nor the repaired tail")


@case("L0-DMG-016", "a leftover temporary file is not read, and does no harm", "D18")
def leftover_temporary_file(context: Context, store: Store) -> None:
    three(context, store)
    whole = data_file(context).read_bytes()
    store.close()
    temporary_file(context).write_bytes(whole + whole.replace(b'"a"', b'"z"') + b"torn")
    store = context.open()
    expect_dead(store, "abc")
    expect_equal("the count", store.remove_dead_tasks(["a"]), 1)
    expect_dead(store, "bc")
    expect_dead(context.reopen(store), "bc")


@case("L0-DMG-017", "an empty dead-letter file means that there are no dead tasks", "D9")
def empty_data_file(context: Context, store: Store) -> None:
    three(context, store)
    store.close()
    rewrite(context, b"")
    store = context.open()
    expect_dead(store, "")
    store.add_dead_task("n", {"id": "n"})
    expect_dead(store, "n")


@case(
    "L0-DMG-018",
    "a directory in place of the dead-letter file gives a clear error, and is not deleted",
    "F3",
)
def directory_for_data(context: Context) -> None:
    data_file(context).mkdir(parents=True)
    error = rejected(lambda: context.open().add_dead_task("job"))
    expect(error is not None, "a dead task was acknowledged, although no file can hold it")
    assert error is not None
    typed = "OSError" in error.bases or error.definite is not None
    expect(typed, f"the error is a bare {error.type_name}: {error.text}")
    expect(data_file(context).is_dir(), "the directory is gone")


@case("L0-DMG-019", "a directory with the name of a WAL file is ignored", "W14, F3")
def directory_for_wal(context: Context, store: Store) -> None:
    kept = store.add_task("kept", publish_at=YEAR_9999)
    store.close()
    (context.path / f"{PREFIX}0-20200101-77-00112233445566aa").mkdir()
    store = context.open()
    new = store.add_task("new", publish_at=YEAR_9999)
    expect_ids("pending tasks", store.pending_ids(), [kept, new])


@case("L0-DMG-020", "a WAL file that is full of junk is ignored", "W14, F3")
def junk_wal(context: Context, store: Store) -> None:
    kept = store.add_task("kept", publish_at=YEAR_9999)
    store.close()
    junk = context.path / f"{PREFIX}0-20200101-77-00112233445566aa"
    junk.write_bytes(b"".join(JUNK) + bytes(range(256)) * 40)
    store = context.open()
    expect_ids("pending tasks", store.pending_ids(), [kept])


def waiting_file(context: Context, count: int = 4) -> list[str]:
    """Leave a closed store with `count` tasks in its WAL file, and return their ids."""
    store = context.open()
    ids = [f"t{n}" for n in range(count)]
    for task_id in ids:
        store.add_task({"id": task_id}, publish_at=YEAR_9999, task_id=task_id)
    store.close()
    return ids


def expect_waiting(context: Context, store: Store, ids: list[str]) -> Store:
    """Check that these tasks are pending, also after reopening. Return the reopened store."""
    expect_ids("pending tasks", store.pending_ids(), ids)
    store = context.reopen(store)
    expect_ids("pending tasks after reopening", store.pending_ids(), ids)
    return store


@case("L0-DMG-021", "damaged lines of a WAL file are skipped, and the others are read", "W7")
def damaged_wal(context: Context) -> None:
    ids = waiting_file(context)
    file = the_wal_file(context)
    found = lines(file)
    file.write_bytes(found[0] + flip(found[1], 13) + JUNK[1] + found[2] + b"\0\0\n" + found[3])
    store = context.open()
    expect_waiting(context, store, [ids[0], ids[2], ids[3]])


@case("L0-DMG-022", "adding a task after a torn WAL line harms no other task", "W6")
def torn_wal(context: Context) -> None:
    for keep in (1, -1):
        ids = waiting_file(context)
        file = the_wal_file(context)
        found = lines(file)
        file.write_bytes(b"".join(found[:-1]) + found[-1][:keep])
        store = context.open()
        new = store.add_task("new", publish_at=YEAR_9999)
        store = expect_waiting(context, store, [*ids[:-1], new])
        for task_id in [*ids[:-1], new]:
            store.remove_task(task_id)
        store.close()


@case("L0-DMG-023", "a WAL file with a tail of NULs is read up to that tail", "W6, D28")
def nul_wal(context: Context) -> None:
    ids = waiting_file(context)
    with the_wal_file(context).open("ab") as file:
        file.write(b"\0" * 5000)
    store = context.open()
    new = store.add_task("new", publish_at=YEAR_9999)
    expect_waiting(context, store, [*ids, new])


@case("L0-DMG-024", "a task that cannot be decoded is reported and not lost", "W7, D30")
def undecodable_task(context: Context) -> None:
    ids = waiting_file(context, 2)
    file = the_wal_file(context)
    strange = seal(b"add:strange:0:=cipher=AAECAw==") + seal(b"add:broken:0:{not json")
    file.write_bytes(strange + file.read_bytes())
    for _ in range(2):
        store = context.open()
        expect_ids("pending tasks", store.pending_ids(), [*ids, "strange", "broken"])
        store.close()


@case("L0-DMG-025", "a dead task whose context cannot be decoded is listed all the same", "D30")
def undecodable_context(context: Context, store: Store) -> None:
    a, found, c = three(context, store)
    body = found[9:-1].replace(b'"context":{"id":"b"}', b'"codec":"cipher","data":"AAECAw=="')
    if body == found[9:-1]:
        raise NotMeasured("the dead-task line keeps its context in another form")
    rewrite(context, a + seal(body) + c)
    expect_order("dead tasks", store.dead_ids(), ["a", "b", "c"])
    expect_equal("the count", store.remove_dead_tasks(["a"]), 1)
    expect_order("dead tasks", store.dead_ids(), ["b", "c"])


@case(
    "L0-DMG-026", "a dangling symlink or a pipe with the name of a WAL file is ignored", "F3, W14"
)
def strange_wals(context: Context) -> None:
    waiting_file(context, 1)
    (context.path / f"{PREFIX}0-20200101-77-00112233445566aa").symlink_to(context.root / "nowhere")
    os.mkfifo(context.path / f"{PREFIX}0-20200101-78-00112233445566aa")
    store = context.open()
    new = store.add_task("new", publish_at=YEAR_9999)
    expect_ids("pending tasks", store.pending_ids(), ["t0", new])
