"""A model does not pass on the old translation of its PlusCal, and a current one is recognised."""

from __future__ import annotations

import re
import shlex
import subprocess
import zlib
from dataclasses import replace
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from lychgate_tools.cli import main
from lychgate_tools.tlc import java, toolchain
from lychgate_tools.tlc.pluscal import Current, Differs, compare
from lychgate_tools.tlc.runner import Runner
from lychgate_tools.ui.errors import ExitCode

pytestmark = pytest.mark.slow

_MODULE = r"""---- MODULE Counter ----
EXTENDS Naturals, TLC
(* --algorithm Counter
variables x = 0, other = 0;
define
  Less(a, b) == a < b
end define;
process Worker \in {1}
begin
  Count: while Less(x, 2) do x := x + 1; end while;
  Last: if x > 9 then skip; else await x > 0; assert x < 9; end if;
end process;
end algorithm; *)
\* BEGIN TRANSLATION
\* END TRANSLATION
Small == x < 4
====
"""
_TOOLS = cache(toolchain.find)


@cache
def _translated(module: str = _MODULE, *options: str) -> str:
    """Return a module as the translator writes it, but without its checksums."""
    tools = _TOOLS()
    with TemporaryDirectory() as directory:
        file = Path(directory, "Counter.tla")
        file.write_text(module)
        command = ["pcal.trans", "-nocfg", *options, file.name]
        java.run(
            [str(tools.java)], tools.jar, file.parent, command, toolchain.environment(), 120
        ).check_returncode()
        return re.sub(r"TRANSLATION.*", "TRANSLATION", file.read_text())


def _edited(old: str, new: str) -> str:
    """Return the translated module with the first occurrence of a text replaced."""
    assert old in _translated()
    return _translated().replace(old, new, 1)


def _differs(source: str) -> bool:
    """Return True if the algorithm of a module has a translation, and it is another one."""
    comparison = compare(_TOOLS(), source)
    return isinstance(comparison, Differs) and comparison.fresh is not None


@pytest.mark.parametrize("option", ["wf", "termination", "noDoneDisjunct"])
def test_an_option_of_the_translator_counts_only_in_the_module(option: str) -> None:
    """The translation with -wf is also that of an algorithm which has since lost its `fair`."""
    source = _translated(_MODULE, f"-{option}")
    assert _differs(source)
    with_option = source.replace(
        "(* --algorithm", f"(* PlusCal options ({option}) *)\n(* --algorithm"
    )
    assert compare(_TOOLS(), with_option) == Current()


def test_labels_from_the_translator_are_no_edit() -> None:
    source = _translated(_MODULE.replace("Count:", ""), "-label", "-labelRoot", "Step")
    assert "Step1" in source and compare(_TOOLS(), source) == Current()


def test_another_translator_and_a_new_comment_are_no_edit() -> None:
    """Newer translators put `pc` first, and older ones have no definition `Terminating`."""
    source = _edited("(* --algorithm", "\\* This moves the assertion.\n(* --algorithm")
    source, moved = re.subn(r"x, other, pc|pc, x, other", "other, pc, x", source)
    source, removed = re.subn(r"Terminating ==.*\n.*\n", "", source)
    spelt_out = r'((\A self \in ProcSet: pc[self] = "Done") /\ UNCHANGED vars)'
    source = source.replace("\\/ Terminating", f"\\/ (* Disjunct *)\n              {spelt_out}")
    assert moved and removed and compare(_TOOLS(), source) == Current()


def test_no_checksum_vouches_for_a_translation_that_differs() -> None:
    lines = _translated().split("TRANSLATION")[1].splitlines()[:-1]
    checksum = f'BEGIN TRANSLATION (chksum(tla) = "{zlib.crc32("".join(lines).encode()):x}")'
    source = _edited("x' = x + 1", "x' = 1 + x").replace("BEGIN TRANSLATION", checksum)
    assert _differs(source)


@pytest.mark.parametrize("label", ["Terminating", "Termination", "vars"])
def test_a_label_may_have_a_name_that_the_translator_uses(label: str) -> None:
    """The translator defines the first two only for an algorithm that can end."""
    loop = f"begin Count: while TRUE do x := 1; {label}: x := 2; end while;"
    source = _translated(re.sub(r"process Worker.*end process;", loop, _MODULE, flags=re.S))
    assert _differs(source.replace("x := 2", "x := 5"))


def test_the_indentation_of_an_expression_counts() -> None:
    """In the first form, the implication lies inside the last conjunct."""
    inside, outside = "/\\ a < b\n      /\\ a < 9\n         => TRUE", "\n  => TRUE"
    source = _translated(_MODULE.replace(" a < b", f"\n      {inside}"))
    assert _differs(source.replace("\n         => TRUE", outside, 1))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("Less(a, b)", "Less(b, a)"),
        ("assert x < 9; end if;", "end if; assert x < 9;"),  # Only the indentation changes.
    ],
)
def test_an_edit_of_the_algorithm_is_noticed(old: str, new: str) -> None:
    assert _differs(_edited(old, new))


def test_an_edit_of_an_endless_loop_is_noticed() -> None:
    """The translator leaves out `pc`, and puts the body of the loop into `Next`."""
    loop = "begin Count: while TRUE do x := (x + 1) % 2; end while;"
    source = _translated(re.sub(r"process Worker.*end process;", loop, _MODULE, flags=re.S))
    assert "pc" not in source and compare(_TOOLS(), source) == Current()
    assert _differs(source.replace("% 2", "% 5", 1))


@pytest.mark.parametrize(
    ("limit", "code", "searches", "said"),
    [
        ("2", ExitCode.OK, 1, "1 model as expected"),
        ("3", ExitCode.OK, 2, "the PlusCal of Counter differs from its translation"),
        ("5", ExitCode.INCONCLUSIVE, 2, "a new one gives: violates Small"),
        ("(", ExitCode.INCONCLUSIVE, 1, "the translator rejects the algorithm"),
    ],
)
def test_a_model_passes_only_if_its_algorithm_does(
    limit: str,
    code: int,
    searches: int,
    said: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The algorithm is in a module that the model only extends."""
    files = {
        "Counter.tla": _edited("Less(x, 2)", f"Less(x, {limit})"),
        "Model.tla": "---- MODULE Model ----\nEXTENDS Counter\n====\n",
        "Model.cfg": "SPECIFICATION Spec INVARIANT Small",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    tasks, run = [], Runner.run

    def record(runner, task, on_progress):
        tasks.append(task)
        return run(runner, task, on_progress)

    monkeypatch.setattr(Runner, "run", record)
    assert main(["check", str(tmp_path / "Model.tla")]) == code
    out, err = capsys.readouterr()
    assert said in " ".join(out.split()) and len(tasks) == searches
    assert ("a second search now checks a new translation" in err) == (searches == 2)
    assert ("PlusCal options (wf)" in out) == (code != ExitCode.OK)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == files

    if "Small" in said:  # The suggested command works.
        [command] = re.findall(r"to translate it: (.*)", out)
        subprocess.run(shlex.split(command), check=True, capture_output=True)
        assert compare(_TOOLS(), (tmp_path / "Counter.tla").read_text()) == Current()


def test_the_suggested_command_adds_labels_and_follows_the_hints(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    source = _translated(_MODULE.replace("Count:", ""), "-label", "-labelRoot", "Step")
    module = tmp_path / "Counter.tla"
    module.write_text(source.replace("Less(x, 2)", "Less(x, 5)", 1))
    module.with_suffix(".cfg").write_text("SPECIFICATION Spec INVARIANT Small")
    assert main(["check", str(module)]) == ExitCode.INCONCLUSIVE

    hints, rest = capsys.readouterr().out.split("to translate it: ")
    subprocess.run(shlex.split(rest.splitlines()[0]), check=True, capture_output=True)
    assert "PlusCal options" in hints and "Step1" in module.read_text()
    assert compare(_TOOLS(), module.read_text()) == Current()


def test_the_timeout_of_a_second_search_says_what_it_was_for(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The algorithm is in a library."""
    library, model = tmp_path / "far" / "library", tmp_path / "Model.tla"
    library.mkdir(parents=True)
    (library / "Counter.tla").write_text(_edited("Less(x, 2)", "Less(x, 3)"))
    model.write_text("---- MODULE Model ----\nEXTENDS Counter\n====\n")
    model.with_suffix(".cfg").write_text("SPECIFICATION Spec")
    timeouts, run = iter([None, 0.001]), Runner.run

    def hurry_the_second(runner, task, on_progress):
        return run(runner, replace(task, timeout_s=next(timeouts)), on_progress)

    monkeypatch.setattr(Runner, "run", hurry_the_second)
    assert main(["check", str(model), "--library", str(library)]) == ExitCode.INCONCLUSIVE
    out = capsys.readouterr().out
    assert "timeout (in the second search, on a new translation of its PlusCal" in out
