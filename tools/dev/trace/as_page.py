"""A trace of the engine (`./dev trace record`) as a document.

Such a trace says what could be seen: the contents under their names. What a crash would leave was
not recorded, so the disk lane is empty, and nothing is judged: `./dev trace check` asks TLC.
"""

from __future__ import annotations

import shlex
from pathlib import Path

from dev.trace.format import Event, Seen, read
from lychgate_tools.page.calls import call_of, kind_of
from lychgate_tools.page.document import Builder, Document, Lanes, PageStep
from lychgate_tools.page.file_contents import names_of, of_cells

_DIRECTORY = "directory"


def document(path: Path) -> Document:
    """The document of a trace file; `UserError` in one line when it is none."""
    trace = read(path)
    made = Builder(
        title=f"A trace of {trace.module}",
        verdict=f"{len(trace.events)} steps of the engine, recorded and not judged here.",
        holds=None,
        source="engine",
        name=path.name,
        about=trace.source,
        command=f"./dev page {shlex.quote(path.name)}",
    )
    made.object(_DIRECTORY, "directory", "directory")
    made.add(PageStep("Begin", "begin", says="what can be seen at first"), _lanes(made, trace.seen))
    for event in trace.events:
        made.add(_step(made, event), _lanes(made, event.seen))
    return made.document()


def _step(made: Builder, event: Event) -> PageStep:
    who = ".".join(part for part in (event.worker, event.fiber) if part)
    if who:
        made.worker(who)
    kind = "return" if event.action == "Return" else kind_of(event.action)
    words = [str(it) for it in event.args.values() if it not in ("", None)]
    says = " ".join(words)
    if event.result is not None:
        says += f" = {event.result}"
    says += f" ({event.error})" if event.error else ""
    links = made.sources.links(event.action)
    return PageStep(event.action, kind, who, call_of(event.action), says.strip(), links=links)


def _lanes(made: Builder, seen: Seen) -> dict[str, Lanes]:
    """Contents under their names: which inode is behind one was not recorded."""
    there = {name: cells for name, cells in sorted(seen.items()) if cells is not None}
    for name in there:
        made.object(name, "file", name)
    found = {_DIRECTORY: Lanes((), names_of([(name, name) for name in there]), ())}
    return found | {name: Lanes((), of_cells(cells), ()) for name, cells in there.items()}
