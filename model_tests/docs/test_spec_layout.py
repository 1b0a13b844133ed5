"""A TLA+ user needs none of our tools to read and check the specification.

Plain TLC runs every model from spec/, and each checked property is a theorem of its module.
"""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from lychgate_tools.tlc import cfg, java, toolchain
from lychgate_tools.tlc.spec_dir import Spec
from lychgate_tools.tlc.spec_text import Source, imports, without_comments
from model_tests.harness.paths import ROOT

SPEC = Spec(ROOT / "spec")
MODELS = SPEC.models()
FOLDERS = sorted({model.path.parent for model in MODELS})
STANDARD = {"Naturals", "Integers", "Sequences", "FiniteSets", "TLC"}
by_folder = pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: folder.name)


def test_no_two_modules_have_the_same_name() -> None:
    """A reader who edits one of two copies would get a verdict on the other one."""
    for name, path in SPEC.paths().items():
        assert [folder for folder in FOLDERS if (folder / f"{name}.tla").exists()] == [path.parent]


def test_each_of_our_configurations_says_what_tlc_must_find() -> None:
    """`lychgate check` does not insist on that, but a reader who runs plain TLC needs to know."""
    sentence = re.compile(r"\\\* This (large )?model (holds|violates \w+)\.")
    assert not [model.name for model in MODELS if not sentence.match(model.config)]


@by_folder
def test_a_folder_needs_only_itself_and_the_top(folder: Path) -> None:
    visible = {name for name, path in SPEC.paths().items() if path.parent in (folder, SPEC.root)}
    sources = SPEC.modules()
    assert {used for name in visible for used in imports(sources[name])} <= visible | STANDARD


@by_folder
def test_a_readme_links_to_its_modules_and_uses_names_that_exist(folder: Path) -> None:
    readme = (folder / "README.md").read_text("utf-8")
    own = [path.name for path in SPEC.paths().values() if path.parent == folder]
    assert not [name for name in own if f"({name})" not in readme]
    known = {*SPEC.configs(), *re.findall(r"\w+", " ".join(SPEC.modules().values()))}
    assert set(re.findall(r"`([A-Z][a-z]+[A-Z]\w*)`", readme)) <= known


@pytest.mark.slow
@by_folder
def test_plain_tlc_does_what_a_readme_says(folder: Path, tmp_path: Path) -> None:
    """The commands run in spec/, and git ignores what TLC leaves there."""
    place, tools = tmp_path / "spec", toolchain.find()
    shutil.copytree(SPEC.root, place, symlinks=True)
    shutil.copy(ROOT / ".gitignore", tmp_path)
    subprocess.run("git init -q && git add -A", cwd=tmp_path, shell=True, check=True)

    def said(*words: str) -> str:
        options = [str(tools.java), "-XX:TieredStopAtLevel=1", "-XX:+UseParallelGC"]
        done = java.run(options, tools.jar, place, words, toolchain.environment(), 300)
        return done.stdout.decode()

    readme = (folder / "README.md").read_text("utf-8")
    commands = re.findall(r"(?m)^    java -jar tla2tools.jar (.+?) +# (.+)", readme)
    assert commands
    for number, (arguments, result) in enumerate(commands):
        assert result in said("tlc2.TLC", "-metadir", f"states/{number}", *shlex.split(arguments))
    status = ["git", "status", "--porcelain", "--untracked-files=all"]
    left = subprocess.run(status, cwd=tmp_path, check=True, capture_output=True, text=True).stdout
    assert [line for line in left.splitlines() if not line.startswith("A ")] == []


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
        if model.holds
        for claim in cfg.parse(model.config).checked
        if not any(claim in theorems[module] for module in source.extended(model.module))
    }
    assert not missing, "add these to a THEOREM line of their module"


def test_a_model_that_holds_checks_what_the_others_of_its_module_check() -> None:
    """A bug escapes if one model reaches it, and only another one has the property against it.

    A model may leave out a property that its comment names, and those that need fairness.
    """
    source = Source(SPEC.modules())
    configs = {model: cfg.parse(model.config) for model in MODELS if model.holds}
    missing = {
        (model.name, name)
        for model, own in configs.items()
        for other, theirs in configs.items()
        if other.module in source.extended(model.module)
        if "Fair" in own.behaviour or "Fair" not in theirs.behaviour
        for name in theirs.checked
        if name not in own.checked and name not in model.about
    }
    assert not missing


def test_each_example_of_the_file_system_has_every_fault_on() -> None:
    """Readers copy these constants, and TLC would then pass a design that has a real bug."""
    every_fault = (
        "TornWrites <- TRUE",
        "NulTails <- TRUE",
        "StaleTails <- TRUE",
        'FailModes <- {"keep", "drop", "revert"}',
    )
    patterns = ("*.md", "docs/**/*.md", "spec/**/*.md", "spec/**/*.tla")
    examples = [
        (path, instance)
        for pattern in patterns
        for path in ROOT.glob(pattern)
        for instance in re.findall(
            r"(?s)INSTANCE FileSystem\s+WITH.*?\n\n", path.read_text("utf-8")
        )
    ]
    assert examples
    for path, instance in examples:
        for fault in every_fault:
            assert fault in instance, f"an example in {path} lacks {fault}"
