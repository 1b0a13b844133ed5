"""Holds the workloads and checkers of `rows.toml` that are longer than one line.

Run it by its path, with the name of a function and its arguments. A workload prints one line for
each commit. A function whose name ends with `_is_sound` is a checker, and raises for a bad state.
"""

from __future__ import annotations

import json
import os
import sqlite3
import sys
from contextlib import closing
from importlib import import_module
from pathlib import Path

VALUE = b"v" * 3000


def _must_be_a_prefix(found: list[int], least: int) -> None:
    assert found == list(range(len(found))), "a commit is missing, although a later one is there"
    assert len(found) >= least, "a reported commit is lost"


def _commits(reported: list[str]) -> int:
    return sum(line.isdigit() for line in reported)


def json_is_sound(reported: list[str]) -> None:
    """Accept the old and the new version, which is all that an atomic write promises."""
    assert json.loads(Path("f").read_bytes())["colour"] in ("red", "blue")


def sqlite(synchronous: str) -> None:
    with closing(sqlite3.connect("db", isolation_level=None)) as base:
        base.execute(f"pragma synchronous = {synchronous}")
        base.execute("create table t (n)")
        for number in range(3):
            base.execute("insert into t values (?)", (number,))
            print(number)


def sqlite_is_sound(reported: list[str]) -> None:
    with closing(sqlite3.connect("db")) as base:
        assert base.execute("pragma integrity_check").fetchall() == [("ok",)], "it is malformed"
        has_table = base.execute("select 1 from sqlite_master").fetchall()
        found = [n for (n,) in base.execute("select n from t")] if has_table else []
    _must_be_a_prefix(found, _commits(reported))


def duckdb(count: str) -> None:
    with closing(import_module("duckdb").connect("db")) as base:
        base.execute("create table if not exists t (n integer)")
        for number in range(int(count)):
            base.execute(f"insert into t values ({number})")
            print(number)


def duckdb_is_sound(reported: list[str]) -> None:
    with closing(import_module("duckdb").connect("db", config={"threads": 1})) as base:
        found = [n for (n,) in base.execute("select n from t order by n").fetchall()]
    _must_be_a_prefix(found, _commits(reported))


def lmdb(count: str, *flags: str) -> None:
    """Commit `count` keys. Each flag is an option of `lmdb.open`, such as `writemap=1`."""
    options = {name: value == "1" for name, _, value in (it.partition("=") for it in flags)}
    with import_module("lmdb").open(".", map_size=1 << 20, lock=False, **options) as base:
        for number in range(int(count)):
            with base.begin(write=True) as transaction:
                transaction.put(b"%05d" % number, VALUE)
            print(number)


def lmdb_is_sound(reported: list[str]) -> None:
    with import_module("lmdb").open(".", lock=False) as base, base.begin() as transaction:
        items = list(transaction.cursor())
    assert all(value == VALUE for _, value in items), "a value is damaged"
    _must_be_a_prefix([int(key) for key, _ in items], _commits(reported))


def leveldb(first: str, count: str, sync: str = "") -> None:
    """Put `count` keys. The write buffer is so small that a new log begins every twenty or so."""
    with import_module("plyvel").DB(".", create_if_missing=True, write_buffer_size=1 << 16) as base:
        for number in range(int(first), int(first) + int(count)):
            base.put(b"%05d" % number, VALUE, sync=bool(sync))
            if sync:
                print(number)


def leveldb_is_sound(reported: list[str]) -> None:
    with import_module("plyvel").DB(".", create_if_missing=True) as base:
        found = [int(key) for key in base.iterator(include_value=False)]
    _must_be_a_prefix(found, _commits(reported))


def main(name: str, *arguments: str) -> None:
    function = globals()[name]
    if not name.endswith("_is_sound"):
        function(*arguments)
        return
    for line in sys.stdin:
        asked = json.loads(line)
        os.chdir(asked["path"])
        try:
            function(asked["reported"])
        except Exception as error:
            print(f"{type(error).__name__}: {error}".splitlines()[0], flush=True)
        else:
            print("ok", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
