"""`./dev contracts` never passes a contract that CrossHair has not confirmed."""

from __future__ import annotations

import ast
import json
from pathlib import Path

import pytest

from dev import contracts
from dev.cli import main as dev
from dev.contracts import Contract, explore, find, judge

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("stdout", "stderr", "code", "verdict"),
    [
        ("m.py:3: info: Confirmed over all paths.\n", "", 0, "confirmed"),
        ("m:3: info: Confirmed over all paths.\nm:4: info: Not confirmed.\n", "", 0, "unconfirmed"),
        ("m.py:3: error: false when calling f(0)\n", "", 1, "refuted"),
        ("m.py:3: info: Unable to meet precondition.\n", "", 0, "unreached"),
        ("", "", 0, "unreached"),
        ("", "Traceback …\nValueError: not enough values\n", 1, "unreached"),
        ("m.py:3: info: Confirmed over all paths.\n", "", 2, "unreached"),
    ],
)
def test_verdicts(stdout: str, stderr: str, code: int, verdict: str) -> None:
    assert judge(stdout, stderr, code)[0] == verdict


def test_contracts_are_found_wherever_they_are() -> None:
    """The search covers packages and test helpers, and both functions and methods."""
    names = {target.name for target in find()}
    assert "lychgate.queue.policy.backoff" in names
    assert "engine.contracts_engine.tail_scan" in names
    tree = ast.parse(
        'class A:\n def f(self):\n  """x\n\n  post: True\n  """\n'
        'async def g():\n """\n post: True\n """\ndef h():\n "no contract"\n'
    )
    assert list(contracts._in(tree, "m")) == [Contract("m.A.f", False), Contract("m.g", True)]


def test_async_contracts_are_unreached() -> None:
    """CrossHair ignores coroutines, and its silence must not count as a confirmation."""
    assert explore(Contract("m.g", True), 1.0).verdict == "unreached"


@pytest.mark.parametrize(
    ("body", "seconds", "verdict", "code"),
    [
        ("return n + 1", "60", "confirmed", 0),
        ("return n if n == 12345 else n + 1", "60", "refuted", 1),
        ("return len([None for _ in range(n + 1)])", "2", "unconfirmed", 1),
    ],
)
def test_only_a_confirmed_contract_passes(
    body: str,
    seconds: str,
    verdict: str,
    code: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The last function is correct, but CrossHair cannot finish: it has a path for every number."""
    contract = '"""\n    pre: n >= 0\n    post: __return__ > n\n    """'
    (tmp_path / "area").mkdir()
    source = f"def above(n: int) -> int:\n    {contract}\n    {body}\n"
    (tmp_path / "area" / "contracts_small.py").write_text(source)
    monkeypatch.setattr(contracts, "_tests", lambda: tmp_path)
    name = "area.contracts_small.above"
    assert dev(["contracts", name, "--per-condition", seconds, "--json"]) == code
    assert [found["verdict"] for found in json.loads(capsys.readouterr().out)] == [verdict]
