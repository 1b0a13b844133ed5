"""Every conversation in docs/reference/protocol.md really happens, and its adapter passes."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.adapter.schema import load
from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.report.text import as_text
from model_tests.harness.languages import STORE, python_adapter
from model_tests.harness.paths import ROOT

PAGE = ROOT / "docs/reference/protocol.md"
TEXT = PAGE.read_text(encoding="utf-8")
TALKS = re.findall(r"^```protocol\n(.*?)^```$", TEXT, re.MULTILINE | re.DOTALL)
QUEUE = "examples.sqlite_queue:SqliteQueue"


@pytest.mark.parametrize("number", range(len(TALKS)))
def test_a_shown_conversation_really_happens(number: int, tmp_path: Path) -> None:
    """The example adapter gives the replies that the page shows.

    Times and `…` match anything (D2, D30, L1).
    """
    lines = [line for line in TALKS[number].splitlines() if line]
    backend = QUEUE if '"profile":"delivery"' in TALKS[number] else STORE
    sent = [json.loads(line[2:]) for line in lines if line.startswith("→ ")]
    shown = [json.loads(line[2:]) for line in lines if line.startswith("← ")]
    assert len(sent) == len(shown) == len(lines) / 2
    for message in sent:
        if "path" in message:
            message["path"] = str(tmp_path / "store")
    done = subprocess.run(
        python_adapter(backend),
        input="".join(json.dumps(it) + "\n" for it in sent),
        capture_output=True,
        text=True,
        check=True,
    )
    for message, want, line in zip(sent, shown, done.stdout.splitlines(), strict=True):
        assert alike(json.loads(line), want), line
        verb = message["do"]
        protocol = load("protocol-1")
        assert protocol.problem(want, "reply") is None
        if "ok" in want:
            assert protocol.problem(message) is None
            assert protocol.problem(want["ok"], f"{verb}.result") is None


def alike(got: Any, shown: Any, name: str = "") -> bool:
    if shown == "…" or name == "failed_at":
        return type(got) is type(shown)
    if isinstance(shown, dict):
        same = isinstance(got, dict) and got.keys() == shown.keys()
        return same and all(alike(got[key], shown[key], key) for key in shown)
    if isinstance(shown, list):
        return len(got) == len(shown) and all(map(alike, got, shown))
    return bool(got == shown)


def test_the_adapter_in_the_page_passes(tmp_path: Path) -> None:
    """A reader who copies the adapter gets a conformant one (D2)."""
    (code,) = re.findall(r"^```python\n(.*?)^```$", TEXT, re.MULTILINE | re.DOTALL)
    (tmp_path / "adapter.py").write_text(code, encoding="utf-8")
    target = Target((sys.executable, str(tmp_path / "adapter.py")))
    for scenario in ("random-1", "adopt"):
        report = run(target, Options(scenario=scenario))
        assert report.exit_code == 0, as_text(report)


def rows(first: str) -> dict[str, list[str]]:
    """Find the table whose first header is `first`. Map each name in that column to its row."""
    table = TEXT.partition(f"\n| {first} |")[2].partition("\n\n")[0]
    found = {}
    for line in table.splitlines()[2:]:
        cells = [cell.strip() for cell in line.strip("|").split("|")]
        for name in re.findall(r"`([^`]+)`", cells[0]):
            found[name] = cells[1:]
    return found


def test_the_tables_are_those_of_the_suite() -> None:
    """The page lists the real capabilities, defaults, features and error codes."""
    defs = load("protocol-1").document["$defs"]
    shown = {name: cells[0].split(",")[0] for name, cells in rows("capability").items()}
    words = {True: "true", False: "false", "": "nothing"}
    assert shown == {name: words.get(it, f"`{it}`") for name, it in asdict(Capabilities()).items()}
    assert set(rows("feature")) == set(
        defs["hello.result"]["properties"]["features"]["items"]["enum"]
    )
    assert set(rows("code")) == set(defs["error"]["properties"]["code"]["enum"])


def test_every_verb_is_in_the_page() -> None:
    """The page must document every request that the schema defines."""
    for name in load("protocol-1").document["$defs"]:
        if name.endswith(".request"):
            assert f"`{name.removesuffix('.request')}`" in TEXT, name
