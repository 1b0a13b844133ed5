"""A `DeliveryQueue` on a simulated disk, which stops before each step of Delivery.tla.

The specification divides each record into two *cells*, so that a torn write can leave one of them.
Here, the second cell is the last eight bytes of the record. Records have these names:
* `item1pending` stores item 1 with its payload, in the state "pending".
* `event1claimed` is an event that changes an item. This one claims item 1.
* `manifest102` names generation 1. It counts 0 cells, and the highest item number is 2.
* `marker` is the format marker.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from lychgate.delivery import format as fmt
from lychgate.delivery.queue import DeliveryQueue
from lychgate.delivery.segments import LOCK, parse_segment_name, segment_name
from lychgate_core.fs import OpenMode
from model_tests.derived.delivery.support.consumer import Consumer
from model_tests.harness.host import STORE, Host
from model_tests.harness.scheduler import SystemCall
from model_tests.harness.spec_machine import SpecMachine, expect
from model_tests.harness.stepping import SteppedCall

BACK_BYTES = 8
_STATES = {fmt.State.PENDING: "pending", fmt.State.CLAIMED: "claimed"}
_EVENTS = {fmt.Kind.RETRY: "delayed", fmt.Kind.CLAIM: "claimed", fmt.Kind.ACK: "absent"}
REASONS = {"m": "malformed", "r": "refused"}
"""A segment has room for one letter of a reason, so the queue gets only the first."""


class System:
    """A simulated host with one process.

    `call` is the call in progress, and `queue` is None until the process has opened the queue.
    """

    def __init__(self, machine: SpecMachine) -> None:
        self._limits = _draw_limits(machine)
        self.consumer = Consumer()
        self.host = Host(None)
        self.process = self.host.start()
        self.queue: DeliveryQueue | None = None
        self.call: SteppedCall | None = None

    @property
    def next_call(self) -> SystemCall | None:
        return self.call.next_call if self.call else None

    def begin(self, function: Callable[[], object]) -> None:
        self.call = SteppedCall(self.process, function, self._is_step)

    def open(self) -> None:
        self.queue = DeliveryQueue(
            STORE,
            **self._limits,
            clock=self.consumer.clock,
            fs=self.process.port,
        )

    def kill(self) -> None:
        self.process.kill()
        self.process = self.host.start()
        self.queue = None
        self.call = None

    def _is_step(self, call: SystemCall) -> bool:
        """Return True if this system call begins a step of the specification.

        The specification has no step for locking, for parent directories, for closing a file, or
        for a creation that fails because the file exists. All reads of the queue's files belong to
        the step that begins with `list_dir`.
        """
        if call.name == "open":
            path, mode = call.arguments[:2]
            return mode is OpenMode.CREATE_NEW and not self.host.machine.look_up(path)
        if call.name == "read":
            return call.path.endswith(LOCK)
        if call.name in ("fsync_dir", "list_dir"):
            return call.path == STORE and bool(self.host.machine.locks)
        return call.name in ("append", "overwrite", "truncate", "fsync", "rename", "unlink")

    def cells(self, call: SystemCall) -> list[tuple[str, bytes]]:
        """Return the name and the bytes of each cell that an `append` is about to write."""
        name = call.path.rpartition("/")[2]
        data = call.arguments[1]
        files = self.host.files()
        place = parse_segment_name(name)
        if place is None:
            return _halves(_meta_name(data, files), data)

        # A segment is parsed from its start, so the old records have to be skipped.
        segment = files[name] + data
        cells = []
        for record in fmt.records(segment, *place):
            assert isinstance(record, fmt.Record), f"the queue writes {record}"
            offset = record.place.offset
            if offset >= len(files[name]):
                cells += _halves(_record_name(record), segment[offset : offset + record.size])
        return cells


def _draw_limits(machine: SpecMachine) -> dict[str, int]:
    """Return limits with which the queue admits, adds segments and compacts as the model does."""
    room, items, segments = map(machine.model.constant, ("Room", "SeqMax", "SegMax"))
    if not machine.model.constant("CompactMax"):  # The model then ends when its log is full.
        segments = max(segments, items + 1) + machine.draw(0, 3)
    # Admission reserves a whole segment of this size for each item, and one more to finish them.
    assert items < segments, "no real queue with so few segments admits the items of this model"

    # `room` records of any kind fit into a segment, and no more.
    segment_bytes = 66 * room + machine.draw(0, 3)
    return {
        "max_items": items + machine.draw(0, 3),
        "max_payload_bytes": machine.draw(1, segment_bytes - 65),
        "segment_bytes": segment_bytes,
        "max_segments": segments,
    }


def file_name(name: str) -> str:
    """Return the real file name for a name in the specification, such as gen1seg2."""
    numbers = re.fullmatch(r"gen(\d)seg(\d)", name)
    return segment_name(int(numbers[1]), int(numbers[2])) if numbers else f"queue.{name}"


def _halves(name: str, data: bytes) -> list[tuple[str, bytes]]:
    return [(f"{name}<", data[:-BACK_BYTES]), (f"{name}>", data[-BACK_BYTES:])]


def _record_name(record: fmt.Record) -> str:
    """Return the name that the specification gives to a record of a segment."""
    if record.kind is not fmt.Kind.ITEM:
        return f"event{record.sequence}{_EVENTS.get(record.kind) or REASONS[record.body.decode()]}"
    item = fmt.parse_item(record.body)
    assert item, f"the queue writes {record}, which has no item"
    expect(item.payload, b"%d" % record.sequence, "the queue writes another payload")
    if item.state is fmt.State.PENDING and item.attempts:
        return f"item{record.sequence}delayed"
    return f"item{record.sequence}{_STATES.get(item.state) or REASONS[item.reason.decode()]}"


def _meta_name(data: bytes, files: Mapping[str, bytes]) -> str:
    """Return the name that the specification gives to a manifest or to the format marker."""
    if data == fmt.FORMAT_MARKER:
        return "marker"
    manifest = fmt.parse_manifest(data)
    assert isinstance(manifest, fmt.Manifest), f"the queue writes {manifest}"

    # Count the cells up to the manifest's position. A whole record has two, and a torn one has one.
    cells = 0
    for number in range(1, manifest.segment + 1):
        log = files[segment_name(manifest.generation, number)]
        if number == manifest.segment:
            log = log[: manifest.offset]
        records = fmt.records(log, manifest.generation, number)
        cells += sum(2 if isinstance(record, fmt.Record) else 1 for record in records)
    return f"manifest{manifest.generation}{cells}{manifest.high}"
