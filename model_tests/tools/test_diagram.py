"""`./dev diagram` draws a reduced form of TLC's state graph."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from dev import diagram
from dev.cli import main as dev
from dev.diagram import ANYWHERE, DIAGRAMS, Drawn
from lychgate_tools.check.manifest import load
from lychgate_tools.check.spec_dir import locate

PAGE = Path(__file__).resolve().parents[2] / "docs" / "diagrams"


def test_every_diagram_is_of_a_quick_model_that_holds() -> None:
    """A picture of a broken design would mislead the reader."""
    models = {model.name: model for model in load(locate(None)).models}
    for drawn in DIAGRAMS.values():
        model = models[drawn.model]
        assert model.positive and model.time_class == "quick"


def test_arrows_from_most_places_become_one() -> None:
    """A crash may happen in any state, and one arrow is enough to show that."""
    ring = {("a", "b"): {"B"}, ("b", "c"): {"C"}, ("c", "a"): {"A"}}
    falls = {(place, "down"): {"Crash"} for place in "abc"}
    reduced = diagram._reduced({**ring, **falls})
    assert (ANYWHERE, "down", ("Crash",)) in reduced
    assert len(reduced) == len(ring) + 1
    assert diagram._reduced(ring) == tuple((a, b, tuple(steps)) for (a, b), steps in ring.items())


def test_the_lock_is_taken_checked_and_given_back(capsys: pytest.CaptureFixture[str]) -> None:
    """The diagram, which comes from TLC's own graph, has the steps of the specification.

    See requirements D10, D15 and D24.
    """
    assert dev(["diagram", "lock", "--json"]) == 0
    (drawn,) = json.loads(capsys.readouterr().out)
    arrows = {(it["from"], it["to"]): it["steps"] for it in drawn["arrows"]}
    assert drawn["initial"] == ["idle"]
    assert arrows["Lock", "CheckLock"] == ["Lock"]
    assert arrows["CheckLock", "CloseLock"] == ["CheckLock", "FailToLock"]
    assert arrows[ANYWHERE, "idle"] == ["Kill"]
    assert ("OpenLock", "CheckLock") not in arrows


@pytest.mark.parametrize("form", ["text", "mermaid", "dot"])
def test_every_form_has_every_arrow(form: str) -> None:
    """Every format shows all labels, including those that contain spaces."""
    arrows = (("idle", "start.Open", ("Call",)), ("start.Open", "not due", ("Open", "Fail")))
    text = diagram.FORMATS[form](Drawn("small", "a test", "None", ("idle",), arrows))
    assert text.count("->" if form != "mermaid" else "-->") == 2 + (form == "mermaid")
    for word in ("Call", "Fail", "not due"):
        assert word in text


def test_the_pictures_of_the_docs_are_of_this_spec() -> None:
    """Each picture carries a digest of its graph. This test checks the three that are quick."""
    assert {path.stem for path in PAGE.glob("*.svg")} == set(DIAGRAMS)
    for name in ("lock", "queue-task", "sql-task"):
        svg = (PAGE / f"{name}.svg").read_text(encoding="utf-8")
        drawn = diagram.draw(name, locate(None))
        assert diagram.digest_in(svg) == diagram.digest(drawn), "./dev diagram --format svg"


@pytest.mark.skipif(shutil.which("dot") is None, reason="`dot` needs the package graphviz")
def test_a_picture_carries_what_it_was_drawn_from() -> None:
    """The picture contains no comment of Graphviz, because that would differ between versions."""
    drawn = Drawn("small", "a test", "None", ("idle",), (("idle", "busy", ("Call",)),))
    svg = diagram.as_svg(drawn)
    assert diagram.digest_in(svg) == diagram.digest(drawn)
    assert svg.count("<!--") == 1 and "Call" in svg and svg.rstrip().endswith("</svg>")


def test_mistakes_are_reported(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The mistakes are an unknown name, an unwritable path, and a missing Graphviz."""
    assert dev(["diagram", "lok"]) == 4
    assert "did you mean lock?" in capsys.readouterr().err
    (tmp_path / "file").touch()
    assert dev(["diagram", "lock", "--write", str(tmp_path / "file")]) == 4
    assert "cannot write" in capsys.readouterr().err
    monkeypatch.setattr(shutil, "which", lambda _name: None)
    assert dev(["diagram", "lock", "--format", "svg"]) == 2
    assert "apt install graphviz" in capsys.readouterr().err
