"""TLC runs without its cache of arguments where that could hide states, and only there."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from lychgate_tools.cli import main
from lychgate_tools.tlc import argument_cache, cfg, sany, toolchain
from lychgate_tools.ui.errors import ExitCode

pytestmark = pytest.mark.slow

_MODULE = r"""---- MODULE Pair ----
EXTENDS Naturals
CONSTANT Hook(_, _)
VARIABLES x, y
Pick(a, b) == a \in {1, 2} /\ b = a
Copy(a) == x' \in {1, 2} /\ y' = a
Renamed(a, b) == LET c == a IN Pick(c, b)
Sum(a) == Copy(a + 0)
Apply(Op(_)) == Op(x')
ApplyTo(Op(_), a) == Op(a)
Do(number, step) == Pick(number, 1) /\ step
Double(a) == 2 * a
Small(a) == a < 9 /\ y' = Double(a)
Twin == INSTANCE Helper
Primed == INSTANCE Open WITH c <- x', d <- y', Use <- Sum
Unprimed == INSTANCE Open WITH c <- x, d <- y, Use <- Sum
Given(a) == INSTANCE Open WITH c <- a, d <- y', Use <- Copy
Hooked == INSTANCE Closed
INSTANCE Base
One == 1
NewX == x'
RECURSIVE Total(_), AllSmall(_)
Total(n) == IF n = 0 THEN 0 ELSE n + Total(n - 1)
AllSmall(n) == IF n = 0 THEN TRUE ELSE n < 9 /\ AllSmall(n - 1)
Fits(a) == Total(a) < 9 /\ (IF Total(a) > 0 THEN TRUE ELSE FALSE) /\ {Total(a)} \subseteq Nat
Guarded(a) == (CASE AllSmall(a) -> TRUE [] OTHER -> FALSE) /\ (AllSmall(a) => y' = Total(a))
Both(a, step) == step /\ y' = a
Handed(a, step) == Both(a + 0, step)
Keep(a) == (UNCHANGED x \/ x' = 2) /\ y' = a
Kept(a) == Keep(a + 0)
Table(a) == [i \in {1} |-> Sum(a)]
Send(a) == y' = a
Announce(a) == Send(a + 0)
Swapped == INSTANCE Base WITH x <- y, y <- x
THEOREM IsOne == x' = 1
Count(a) == Copy(IF a THEN 1 ELSE 2)
Prime(a) == a'
Via(Op(_)) == LET Get(a) == Op(a) IN Copy(Get(x))

Init == x = 1 /\ y = 1
ChosenInit == Renamed(x, y)
Direct == Pick(x', y')
OfTheOldState == Sum(x)
WithAnAction == Do(1, Direct)
Evaluated == x' \in {1, 2} /\ Small(x')
ThroughLet == Renamed(x', y')
ThroughSum == Sum(x')
ThroughHook == Hook(x', y')
ThroughOperator == Apply(Sum)
ThroughInstance == Twin!Outer(x', y')
ThroughBoth == ApplyTo(Sum, x')
ThroughConstant == Primed!Add
ThroughUse == Primed!Pass
OfOldConstants == Unprimed!Add /\ Unprimed!Pass
ThroughGiven == Given(x')!Add
OfTheHook == Hooked!Call
OfOne == Copy(One)
Recursive == x' \in {1, 2} /\ Fits(x') /\ Guarded(x') /\ AllSmall(x')
ThroughAction == Handed(x', x' \in {1, 2})
ThroughUnchanged == Kept(x')
ThroughFunction == Table(x')[1]
ThroughBranches == \E i \in {1} : \A j \in {1} : i = j => IF x = 0 THEN FALSE ELSE ThroughSum
ThroughCase == CASE x = 0 -> FALSE [] OTHER -> Here :: ThroughSum
AlreadyChosen == x' \in {1, 2} /\ Announce(x')
ThroughSwapped == Swapped!Pass(y')
OtherOfSwapped == x' \in {1, 2} /\ Swapped!Later(x')
ThroughTheorem == Count(IsOne)
ThroughPrimer == Via(Prime)
ThroughBuiltIn == Via(')
Spec == Init /\ [][OfTheOldState]_<<x, y>>
ChosenSpec == ChosenInit /\ [][Direct]_<<x, y>>
NeverTwo == y # 2
====
"""
_HELPER = r"""---- MODULE Helper ----
Inner(a, b) == a \in {1, 2} /\ b = a
Outer(a, b) == Inner(a, b)
====
"""
_OPEN = r"""---- MODULE Open ----
EXTENDS Naturals
CONSTANTS c, d, Use(_)
Choose(a) == c \in {1, 2} /\ d = a
Add == Choose(c + 0)
Pass == Use(c)
====
"""
_CLOSED = r"""---- MODULE Closed ----
CONSTANT Hook(_, _)
VARIABLES x, y
Call == Hook(x', y')
====
"""
_BASE = r"""---- MODULE Base ----
VARIABLES x, y
LOCAL Take(a) == x' \in {1, 2} /\ y' = a
LOCAL Give(a) == Take(a)
Inherited == Give(x')
Pass(a) == Take(a)
LOCAL Set(a) == x' = a
Later(a) == Set(a)
====
"""
_MODULES = {"Pair": _MODULE, "Helper": _HELPER, "Open": _OPEN, "Closed": _CLOSED, "Base": _BASE}


def test_only_a_parameter_that_passes_a_choice_on_is_unsafe() -> None:
    safe = [
        *("NEXT Direct", "NEXT OfTheOldState", "NEXT WithAnAction", "NEXT Evaluated"),
        *("NEXT ThroughHook CONSTANT Hook <- Pick", "INIT Init", "SPECIFICATION Spec"),
        *("NEXT OfOldConstants", "NEXT OfOne", "NEXT Direct CONSTANT Direct <- OfOne"),
        "NEXT OfTheHook CONSTANT Hook <- Pick",
        *("NEXT Recursive", "NEXT AlreadyChosen", "NEXT OtherOfSwapped"),
    ]
    unsafe = [
        *("NEXT ThroughLet", "NEXT ThroughSum", "NEXT ThroughOperator", "NEXT ThroughInstance"),
        *("NEXT ThroughHook CONSTANT Hook <- Renamed", "INIT ChosenInit"),
        *("SPECIFICATION ChosenSpec", "NEXT ThroughBoth", "NEXT Inherited"),
        *("NEXT ThroughConstant", "NEXT ThroughUse", "NEXT OfOne CONSTANT One <- NewX"),
        *("NEXT Direct CONSTANT Direct <- ThroughSum", "NEXT ThroughGiven"),
        *("NEXT ThroughAction", "NEXT ThroughUnchanged", "NEXT ThroughFunction"),
        *("NEXT ThroughBranches", "NEXT ThroughCase", "NEXT ThroughSwapped", "NEXT ThroughTheorem"),
        *("NEXT ThroughPrimer", "NEXT ThroughBuiltIn"),
    ]
    parsed = sany.parse(toolchain.find(), _MODULES, "Pair")
    found = [
        text
        for text in safe + unsafe
        if not argument_cache.stale_argument(parsed, cfg.parse(text), _MODULES)
    ]
    assert found == safe


def _write(folder: Path, action: str) -> None:
    for name, source in _MODULES.items():
        (folder / f"{name}.tla").write_text(source)
    config = f"INIT Init NEXT {action} CONSTANT Hook <- Pick INVARIANT NeverTwo"
    (folder / "Pair.cfg").write_text(config)


@pytest.mark.parametrize("action", ["ThroughLet", "ThroughSum"])
def test_a_stale_argument_hides_no_violation(
    action: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Plain TLC 2.15 passes both models, and plain TLC 2.19 the second."""
    _write(tmp_path, action)
    assert main(["check", str(tmp_path)]) == ExitCode.FAILED
    out = capsys.readouterr().out
    assert "violates NeverTwo" in out and "LazyValue" not in out


@pytest.mark.parametrize(("version", "is_off"), [("", True), ("2.19", True), ("2026.03.19", False)])
def test_only_a_tlc_that_may_lack_the_repair_loses_its_cache(
    version: str,
    is_off: bool,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tools = replace(toolchain.find(), version=version)
    monkeypatch.setattr(toolchain, "find", lambda: tools)
    _write(tmp_path, "ThroughSum")
    main(["check", str(tmp_path)])
    err = capsys.readouterr().err
    assert ("cache of arguments could hide states" in err) == is_off
    assert ("the argument at Pair:" in err) == is_off
