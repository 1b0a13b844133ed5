"""The command `lychgate inspect FILE`, for any file of the disk backend or the delivery queue.

The name of a file says what kind it is. For a renamed file, the user gives the original name with
`--as NAME`, or the command guesses the kind from the first bytes. A segment of the delivery queue
needs its original name, because the checksum of each record covers the number of the segment.

The command reads only this one file, never writes, and shows payloads without decoding them. It
exits with 1 if a part of the file is damaged or foreign, and the table says which part.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from lychgate.delivery.format import (
    FORMAT_MARKER,
    MAGIC,
    MANIFEST_BYTES,
    MANIFEST_MAGIC,
    Bad,
    Kind,
    Place,
    Record,
    decode,
    later,
    parse_claim,
    parse_item,
    parse_manifest,
    parse_retry,
)
from lychgate.delivery.segments import FORMAT, LOCK, MANIFEST, USED_FLAG, parse_segment_name
from lychgate.disk.foreign import DELIVERY_FILE, OTHER_VERSION, RAGE_LOG, is_task_of_rage
from lychgate.disk.format import WalAdd, parse_wal, record_id
from lychgate.log import is_connection_string
from lychgate_conformance.prose import counted
from lychgate_core.lines import HEADER_BYTES
from lychgate_core.lock import DIRTY_FLAG
from lychgate_tools.operate.lines import TORN_DEAD_TASK, lines_of
from lychgate_tools.ui.errors import ExitCode, UserError
from lychgate_tools.ui.terminal import Status, colour, print_json, verdict, wrapped

EXAMPLE = "lychgate inspect outbox/segment-00000000000000000001.log"
_WAL = re.compile(r".*0-\d{8}-\d+-[0-9a-f]{16}")
_FOREIGN = {
    "log of Rage": re.compile(f".*{RAGE_LOG}"),
    "file of another format version": re.compile(f".*{OTHER_VERSION}"),
    "segment of another delivery queue": re.compile(DELIVERY_FILE),
}
_LEFT_ALONE = "lychgate cannot read this; open it with the program that wrote it"
_UNKNOWN = "this is not a file of lychgate, or it was renamed and needs --as NAME"
_TORN_WAL_LINE = "it has no newline, because its write has not finished; readers skip it"
_SHOWN_BYTES = 40
_CHUNK_BYTES = 1024 * 1024


@dataclass(frozen=True)
class Row:
    """One part of a file. `ok` is False if the part is damaged or foreign."""

    offset: int
    size: int
    what: str
    detail: str
    ok: bool = True


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("file", metavar="FILE", help="a file of a store or of a delivery queue")
    parser.add_argument(
        "--as", dest="name", metavar="NAME", help="the original name, if the file was renamed"
    )


def run(args: argparse.Namespace) -> int:
    """Print a row for each part of the file, and fail if one is damaged or foreign."""
    path = Path(args.file)
    kind, rows = explain(path, args.name or path.name)
    if args.json:
        print_json({"file": args.file, "kind": kind, "rows": [asdict(row) for row in rows]})
    else:
        print(f"{args.file}: {kind}")
        _print_rows(rows)
        print(_verdict(rows))
    return ExitCode.OK if all(row.ok for row in rows) else ExitCode.FAILED


def _print_rows(rows: list[Row]) -> None:
    """Print a table whose last column wraps."""
    print(f"{'offset':>11}  {'bytes':>7}  content")
    for row in rows:
        place = f"{row.offset:11,}  {row.size:7,}  "
        text = "\n".join(wrapped(f"{row.what}: {row.detail}", place, " " * len(place)))
        print(text if row.ok else colour(text, "bad"))


def _verdict(rows: list[Row]) -> str:
    """Return the last line. It locates the first bad record, whose row may have scrolled away."""
    records = counted(len(rows), "record")
    bad = [row for row in rows if not row.ok]
    if not bad:
        return verdict(Status.OK, f"{records}, no damage")

    first = f"{bad[0].what} at offset {bad[0].offset:,}"
    return verdict(Status.FAILED, f"{len(bad):,} of {records} not valid (first: {first})")


def explain(path: Path, name: str) -> tuple[str, list[Row]]:
    """Return the kind of a file and its parts. Raises UserError if it cannot be read."""
    try:
        with path.open("rb") as file:
            kind = kind_of(name, file.read(_CHUNK_BYTES))
        if kind in ("WAL", "dead tasks"):
            return kind, list(_lines(path, kind))
        if kind in _FOREIGN:
            return kind, [Row(0, path.stat().st_size, "foreign", _LEFT_ALONE, ok=False)]
        data = path.read_bytes()
    except OSError as error:
        hint = "name one readable file of the store"
        place = "a database" if is_connection_string(str(path)) else path
        raise UserError(f"cannot read {place}: {error.strerror}; {hint}", ExitCode.FAULT) from error

    if kind == "segment":
        return kind, list(_segment(data, parse_segment_name(name)))
    if kind == "manifest":
        return kind, [_manifest(data)]
    if kind == "format marker":
        ok = data == FORMAT_MARKER
        return kind, [Row(0, len(data), "marker" if ok else "not the marker", shown(data), ok)]
    if kind == "lock file":
        return kind, [_dirty_flag(data)]
    return kind, [Row(0, len(data), "unknown", f"{_UNKNOWN}: {shown(data)}", ok=False)]


def kind_of(name: str, start: bytes) -> str:
    """Recognise the kind of a file by its name, or else by its first bytes."""
    final_name = name.removesuffix(".tmp")  # A temporary file is of the kind that it will become.
    return _kind_by_name(final_name) or _kind_by_content(start)


def _kind_by_name(name: str) -> str | None:
    """Return the kind of file that has such a name, or None if the name says nothing."""
    # These are the files of a delivery queue.
    if parse_segment_name(name) is not None:
        return "segment"
    known = {MANIFEST: "manifest", FORMAT: "format marker", LOCK: "lock file"}
    if name in known:
        return known[name]

    # The names of the disk backend's files begin with a prefix that the user chooses.
    if name.endswith("dead_tasks-0"):
        return "dead tasks"
    if name.endswith("dead_tasks.lock"):
        return "lock file"
    if _WAL.fullmatch(name):
        return "WAL"

    for kind, pattern in _FOREIGN.items():
        if pattern.fullmatch(name):
            return kind
    return None


def _kind_by_content(start: bytes) -> str:
    """Return the kind of file that begins with these bytes, or "unknown"."""
    if start.startswith(MAGIC):
        return "segment"
    if start.startswith(MANIFEST_MAGIC) and len(start) <= MANIFEST_BYTES:
        return "manifest"
    if start == FORMAT_MARKER:
        return "format marker"

    # The disk backend writes lines, each with its checksum in a header.
    first_line, _, _ = start.partition(b"\n")
    body = first_line[HEADER_BYTES:]
    if parse_wal(body) is not None:
        return "WAL"
    return "dead tasks" if record_id(body) is not None else "unknown"


def shown(data: bytes) -> str:
    """Return the first bytes as text, with unprintable characters escaped."""
    text = ascii(data[:_SHOWN_BYTES].decode("latin-1"))[1:-1]
    return text + ("…" if len(data) > _SHOWN_BYTES else "")


# --- the delivery queue -----------------------------------------------------------------------


def _segment(data: bytes, segment_id: tuple[int, int] | None) -> Iterator[Row]:
    """Yield a row for each record of a log segment, and for each damaged range between them.

    `segment_id` is the generation and the number in the file's name, if the name has them.
    """
    if segment_id is None:
        detail = "its checksums depend on its original name; give --as NAME"
        yield Row(0, len(data), "segment", detail, ok=False)
        return

    # Records have consecutive event numbers from 1. We use 0 while the previous one is unknown.
    previous_event = 0
    offset = 0
    while offset < len(data):
        decoded = decode(data, offset, Place(*segment_id, offset))
        if isinstance(decoded, Record):
            detail = _record(decoded)
            has_gap = previous_event != 0 and decoded.event != previous_event + 1
            if has_gap:
                detail += f"; event {previous_event + 1} is missing"
            yield Row(offset, decoded.size, decoded.kind.name.lower(), detail, ok=not has_gap)
            previous_event = decoded.event
            offset += decoded.size
        else:  # The damage extends to the next valid record, or to the end of the file.
            next_record = later(data, offset, *segment_id)
            end = len(data) if next_record is None else next_record
            yield Row(offset, end - offset, "bad record", _bad(decoded, next_record), ok=False)
            previous_event = 0
            offset = end

    if not data:
        yield Row(0, 0, "empty", "the segment was created, but has no record yet")


def _bad(damage: Bad, next_record: int | None) -> str:
    """Explain a bad record. `next_record` is the offset of the next valid one, if there is one."""
    if next_record is not None:
        return (
            f"{damage.what}; a crash cannot cause this, because a record follows at {next_record}"
        )
    if damage.foreign:
        return damage.what
    return (
        f"{damage.what}; recovery removes it as torn only if this is the last segment, "
        "and the queue has not been closed since it was written"
    )


def _record(record: Record) -> str:
    """Describe a valid record of the delivery queue in one line."""
    prefix = f"item {record.sequence}, event {record.event}"
    if record.kind is Kind.ITEM:
        item = parse_item(record.body)
        if item is None:
            return f"{prefix}, its body could not be parsed"
        reason = f", reason {shown(item.reason)}" if item.reason else ""
        return (
            f"{prefix}, {item.state.name.lower()}, attempts {item.attempts}, until {item.until_ms} "
            f"ms{reason}, {len(item.payload)}-byte payload: {shown(item.payload)}"
        )

    if record.kind is Kind.CLAIM and (claim := parse_claim(record.body)) is not None:
        attempt, until_ms, lease_ms = claim
        return f"{prefix}, attempt {attempt}, until {until_ms} ms ({lease_ms} ms)"
    if record.kind is Kind.RETRY and (retry := parse_retry(record.body)) is not None:
        until_ms, delay_ms = retry
        return f"{prefix}, not before {until_ms} ms ({delay_ms} ms)"
    if record.kind is Kind.QUARANTINE:
        return f"{prefix}, reason {shown(record.body)}"
    return prefix


def _manifest(data: bytes) -> Row:
    """Describe a delivery queue's manifest, which selects a log and says how far it must reach."""
    manifest = parse_manifest(data)
    if isinstance(manifest, str):  # The string says why it is invalid.
        return Row(0, len(data), "bad manifest", f"{manifest}: {shown(data)}", ok=False)

    if manifest.segment:
        log = f"its log goes at least to byte {manifest.offset} of segment {manifest.segment}"
    else:
        log = "its log may be empty"
    detail = f"generation {manifest.generation}, {log}, the highest item number is {manifest.high}"
    return Row(0, len(data), "manifest", detail)


# --- the disk backend -------------------------------------------------------------------------


def _dirty_flag(data: bytes) -> Row:
    """Describe the content of a lock file, which says whether the last change was finished."""
    text = data.decode("latin-1").strip()
    if text.startswith("clean ") and len(data) == len(DIRTY_FLAG):
        boot = text.removeprefix("clean ")
        return Row(0, len(data), "dirty flag", f"clean: the last change ended in boot {boot}")

    known = data in (b"", DIRTY_FLAG, USED_FLAG)
    detail = "dirty: a process is using the files, or the last one did not finish"
    return Row(0, len(data), "dirty flag", detail if known else shown(data), known)


def _lines(path: Path, kind: str) -> Iterator[Row]:
    """Yield a row for each line of a write-ahead log or of a dead-letter file."""
    with path.open("rb") as file:
        for offset, length, body, is_torn in lines_of(file):
            if is_torn:
                detail = _TORN_WAL_LINE if kind == "WAL" else TORN_DEAD_TASK
                yield Row(offset, length, "torn line", detail, ok=False)
            elif body is None:
                detail = "its checksum is missing or wrong, so readers skip it"
                yield Row(offset, length, "damaged line", detail, ok=False)
            elif description := _line(body, kind):
                yield Row(offset, length, *description)
            else:
                yield Row(offset, length, "foreign line", f"{_LEFT_ALONE}: {shown(body)}", ok=False)


def _line(body: bytes, kind: str) -> tuple[str, str] | None:
    """Return the type and a description of a line's record, or None if it is not one of ours."""
    if kind == "dead tasks":
        key = record_id(body)
        return None if key is None else ("dead task", f"{shown(key)}: {shown(body)}")

    # A WAL records that a task was added or removed. The Ruby framework Rage writes similar lines.
    record = parse_wal(body)
    if record is None or is_task_of_rage(record):
        return None
    if isinstance(record, WalAdd):
        due = "at once" if record.publish_at is None else f"at {record.publish_at}"
        return "add", f"{record.task_id}, due {due}: {shown(record.payload)}"
    return "rem", record.task_id
