"""Nobody can weaken a guarantee of DeadLetter.tla without changing its second description too.

TLC cannot notice a weaker guarantee, because the design satisfies that one as well. So each
guarantee is compared with its translation in dead_letter_proof.py, on random steps that often
violate it, and the fairness is compared with Assumed.tla.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from lychgate_tools.tlc import cfg, sany, toolchain
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.tlc.spec_dir import own_spec
from lychgate_tools.tlc.values import render
from model_tests.derived.proofs.dead_letter_proof import NOW, PROGRAMS, Design, Term
from model_tests.derived.proofs.instance import NEXT, Instance, Values, source, values_of
from model_tests.derived.proofs.one_step import about_one_step
from model_tests.harness import graph

DEAD_LETTER = own_spec().modules()["DeadLetter"]
INVARIANTS = list(Design(PROGRAMS).guarantees(NOW))
OF_STEPS = list(Design(PROGRAMS).step_guarantees(NOW, NEXT))
OF_PROGRESS = list(Design(PROGRAMS).progress(NOW, NEXT))

ANY_STEP = """INIT WalkInit  NEXT Walk
CONSTANTS Workers = {"A", "B"}  Threads = {1, 2}  Tasks = {"x", "y"}  Steps = 5000"""
FROM_INIT = """SPECIFICATION Assumptions  PROPERTY FairSpec
CONSTANTS Workers = {"A"}  Threads = {1, 2}  Tasks = {"x"}"""
FROM_ANY_STATE = """SPECIFICATION FromAnyState  PROPERTY FairSpec
CONSTANTS Workers = {"A"}  Threads = {1}  Tasks = {"x"}  Init <- TypeOK"""


def test_each_model_checks_each_guarantee_as_it_is_written() -> None:
    models = [model for model in own_spec().models() if model.module == "DeadLetter"]
    configs = {model.name: cfg.parse(model.config) for model in models}
    assert {config.behaviour for config in configs.values()} == {"Spec", "FairSpec"}

    for name, config in configs.items():
        progress = OF_PROGRESS if config.behaviour == "FairSpec" else []
        assert set(config.invariants) == {"TypeOK", *INVARIANTS}, name
        assert set(config.properties) == {*OF_STEPS, *progress}, name

        keywords = {keyword for keyword, _ in config.sections}
        assert keywords == {"SPECIFICATION", "CONSTANTS", "INVARIANTS", "PROPERTIES"}, name
        assert not config.replacements, name


def test_each_guarantee_has_a_broken_design() -> None:
    verdicts = {model.expect for model in own_spec().models() if model.module == "DeadLetterBroken"}
    assert verdicts == {f"violates {name}" for name in (*INVARIANTS, *OF_STEPS, *OF_PROGRESS)}


def test_each_guarantee_says_the_same_as_its_translation() -> None:
    parsed = sany.parse(toolchain.find(), {"DeadLetter": DEAD_LETTER}, "DeadLetter")
    _refuse_actions_in_guarantees(parsed)
    temporal = [_body(parsed, name) for name in (*OF_STEPS, *OF_PROGRESS)]
    modules = _modules(about_one_step(DEAD_LETTER, parsed, temporal))
    walk = graph.load("AnyStep", ANY_STEP, extra_modules=modules)
    states = values_of(walk)

    # A guarantee reads only the steps that callers have left, so these can serve as the programs.
    todos = {todo for state in states for todo in state["todo"].values()}
    design = Design({str(todo): todo for todo in todos})
    instance = Instance(design, states[0])
    translations = {name: instance.function(source(term)) for name, term in _terms(design).items()}

    violations: Counter[str] = Counter()
    for before, edges in zip(states, walk.edges, strict=True):
        for _, target in edges:
            after = states[target]
            instance.enter(before)
            instance.enter(after, "_next")
            for name, holds in translations.items():
                if after["holds"][name] != holds():
                    pytest.fail(_difference(name, before, after), pytrace=False)
                violations[name] += not after["holds"][name]
    assert min(violations.values()) >= 200, f"AnyStep.tla violates too little: {violations}"


@pytest.mark.slow
@pytest.mark.parametrize("config", [FROM_INIT, FROM_ANY_STATE], ids=["init", "any-state"])
def test_progress_assumes_no_more_than_its_comment_says(config: str) -> None:
    task = TlcTask(_modules(DEAD_LETTER), "Assumed", config, deadlock=False, extra=("-seed", "0"))
    with Runner(toolchain.find()) as runner:
        verdict = runner.run(task).verdict
    assert verdict.outcome == "ok", (
        f"TLC cannot show that FairSpec allows all behaviours of Assumed.tla ({verdict.summary}). "
        "If you have added an action or an assumption on purpose, add it there too, and name a "
        f"new assumption in the comment on FairSpec. {verdict.detail}"
    )


def _refuse_actions_in_guarantees(parsed: sany.Parsed) -> None:
    """Fail if a guarantee uses an action of the design, and so would change with that action.

    No step can show that a guarantee exempts an action which is harmless today.
    """
    of_design = _definitions_used(parsed, _body(parsed, "Next"))
    actions = {uid for uid in of_design if parsed.definitions[uid].level >= sany.ACTION}
    for name in (*INVARIANTS, *OF_STEPS, *OF_PROGRESS):
        uids = actions & _definitions_used(parsed, _body(parsed, name))
        used = sorted(parsed.definitions[uid].name for uid in uids)
        assert not used, (
            f"{name} depends on the actions {', '.join(used)}, so it would allow a bug in them. "
            "Write it in terms of the variables."
        )


def _definitions_used(parsed: sany.Parsed, formula: sany.Expr) -> set[str]:
    """Return SANY's ids of the definitions that a formula uses, directly or not."""
    uids: set[str] = set()
    formulas = [formula]
    while formulas:
        found = {node.uid for node in formulas.pop().walk()} & parsed.definitions.keys()
        formulas += [parsed.definitions[uid].body for uid in found - uids]
        uids |= found
    return uids


def _body(parsed: sany.Parsed, name: str) -> sany.Expr:
    definition = parsed.named(name)
    assert definition is not None, f"DeadLetter.tla does not define {name}"
    return definition.body


def _terms(design: Design) -> dict[str, Term]:
    return design.guarantees(NOW) | design.step_guarantees(NOW, NEXT) | design.progress(NOW, NEXT)


def _difference(name: str, before: Values, after: Values) -> str:
    """Say on which step the two descriptions of a guarantee disagree."""
    says = "allows" if after["holds"][name] else "forbids"
    lines = [
        f"{name} of DeadLetter.tla {says} the following, unlike its translation in "
        "dead_letter_proof.py. Write it so that both agree even where the design never gets. "
        "If you mean to change the guarantee, change both."
    ]
    for variable in sorted(before.keys() - {"n", "holds"}):
        lines.append(f"  {variable} = {render(before[variable])}")
        if name not in INVARIANTS and after[variable] != before[variable]:
            lines.append(f"  {variable}' = {render(after[variable])}")
    return "\n".join(lines)


def _modules(dead_letter: str) -> dict[str, str]:
    """Return the modules of this folder, with this text for the module that they extend."""
    paths = Path(__file__).parent.glob("*.tla")
    return {path.stem: path.read_text("utf-8") for path in paths} | {"DeadLetter": dead_letter}
