"""`./dev diagram` draws state diagrams of the protocols from TLC's state graphs.

This file does not describe any protocol, so a diagram cannot disagree with the specification. From
each state of a model, it keeps only the *place* of one actor, such as the next step of a thread. It
draws an arrow for each action that changes that place.

To keep a diagram readable, the actions between two places share one arrow, and an action that is
possible in most places is drawn once, from `anywhere`. Only the SVG format needs Graphviz.
"""

from __future__ import annotations

import argparse
import hashlib
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dev.walk import graph
from lychgate_tools.check import manifest as manifests
from lychgate_tools.check.spec_dir import Spec, locate
from lychgate_tools.tlc.values import mapping
from lychgate_tools.ui import ExitCode, Progress, UserError, print_json, unknown, wrapped

ANYWHERE = "anywhere"
_MOST = 0.5
"""An action that is possible in more than this share of the places is drawn only once."""
_LABEL_MAX = 3
"""An arrow names at most this many actions, and counts the others."""

State = Callable[[str], Any]
"""A state of the graph is a function that returns the value of a variable."""
Places = Mapping[Any, str]
"""This maps each actor to its place."""


@dataclass(frozen=True)
class Diagram:
    """Describes one diagram by its model, and by how the places follow from a state."""

    about: str
    model: str
    places: Callable[[State], Places]
    leaves_out: tuple[str, ...] = ()
    """Actions whose names begin with one of these are not drawn."""


@dataclass(frozen=True)
class Drawn:
    """A finished diagram has the arrows with their actions, in a fixed order."""

    name: str
    about: str
    model: str
    initial: tuple[str, ...]
    arrows: tuple[tuple[str, str, tuple[str, ...]], ...]

    def nodes(self) -> list[str]:
        ends = [end for source, target, _ in self.arrows for end in (source, target)]
        return list(dict.fromkeys([*self.initial, *ends]))


# --- projections ------------------------------------------------------------------------------


def _fibers(at: State) -> Places:
    """Return the next step of each thread of each worker, in Lock or DeadTasks."""
    return {(w, f): str(step) for w, fibers in at("pc").items() for f, step in fibers.items()}


def _calls(name: str) -> Callable[[State], Places]:
    """Return a function like `_fibers`, for which threads in any other kind of call are idle."""

    def places(at: State) -> Places:
        jobs = at("job")
        return {
            (w, f): step if jobs[w][f]["op"] == name else "idle"
            for (w, f), step in _fibers(at).items()
        }

    return places


def _one(at: State) -> Places:
    return {"": str(at("pc"))}


def _threads(at: State) -> Places:
    return {slot: str(thread["at"]) for slot, thread in at("thread").items()}


def _log_steps(at: State) -> Places:
    return {worker: me["todo"][0] if me["todo"] else "idle" for worker, me in at("me").items()}


def _queue_tasks(at: State) -> Places:
    """Return where each task is, and whether the dead tasks have it."""
    found = {}
    for task, row in at("rows").items():
        place = str(row["place"])
        if at("buried")[task]:
            place = "dead" if place == "gone" else f"{place} and dead"
        found[task] = place
    return found


def _sql_tasks(at: State) -> Places:
    """Return what the committed rows say of each task."""
    rows, found = mapping(at("db")["row"]), {}
    for task in {1, *at("added")}:  # Every model has task 1, whose put is then drawn.
        row: Any = rows.get(task)
        if row is not None:
            found[task] = "claimed" if row["slot"] else "waiting"
        elif task in at("db")["dead"]:
            found[task] = "dead"
        else:
            found[task] = "gone" if task in at("added") else "new"
    return found


_WELL = ", when no system call fails"
_FAILS = ("Fail", "FsyncFails", "Short", "KillIn")

DIAGRAMS: dict[str, Diagram] = {
    "lock": Diagram("the next step of a thread that takes the lock", "LockLive", _fibers),
    "dead-add": Diagram(f"adding a dead task{_WELL}", "DeadTasksNew", _calls("add"), _FAILS),
    "dead-remove": Diagram(f"removing dead tasks{_WELL}", "DeadTasksNew", _calls("remove"), _FAILS),
    "dead-list": Diagram(f"listing dead tasks{_WELL}", "DeadTasksNew", _calls("list"), _FAILS),
    "wal": Diagram(
        f"the next step of a worker in its WAL{_WELL}", "Wal", _log_steps, ("Fail", "Meddle")
    ),
    "queue-thread": Diagram("the next step of a thread of the queue", "QueueThreads", _threads),
    "queue-task": Diagram("what becomes of a task on disk", "QueueDisk", _queue_tasks),
    "sql-task": Diagram("what the committed rows say of a task", "SqlAnswers", _sql_tasks),
    "delivery": Diagram("the next step of the delivery queue", "DeliveryKill", _one),
}
"""This holds every diagram, by name."""


# --- drawing ----------------------------------------------------------------------------------


def draw(name: str, spec: Spec) -> Drawn:
    """Make the diagram of this name. Run TLC if the graph of its model is not in the cache."""
    diagram = DIAGRAMS[name]
    models = manifests.load(spec).models
    model = next(it for it in models if it.name == diagram.model)
    found = graph.load(spec.modules(), model.module, spec.config(model.config))
    places = [_projected(found, state, diagram) for state in range(len(found.states))]
    initial = {place for state in found.initial for place in places[state].values()}
    arrows: dict[tuple[str, str], set[str]] = {}
    for source, out in enumerate(found.edges):
        for action, target in out:
            if action.startswith(diagram.leaves_out):
                continue
            before, after = places[source], places[target]
            for actor, place in before.items():
                if place != after.get(actor, place):
                    arrows.setdefault((place, after[actor]), set()).add(action)
    return Drawn(name, diagram.about, model.name, tuple(sorted(initial)), _reduced(arrows))


def _projected(found: graph.Graph, state: int, diagram: Diagram) -> Places:
    return diagram.places(lambda variable: found.value(state, variable))


def _reduced(
    arrows: Mapping[tuple[str, str], Iterable[str]],
) -> tuple[tuple[str, str, tuple[str, ...]], ...]:
    """Let each action that leads from most places to the same one start at `anywhere`."""
    places = {end for arrow in arrows for end in arrow}
    starts: dict[tuple[str, str], set[str]] = {}
    for (source, target), actions in arrows.items():
        for action in actions:
            starts.setdefault((action, target), set()).add(source)
    common = {key for key, found in starts.items() if len(found) > _MOST * len(places)}
    reduced: dict[tuple[str, str], set[str]] = {}
    for (source, target), actions in arrows.items():
        for action in actions:
            start = ANYWHERE if (action, target) in common else source
            reduced.setdefault((start, target), set()).add(action)
    return tuple((*ends, tuple(sorted(steps))) for ends, steps in sorted(reduced.items()))


def as_text(drawn: Drawn) -> str:
    """Return the diagram as text, with one line for each arrow."""
    lines = [f"{drawn.name}: {drawn.about} (model {drawn.model})"]
    lines.append(f"begins: {', '.join(drawn.initial)}")
    for source, target, steps in drawn.arrows:
        lines += wrapped(f"{source} -> {target}: {', '.join(steps)}", "  ", "      ")
    return "\n".join(lines)


def as_mermaid(drawn: Drawn) -> str:
    """Return the diagram in the language of Mermaid."""
    ids = {node: f"s{number}" for number, node in enumerate(drawn.nodes())}
    lines = ["stateDiagram-v2"]
    lines += [f'  state "{node}" as {short}' for node, short in ids.items()]
    lines += [f"  [*] --> {ids[node]}" for node in drawn.initial]
    lines += [f"  {ids[a]} --> {ids[b]}: {_label(a, b, steps)}" for a, b, steps in drawn.arrows]
    return "\n".join(lines)


def as_dot(drawn: Drawn) -> str:
    """Return the diagram for Graphviz. Places with one prefix, such as `man.`, share a frame."""
    lines = [f'digraph "{drawn.name}" {{']
    lines.append('  graph [rankdir=TB, fontname="sans-serif", bgcolor="transparent", nodesep=0.25]')
    lines.append('  node [shape=box, style="rounded,filled", fillcolor="#f4f1ea", color="#6b6459",')
    lines.append('        fontname="sans-serif", fontsize=11, margin="0.12,0.06", height=0.3]')
    lines.append('  edge [color="#6b6459", fontname="sans-serif", fontsize=9, arrowsize=0.7]')
    clusters: dict[str, list[str]] = {}
    for node in drawn.nodes():
        clusters.setdefault(node.rpartition(".")[0], []).append(node)
    for number, (program, nodes) in enumerate(clusters.items()):
        inside = [f"    {_node(node, drawn)}" for node in nodes]
        if program:
            inside.insert(0, f'    label="{program}"; fontname="sans-serif"; color="#c9c2b4"')
            inside = [f"  subgraph cluster_{number} {{", *inside, "  }"]
        lines += inside
    for source, target, steps in drawn.arrows:
        dashed = ", style=dashed" if source == ANYWHERE else ""
        label = _label(source, target, steps)
        lines.append(f'  "{source}" -> "{target}" [label="{label}"{dashed}]')
    return "\n".join([*lines, "}"])


def _node(node: str, drawn: Drawn) -> str:
    bold = ", penwidth=2" if node in drawn.initial else ""
    dashed = ', style="dashed,rounded"' if node == ANYWHERE else ""
    return f'"{node}" [label="{node.rpartition(".")[2]}"{bold}{dashed}]'


def _label(source: str, target: str, steps: tuple[str, ...]) -> str:
    """Return the label of an arrow, which is empty if it would repeat the name of its source."""
    if steps == (source.rpartition(".")[2],):
        return ""
    shown = ", ".join(steps[:_LABEL_MAX])
    return shown if len(steps) <= _LABEL_MAX else f"{shown} and {len(steps) - _LABEL_MAX} more"


_DIGEST = re.compile(r"<!-- lychgate diagram: ([0-9a-f]{16}) -->")
_COMMENT = re.compile(r"<!--.*?-->\s*", re.S)


def digest(drawn: Drawn) -> str:
    """Return the digest by which a test notices that an SVG file is out of date."""
    return hashlib.sha256(as_dot(drawn).encode("utf-8")).hexdigest()[:16]


def as_svg(drawn: Drawn) -> str:
    """Let Graphviz draw the diagram, and put its digest into a comment."""
    dot = shutil.which("dot")
    if dot is None:
        remedy = "Install it, for example with `apt install graphviz`, or use --format mermaid"
        raise UserError(
            f"SVG needs Graphviz, but `dot` is not on PATH. {remedy}", ExitCode.INCONCLUSIVE
        )
    done = subprocess.run([dot, "-Tsvg"], input=as_dot(drawn), capture_output=True, text=True)
    if done.returncode:
        raise UserError(f"dot failed: {done.stderr.strip()}", ExitCode.FAULT)
    body = done.stdout[done.stdout.index("<svg") :]
    return f"<!-- lychgate diagram: {digest(drawn)} -->\n{_COMMENT.sub('', body)}"


def digest_in(svg: str) -> str:
    """Return the digest in an SVG file, or an empty string if it has none."""
    found = _DIGEST.search(svg)
    return found[1] if found else ""


# --- the command ------------------------------------------------------------------------------

FORMATS: dict[str, Callable[[Drawn], str]] = {
    "text": as_text,
    "mermaid": as_mermaid,
    "dot": as_dot,
    "svg": as_svg,
}

EXAMPLE = """./dev diagram lock
  ./dev diagram sql-task --format mermaid
  ./dev diagram --format svg --write docs/diagrams

exit codes:
  0    the diagrams were drawn
  2    Graphviz or Java is missing
  4    the command line is wrong
  130  the command was interrupted"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    names = ", ".join(DIAGRAMS)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"draw only these: {names}")
    parser.add_argument(
        "--format", choices=tuple(FORMATS), default="text", help="use this format (default: text)"
    )
    parser.add_argument(
        "--write", metavar="DIR", type=Path, help="write each diagram to a file in DIR"
    )
    parser.add_argument(
        "--spec", metavar="DIR", help="use this specification (default: the nearest spec/)"
    )


def run(args: argparse.Namespace) -> int:
    for name in args.names:
        if name not in DIAGRAMS:
            raise unknown("diagram", name, DIAGRAMS)
    names = args.names or list(DIAGRAMS)
    spec = locate(args.spec)
    found = []
    with Progress("drawing", len(names), "diagrams") as progress:
        for done, name in enumerate(names):
            progress.update(done, name)
            found.append(draw(name, spec))
    if args.json:
        print_json([_fields(drawn) for drawn in found])
    for drawn in found:
        text = FORMATS[args.format](drawn)
        if args.write is not None:
            _keep(args.write / f"{drawn.name}.{_ENDS[args.format]}", text)
        elif not args.json:
            print(text)
    return ExitCode.OK


_ENDS = {"text": "txt", "mermaid": "mmd", "dot": "dot", "svg": "svg"}


def _keep(path: Path, text: str) -> None:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text.rstrip()}\n", encoding="utf-8")
    except OSError as error:
        raise UserError(f"cannot write {path}: {error.strerror}", ExitCode.USAGE) from error


def _fields(drawn: Drawn) -> dict[str, object]:
    arrows = [{"from": a, "to": b, "steps": list(steps)} for a, b, steps in drawn.arrows]
    about = {"name": drawn.name, "about": drawn.about, "model": drawn.model}
    return {**about, "initial": list(drawn.initial), "arrows": arrows}
