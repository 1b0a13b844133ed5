"""`lychgate inspect FILE` explains any file of the disk backend or the delivery queue.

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

from lychgate.core.lock import DIRTY_FLAG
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
from lychgate_tools.operate.lines import TORN_DEAD_TASK, lines_of
from lychgate_tools.ui import ExitCode, UserError, print_json, table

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
    """Holds one part of a file. `ok` is False if the part is damaged or foreign."""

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
    path = Path(args.file)
    kind, rows = explain(path, args.name or path.name)
    bad = [row for row in rows if not row.ok]
    if args.json:
        print_json({"file": args.file, "kind": kind, "rows": [asdict(row) for row in rows]})
    else:
        print(f"{args.file}: {kind}")
        shown = ((row.offset, row.size, row.what, row.detail) for row in rows)
        print(table(("offset", "bytes", "what", "detail"), shown))
        print(f"records that could not be parsed: {len(bad)} of {len(rows)}")
    return ExitCode.FAILED if bad else ExitCode.OK


def explain(path: Path, name: str) -> tuple[str, list[Row]]:
    """Return the kind of a file and its parts. Raises UserError if it cannot be read."""
    try:
        with path.open("rb") as file:
            kind = kind_of(name, file.read(_CHUNK_BYTES))
        if kind in ("WAL", "dead tasks"):
            return kind, list(_lines(path, kind))
        if kind in _FOREIGN:
            return kind, [Row(0, path.stat().st_size, "foreign", _LEFT_ALONE, False)]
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
    return kind, [Row(0, len(data), "unknown", f"{_UNKNOWN}: {shown(data)}", False)]


def kind_of(name: str, start: bytes) -> str:
    """Recognise the kind of a file by its name, or else by its first bytes."""
    plain = name.removesuffix(".tmp")
    if parse_segment_name(plain) is not None:
        return "segment"
    known = {MANIFEST: "manifest", FORMAT: "format marker", LOCK: "lock file"}
    if plain in known:
        return known[plain]
    if plain.endswith("dead_tasks-0"):
        return "dead tasks"
    if plain.endswith("dead_tasks.lock"):
        return "lock file"
    if _WAL.fullmatch(plain):
        return "WAL"
    for kind, pattern in _FOREIGN.items():
        if pattern.fullmatch(plain):
            return kind
    if start.startswith(MAGIC):
        return "segment"
    if start.startswith(MANIFEST_MAGIC) and len(start) <= MANIFEST_BYTES:
        return "manifest"
    if start == FORMAT_MARKER:
        return "format marker"
    body = start.partition(b"\n")[0][9:]
    if parse_wal(body) is not None:
        return "WAL"
    return "dead tasks" if record_id(body) is not None else "unknown"


def shown(data: bytes) -> str:
    """Return the first bytes as text, with unprintable characters escaped."""
    text = ascii(data[:_SHOWN_BYTES].decode("latin-1"))[1:-1]
    return text + ("…" if len(data) > _SHOWN_BYTES else "")


# --- the delivery queue -----------------------------------------------------------------------


def _segment(data: bytes, place: tuple[int, int] | None) -> Iterator[Row]:
    if place is None:
        detail = "its checksums depend on its original name; give --as NAME"
        yield Row(0, len(data), "segment", detail, False)
        return
    at, event = 0, 0
    while at < len(data):
        found = decode(data, at, Place(*place, at))
        if isinstance(found, Record):
            gap = bool(event) and found.event != event + 1
            detail = _record(found) + (f"; event {event + 1} is missing" if gap else "")
            yield Row(at, found.size, found.kind.name.lower(), detail, not gap)
            at, event = at + found.size, found.event
            continue
        next_record = later(data, at, *place)
        end = len(data) if next_record is None else next_record
        yield Row(at, end - at, "bad record", _bad(found, next_record), False)
        at, event = end, 0
    if not data:
        yield Row(0, 0, "empty", "the segment was created, but has no record yet")


def _bad(found: Bad, next_record: int | None) -> str:
    if next_record is not None:
        return f"{found.what}; a crash cannot cause this, because a record follows at {next_record}"
    if found.foreign:
        return found.what
    return f"{found.what}; if this is the last segment, the record is torn and recovery removes it"


def _record(record: Record) -> str:
    where = f"item {record.sequence}, event {record.event}"
    if record.kind is Kind.ITEM:
        item = parse_item(record.body)
        if item is None:
            return f"{where}, its body could not be parsed"
        reason = f", reason {shown(item.reason)}" if item.reason else ""
        return (
            f"{where}, {item.state.name.lower()}, attempts {item.attempts}, until {item.until_ms} "
            f"ms{reason}, {len(item.payload)}-byte payload: {shown(item.payload)}"
        )
    if record.kind is Kind.CLAIM and (claim := parse_claim(record.body)) is not None:
        return f"{where}, attempt {claim[0]}, until {claim[1]} ms ({claim[2]} ms)"
    if record.kind is Kind.RETRY and (retry := parse_retry(record.body)) is not None:
        return f"{where}, not before {retry[0]} ms ({retry[1]} ms)"
    if record.kind is Kind.QUARANTINE:
        return f"{where}, reason {shown(record.body)}"
    return where


def _manifest(data: bytes) -> Row:
    found = parse_manifest(data)
    if isinstance(found, str):
        return Row(0, len(data), "bad manifest", f"{found}: {shown(data)}", False)
    end = f"at least to byte {found.offset} of segment {found.segment}" if found.segment else ""
    log = f"its log goes {end}" if end else "its log may be empty"
    detail = f"generation {found.generation}, {log}, the highest item number is {found.high}"
    return Row(0, len(data), "manifest", detail)


# --- the disk backend -------------------------------------------------------------------------


def _dirty_flag(data: bytes) -> Row:
    text = data.decode("latin-1").strip()
    if text.startswith("clean ") and len(data) == len(DIRTY_FLAG):
        return Row(0, len(data), "dirty flag", f"clean: the last change ended in boot {text[6:]}")
    known = data in (b"", DIRTY_FLAG, USED_FLAG)
    what = "dirty: a process is using the files, or the last one did not finish"
    return Row(0, len(data), "dirty flag", what if known else shown(data), known)


def _lines(path: Path, kind: str) -> Iterator[Row]:
    with path.open("rb") as file:
        for offset, length, body, is_torn in lines_of(file):
            if is_torn:
                detail = _TORN_WAL_LINE if kind == "WAL" else TORN_DEAD_TASK
                yield Row(offset, length, "torn line", detail, False)
            elif body is not None and (what := _line(body, kind)) is not None:
                yield Row(offset, length, *what)
            elif body is not None:
                yield Row(offset, length, "foreign line", f"{_LEFT_ALONE}: {shown(body)}", False)
            else:
                detail = "its checksum is missing or wrong, so readers skip it"
                yield Row(offset, length, "damaged line", detail, False)


def _line(body: bytes, kind: str) -> tuple[str, str] | None:
    if kind == "dead tasks":
        key = record_id(body)
        return None if key is None else ("dead task", f"{shown(key)}: {shown(body)}")
    record = parse_wal(body)
    if record is None or is_task_of_rage(record):
        return None
    if isinstance(record, WalAdd):
        due = "at once" if record.publish_at is None else f"at {record.publish_at}"
        return "add", f"{record.task_id}, due {due}: {shown(record.payload)}"
    return "rem", record.task_id
