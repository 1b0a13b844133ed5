"""Every mutant fits its source, and the injector changes exactly what the edits say."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from lychgate_conformance.mutants import Mutant, catalogue, planted
from lychgate_conformance.mutants.mutant import read

SHOP = """
from contextlib import contextmanager

LIMIT = 3


def limit():
    return LIMIT


class Till:
    currency = "EUR"

    @property
    def cash(self):
        return 10

    def price(self):
        return 10

    @contextmanager
    def opened(self):
        yield "open"
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    (tmp_path / "little_shop.py").write_text(SHOP, encoding="utf-8")
    monkeypatch.syspath_prepend(tmp_path)
    yield import_module("little_shop")
    del sys.modules["little_shop"]


def mutant_of(*lines: str) -> Mutant:
    [mutant] = read("\n  ".join(("@ little_shop:Till\n\nbug: Has a bug.", *lines)))
    return mutant


@pytest.mark.parametrize("mutant", catalogue().values(), ids=catalogue())
def test_every_mutant_fits_its_source(mutant: Mutant) -> None:
    assert mutant.edits
    if "examples.postgres_claims" in mutant.places:
        pytest.importorskip("psycopg")
    if mutant.program:
        assert mutant.source(mutant.backend)
    else:
        with planted(mutant):
            pass


def test_code_that_was_imported_before_has_the_bug_only_during_the_block(shop: Any) -> None:
    till, limit = shop.Till(), shop.limit

    def seen() -> tuple[object, ...]:
        with till.opened() as state:
            return limit(), till.currency, till.cash, till.price(), state

    edits = ["- LIMIT = 3", "+ LIMIT = 4", '- "EUR"', '+ "USD"', '- "open"', '+ "ajar"']
    with planted(mutant_of(*edits, "in Till.cash", "- return 10", "+ return 0")):
        assert seen() == (4, "USD", 0, 10, "ajar")
    assert seen() == (3, "EUR", 10, 10, "open")


def test_an_override_can_call_the_original(shop: Any) -> None:
    original = shop.Till
    with planted(mutant_of("+ def price(self):", "+     return super().price() + 1")):
        assert shop.Till().price() == 11
    assert shop.Till is original and shop.Till().price() == 10


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        (("- return 10", "+ return 0"), "occurs 2 times in little_shop"),
        (("in limit", "- return 10", "+ return 0"), "occurs 0 times in limit"),
        (("in Till.gone", "- return 10", "+ return 0"), "there is no Till.gone"),
        (("- LIMIT = 3", "+ LIMIT = 4", "- = 3", "+ = 5"), "two edits overlap"),
    ],
)
def test_an_edit_that_does_not_fit_is_an_error(
    shop: Any, lines: tuple[str, ...], reason: str
) -> None:
    with pytest.raises(LookupError, match=f"the mutant bug no longer fits: .*{reason}"):
        with planted(mutant_of(*lines)):
            pass


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("@shop\nbug: Is one.\n  + a", "no line with @"),
        ("@ shop\nbug Is one.\n  + a", "belongs to no mutant"),
        ("@ shop\nbug: Is one.\n  + a\n + b", "belongs to no mutant"),
        ("@ shop\nbug: Is one.\n  + a\n\n  + b", "belongs to no mutant"),
        ("@ shop\nbug: Is one.\n  suit kill\n  + a", "may begin with 'suit'"),
        ("@ shop\nbug: Is one.\n  - a\n  in f\n  - b\n  + c", "replaces 'a'"),
        ("@ shop\nbug: Is one.\n  walk A\n  + a\n  walk B", "two notes"),
    ],
)
def test_no_line_of_a_catalogue_is_skipped(text: str, complaint: str) -> None:
    with pytest.raises(ValueError, match=complaint):
        list(read(text))
