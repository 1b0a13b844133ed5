"""`lychgate sql status` finds a server that is unfit for the queue, and its remedies work."""

from __future__ import annotations

import json
import re

import pytest

from lychgate import Sql
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from model_tests.harness.database import ask, do
from model_tests.harness.programs import main

RESTART = "ALTER TABLE lychgate_dead_tasks ALTER id RESTART"


def with_tables(server):
    url = server.new_schema()
    apply(driver_of(url, str))
    return url


def report(url, capsys):
    capsys.readouterr()
    code = main(["sql", "status", "--json", url])
    found = json.loads(capsys.readouterr().out)
    assert code == (1 if found["problems"] else 0)
    return found


def add_dead(url, *contexts):
    with Sql(url) as backend:
        for context in contexts:
            backend.add_dead_task("same", context, "no", "T", 1)


def as_role(url, rights):
    """Create a role that has these rights on the tables and none on the sequence."""
    [(schema,)] = ask(url, "SELECT current_schema()")
    do(url, f"CREATE ROLE in_{schema} LOGIN")
    do(url, f"GRANT USAGE ON SCHEMA {schema} TO in_{schema}")
    do(url, f"GRANT {rights} ON ALL TABLES IN SCHEMA {schema} TO in_{schema}")
    return url.replace("lychgate@", f"in_{schema}@")


@pytest.mark.parametrize("is_owner", [True, False])
def test_a_sequence_that_is_behind_its_table(postgres, capsys, is_owner):
    owner = with_tables(postgres)
    url = owner if is_owner else as_role(owner, "SELECT, INSERT, UPDATE, DELETE")
    add_dead(url, *range(5))
    assert report(url, capsys)["problems"] == []

    do(owner, RESTART)  # Logical replication leaves it like this.
    assert main(["sql", "status", url]) == 1
    assert "behind its table" in " ".join(capsys.readouterr().out.split())
    [problem] = report(url, capsys)["problems"]

    do(owner, problem["remedy"].partition("run: ")[2])
    assert report(url, capsys)["problems"] == []
    assert ask(owner, "SELECT count(*) FROM lychgate_dead_tasks") == [(5,)]


def test_a_reader_is_told_that_the_sequence_is_not_checked(postgres, capsys):
    url = with_tables(postgres)
    add_dead(url, 1)
    found = report(as_role(url, "SELECT"), capsys)
    assert found["problems"] == [] and "not checked" in found["notes"][0]


def test_a_session_that_cannot_write_draws_no_number(postgres, capsys):
    """Every session of a standby is read-only in the same way."""
    owner = with_tables(postgres)
    add_dead(owner, 1)
    url = as_role(owner, "SELECT, INSERT, UPDATE, DELETE")
    do(url, "ALTER ROLE CURRENT_USER SET default_transaction_read_only = on")
    found = report(f"{url}&target_session_attrs=any", capsys)
    assert found["problems"] == [] and "not checked" in found["notes"][0]


def test_dead_tasks_keep_their_order_when_the_sequence_is_behind(postgres):
    """The sequence gives two free numbers that are too low, and then numbers that are taken."""
    owner = with_tables(postgres)
    add_dead(owner, *range(20))
    do(owner, "DELETE FROM lychgate_dead_tasks WHERE id <= 2")
    do(owner, RESTART)

    url = as_role(owner, "SELECT, INSERT, UPDATE, DELETE")
    add_dead(url, *range(20, 24))
    with Sql(url) as backend:
        assert [dead.context for dead in backend.list_dead_tasks()] == list(range(2, 24))


@pytest.mark.slow
@pytest.mark.parametrize("own_server", ["mariadb"], indirect=True)
def test_a_mariadb_that_does_not_flush_its_commits(own_server, capsys, monkeypatch):
    url = with_tables(own_server)

    def cured_settings():
        remedies = [problem["remedy"] for problem in report(url, capsys)["problems"]]
        found = [re.search(r"SET GLOBAL (\w+) = \w+", remedy) for remedy in remedies]
        for match in found:
            do(url, match[0])
        assert report(url, capsys)["problems"] == []
        return [match[1] for match in found]

    flush = "innodb_flush_log_at_trx_commit"
    for value, wrong in ((0, [flush]), (2, [flush]), (3, []), (1, [])):
        do(url, f"SET GLOBAL {flush} = {value}")
        assert cured_settings() == wrong

    command = [*own_server._serve(), "--log-bin=binary", "--binlog-format=STATEMENT"]
    monkeypatch.setattr(own_server, "_serve", lambda: command)
    own_server.stop()
    own_server.start()
    assert cured_settings() == ["sync_binlog", "binlog_format"]
