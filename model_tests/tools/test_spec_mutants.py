"""`lychgate mutate` creates mutants that parse, and reports the true outcome of each."""

from __future__ import annotations

import json
import zipfile
from dataclasses import replace
from pathlib import Path

import pytest

from dev.main_job import MANY_MUTANTS
from lychgate_tools.check import control, mutants, mutate, survivors, switches
from lychgate_tools.check.mutants import Mutation, replaced
from lychgate_tools.check.spec_dir import locate
from lychgate_tools.cli import main
from lychgate_tools.tlc import helper, sany, toolchain
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.tlc.sany import Parsed, TextSpan
from lychgate_tools.ui import ExitCode, UserError
from tools import tiny

MODULES = {"Tiny": tiny.MODULE}
PATHS = locate().paths()
USUAL = {
    module
    for path in locate().root.rglob("survivors.toml")
    for module in survivors.load(path.parent).models
}


@pytest.fixture(scope="module")
def parsed() -> Parsed:
    return sany.parse(toolchain.find(), MODULES, "Tiny")


def test_replacement_keeps_columns() -> None:
    """The text after a replacement keeps its column, because alignment gives TLA+ lists their
    meaning.
    """
    source = "A == /\\ x = 1 /\\ y = 2\nB == /\\ f[x]\n        = 3\n     /\\ z"
    one = replaced(source, TextSpan("M", 1, 9, 1, 13), "TRUE")
    assert one.splitlines()[0] == "A == /\\ TRUE  /\\ y = 2"
    two = replaced(source, TextSpan("M", 2, 9, 3, 11), "TRUE")
    assert two.splitlines()[1:] == ["B == /\\ TRUE", "", "     /\\ z"]
    longer = replaced(source, TextSpan("M", 1, 13, 1, 13), "(N + 1)")
    assert longer.splitlines()[:2] == ["A == /\\ x = (N + 1)", "              /\\ y = 2"]


def test_actions_are_found_by_the_rule_of_tlc(parsed: Parsed) -> None:
    """The search descends through disjunctions, `∃` and operators to the innermost action."""
    assert [action.name for action in parsed.actions("Next")] == ["LockTry", "Unlock", "Done"]


def _mutants(parsed: Parsed) -> list[Mutation]:
    properties = ("TypeOK", "Mutex", "Counts", "Ends")
    return mutants.mutants(parsed, MODULES, ("Spec",), properties, numbers={"Max"})


def test_every_operator_finds_its_places(parsed: Parsed) -> None:
    found = {(mutant.operator, mutant.definition) for mutant in _mutants(parsed)}
    assert {
        ("guard", "LockTry"),
        ("frozen", "Unlock"),
        ("never", "Done"),
        ("bound", "LockTry"),
        ("kept", "Unlock"),
        ("number", "LockTry"),
        ("unfair", "Fairness"),
    } <= found
    assert "Barge" not in {definition for _, definition in found}, "not part of the behaviour"
    assert "Mutex" not in {definition for _, definition in found}, "the yardstick stays"


def test_every_mutant_differs_and_parses(parsed: Parsed) -> None:
    """One run of SANY parses them all, because each mutant becomes a module under one root."""
    found = _mutants(parsed)
    modules = {}
    for number, mutant in enumerate(found):
        source = mutant.applied(MODULES)["Tiny"]
        assert source != tiny.MODULE
        modules[f"Tiny{number}"] = source.replace("MODULE Tiny", f"MODULE Tiny{number}")
    constants = "CONSTANTS Workers, Max\nVARIABLES pc, held, n\n"
    instances = "".join(f"I{n} == INSTANCE {name}\n" for n, name in enumerate(modules))
    root = f"---- MODULE Root ----\n{constants}{instances}====\n"
    sany.parse(toolchain.find(), {**modules, "Root": root}, "Root")
    assert len({mutant.name for mutant in found}) == len(found)


def test_a_spec_that_does_not_parse_is_one_line() -> None:
    with pytest.raises(UserError) as caught:
        sany.parse(toolchain.find(), {"Tiny": tiny.MODULE.replace("Done ==", "Done = =")}, "Tiny")
    assert "Tiny does not parse: Encountered" in caught.value.message
    assert caught.value.code == ExitCode.SHORT


# --- lychgate mutate ----------------------------------------------------------------------------

COUNTER = r"""---- MODULE Counter ----
EXTENDS Naturals
VARIABLES pc, n, asked
vars == <<pc, n, asked>>
Init == pc = "ask" /\ n = 0 /\ asked = {}
Ask == pc = "ask" /\ n < 3 /\ pc' = "count" /\ asked' = asked \cup {n} /\ UNCHANGED n
Count == (\A k \in {1, 2} : pc = "count") /\ pc' = "ask" /\ n' = n + 1 /\ UNCHANGED asked
Done == n = 3 /\ UNCHANGED vars
Next == Ask \/ Count \/ Done
Small == n <= 3
Answered == pc = "ask" => asked = 0..(n - 1)
====
"""


def _mutate(
    capsys: pytest.CaptureFixture[str], directory: Path, checked: str, *words: str
) -> tuple[int, dict[str, str]]:
    """Run the command, and return its exit code and the outcome of each mutant."""
    (directory / "Counter.tla").write_text(COUNTER)
    (directory / "Counter.cfg").write_text(f"INIT Init\nNEXT Next\nINVARIANTS {checked}\n")
    code = main(["mutate", str(directory / "Counter.tla"), "--json", "--jobs", "1", *words])
    report = json.loads(capsys.readouterr().out)
    return code, {one["mutant"]: one["outcome"] for one in report["mutants"]}


@pytest.mark.slow
def test_survivors_are_what_no_property_notices(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`Small` does not notice a lost update. Another property or a written reason must cover it."""
    lost = "lost Ask: asked \\cup {n} -> asked"
    code, found = _mutate(capsys, tmp_path, "Small")
    assert (code, found[lost]) == (ExitCode.SHORT, "survived")
    assert found["bound Ask: n < 3 -> n <= 3"] == "noticed"
    (tmp_path / "survivors.toml").write_text(
        """[[gap]]\nmutant = ['x', '* Ask: asked*']\nreason = "No property reads it."\n"""
        """[[equivalent]]\nmutant = 'number Count: 2 -> 3'\nreason = "Nothing uses k."\n"""
        """[[unreviewed]]\nmutant = '*'\nreason = "These are new."\n"""
    )
    code, found = _mutate(capsys, tmp_path, "Small")
    assert (found[lost], found["number Count: 2 -> 3"]) == ("gap", "equivalent")
    assert (code, found["number Ask: 3 -> 2"]) == (ExitCode.INCONCLUSIVE, "noticed")
    assert found["number Count: 1 -> 0"] == "unreviewed"
    (tmp_path / "survivors.toml").unlink()
    code, found = _mutate(capsys, tmp_path, "Small Answered")
    assert found[lost] == "noticed"
    assert found["guard Done: n = 3 -> TRUE"] == "same graph", "it adds steps that change nothing"
    assert found["some Count: \\A -> \\E"] == "same graph", "two ways to the same state"


@pytest.mark.slow
def test_a_run_resumes_and_an_endless_mutant_is_undecided(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Without `Small`, nothing stops the counter. Outcomes from an earlier report are reused."""
    wider = {"mutant": "bound Ask: n < 3 -> n <= 3", "outcome": "noticed", "noticed_by": "Small"}
    (tmp_path / "earlier.json").write_text(json.dumps({"mutants": [wider]}))
    words = ["--resume", str(tmp_path / "earlier.json"), "--states", "50", "--no-deadlock"]
    _, found = _mutate(capsys, tmp_path, "Answered", *words)
    assert found[wider["mutant"]] == "noticed"
    assert found["guard Ask: n < 3 -> TRUE"] == "undecided"


SAVE = r"""---- MODULE Save ----
EXTENDS Naturals
VARIABLES pc, file
Parts == {1, 2, 3} \ {3}
Program(step) == CASE step = "tell" -> [ok |-> "rest"] [] step = "rest" -> [ok |-> "write"]
Init == pc = "write" /\ file = [cache |-> {}, disk |-> {}, dirty |-> FALSE]
Write == /\ pc = "write" /\ pc' = "sync"
         /\ file' = [file EXCEPT !.cache = @ \cup Parts, !.dirty = TRUE]
Sync == /\ pc = "sync"
        /\ \A k \in Parts : \/ k \in file.cache
                            \/ k > 0
        /\ pc' = "tell"
        /\ file' = [file EXCEPT !.disk = file.cache, !.dirty = @ /\ FALSE]
Tell == (pc = "tell" \/ pc = "rest") /\ pc' = Program(pc).ok /\ UNCHANGED file
Next == Write \/ Sync \/ Tell
Saved == pc = "tell" => file.disk = {1, 2} /\ ENABLED Tell
Rests == [][pc = "tell" => pc' = "rest"]_pc
====
"""


@pytest.mark.slow
def test_the_helper_agrees_with_one_run_of_tlc_for_each_mutant() -> None:
    """Both ways must find the same outcome, and TLC must reject the mutants that were noticed."""
    modules, tools = {"Save": SAVE}, toolchain.find()
    classes = helper.compiled(tools)
    if classes is None:
        pytest.skip("this Java has no compiler")
    task = TlcTask(modules, "Save", "INIT Init\nNEXT Next\nINVARIANT Saved\nPROPERTY Rests\n")
    found = mutants.mutants(sany.parse(tools, modules, "Save"), modules, ("Next",), ("Saved",))
    states = dict.fromkeys(found, 100)
    with Runner(tools) as runner:
        outcomes = {it: said for it, said, _ in switches.outcomes(runner, classes, task, states)}
        by_tlc = {it: said for it, said, _ in switches.outcomes_by_tlc(runner, task, states)}
        assert outcomes == by_tlc
        # Both ways use the switches, so one mutant of each operator is also written out.
        for mutant in {it.operator: it for it in found}.values():
            verdict = runner.run(replace(task, modules=mutant.applied(modules))).verdict
            assert verdict.kind != "parse", mutant.name
            assert (outcomes[mutant] == "noticed") == (verdict.outcome != "ok"), mutant.name
    assert {
        ("swaps", "Write", "noticed"),
        ("skips", "Program", "noticed"),
        ("kept", "Parts", "noticed"),  # This is a constant, which TLC evaluates only once.
        ("stays", "Sync", "differs"),
        ("some", "Sync", "same"),
        ("bound", "Sync", "same"),
    } <= {(mutant.operator, mutant.definition, outcomes[mutant]) for mutant in found}


@pytest.mark.slow
def test_mutate_works_without_a_compiler(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The outcomes are those of the helper, also for an endless mutant and an unreached one."""
    module = COUNTER.replace("Done == n = 3", "Done == n > 99 /\\ n < 200")
    (tmp_path / "Counter.tla").write_text(module)
    (tmp_path / "Counter.cfg").write_text("INIT Init\nNEXT Next\nINVARIANT Answered\n")
    words = ["mutate", str(tmp_path / "Counter.tla"), "--only", "Ask", "--only", "Done"]
    words += ["--states", "50", "--no-deadlock", "--json"]

    def outcomes() -> tuple[dict[str, tuple[str, bool]], str]:
        main(words)
        out, err = capsys.readouterr()
        report = json.loads(out)
        assert (report["tlc"], report["spec"]) == (toolchain.find().name, str(tmp_path))
        return {it["mutant"]: (it["outcome"], it["reached"]) for it in report["mutants"]}, err

    usual, _ = outcomes()
    source = tmp_path / "Unused.java"  # The cache has no compiled classes for this source.
    source.write_text("class Unused {}")
    monkeypatch.setattr(helper, "_SOURCE", source)
    monkeypatch.setattr(helper, "_COMPILER", ("-m", "no.such.module/Main"))
    found, err = outcomes()
    assert "TLC runs once for each mutant" in err
    assert found == usual
    assert found["guard Ask: n < 3 -> TRUE"] == ("undecided", True)
    assert found["guard Done: n < 200 -> TRUE"] == ("survived", False)


def test_steps_of_a_table_are_swapped() -> None:
    rows = 'CASE s = "a" -> [ok |-> "{}"] [] s = "b" -> [ok |-> "{}"] [] s = "c" -> [ok |-> "{}"]'
    text = f"---- MODULE T ----\nVARIABLE pc\nP(s) == {rows}\nNext == pc' = P(pc).ok\n===="
    modules = {"T": text.format("b", "c", "end")}
    found = mutants.mutants(sany.parse(toolchain.find(), modules, "T"), modules, ("Next",), ())
    [swapped] = [it.applied(modules)["T"] for it in found if it.operator == "swaps"]
    assert "".join(swapped.split()) == "".join(text.format("c", "end", "b").split())


ABSTRACT = """---- MODULE Abstract ----
EXTENDS Naturals
VARIABLE n
Init == n = 0
Up == n < 2 /\\ n' = n + 1
Reset == n = 2 /\\ n' = 0
Next == Up \\/ Reset
Positive == n >= 0
Spec == Init /\\ [][Next]_n
====
"""
CONCRETE = """---- MODULE Concrete ----
EXTENDS Naturals
VARIABLE n
Init == n = 0
Next == n' = (n + 1) % 3
A == INSTANCE Abstract
Refines == A!Spec
====
"""


@pytest.mark.slow
def test_a_module_that_refines_notices_a_step_that_it_needs(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A configuration on the command line belongs to the module that is named before it."""
    (tmp_path / "Abstract.tla").write_text(ABSTRACT)
    (tmp_path / "Abstract.cfg").write_text("SPECIFICATION Spec\nINVARIANT Positive\n")
    (tmp_path / "Concrete.tla").write_text(CONCRETE)
    (tmp_path / "Concrete.cfg").write_text("INIT Init\nNEXT Next\nPROPERTY Refines\n")
    words = ["mutate", str(tmp_path / "Abstract.tla"), "--only", "Reset", "--no-deadlock", "--json"]
    for others, outcome in ([], "survived"), (["Concrete.tla", "Concrete.cfg"], "noticed"):
        main([*words[:2], *[str(tmp_path / name) for name in others], *words[2:]])
        found = json.loads(capsys.readouterr().out)["mutants"]
        said = {one["mutant"]: one["outcome"] for one in found}
        assert said["never Reset: n = 2 -> FALSE"] == outcome


@pytest.mark.slow
@pytest.mark.parametrize("module", sorted(USUAL - {*MANY_MUTANTS, "FileSystemExamples"}))
def test_every_survivor_of_our_models_is_explained(
    module: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each survivor has an entry in survivors.toml. `./run --all` tries the other modules."""
    main(["mutate", str(PATHS[module]), "--jobs", "1", "--budget", "30m", "--json"])
    found = json.loads(capsys.readouterr().out)["mutants"]
    assert not [one["mutant"] for one in found if one["outcome"] in ("survived", "undecided")]


@pytest.mark.slow
def test_the_examples_pin_the_file_system_down(capsys: pytest.CaptureFixture[str]) -> None:
    """A mutant that changes no example has the same state graph, and needs a written reason too."""
    main(["mutate", str(PATHS["FileSystemExamples"]), "--jobs", "1", "--budget", "30m", "--json"])
    found = json.loads(capsys.readouterr().out)["mutants"]
    assert {one["place"].split(":")[0] for one in found} == {"FileSystem", "Lines"}
    assert not [one["mutant"] for one in found if not one["noticed_by"] and not one["reason"]]


def test_mutate_reads_the_configuration_of_a_newer_tlc(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Keywords share a line, and TLC 2.15 lacks two of them. The table names an endless mutant."""
    (tmp_path / "Counter.tla").write_text(COUNTER.replace(" \\/ Done", ""))
    config = "INIT Init NEXT Next INVARIANT Answered\nALIAS vars\n"
    (tmp_path / "Counter.cfg").write_text(config)
    words = ["mutate", str(tmp_path / "Counter.tla"), "--only", "Ask", "--states", "50"]
    assert main(words) == ExitCode.SHORT
    assert "or pass --no-deadlock" in capsys.readouterr().err
    (tmp_path / "Counter.cfg").write_text(config + "CHECK_DEADLOCK FALSE\n")
    main(words)
    assert "guard Ask: n < 3 -> TRUE" in capsys.readouterr().out.partition("did not end")[2]


WRONG = r"""---- MODULE Wrong ----
EXTENDS Naturals, Lent
CONSTANT Max
VARIABLES sent, seen, open, at
Init == sent = 0 /\ seen = 0 /\ open = TRUE /\ at = [p \in {"a", "b"} |-> "out"]
Send == Below(sent, 9) /\ sent < Max /\ sent' = sent + 1 /\ UNCHANGED <<seen, open, at>>
See == seen' = (IF open THEN sent ELSE 7) /\ UNCHANGED <<sent, open, at>>
Enter(p) ==<tab>/\ \A q \in DOMAIN at : at[q] = "out"
<tab><tab>/\ at[p] = "out" /\ at' = [at EXCEPT ![p] = "in"] /\ UNCHANGED <<sent, seen, open>>
Next == Send \/ See \/ \E p \in DOMAIN at : Enter(p)
Bounded == seen <= sent /\ sent <= Max
Alone == at["a"] = "out" \/ at["b"] = "out"
Fresh == [][seen' # seen => seen' = sent]_seen
Vacuous == sent = sent
(* --algorithm Wrong *)
====
"""
LENT = "---- MODULE Lent ----\nEXTENDS Naturals\nBelow(a, b) == a < b\n====\n"


def _write_wrong(directory: Path) -> list[str]:
    (directory / "Wrong.tla").write_text(WRONG.replace("<tab>", "\t"))
    (directory / "Wrong.cfg").write_text(
        "INIT Init NEXT Next CONSTANT Max = 2 INVARIANTS Bounded Alone Vacuous PROPERTY Fresh"
    )
    with zipfile.ZipFile(directory / "lent.jar", "w") as jar:
        jar.writestr("modules/Lent.tla", LENT)
    return ["mutate", str(directory / "Wrong.tla"), "--jobs", "1"]


def test_wrong_values_are_tried(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The module also contains tabs, and it uses a library, which must not be mutated."""
    main([*_write_wrong(tmp_path), "--library", str(tmp_path / "lent.jar"), "--json"])
    out, err = capsys.readouterr()
    report = json.loads(out)
    noticed_by = {one["mutant"]: one["noticed_by"] for one in report["mutants"]}
    assert noticed_by["number Send: Max -> (Max + 1)"] == "Bounded"
    assert noticed_by["number Send: Max -> (Max - 1)"] == ""
    assert noticed_by["variable Send: sent -> seen"] != "evaluation"
    assert noticed_by["branch See: open -> ~(open)"] == "Fresh"
    assert noticed_by["index Enter: q -> p"] == "Alone"
    assert "index Enter: p -> q" not in noticed_by, "q is not in scope there"
    swaps = {name.partition(": ")[2] for name in noticed_by if name.startswith("variable")}
    assert swaps == {"sent -> seen"}, "only the two numbers are of one kind"
    assert {one["place"].split(":")[0] for one in report["mutants"]} == {"Wrong"}
    assert report["idle_properties"] == ["Vacuous"]
    assert f"The run with {len(report['mutants'])} mutants will take roughly" in err


def test_mutate_asks_for_a_library_and_speaks_of_pluscal(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    words = _write_wrong(tmp_path)
    assert main(words) == ExitCode.USAGE
    assert "--library PATH" in capsys.readouterr().err
    (tmp_path / "library").mkdir()
    words += ["--library", str(tmp_path / "library")]
    assert main(words) == ExitCode.USAGE
    assert "no .tla file" in capsys.readouterr().err
    (tmp_path / "library" / "Lent.tla").write_text(LENT)
    assert main([*words, "--budget", "0.01s"]) == ExitCode.INCONCLUSIVE
    out, err = capsys.readouterr()
    assert "That exceeds the budget" in err and "ran out before every configuration" in out
    assert "line numbers refer to its translation" in out


@pytest.mark.parametrize("library", ["missing", "Wrong.tla", "lent.jar"])
def test_a_library_that_cannot_be_read_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], library: str
) -> None:
    words = _write_wrong(tmp_path)
    jar = tmp_path / "lent.jar"
    jar.write_bytes(jar.read_bytes().replace(b"MODULE", b"BROKEN"))
    assert main([*words, "--library", str(tmp_path / library)]) == ExitCode.USAGE
    assert "neither a directory nor a readable jar" in capsys.readouterr().err


def test_a_model_that_is_too_large_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """This counter never stops, so no machine is fast enough."""
    monkeypatch.setattr(mutate, "_CONTROL_MIN_S", 1.0)
    (tmp_path / "Counter.tla").write_text(COUNTER.replace("n < 3", "n >= 0"))
    (tmp_path / "Counter.cfg").write_text("INIT Init\nNEXT Next\n")
    words = ["mutate", str(tmp_path / "Counter.tla"), "--budget", "5s"]
    assert main(words) == ExitCode.INCONCLUSIVE
    assert "too large to mutate" in capsys.readouterr().err


def test_variables_that_share_only_the_empty_set_are_not_alike() -> None:
    dump = "State 1:\n/\\ a = {}\n/\\ b = {}\n/\\ c = {1, 2}\n\nState 2:\n/\\ a = { 1,\n  2 }\n"
    assert control.alike_variables(dump) == {("a", "c"), ("c", "a")}


def test_an_entry_must_say_whether_it_is_a_gap(tmp_path: Path) -> None:
    (tmp_path / "survivors.toml").write_text("[[survivor]]\nmutant = 'x'\nreason = 'y'\n")
    with pytest.raises(UserError, match="survivor is unknown"):
        survivors.load(tmp_path)


def test_mutate_needs_a_spec_that_holds(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "Counter.tla").write_text(COUNTER)
    (tmp_path / "Bad.cfg").write_text("INIT Init\nNEXT Next\nINVARIANT Answered Never\n")
    words = ["mutate", str(tmp_path / "Counter.tla"), str(tmp_path / "Bad.cfg")]
    assert main(words) == ExitCode.SHORT
    assert "Counter fails without any mutant: error config" in capsys.readouterr().err
