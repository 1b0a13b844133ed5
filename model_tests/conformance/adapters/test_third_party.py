"""The adapters for other people's stores work, and each describes itself for the results page."""

from __future__ import annotations

import pytest

from examples.third_party import Listed, all_stores, spec
from lychgate_conformance import Options, Target, run

CALLS = "task:a task:b task:a dead:a dead:b dead:a find:a done:a drop:b pending list close"


@pytest.mark.slow
@pytest.mark.parametrize("store", [it for it in all_stores() if not it.peer.server], ids=spec)
def test_a_mapping_has_the_seven_methods(store: type[Listed]) -> None:
    if store.peer.version is None:
        pytest.skip(f"{store.peer.distribution} is not installed; ./test --all installs it")
    report = run(Target(spec(store)), Options(kinds=("calls",), scenario=CALLS))
    assert (report.exit_code, list(report.findings)) == (0, [])


def test_every_store_says_what_its_mapping_is() -> None:
    assert len({(it.peer.name, it.peer.setting) for it in all_stores()}) == len(all_stores())
    for peer in (it.peer for it in all_stores()):
        assert all((peer.setting, peer.mapping, peer.limits)), peer.name
