"""Only an error about a task's values is `Refused`, and only a sure rollback is definite."""

from __future__ import annotations

import pymysql
import pytest

from lychgate import Refused, Sql, SqlError
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from model_tests.harness.database import do


@pytest.mark.parametrize(
    ("condition", "kind", "remedy"),
    [
        ("program_limit_exceeded", SqlError, "VACUUM"),  # The stop before a wraparound has this.
        ("sequence_generator_limit_exceeded", SqlError, "fix the cause"),
        ("division_by_zero", SqlError, "fix the cause"),
        ("string_data_right_truncation", Refused, "make the task smaller"),
    ],
)
def test_an_outage_of_postgres_is_not_the_fault_of_a_task(postgres, condition, kind, remedy):
    url = postgres.new_schema()
    apply(driver_of(url, str))
    body = f"BEGIN RAISE {condition}; END"
    do(url, f"CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS '{body}'")
    do(url, "CREATE TRIGGER fail BEFORE INSERT ON lychgate_tasks EXECUTE FUNCTION fail()")
    with Sql(url) as backend, pytest.raises(kind, match=remedy):
        backend.add_task("small")


@pytest.mark.parametrize(("severity", "is_lost"), [("ERROR", False), ("PANIC", True)])
def test_a_panic_of_postgres_may_follow_a_commit(severity, is_lost):
    """The pool takes a failed single statement as definite unless the session is lost."""
    from psycopg.errors import IoError
    from psycopg.pq import DiagnosticField

    info = {DiagnosticField.SEVERITY_NONLOCALIZED: severity.encode()}
    error = IoError("could not fdatasync file", info=info)
    assert driver_of("postgresql:///shop", str).failure(error).lost == is_lost


@pytest.mark.parametrize(
    ("number", "flag", "remedy"),
    [
        (1036, "again", "read-only"),
        (1130, "lost", "from this host"),
        (1153, "refused", "max_allowed_packet and restart"),
        (1180, "lost", "call again"),
        (1862, "lost", "expired"),
    ],
)
def test_errors_of_mariadb(number, flag, remedy):
    failure = driver_of("mariadb:///shop", str).failure(pymysql.OperationalError(number, "text"))
    assert getattr(failure, flag) and remedy in failure.remedy
