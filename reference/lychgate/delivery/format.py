"""Encodes and parses the records and the manifest of the delivery queue. It does no I/O.

A record has these fields, in little-endian order. docs/reference/formats.md has the same table.

     0  4  "LGDQ"                      16  8  event number: 1, 2, 3, … in its generation
     4  1  version, 1                  24  4  length of the body, n
     5  1  type                        28  4  CRC-32, see below
     6  2  zero                        32  n  body
     8  8  sequence of its item      32+n  4  "LGDC": the commit footer
                                     36+n  4  the same CRC-32

The CRC covers the first 28 bytes, the body, and three 64-bit numbers that are not written: the
generation, the segment number and the offset. So a record is valid only where it was written.
Neither old bytes that a crash brings back nor a payload that looks like a record can pass for one.

This file only reports bytes that are not a record. `recovery.py` decides if a crash explains them.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple
from zlib import crc32

MAGIC = b"LGDQ"
FOOTER_MAGIC = b"LGDC"
VERSION = 1

_HEADER = struct.Struct("<4sBBHQQII")
_FOOTER = struct.Struct("<4sI")
_PLACE = struct.Struct("<QQQ")
_ITEM = struct.Struct("<BBHIQQ")
_CLAIM = struct.Struct("<IQQ")
_RETRY = struct.Struct("<QQ")
_MANIFEST = struct.Struct("<4sB3xQQQQI4s")
_CRC_AT = 28
_MANIFEST_CRC_AT = 40

HEADER_BYTES = _HEADER.size
OVERHEAD_BYTES = _HEADER.size + _FOOTER.size
ITEM_BYTES = OVERHEAD_BYTES + _ITEM.size
"""The record of an item has this many bytes, besides its reason and its payload."""
CLAIM_BYTES = OVERHEAD_BYTES + _CLAIM.size
"""No record that changes an item is longer than this, except that of a quarantine."""
MANIFEST_BYTES = _MANIFEST.size
MANIFEST_MAGIC = b"LGDM"
_MANIFEST_END = b"MDGL"
FORMAT_MARKER = b"lychgate-queue 1"

U64_MAX = 2**64 - 1
U32_MAX = 2**32 - 1
REASON_BYTES_MAX = 4096

assert (HEADER_BYTES, OVERHEAD_BYTES, MANIFEST_BYTES, len(FORMAT_MARKER)) == (32, 40, 48, 16)


class Kind(IntEnum):
    """Names the types of records."""

    ITEM = 1
    CLAIM = 2
    RETRY = 3
    ACK = 4
    QUARANTINE = 5


class State(IntEnum):
    """Names the states of an item. An acknowledged item has none, because it is gone."""

    PENDING = 1
    CLAIMED = 2
    QUARANTINED = 3


class Place(NamedTuple):
    """The place where a record begins. The offset counts bytes from the start of the segment."""

    generation: int
    segment: int
    offset: int


class Record(NamedTuple):
    """A valid record. `size` is in bytes, and includes the header and the footer."""

    kind: Kind
    sequence: int
    event: int
    body: bytes
    place: Place
    size: int


class Bad(NamedTuple):
    """Bytes at `offset` that are not a record which we can use.

    `foreign` means that they have a version or type that we do not know, so they must not be taken
    for a torn record. `sealed` means that their checksum is right.
    """

    offset: int
    what: str
    foreign: bool = False
    sealed: bool = False


class ItemBody(NamedTuple):
    """All that is known of an item. The times are the end and length of its lease or delay."""

    state: State
    attempts: int
    until_ms: int
    length_ms: int
    reason: bytes
    payload: bytes


class ClaimBody(NamedTuple):
    """The number of an item's claim, and the end and the length of its lease."""

    attempt: int
    until_ms: int
    length_ms: int


def _crc(place: Place, header: bytes, body: bytes) -> int:
    """Return a checksum that covers the place too, so that a record is invalid anywhere else."""
    return crc32(body, crc32(header, crc32(_PLACE.pack(*place))))


def encode(kind: Kind, sequence: int, event: int, body: bytes, place: Place) -> bytes:
    """Return the bytes of a record that is to be written at `place`."""
    # The checksum is the header's last field, so we leave it out until it is known.
    header = _HEADER.pack(MAGIC, VERSION, kind, 0, sequence, event, len(body), 0)[:_CRC_AT]
    crc = _crc(place, header, body)
    footer = _FOOTER.pack(FOOTER_MAGIC, crc)

    data = b"".join((header, crc.to_bytes(4, "little"), body, footer))
    assert len(data) == OVERHEAD_BYTES + len(body), "sizes are what admission counted"
    return data


def decode(data: bytes, at: int, place: Place) -> Record | Bad:
    """Return the record that begins at index `at` of `data`, or say why there is none.

    A record is a header, a body and a footer. Its checksum also covers its `place` on the disk.
    """
    offset = place.offset
    body_at = at + HEADER_BYTES
    if len(data) < body_at:
        return Bad(offset, f"{len(data) - at} bytes where a header has {HEADER_BYTES}")

    magic, version, kind, padding, sequence, event, length, crc = _HEADER.unpack_from(data, at)
    if magic != MAGIC:
        return Bad(offset, "no record begins here" if any(data[at:body_at]) else "zeros")
    if version not in (0, VERSION):  # A torn write may leave a zero, which is no other version.
        what = f"a record of version {version}; this engine knows {VERSION}"
        return Bad(offset, what, foreign=True)

    footer_at = body_at + length
    if len(data) < footer_at + _FOOTER.size:
        return Bad(offset, "the record goes on beyond the end of the file")
    if _FOOTER.unpack_from(data, footer_at) != (FOOTER_MAGIC, crc):
        return Bad(offset, "the commit footer is not there")

    body = data[body_at:footer_at]
    if padding or version != VERSION or crc != _crc(place, data[at : at + _CRC_AT], body):
        return Bad(offset, "the checksum is wrong for these bytes at this place")
    if kind not in _KINDS:
        what = f"a record of type {kind}, which this engine does not know"
        return Bad(offset, what, foreign=True, sealed=True)
    return Record(_KINDS[kind], sequence, event, body, place, OVERHEAD_BYTES + length)


_KINDS = {int(kind): kind for kind in Kind}


def records(data: bytes, generation: int, segment: int) -> Iterator[Record | Bad]:
    """Yield the records of a whole segment in their order, and stop after the first bad one."""
    at = 0
    while at < len(data):
        found = decode(data, at, Place(generation, segment, at))
        yield found
        if isinstance(found, Bad):
            return
        at += found.size


def later(data: bytes, after: int, generation: int, segment: int) -> int | None:
    """Return the offset of a valid record after the invalid bytes at `after`, or None.

    A crash damages only the last record, so such a record proves other damage.
    """
    at = data.find(MAGIC, after + 1)
    while at >= 0:
        found = decode(data, at, Place(generation, segment, at))
        if isinstance(found, Record) or found.sealed:  # A right checksum counts, whatever the type.
            return at
        at = data.find(MAGIC, at + 1)
    return None


# --- bodies -----------------------------------------------------------------------------------


def item_body(item: ItemBody) -> bytes:
    """Return the body of the record that `enqueue` or a compaction writes for an item."""
    head = _ITEM.pack(item.state, 0, len(item.reason), item.attempts, item.until_ms, item.length_ms)
    return head + item.reason + item.payload


def parse_item(body: bytes) -> ItemBody | None:
    """Return the item in the body of a record, or None if the body is invalid."""
    if len(body) < _ITEM.size:
        return None

    # The fields of fixed size are followed by the reason of a quarantine, and then by the payload.
    state, padding, reason_bytes, attempts, until_ms, length_ms = _ITEM.unpack_from(body)
    payload_at = _ITEM.size + reason_bytes
    if state not in _STATES or padding or payload_at > len(body):
        return None

    reason = body[_ITEM.size : payload_at]
    return ItemBody(_STATES[state], attempts, until_ms, length_ms, reason, body[payload_at:])


_STATES = {int(state): state for state in State}


def claim_body(attempt: int, until_ms: int, length_ms: int) -> bytes:
    return _CLAIM.pack(attempt, until_ms, length_ms)


def parse_claim(body: bytes) -> ClaimBody | None:
    """Return the claim in the body of a record, or None if the body is invalid."""
    if len(body) != _CLAIM.size:
        return None
    return ClaimBody(*_CLAIM.unpack(body))


def retry_body(until_ms: int, length_ms: int) -> bytes:
    return _RETRY.pack(until_ms, length_ms)


def parse_retry(body: bytes) -> tuple[int, int] | None:
    """Return the end and the length of a delay, or None if the body is invalid."""
    if len(body) != _RETRY.size:
        return None
    until, length = _RETRY.unpack(body)
    return until, length


# --- manifest ---------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Manifest:
    """Selects a generation, whose log reaches at least to `offset` in `segment`.

    If both are 0, the log may be empty. `high` is the highest sequence number that had been used
    when the manifest was written.
    """

    generation: int
    segment: int
    offset: int
    high: int


EMPTY_MANIFEST = Manifest(generation=0, segment=0, offset=0, high=0)


def encode_manifest(manifest: Manifest) -> bytes:
    """Return the bytes of a manifest: its fields, their checksum, and an end marker."""
    data = _MANIFEST.pack(
        MANIFEST_MAGIC,
        VERSION,
        manifest.generation,
        manifest.segment,
        manifest.offset,
        manifest.high,
        0,  # The checksum takes this place.
        _MANIFEST_END,
    )
    fields = data[:_MANIFEST_CRC_AT]
    return fields + crc32(fields).to_bytes(4, "little") + _MANIFEST_END


def parse_manifest(data: bytes) -> Manifest | str:
    """Return the manifest, or a text that says what is wrong with it."""
    if len(data) != MANIFEST_BYTES:
        return f"{len(data)} bytes where a manifest has {MANIFEST_BYTES}"

    magic, version, generation, segment, offset, high, crc, end = _MANIFEST.unpack(data)
    if magic != MANIFEST_MAGIC or end != _MANIFEST_END:
        return "no manifest begins and ends here"
    if version != VERSION:
        return f"a manifest of version {version}; this engine knows {VERSION}"

    padding = data[5:8]
    if crc != crc32(data[:_MANIFEST_CRC_AT]) or any(padding):
        return "the checksum is wrong"
    if (segment == 0) != (offset == 0):  # Both are 0 for an empty log, and otherwise neither is.
        return "the recorded end of the log is impossible"
    return Manifest(generation, segment, offset, high)
