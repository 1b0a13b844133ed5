"""Implements the actions of `lychgate dead`. Each takes a store and returns an exit code.

The result goes to stdout: a table, or with `--json` one JSON object on each line. Remarks, such as
where the next page begins, go to stderr, so that a program can read stdout as it is.

An action changes only the records that it has read, because workers may add others meanwhile.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from heapq import nsmallest
from pathlib import Path
from typing import TextIO

from lychgate import Codec, DeadTask, LychgateError, Refused
from lychgate_tools.operate.dead.records import (
    DeadLetters,
    DeadRecord,
    Ref,
    context_text,
    cursor_of,
    digest_of_dead,
    from_export,
    key_of,
    parse_cursor,
    time_text,
    to_export,
)
from lychgate_tools.operate.dead.retry import Retry, groups
from lychgate_tools.ui import ExitCode, Progress, UserError, plain, table, wrapped

_MESSAGE_MAX = 60
_RESTORE_BATCH = 200
_RESTORE_BYTES_MAX = 4 * 1024 * 1024


# --- looking ----------------------------------------------------------------------------------


def list_(store: DeadLetters, args: argparse.Namespace) -> int:
    """Print one page, oldest first. This also serves `find`, whose text is part of the filter."""
    after = parse_cursor(args.cursor) if args.cursor else None
    wanted = (
        record
        for record in _seen(store, "reading")
        if args.filter(record.dead) and (after is None or key_of(record) > after)
    )
    page = nsmallest(args.limit + 1, wanted, key=key_of)
    shown = page[: args.limit]
    if args.json:
        for record in shown:
            _line({**to_export(record.dead), "cursor": cursor_of(record)})
    elif shown:
        print(table(_HEADERS, (_row(record.dead) for record in shown)))
    if len(page) > len(shown):
        _say(f"For the next page, add --cursor {cursor_of(shown[-1])}")
    elif not page:
        _say("No dead tasks were found.")
    _warn_damaged(store)
    return ExitCode.OK


def show(store: DeadLetters, args: argparse.Namespace) -> int:
    """Print every record with one of the ids, in the order in which they were stored."""
    left = set(args.ids)
    for record in _seen(store, "reading"):
        if record.dead.task_id in args.ids:
            left.discard(record.dead.task_id)
            if args.json:
                _line({**to_export(record.dead), "cursor": cursor_of(record)})
            else:
                print(_block(record.dead, args.codec))
    return _missing(left)


def count(store: DeadLetters, args: argparse.Namespace) -> int:
    """Print the number of records, in total or for each task class or error class."""
    by: Counter[str] = Counter()
    for record in _seen(store, "counting"):
        if args.filter(record.dead):
            dead = record.dead
            by[dead.task_class if args.by == "class" else dead.error_class if args.by else ""] += 1
    if args.json:
        for name, number in by.most_common() if args.by else [("", by.total())]:
            _line({args.by: name, "records": number} if args.by else {"records": number})
    elif args.by:
        print(table((args.by, "records"), ((plain(k) or "-", n) for k, n in by.most_common())))
    else:
        print(by.total())
    _warn_damaged(store)
    return ExitCode.OK


def verify(store: DeadLetters, args: argparse.Namespace) -> int:
    """Check the checksum and the content of every record, and write nothing."""
    found = []
    with Progress("verifying", unit="findings") as progress:
        for finding in store.verify():
            found.append(finding)
            progress.update(len(found))
    for it in found:
        if args.json:
            _line({"where": it.where, "offset": it.offset, "bytes": it.size, "what": it.what})
        else:
            print("\n".join(wrapped(f"{it.where}:{it.offset}: {it.size} bytes: {it.what}")))
    _say(f"damaged records: {len(found)}" if found else "No record is damaged.")
    return ExitCode.SHORT if found else ExitCode.OK


# --- changing ---------------------------------------------------------------------------------


def retry(store: DeadLetters, args: argparse.Namespace) -> int:
    """Requeue the chosen dead tasks, and report what became of them."""
    chosen = groups(store, args.filter, frozenset(args.ids))
    left = set(args.ids) - {group.task_id for group in chosen}
    if args.dry_run:
        return _would("retry", [group.task_id for group in chosen], args) or _missing(left)
    done = 0

    def told(task_id: str, fresh: str | None, why: str) -> None:
        nonlocal done
        done += 1
        progress.update(done)
        if args.json:
            _line({"task_id": task_id, "fresh_id": fresh, "why": why or None})
        elif fresh is None:
            progress.message(f"{plain(task_id)} was not retried: {plain(why)}")

    work = Retry(store, args.codec, args.rate, told)
    tally = work.tally
    try:
        with Progress("retrying", len(chosen), "tasks") as progress:
            work.run(chosen)
    finally:
        _say(f"requeued: {tally.requeued} of {len(chosen)}")
        for what, number in (
            ("still dead, because they cannot be retried", tally.not_retriable),
            ("skipped, because another process had removed them", tally.gone),
            ("requeued but also still dead, because an error stopped their removal", tally.left),
            ("may run twice, because another process removed them meanwhile", tally.twice),
        ):
            if number:
                _say(f"{what}: {number}")
    return _missing(left) or (ExitCode.SHORT if tally.not_retriable else ExitCode.OK)


def remove(store: DeadLetters, args: argparse.Namespace) -> int:
    """Remove every record with one of the ids."""
    ids = frozenset(args.ids)
    found = [_named(it) for it in _seen(store, "reading") if it.dead.task_id in ids]
    left = set(ids) - {task_id for task_id, _ in found}
    return _drop(store, found, args) or _missing(left)


def purge(store: DeadLetters, args: argparse.Namespace) -> int:
    """Remove every record that matches the filters."""
    found = [_named(it) for it in _seen(store, "reading") if args.all or args.filter(it.dead)]
    return _drop(store, found, args)


def _named(record: DeadRecord) -> tuple[str, Ref]:
    return record.dead.task_id, record.ref  # Millions of whole records may not fit in memory.


def _drop(store: DeadLetters, found: list[tuple[str, Ref]], args: argparse.Namespace) -> int:
    if args.dry_run:
        return _would("remove", [task_id for task_id, _ in found], args)
    removed = store.remove([ref for _, ref in found])
    if args.json:
        _line({"removed": removed})
    _say(f"removed: {removed}")
    return ExitCode.OK


def _would(what: str, ids: list[str], args: argparse.Namespace) -> int:
    for task_id in ids:
        if args.json:
            _line({"task_id": task_id, "would": what})
        else:
            print(plain(task_id))
    _say(f"would {what}: {len(ids)}; nothing was changed")
    return ExitCode.OK


# --- moving -----------------------------------------------------------------------------------


def export(store: DeadLetters, args: argparse.Namespace) -> int:
    """Write the records that match the filters as JSON lines, in the order of the store."""
    number = 0
    with _output(args.write) as out:
        for record in _seen(store, "exporting"):
            if args.filter(record.dead):
                print(json.dumps(to_export(record.dead)), file=out)
                number += 1
    _say(f"exported: {number}")
    return ExitCode.SHORT if _warn_damaged(store) else ExitCode.OK


@contextmanager
def _output(name: str | None) -> Iterator[TextIO]:
    """Yield stdout, or a temporary file that gets the given name only once it is complete."""
    if name is None:
        yield sys.stdout
        return
    path = Path(name)
    try:
        fd, made = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}-")
        try:
            with os.fdopen(fd, "w", encoding="ascii") as out:
                yield out
                out.flush()
                os.fsync(out.fileno())
            os.replace(made, path)
        except BaseException:
            os.unlink(made)
            raise
    except LychgateError:
        raise  # An error of the store may be an OSError too, but it is not about the output.
    except OSError as error:
        hint = "give --write a path that you can write"
        raise UserError(f"cannot write {name}: {error.strerror}; {hint}") from error


def import_(store: DeadLetters, args: argparse.Namespace) -> int:
    """Add the exported records that the store lacks, so that an import can be repeated safely."""
    present = Counter(digest_of_dead(record.dead) for record in _seen(store, "reading"))
    batch: list[DeadTask] = []
    size = added = known = wrong = 0

    def settle() -> None:
        nonlocal size, added
        if batch and not args.dry_run:
            store.restore(batch)
        added += len(batch)
        batch.clear()
        size = 0

    with _input(args.file) as lines, Progress("importing", unit="records") as progress:
        for number, text in enumerate(lines, start=1):
            try:
                dead = from_export(text)
                digest = digest_of_dead(dead)
                store.check(dead)
            except (Refused, ValueError) as error:
                wrong += 1
                progress.message(f"{args.file}:{number}: this line was skipped: {error}")
                continue
            if present[digest]:
                present[digest] -= 1
                known += 1
            else:
                batch.append(dead)
                size += len(text)
            if len(batch) >= _RESTORE_BATCH or size >= _RESTORE_BYTES_MAX:
                settle()
            progress.update(number)
        settle()
    if args.json:
        _line({"added": added, "present": known, "wrong": wrong, "dry_run": args.dry_run})
    would = "would be added" if args.dry_run else "added"
    _say(f"{would}: {added}; already present: {known}; invalid lines: {wrong}")
    return ExitCode.SHORT if wrong else ExitCode.OK


def _input(name: str) -> AbstractContextManager[TextIO]:
    if name == "-":
        return nullcontext(sys.stdin)
    try:
        return open(name, encoding="utf-8", errors="surrogateescape")
    except OSError as error:
        hint = "name a file that `lychgate dead export` has written"
        raise UserError(f"cannot read {name}: {error.strerror}; {hint}", ExitCode.USAGE) from error


# --- showing ----------------------------------------------------------------------------------

_HEADERS = ("id", "died at", "class", "attempts", "error")


def _row(dead: DeadTask) -> tuple[object, ...]:
    error = plain(f"{dead.error_class}: {dead.error_message}".strip(": "))
    if len(error) > _MESSAGE_MAX:
        error = error[: _MESSAGE_MAX - 3] + "..."
    when = time_text(dead.failed_at)
    return plain(dead.task_id), when, plain(dead.task_class), dead.attempts, error


def _block(dead: DeadTask, codec: Codec) -> str:
    since = None if dead.enqueued_at is None else time_text(dead.enqueued_at)
    fields = {
        "class": dead.task_class,
        "attempts": f"{dead.attempts}",
        "died at": time_text(dead.failed_at),
        "enqueued at": since or "",
        "error": f"{dead.error_class}: {dead.error_message}".strip(": "),
        "context": context_text(dead, codec),
    }
    lines = wrapped(plain(dead.task_id))
    for name, value in fields.items():
        if value:
            lines += wrapped(f"{name}: {plain(value)}", "  ", "    ")
    if dead.traceback:
        lines.append("  traceback (most recent call last):")
        lines += [f"  {plain(line)}" for line in dead.traceback.rstrip("\n").split("\n")]
    return "\n".join(lines)


def _line(fields: dict[str, object]) -> None:
    print(json.dumps(fields))


def _say(text: str) -> None:
    print("\n".join(wrapped(text, stream=sys.stderr)), file=sys.stderr)


def _missing(ids: set[str]) -> int:
    for task_id in sorted(ids):
        _say(f"No dead task has the id {plain(task_id)}; `lychgate dead list` shows the ids.")
    return ExitCode.SHORT if ids else ExitCode.OK


def _warn_damaged(store: DeadLetters) -> int:
    if store.damaged:
        _say(f"damaged records that were skipped: {store.damaged}. To locate them, run:")
        # The command is not wrapped, so that the operator can copy it.
        print(f"lychgate dead verify {store.pasted}", file=sys.stderr)
    return store.damaged


def _seen(store: DeadLetters, doing: str) -> Iterator[DeadRecord]:
    """Yield the records of the store, and show the progress."""
    with Progress(doing, unit="records") as progress:
        for number, record in enumerate(store.records(), start=1):
            if number % 100 == 0:
                progress.update(number)
            yield record
