"""One step of the spec where the engine takes several: reading and copying a file piece by piece.

Wal.tla reads a claimed file at once, and copies the lines of a file in one batch; the engine
reads to the end of the file, and copies runs of lines that lie side by side. Nobody else writes to
either file meanwhile, and nobody looks into a file that is locked. So the pieces become one event:
of reads where the first stood, of copies where the last stood, and what the others saw of a file
that was being filled is what it held before.

An fsync of a file that holds nothing new changes nothing in the spec, so its event goes. The engine
makes it to find out whether the file still has its name (D37).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from dev.trace.format import Event, Seen, Trace


@dataclass
class _Pieces:
    """The pieces of one worker that belong together: places in the trace."""

    reads: list[int] = field(default_factory=list)
    copies: list[int] = field(default_factory=list)


def joined(trace: Trace) -> Trace:
    """The trace with the spec's steps."""
    events: list[Event | None] = list(trace.events)
    for group in _groups(trace.events):
        _join(events, group, "result")
        _join(events, group, "data")
        if len(group.copies) > 1:
            _freeze(events, trace, group.copies)
    for place in idle_fsyncs(trace.events):
        events[place] = None
    return replace(trace, events=tuple(event for event in events if event is not None))


def idle_fsyncs(events: tuple[Event, ...]) -> Iterator[int]:
    """Successful fsyncs of a worker's file in which nothing is new, but for those of a close."""
    new: set[str] = set()
    closes: set[str] = set()
    for place, event in enumerate(events):
        worker = event.worker
        if event.action == "Call":
            (closes.add if event.args["op"] == "close" else closes.discard)(worker)
        elif event.action in ("AppendWal", "CopyWal"):
            new.add(worker)
        elif event.action == "FsyncWal" and not event.error:
            if worker not in new and worker not in closes:
                yield place
            new.discard(worker)


def _groups(events: tuple[Event, ...]) -> Iterator[_Pieces]:
    """Reads up to the empty one, or reads with copies in turn. A copy that no read precedes is of
    a line from memory, and stands alone."""
    steps: dict[str, list[int]] = {}
    for place, event in enumerate(events):
        if event.is_step:
            steps.setdefault(event.worker, []).append(place)
    for places in steps.values():
        group = _Pieces()
        for place in places:
            event = events[place]
            if event.action == "ReadWal" and not event.error:
                if not group.copies and group.reads and _is_end(events[group.reads[-1]]):
                    yield group
                    group = _Pieces()
                group.reads.append(place)
            elif (
                event.action == "CopyWal"
                and not event.error
                and group.reads
                and (not group.copies or group.reads[-1] > group.copies[-1])
            ):
                group.copies.append(place)
            else:
                yield group
                group = _Pieces()
        yield group


def _is_end(event: Event) -> bool:
    return not event.result


def _join(events: list[Event | None], group: _Pieces, what: str) -> None:
    places = group.reads if what == "result" else group.copies
    if len(places) < 2:
        return
    pieces = [event for place in places if (event := events[place]) is not None]
    found = [one.result if what == "result" else one.args[what] for one in pieces]
    cells = [cell for part in found for cell in part]
    for place in places:
        events[place] = None
    if what == "result":
        events[places[0]] = replace(pieces[0], result=cells)
    else:
        events[places[-1]] = replace(pieces[-1], args={what: cells})


def _freeze(events: list[Event | None], trace: Trace, copies: list[int]) -> None:
    """Between the first copy and the last, the file that is filled shows what it held before."""
    first = copies[0]
    before = trace.events[first - 1].seen if first else trace.seen
    after = trace.events[first].seen
    (name,) = (name for name in after if after[name] != before.get(name))
    known: dict[int, Seen] = {}
    for place in range(first, copies[-1]):
        event = events[place]
        if event is not None:
            seen = known.setdefault(id(event.seen), {**event.seen, name: before.get(name)})
            events[place] = replace(event, seen=seen)
