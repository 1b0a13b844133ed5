"""A temporal guarantee is rewritten for one step, or refused if that would hide a difference."""

from __future__ import annotations

import pytest

from lychgate_tools.tlc import sany, toolchain
from model_tests.derived.proofs.one_step import UnknownForm, about_one_step

pytestmark = pytest.mark.slow

MODULE = r"""---- MODULE Forms ----
VARIABLES x, y
Stays == \A k \in {1, 2} : [][x = k => x' = k]_x
LeadsTo == x = 1 ~> y = 1
Always == [](x = 2 => <>(y = 2))
Both == Stays /\ LeadsTo
OnlyAtFirst == x = 1 => [][x' = 1]_x
ForFirstValues == \A k \in {x} : [][x' = k]_x
Either == Stays \/ LeadsTo
Nested == x = 1 ~> [](y = 1)
====
"""


@pytest.fixture(scope="module")
def parsed() -> sany.Parsed:
    return sany.parse(toolchain.find(), {"Forms": MODULE}, "Forms")


def _rewritten(parsed: sany.Parsed, *names: str) -> str:
    """Return the rewritten module without its white space and its parentheses."""
    bodies = [it.body for it in parsed.definitions.values() if it.name in names]
    text = about_one_step(MODULE, parsed, bodies)
    return "".join(text.replace("(", "").replace(")", "").split())


def test_each_known_form_is_rewritten(parsed: sany.Parsed) -> None:
    text = _rewritten(parsed, "Both", "Always")
    assert r"Stays==\Ak\in{1,2}:[x=k=>x'=k]_x" in text
    assert r"LeadsTo==x=1=>y=1\/y=1'" in text
    assert r"Always==x=2=>y=2\/y=2'" in text


@pytest.mark.parametrize("name", ["OnlyAtFirst", "ForFirstValues", "Either", "Nested"])
def test_any_other_form_is_refused(parsed: sany.Parsed, name: str) -> None:
    with pytest.raises(UnknownForm, match=r"Forms:\d+ cannot be compared.* Write it as"):
        _rewritten(parsed, name)
