"""How the code is laid out: no import cycles, and a size that each folder keeps.

Smaller is better. Lower a number in BUDGET whenever you can. To raise one, write the reason behind
it.
"""

from __future__ import annotations

import ast
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = {
    name: ROOT / root / name
    for root, name in (
        ("reference", "lychgate"),
        ("conformance", "lychgate_conformance"),
        ("tools", "lychgate_tools"),
    )
}


def _modules() -> dict[str, Path]:
    """Every module of the three packages, by its dotted name."""
    found = {}
    for package in PACKAGES.values():
        for path in package.rglob("*.py"):
            parts = path.relative_to(package.parent).with_suffix("").parts
            found[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
    return found


def _imported(path: Path, modules: dict[str, Path]) -> Iterator[str]:
    """The modules that a file imports, at its top or inside a function."""
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                name = f"{node.module}.{alias.name}"
                yield name if name in modules else node.module


def cycle(graph: dict[str, set[str]]) -> list[str]:
    """Some import cycle, or nothing."""
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        found: list[str] = error.args[1]
        return found
    return []


def test_no_import_cycles() -> None:
    """A module can be read after those that it imports, and there is a first one."""
    modules = _modules()
    graph = {name: set(_imported(path, modules)) & set(modules) for name, path in modules.items()}
    assert len(graph) > 300
    assert not cycle(graph), " <- ".join(cycle(graph))
    assert cycle({"a": {"b"}, "b": {"a"}})


def test_a_class_name_has_one_meaning() -> None:
    """Users name the classes of `aio` and of adapters together with their modules. The names that
    stand twice are part of the interface of the suite and of another package."""
    names = Counter(
        node.name
        for name, path in _modules().items()
        if not {"aio", "adapters"} & set(name.split("."))
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(node, ast.ClassDef)
    )
    assert len(names) > 150
    assert {name for name, count in names.items() if count > 1} == {"ExitCode", "Result"}


BUDGET = {
    "lychgate": 1_200,  # testing.py: a store in memory, and a clock (U16)
    "lychgate/aio": 1_050,  # the drivers for asyncio came from core and queue
    "lychgate/core": 1_450,  # whom a file belongs to, and turns of callers (D38, D14)
    "lychgate/delivery": 2_200,
    "lychgate/disk": 2_470,  # a large store is copied without the lock (D40)
    "lychgate/queue": 2_390,  # a claim may come while the last run of its id ends (Q5)
    "lychgate/sql": 3_100,
    "lychgate_conformance": 570,  # the effects of faults came from the runner
    "lychgate_conformance/adapters": 1_260,  # the SQLite example passes level 0, too
    "lychgate_conformance/adapters/third_party": 870,
    "lychgate_conformance/blackbox": 6_200,  # flushes and temporary files are proven cures
    "lychgate_conformance/cases": 3_810,
    "lychgate_conformance/cases/support": 860,  # cases go on behind their first fault
    "lychgate_conformance/crash": 2_380,
    "lychgate_conformance/harness": 1_220,
    "lychgate_conformance/mutants": 440,  # the reader of patches, which the engine's mutants share
    "lychgate_conformance/mutants/stores": 1_010,
    "lychgate_conformance/oracle": 990,
    "lychgate_conformance/program": 1_370,  # power cuts during a recovery, and replays (F1)
    "lychgate_conformance/protocol": 2_010,
    "lychgate_conformance/runner": 2_110,  # several cases at a time; adapters under pytest
    "lychgate_tools": 1_550,  # replays and file systems of `lychgate crash`
    "lychgate_tools/bench": 2_250,  # starts of `lychgate crash` and of tasks; all goals in one run
    "lychgate_tools/check": 2_600,  # results after an interrupt
    "lychgate_tools/conform": 960,
    "lychgate_tools/litmus": 2_250,
    "lychgate_tools/operate": 400,
    "lychgate_tools/operate/dead": 1_400,
    "lychgate_tools/operate/doctor": 800,
    "lychgate_tools/page": 3_000,
    "lychgate_tools/page/small": 450,  # the smallest program of each lesson, and recovery
    "lychgate_tools/play": 650,  # levels: a game with a goal
    "lychgate_tools/project": 500,
    "lychgate_tools/project/results": 810,  # a finding shows its crash
    "lychgate_tools/project/site": 650,  # lessons, and what file systems guarantee
    "lychgate_tools/project/soak": 450,
    "lychgate_tools/simulator": 4_270,  # large removals
    "lychgate_tools/tlc": 1_630,  # Java processes wait for their next model
    "lychgate_tools/trace": 2_600,
    "lychgate_tools/walk": 4_955,  # large removals; a poisoned delivery queue
}
"""Lines of Python that lie in a folder at most, without those in the folders below it."""


def test_each_folder_keeps_its_size() -> None:
    sizes: dict[str, int] = {}
    for package in PACKAGES.values():
        for path in package.rglob("*.py"):
            folder = path.parent.relative_to(package.parent).as_posix()
            lines = len(path.read_text(encoding="utf-8").splitlines())
            sizes[folder] = sizes.get(folder, 0) + lines
    assert set(sizes) == set(BUDGET), "each folder has one line in BUDGET"
    large = {name: size for name, size in sizes.items() if size > BUDGET[name]}
    assert not large, f"larger than BUDGET allows: {large}"


@pytest.mark.skipif(not (shutil.which("git") and (ROOT / ".git").exists()), reason="needs a clone")
def test_the_top_level_is_fixed() -> None:
    """Only tracked files count: a user may have a store or a site in the checkout."""
    tracked = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True).split("\0")
    assert {it.partition("/")[0] for it in tracked if it and not it.startswith(".")} == {
        "LICENSE", "README.md", "pyproject.toml", "run", "test",
        "conformance", "docs", "model_tests", "reference", "spec", "tools",
    }  # fmt: skip


def test_the_engine_can_be_read_in_an_afternoon() -> None:
    """At most 14 files and folders at its top, and a part that one reads first."""
    engine = PACKAGES["lychgate"]
    rooms = {it.name for it in engine.iterdir()} - {"__init__.py", "__pycache__", "py.typed"}
    assert len(rooms) <= 14, sorted(rooms)
    core = [path for name in ("core", "disk", "queue") for path in (engine / name).rglob("*.py")]
    lines = sum(len(path.read_text(encoding="utf-8").splitlines()) for path in core)
    assert lines <= 6_300  # the goal is 6,000; decisions 54 and 56 to 59 say what the rest is for
