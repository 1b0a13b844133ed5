"""What a TLA+ user finds who has none of our tools: one main model next to each module that can be
run, and every claim as a theorem of the module that it is about."""

from __future__ import annotations

import re
from pathlib import Path

from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.check.spec_text import Source, without_comments
from lychgate_tools.tlc import cfg

SPEC = Spec(Path(__file__).resolve().parents[2] / "spec")
MODELS = manifest.load(SPEC.manifest).models


def test_each_root_module_has_its_main_model() -> None:
    """Plain TLC and the editor run `Name.tla` with `Name.cfg`, and take no further options."""
    beside = {path.stem for path in SPEC.root.glob("*.cfg")}
    assert beside == {model.module for model in MODELS}
    main = {model.module: model for model in MODELS if "/" not in model.config}
    assert {f"{module}.cfg": module for module in beside} == {
        model.config: module for module, model in main.items()
    }
    assert all(model.time_class == "quick" and model.deadlock for model in main.values())


def test_each_configuration_belongs_to_one_model() -> None:
    """A configuration that the manifest forgot would never be checked."""
    found = {str(path.relative_to(SPEC.root)) for path in SPEC.root.rglob("*.cfg")}
    named = [model.config for model in MODELS]
    assert sorted(named) == sorted(found)


def test_each_model_has_run_to_its_end() -> None:
    """CI does not run the large models. Without recorded numbers, nobody has seen one hold."""
    assert not [model.name for model in MODELS if not (model.distinct or model.trace_length)]


def test_each_claim_is_a_theorem() -> None:
    """What TLC checks of a model that holds stands in a module as `THEOREM Spec => []Claim`."""
    modules = SPEC.modules()
    source = Source(modules)
    theorems = {
        name: set(re.findall(r"\w+", " ".join(re.findall(r"(?m)^THEOREM .*(?:\n .*)*", text))))
        for name, text in ((name, without_comments(text)) for name, text in modules.items())
    }
    missing = {
        f"{source.defining(model.module, claim)}: {claim}"
        for model in MODELS
        if model.positive
        for claim in cfg.parse(SPEC.config(model.config)).checked
        if not any(claim in theorems[module] for module in source.extended(model.module))
    }
    assert not missing, "add these to a THEOREM line of their module"


def test_no_identifier_is_a_joined_string() -> None:
    """A model value cannot be part of one, which would rule out symmetry. Use `Id`."""
    joined = re.compile(r'"\s*\\o\b|\\o\s*"')
    assert not [name for name, text in SPEC.modules().items() if joined.search(text)]
