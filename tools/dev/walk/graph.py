"""The state graph of a model: got from TLC's dump, interned, kept in the user's cache.

TLC 2.15 writes every transition with the name of its action, without arguments; who took a step is
read off the two states by the caller (`store`, `wal`). Nothing about allowed steps is written
down a second time: change the spec, and the graph is another.

The cache holds the graph as columns: per variable the distinct texts of its values, per state one
index each. Its name is a digest of the sources and the model file; a damaged file is made again.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import re
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from lychgate_tools.check.spec_dir import in_words
from lychgate_tools.tlc import cfg, toolchain
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.tlc.values import Value, parse
from lychgate_tools.ui import ExitCode, UserError

_FORMAT = 1
_EDGE = re.compile(r'(-?\d+) -> (-?\d+) \[label="([^"]*)"')
_STATE = re.compile(r'(-?\d+) \[label="((?:[^"\\]|\\.)*)"(,style = filled)?\]')
_EXTENDS = re.compile(r"(?:^EXTENDS|\bINSTANCE)((?:\s+\w+\s*,)*\s+\w+)", re.M)
_ESCAPE = re.compile(r"\\(.)")


@dataclass
class Graph:
    """States are numbers from 0; `edges[s]` are the (action, target) pairs of state s."""

    variables: tuple[str, ...]
    texts: dict[str, list[str]]
    states: list[tuple[int, ...]]
    initial: list[int]
    edges: list[list[tuple[str, int]]]
    _values: dict[str, dict[int, Value]] = field(default_factory=dict, repr=False)

    def value(self, state: int, variable: str) -> Value:
        """The value of a variable in a state; each distinct text is parsed once."""
        index = self.states[state][self.variables.index(variable)]
        parsed = self._values.setdefault(variable, {})
        if index not in parsed:
            parsed[index] = parse(self.texts[variable][index])
        return parsed[index]


def load(modules: Mapping[str, str], root: str, config: str) -> Graph:
    """The graph of a model, from the cache or from TLC."""
    modules = in_words(modules)
    path = toolchain.cache_dir() / f"graph-{_digest(modules, root, config)}.json.gz"
    cached = _read(path)
    if cached is not None:
        return cached
    graph = _from_tlc(modules, root, config)
    _write(path, graph)
    return graph


def _digest(modules: Mapping[str, str], root: str, config: str) -> str:
    """Over the modules that the root leads to, and no others: each edit costs what it must."""
    needed: dict[str, str] = {}
    todo = [root]
    while todo:
        name = todo.pop()
        if name in modules and name not in needed:
            needed[name] = modules[name]
            todo += re.findall(r"\w+", " ".join(_EXTENDS.findall(modules[name])))
    tlc = toolchain.sha256(toolchain.find_jar())  # a verdict names the TLC that made its graph
    text = json.dumps([_FORMAT, tlc, root, sorted(needed.items()), config])
    return hashlib.sha256(text.encode("utf-8")).hexdigest()[:24]


def _from_tlc(modules: Mapping[str, str], root: str, config: str) -> Graph:
    with tempfile.TemporaryDirectory(prefix="lychgate-graph-") as place:
        dump = Path(place) / "graph"
        task = TlcTask(
            modules=modules,
            root=root,
            config=cfg.parse(config).checking(frozenset()),  # `lychgate check` checks properties
            deadlock=False,
            memory="2g",
            extra=("-dump", "dot,actionlabels", str(dump)),
        )
        with Runner(toolchain.find()) as runner:
            run = runner.run(task)
        if run.verdict.outcome != "ok":
            raise UserError(f"no graph of {root}: TLC says {run.verdict.said}", ExitCode.SHORT)
        with dump.with_suffix(".dot").open(encoding="utf-8") as lines:
            graph = parse_dump(lines)
    if len(graph.states) != run.verdict.distinct:
        raise UserError(
            f"the dump of {root} has {len(graph.states)} states, TLC counted "
            f"{run.verdict.distinct}: make room on the disk and run again"
        )
    return graph


def parse_dump(lines: Iterator[str]) -> Graph:
    """Read TLC's dot file. Values wrap at 80 columns: `/\\` at a line's start parts variables."""
    numbers: dict[str, int] = defaultdict(lambda: len(numbers))
    texts: dict[str, dict[str, int]] = defaultdict(dict)
    rows: dict[int, tuple[int, ...]] = {}
    edges: dict[int, dict[tuple[str, int], None]] = defaultdict(dict)
    initial: set[int] = set()
    for line in lines:
        if edge := _EDGE.match(line):
            edges[numbers[edge[1]]][edge[3], numbers[edge[2]]] = None
        elif state := _STATE.match(line):
            label = _ESCAPE.sub(lambda it: "\n" if it[1] == "n" else it[1], state[2])
            values = sorted(it.partition(" = ") for it in re.split(r"(?:\A|\n)/\\ ", label) if it)
            row = (texts[name].setdefault(value, len(texts[name])) for name, _, value in values)
            rows[numbers[state[1]]] = tuple(row)
            if state[3]:
                initial.add(numbers[state[1]])
    states, out = [rows[it] for it in numbers.values()], [[*edges[it]] for it in numbers.values()]
    return Graph(tuple(texts), {it: list(texts[it]) for it in texts}, states, sorted(initial), out)


def _read(path: Path) -> Graph | None:
    try:
        with gzip.open(path, "rt", encoding="utf-8") as file:
            data = json.load(file)
        edges = [[(str(action), int(target)) for action, target in out] for out in data["edges"]]
        states = [tuple(row) for row in data["states"]]
        graph = Graph(tuple(data["variables"]), data["texts"], states, data["initial"], edges)
    except (OSError, EOFError, ValueError, KeyError, TypeError):
        return None  # missing, or damaged: made again
    return graph if len(graph.states) == len(edges) else None


def _write(path: Path, graph: Graph) -> None:
    """Keep the graph, if the cache can be written; several commands may do so at once."""
    data = {name: value for name, value in vars(graph).items() if name != "_values"}
    with suppress(OSError):  # a read-only cache only costs time
        path.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=path.parent) as place:
            with gzip.open(f"{place}/graph", "wt", encoding="utf-8", compresslevel=3) as file:
                json.dump(data, file, separators=(",", ":"))
            os.replace(f"{place}/graph", path)
