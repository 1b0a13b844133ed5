"""The scenarios for single rules demand nothing that the others did not demand of a store."""

from __future__ import annotations

from collections.abc import Mapping
from typing import ClassVar

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.mutants.stores.durable import Durable, Row
from lychgate_conformance.report.text import as_text
from model_tests.harness.needs import needs_strace


class SmallColumn(Durable):
    """A store whose files the suite does not see, with room for 64 KiB in each dead task."""

    capabilities: ClassVar[Mapping[str, object]] = {"pending_scope": "all", "any_text": False}

    def append(self, file: str, row: Row) -> None:
        if file == self.dead and len(self.line(row)) > 65_535:
            raise ValueError("the dead task is too large")
        super().append(file, row)


class NumbersItsTasks(Durable):
    """A store that chooses its ids, and promises nothing about its tasks after a power cut."""

    capabilities: ClassVar[Mapping[str, object]] = {
        **Durable.capabilities,
        "caller_ids": False,
        "fsync_policy": "never",
    }


def test_a_server_need_not_take_a_huge_dead_task() -> None:
    report = run(Target(SmallColumn), Options(["calls"], "add-huge"))
    assert report.exit_code == 0, as_text(report)


@pytest.mark.slow
@needs_strace
def test_many_calls_without_an_fsync_do_not_make_a_run_inconclusive() -> None:
    options = Options(["calls", "power-cut"], "remove-many-tasks,only-add-task")
    report = run(Target(NumbersItsTasks), options)
    assert report.exit_code == 0, as_text(report)
