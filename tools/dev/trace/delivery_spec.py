"""Traces of spec/delivery/Delivery.tla, and how the constants of a check follow from them.

One step of the spec where the engine takes several, or none:
  * a file that is read in pieces is one ReadMeta for both small files, one ReadSegment for all of
    the log; an empty log is a ReadSegment without a step of the engine;
  * what is read of a record on the way (to copy it, or for a consumer) is no step of the spec;
  * a short write and what follows it are one AppendEvent: whole, or `part` when the rest failed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from dev.trace.format import Event, Seen, Trace
from dev.trace.spec_binding import TraceBinding, failures, most, shared, times
from lychgate_tools.tlc.values import render


def joined(trace: Trace) -> Trace:
    """The trace with the spec's steps."""
    return replace(trace, events=tuple(_steps(trace.events)))


def _steps(events: Sequence[Event]) -> Iterator[Event]:
    last = ""  # the step before, as the spec has it
    seen: Seen = {}  # after it
    short: Event | None = None
    for event in events:
        if short is not None:
            if event.action == "AppendEvent":
                yield replace(event, args=short.args, error="short" if event.error else "")
                short, last = None, event.action
                continue
            yield short
            short = None
        if last == "ReadMeta" and event.action not in ("ReadMeta", "ReadSegment", "Kill"):
            yield Event(event.line, "ReadSegment", event.worker, event.fiber, seen=seen)
            last = "ReadSegment"
        seen = event.seen
        if event.action == "ReadMeta" == last:
            continue
        if event.action == "ReadSegment" and last != "ReadMeta":
            continue
        if event.action == "AppendEvent" and event.error == "short":
            short = event
            continue
        yield event
        if event.is_step:
            last = event.action
    if short is not None:
        yield short


def _compacts(trace: Trace) -> int:
    """At most so many compactions began: calls that sync names and have added no segment."""
    found = set[int]()
    call, opening, before = 0, False, ""
    for event in trace.events:
        if event.action == "Call":
            call, opening = event.line, event.args.get("op") in ("open", "recover")
        if event.action in ("UnlinkSegment", "FsyncQueueDir") and before != "CreateSegment":
            found |= set() if opening else {call}
        before = event.action
    return len(found)


def _highest(trace: Trace, kind: str) -> int:
    """The highest number of an item (`i`) or a generation (`m`) in a file."""
    return max((int(cell[1]) for cell in trace.cells() if cell[:1] == kind), default=0)


def _constants(traces: Sequence[Trace]) -> tuple[dict[str, str], dict[str, str]]:
    room, segments = traces[0].constants["Room"], traces[0].constants["SegMax"]
    numbers = most(traces, lambda trace: _highest(trace, "i"))
    generations = 1 + most(traces, lambda trace: _highest(trace, "m"))
    values = {
        "Names": "<- AllNames",
        "Fds": "<- AllFds",
        "Records": "<- AllRecords",
        "Inodes": f"= {render(frozenset(range(1, 6 * int(segments) + 11)))}",
        **shared(),
        "SeqMax": f"= {max(1, numbers)}",
        "Room": f"= {room}",
        "SegMax": f"= {segments}",
        "OpenMax": f"= {times(traces, 'ListQueue')}",
        "CompactMax": f"= {most(traces, _compacts)}",
        "GenMax": "<- TraceGenMax",
        "CloseMax": f"= {times(traces, 'ClearMark')}",
        "KillMax": f"= {times(traces, 'Kill', 'KillInWrite')}",
        "CrashMax": "= 0",
        "FailMax": f"= {failures(traces)}",
        "HurtMax": f"= {times(traces, 'Foreign')}",
        "Hurts": '= {"tail"}',
    }
    return {"TraceGenMax": str(generations)}, values


DELIVERY = TraceBinding(
    module="Delivery",
    root="TraceDelivery",
    parameters={
        "w": "e[2]",
        "out": 'IF e[6] = "short" THEN "part" ELSE e[6]',
        "s": "Changed(Answers[e[4]])[1]",
        "t": "Changed(Answers[e[4]])[2]",
        "h": "Answers[e[4]][1]",
    },
    constant="Room",
    prepared=joined,
    unseen=frozenset(("Done", "HostCrash")),
    invariants=("TypeOK", "Promise", "FreshNumbers", "MemoryIsBacked", "DiskBound"),
    constants=_constants,
)
