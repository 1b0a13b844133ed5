"""No stored byte depends on the module in which a class is defined (W1)."""

from __future__ import annotations

import inspect
import os
import re
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import ModuleType
from zlib import crc32

import pytest

import lychgate
import lychgate_core
from lychgate import Disk, Sql, aio
from lychgate.records import describe_error, public_name
from lychgate_tools.cli import main

OLD = "lychgate._queue_errors.Unloadable"
"""This name of an error class contains a module that may move."""


@pytest.mark.parametrize("package", [lychgate, aio], ids=["lychgate", "lychgate.aio"])
def test_the_source_of_every_public_class_can_be_read(package: ModuleType) -> None:
    for name, value in inspect.getmembers(package, inspect.isclass):
        assert f"class {value.__name__}" in inspect.getsource(value), name


def test_old_spellings_are_found(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """In every store, a name with an inner module is the same error class as the public name."""
    url = f"sqlite:///{tmp_path}/tasks.db"
    main(["sql", "apply", url])
    for store in (Disk(tmp_path / "store"), Sql(url)):
        with store:
            store.add_dead_task("old", {}, {"class": "shop.Unloadable"}, "a", 1)
            store.add_dead_task("new", {}, lychgate.Unloadable("no"), "a", 1)
    _rewrite(tmp_path / "store", url)
    for place in (str(tmp_path / "store"), url):
        for pattern in ("lychgate.Unloadable", "lychgate.Unl*"):
            capsys.readouterr()
            assert main(["dead", "list", place, "--json", "--error", pattern]) == 0
            assert len(capsys.readouterr().out.splitlines()) == 2, (place, pattern)


def _rewrite(directory: Path, url: str) -> None:
    """Store the name with the inner module in place of `shop.Unloadable`."""
    (path,) = directory.glob("*dead_tasks-0")
    lines = path.read_bytes().splitlines()
    bodies = [line[9:].replace(b"shop.Unloadable", OLD.encode()) for line in lines]
    path.write_bytes(b"".join(b"%08x:%b\n" % (crc32(it), it) for it in bodies))
    with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as db, db:
        set_old = "UPDATE lychgate_dead_tasks SET failure_class = ? WHERE failure_class = ?"
        assert db.execute(set_old, (OLD, "shop.Unloadable")).rowcount == 1


def test_an_error_of_the_core_is_stored_as_one_of_ours() -> None:
    assert describe_error(lychgate_core.LockTimeout())[0] == "lychgate.LockTimeout"


def test_names_of_others_stay_as_they_are() -> None:
    class Sulk(Exception):
        pass

    assert describe_error(Sulk())[0].startswith(f"{__name__}.")
    for name in ("ValueError", "lychgate_shop.errors.Late", "shop.lychgate.Late", ""):
        assert public_name(name) == name


STORE = """
import importlib, inspect, pkgutil, sys, lychgate
from lychgate import Disk, Queue, Registry, Sql

place = sys.argv[1]
assert lychgate.__file__.startswith(sys.argv[2]), lychgate.__file__
errors = {}
for found in pkgutil.walk_packages(lychgate.__path__, "lychgate."):
    if found.name.startswith(("lychgate.sql.postgres", "lychgate.sql.mariadb")):
        continue  # their drivers may be missing
    for kind in vars(importlib.import_module(found.name)).values():
        if inspect.isclass(kind) and issubclass(kind, Exception):
            errors[kind.__qualname__] = kind
for store in (Disk(place + "/disk"), Sql(f"sqlite:///{place}/tasks.db")):
    with Queue(store, registry=Registry()) as queue:
        store.add_task([7], 1.0)
        queue.run(until_idle=True)
        for name in sorted(errors):
            store.add_dead_task(name, {}, errors[name].__new__(errors[name]), "shop.send", 1)
        for dead in store.list_dead_tasks():
            print(dead.task_class, dead.error_class)
"""


def test_renaming_a_file_changes_no_stored_data(tmp_path: Path) -> None:
    """A copy of the engine with every module renamed stores the same bytes, except times
    and ids.
    """
    engine = Path(lychgate.__file__).parent
    moved = tmp_path / "moved"
    modules = [it for it in engine.rglob("*.py") if it.name != "__init__.py"]
    dotted = {".".join(it.relative_to(engine.parent).with_suffix("").parts): it for it in modules}
    from_package = re.compile(r"(?m)^( *)from (lychgate(?:\.\w+)*) import (\w+(?:, \w+)*)$")

    def renamed(text: str) -> str:
        def one(found: re.Match[str]) -> str:
            names = ", ".join(
                f"{name}_moved as {name}" if f"{found[2]}.{name}" in dotted else name
                for name in found[3].split(", ")
            )
            return f"{found[1]}from {found[2]} import {names}"

        text = from_package.sub(one, text)
        return re.sub(
            r"(?m)^( *(?:from|import) )(lychgate[\w.]*)",
            lambda it: it[1] + it[2] + ("_moved" if it[2] in dotted else ""),
            text,
        )

    for path in engine.rglob("*.py"):
        name = path.name if path.name == "__init__.py" else f"{path.stem}_moved.py"
        target = moved / "lychgate" / path.relative_to(engine).with_name(name)
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(renamed(path.read_text(encoding="utf-8")), encoding="utf-8")

    def stored(source: Path, name: str) -> str:
        place = tmp_path / name
        place.mkdir()
        assert main(["sql", "apply", f"sqlite:///{place}/tasks.db"]) == 0
        done = subprocess.run(
            [sys.executable, "-c", STORE, str(place), str(source)],
            env=os.environ | {"PYTHONPATH": str(source)},
            capture_output=True,
            text=True,
        )
        assert done.returncode == 0, done.stderr
        files = b"".join(it.read_bytes() for it in sorted((place / "disk").glob("*dead_tasks-0")))
        text = re.sub(r"(?m)^\w{8}:|\d{6,}[-.\w]*", "N", files.decode())
        return done.stdout + text

    before = stored(engine.parent, "before")
    assert "lychgate.Unloadable" in before and "_moved" not in before
    assert stored(moved, "after") == before
