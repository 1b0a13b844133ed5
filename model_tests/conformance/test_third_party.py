"""The adapters for other people's stores work, and each describes itself for docs/results.md."""

from __future__ import annotations

import pytest

from examples.third_party import Listed, all_stores, spec
from lychgate_conformance import Options, Verdict, all_cases, load_target, run

SHORT = (
    *("L0-ADD-001", "L0-ADD-005", "L0-REM-001", "L0-DEAD-001", "L0-DEAD-008", "L0-DEAD-013"),
    *("L0-FILE-001", "L0-FILE-008", "L1-OPEN-003"),
)


@pytest.mark.slow
@pytest.mark.parametrize("store", [it for it in all_stores() if not it.peer.server], ids=spec)
def test_mapping_keeps_the_contract(store: type[Listed]) -> None:
    """Every store and setting passes a small part of levels 0 and 1 (D2, D12, D16, D26, W2)."""
    if store.peer.version is None:
        pytest.skip(f"{store.peer.distribution} is not installed; ./test --all installs it")
    report = run(load_target(spec(store), in_process=True), Options(case_ids=SHORT))
    quiet = (Verdict.PASS, Verdict.NOT_SUPPORTED)
    trouble = [f"{it.case.id}: {it.message}" for it in report.results if it.verdict not in quiet]
    assert trouble == []
    assert sum(it.verdict is Verdict.PASS for it in report.results) == len(SHORT)


def test_every_store_says_what_its_mapping_is() -> None:
    """The page needs a description of each store, and a reason for each case that is left out."""
    known = {case.id for case in all_cases()}
    assert len({(it.peer.name, it.peer.setting) for it in all_stores()}) == len(all_stores()) >= 12
    for store in all_stores():
        peer = store.peer
        assert all((peer.setting, peer.promises, peer.mapping, peer.limits)), peer.name
        assert set(peer.leaves_out) <= known and all(peer.leaves_out.values())
