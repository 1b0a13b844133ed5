"""A database that is too old is rejected with its version, and not with a misleading error."""

from __future__ import annotations

import pytest

from lychgate import ConfigError, Sql
from lychgate.sql.driver import check_version
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply


def test_an_old_database_is_rejected(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    engine = driver_of(url, str).name
    monkeypatch.setattr(f"lychgate.sql.{engine}.OLDEST_VERSION", "100.1")
    message = r"has version [\d.]+, but lychgate needs 100.1 or newer"

    with pytest.raises(ConfigError, match=message):
        apply(driver_of(url, str))
    with pytest.raises(ConfigError, match=message), Sql(url) as backend:
        backend.depth()


@pytest.mark.parametrize("version", ["10.6", "10.6.0", "10.11.6", "11.0.2"])
def test_the_oldest_version_and_later_ones_are_accepted(version: str) -> None:
    check_version("MariaDB", version, "10.6")
