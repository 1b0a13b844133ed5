"""The workloads and checkers of `rows.toml` that are longer than one line.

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


def _must_be_a_prefix(commits: list[int], reported_count: int) -> None:
    """Require the commits 0, 1, 2 and so on, including all that the workload had reported."""
    without_gaps = list(range(len(commits)))
    assert commits == without_gaps, "a commit is missing, although a later one is there"
    assert len(commits) >= reported_count, "a reported commit is lost"


def _commits(reported: list[str]) -> int:
    """Count the commits that the workload had printed before the crash."""
    return sum(line.isdigit() for line in reported)


def json_is_sound(reported: list[str]) -> None:
    """Accept the old and the new version, which is all that an atomic write promises."""
    assert json.loads(Path("f").read_bytes())["colour"] in ("red", "blue")


def sqlite(synchronous: str) -> None:
    with closing(sqlite3.connect("db", isolation_level=None)) as database:
        database.execute(f"pragma synchronous = {synchronous}")
        database.execute("create table t (n)")
        for number in range(3):
            database.execute("insert into t values (?)", (number,))
            print(number)


def sqlite_is_sound(reported: list[str]) -> None:
    with closing(sqlite3.connect("db")) as database:
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)], "it is malformed"
        has_table = database.execute("select 1 from sqlite_master").fetchall()
        found = [n for (n,) in database.execute("select n from t")] if has_table else []
    _must_be_a_prefix(found, _commits(reported))


def duckdb(count: str) -> None:
    with closing(import_module("duckdb").connect("db")) as database:
        database.execute("create table if not exists t (n integer)")
        for number in range(int(count)):
            database.execute(f"insert into t values ({number})")
            print(number)


def duckdb_is_sound(reported: list[str]) -> None:
    with closing(import_module("duckdb").connect("db", config={"threads": 1})) as database:
        found = [n for (n,) in database.execute("select n from t order by n").fetchall()]
    _must_be_a_prefix(found, _commits(reported))


def lmdb(count: str, *flags: str) -> None:
    """Commit `count` keys. Each flag is an option of `lmdb.open`, such as `writemap=1`."""
    options = {}
    for flag in flags:
        name, _, value = flag.partition("=")
        options[name] = value == "1"

    with import_module("lmdb").open(".", map_size=1 << 20, lock=False, **options) as database:
        for number in range(int(count)):
            with database.begin(write=True) as transaction:
                transaction.put(b"%05d" % number, VALUE)
            print(number)


def lmdb_is_sound(reported: list[str]) -> None:
    with import_module("lmdb").open(".", lock=False) as database, database.begin() as transaction:
        items = list(transaction.cursor())
    assert all(value == VALUE for _, value in items), "a value is damaged"
    _must_be_a_prefix([int(key) for key, _ in items], _commits(reported))


def leveldb(first: str, count: str, sync: str = "") -> None:
    """Put `count` keys. The write buffer is so small that a new log begins every twenty or so."""
    plyvel = import_module("plyvel")
    with plyvel.DB(".", create_if_missing=True, write_buffer_size=1 << 16) as database:
        for number in range(int(first), int(first) + int(count)):
            database.put(b"%05d" % number, VALUE, sync=bool(sync))
            if sync:
                print(number)


def leveldb_is_sound(reported: list[str]) -> None:
    with import_module("plyvel").DB(".", create_if_missing=True) as database:
        found = [int(key) for key in database.iterator(include_value=False)]
    _must_be_a_prefix(found, _commits(reported))


def main(name: str, *arguments: str) -> None:
    """Run a workload once, or a checker on each crash state that a line of stdin names."""
    function = globals()[name]
    if not name.endswith("_is_sound"):
        function(*arguments)
        return

    # `lychgate crash --stays` sends the directory of each crash state, with the lines that the
    # workload had printed by then. It expects one line in reply: "ok", or what is wrong.
    for line in sys.stdin:
        request = json.loads(line)
        os.chdir(request["path"])
        try:
            function(request["reported"])
        except Exception as error:
            print(f"{type(error).__name__}: {error}".splitlines()[0], flush=True)
        else:
            print("ok", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
