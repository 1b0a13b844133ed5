"""Nothing records a program under gVisor, where the recorded calls often do not explain the files.

These tests supply the kernel's name, so they need no gVisor.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from lychgate_conformance import NotTested
from lychgate_conformance.linux.strace import strace_path
from lychgate_tools.cli import main

pytestmark = pytest.mark.skipif(strace_path() is None, reason="strace is not installed")

REFUSAL = "this sandbox runs on gVisor, but testing power cuts needs a real Linux kernel"
KERNELS = {
    "by its build date": ("4.4.0", "#1 SMP Sun Jan 10 15:06:54 PST 2016"),
    "by its release": ("4.19.0-gvisor", "#1 SMP"),
}


@pytest.fixture(autouse=True, params=KERNELS)
def _under_gvisor(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    release, version = KERNELS[request.param]
    kernel = os.uname_result(("Linux", "sandbox", release, version, os.uname().machine))
    monkeypatch.setattr(os, "uname", lambda: kernel)
    monkeypatch.chdir(tmp_path)


def test_crash_does_not_start_the_program(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["crash", "--", "touch", "started"]) == 2
    assert REFUSAL in capsys.readouterr().err
    assert not Path("started").exists()


def test_the_fixture_does_not_call_the_function(crash_states: Callable[..., object]) -> None:
    with pytest.raises(NotTested, match=REFUSAL):
        crash_states(Path("called").touch)
    assert not Path("called").exists()


def test_a_power_cut_is_not_tested(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["conform", "disk", "--only", "power-cut", "--scenario", "add-dead"]) == 2
    assert REFUSAL in capsys.readouterr().out
