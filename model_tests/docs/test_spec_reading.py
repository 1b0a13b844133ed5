"""No step of a store reads the history variables, which exist only to state the guarantees."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lychgate_tools.tlc import sany, toolchain
from lychgate_tools.tlc.spec_dir import Spec
from model_tests.harness.paths import ROOT

MODULES = Spec(ROOT / "spec").modules()


def _readers_of_history(root: str, steps: str) -> set[str]:
    """Return the definitions that read a variable of `History`, other than to update one."""
    parsed = sany.parse(toolchain.find(), MODULES, root)
    history = parsed.named("History")
    assert history is not None
    observed = {node.name for node in history.body.operands}

    def readers(node: sany.Expr, home: str, seen: set[str]) -> Iterator[str]:
        target = [it.name for left in node.operands[:1] if node.name == "=" for it in left.walk()]
        if node.name == "UNCHANGED" or target in (["'", name] for name in observed):
            return
        if node.uid in parsed.definitions:
            if node.uid not in seen:
                seen.add(node.uid)
                yield from readers(parsed.definitions[node.uid].body, node.name, seen)
        elif node.uid and node.name in observed:
            yield home
        for operand in node.operands:
            yield from readers(operand, home, seen)

    start = parsed.named(steps)
    assert start is not None
    return set(readers(start.body, steps, set()))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("root", "steps", "outsiders"),
    [
        ("Delivery", "Next", {"Foreign", "DeleteSegment"}),
        ("DeliverySpec", "Next", set()),
        ("Queue", "Next", set()),
        ("Sql", "Next", {"MayPut", "RetryDead", "Done"}),
        ("Wal", "Next", {"Add"}),
    ],
)
def test_no_store_reads_the_observer(root: str, steps: str, outsiders: set[str]) -> None:
    """The engine has no such memory. Only callers know what they did and what was acknowledged."""
    assert _readers_of_history(root, steps) == outsiders
