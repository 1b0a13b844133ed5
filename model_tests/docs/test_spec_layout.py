"""A TLA+ user needs none of our tools to read and check the specification.

Plain TLC runs every model in its folder, and each checked property is a theorem of its module.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.check.spec_text import Source, without_comments
from lychgate_tools.tlc import cfg, java, toolchain

SPEC = Spec(Path(__file__).resolve().parents[2] / "spec")
MODELS = manifest.load(SPEC).models
FOLDERS = [path.parent for path in SPEC.manifests()]
STANDARD = {"Naturals", "Integers", "Sequences", "FiniteSets", "TLC"}
QUICK_STATES_MAX = 60_000
by_folder = pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: folder.name)


def _models_in(folder: Path) -> list[manifest.TlcModel]:
    return [model for model in MODELS if (SPEC.root / model.config).parent == folder]


def test_each_root_module_has_a_configuration_of_its_name() -> None:
    """By default, plain TLC and the editor run `Name.tla` with `Name.cfg` and no other options."""
    named = [model for model in MODELS if Path(model.config).stem == model.module]
    assert {model.module for model in named} == {model.module for model in MODELS}
    assert all(model.time_class == "quick" and model.deadlock for model in named)


def test_each_configuration_lies_next_to_its_module() -> None:
    """The editor offers only the configurations in the module's own folder."""
    paths = SPEC.paths()
    assert not [
        it.name for it in MODELS if (SPEC.root / it.config).parent != paths[it.module].parent
    ]


def test_a_shared_module_is_one_file_with_links_to_it() -> None:
    files = [path for path in SPEC.root.rglob("*.tla") if not path.is_symlink()]
    assert sorted(files) == sorted(SPEC.paths().values())


@by_folder
def test_a_folder_has_every_module_that_its_modules_use(folder: Path) -> None:
    present = {
        path.stem: without_comments(path.read_text("utf-8")) for path in folder.glob("*.tla")
    }
    uses = re.findall(r"\b(?:EXTENDS|INSTANCE)\s+(\w+(?:\s*,\s*\w+)*)", "\n".join(present.values()))
    assert set(re.findall(r"\w+", " ".join(uses))) - STANDARD <= present.keys()


@by_folder
def test_a_folder_has_a_main_model_and_a_readme_that_names_its_modules(folder: Path) -> None:
    assert any(model.main and model.positive for model in _models_in(folder))
    readme = (folder / "README.md").read_text("utf-8")
    own = [path.name for path in SPEC.paths().values() if path.parent == folder]
    assert not [name for name in own if f"({name})" not in readme]


@pytest.mark.slow
@by_folder
def test_plain_tlc_runs_in_a_folder(folder: Path, tmp_path: Path) -> None:
    """SANY reads every module through the links, and TLC checks the smallest model."""
    copy = shutil.copytree(SPEC.root, tmp_path / "spec", symlinks=True)
    place, tools = copy / folder.relative_to(SPEC.root), toolchain.find()

    def said(*words: str) -> str:
        options = [str(tools.java), "-XX:TieredStopAtLevel=1", "-XX:+UseParallelGC"]
        done = java.run(options, tools.jar, place, words, toolchain.environment(), 300)
        return done.stdout.decode()

    modules = sorted(path.name for path in place.glob("*.tla"))
    parsed = said("tla2sany.SANY", *modules)
    assert all(f"Semantic processing of module {Path(it).stem}\n" in parsed for it in modules)
    assert "error" not in parsed.lower(), parsed
    holding = [model for model in _models_in(folder) if model.positive]
    model = min(holding, key=lambda model: model.distinct or 0)
    checked = said("tlc2.TLC", "-config", Path(model.config).name, f"{model.module}.tla")
    assert "No error has been found" in checked, checked
    assert f" {model.distinct} distinct states found" in checked


def test_every_small_model_is_quick() -> None:
    """CI runs only the quick models, so it would needlessly skip a small model of another class."""
    for model in MODELS:
        is_small = (model.distinct or 0) <= QUICK_STATES_MAX
        assert model.time_class == ("quick" if is_small else "full"), model.name


def test_each_configuration_belongs_to_one_model() -> None:
    """A configuration that the manifest forgot would never be checked."""
    found = {str(path.relative_to(SPEC.root)) for path in SPEC.root.rglob("*.cfg")}
    named = [model.config for model in MODELS]
    assert sorted(named) == sorted(found)


def test_each_model_has_run_to_its_end() -> None:
    """CI does not run the large models, so their recorded numbers are the evidence that
    they ran.
    """
    assert not [model.name for model in MODELS if not (model.distinct or model.trace_length)]


def test_each_checked_property_is_a_theorem() -> None:
    """Each property of a model that holds appears in a module as `THEOREM Spec => []Property`."""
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
    """A joined string cannot contain a model value, which rules out symmetry. Use `Id` instead."""
    joined = re.compile(r'"\s*\\o\b|\\o\s*"')
    assert not [name for name, text in SPEC.modules().items() if joined.search(text)]
