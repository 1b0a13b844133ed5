"""A TLA+ user needs none of our tools to read and check the specification.

Plain TLC runs every model in its folder, and each checked property is a theorem of its module.
"""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.check.spec_text import Source, without_comments
from lychgate_tools.tlc import cfg, java, toolchain

ROOT = Path(__file__).resolve().parents[2]
SPEC = Spec(ROOT / "spec")
MODELS = SPEC.models()
FOLDERS = sorted({model.path.parent for model in MODELS})
STANDARD = {"Naturals", "Integers", "Sequences", "FiniteSets", "TLC"}
by_folder = pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: folder.name)


def test_there_is_no_link_and_each_copy_equals_its_original() -> None:
    """Git writes a link as a text file where links are not allowed, as on Windows."""
    assert not [path for path in SPEC.root.rglob("*") if path.is_symlink()]
    originals = SPEC.paths()
    for path in SPEC.root.rglob("*.tla"):
        original = originals[path.stem]
        assert path.read_bytes() == original.read_bytes(), f"run: cp {original} {path}"


@by_folder
def test_a_folder_has_every_module_that_its_modules_use(folder: Path) -> None:
    present = {
        path.stem: without_comments(path.read_text("utf-8")) for path in folder.glob("*.tla")
    }
    uses = re.findall(r"\b(?:EXTENDS|INSTANCE)\s+(\w+(?:\s*,\s*\w+)*)", "\n".join(present.values()))
    assert set(re.findall(r"\w+", " ".join(uses))) - STANDARD <= present.keys()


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
    """The folder needs no other one, and git ignores what TLC leaves in it."""
    place, tools = tmp_path / folder.relative_to(ROOT), toolchain.find()
    shutil.copytree(folder, place, ignore=shutil.ignore_patterns(*(it.name for it in FOLDERS)))
    shutil.copy(ROOT / ".gitignore", tmp_path)
    subprocess.run("git init -q && git add -A", cwd=tmp_path, shell=True, check=True)

    def said(*words: str) -> str:
        options = [str(tools.java), "-XX:TieredStopAtLevel=1", "-XX:+UseParallelGC"]
        done = java.run(options, tools.jar, place, words, toolchain.environment(), 300)
        return done.stdout.decode()

    modules = sorted(path.name for path in place.glob("*.tla"))
    parsed = said("tla2sany.SANY", *modules)
    assert all(f"Semantic processing of module {Path(it).stem}\n" in parsed for it in modules)
    assert "error" not in parsed.lower(), parsed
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


def test_no_identifier_is_a_joined_string() -> None:
    """A joined string cannot contain a model value, which rules out symmetry. Use `Id` instead."""
    joined = re.compile(r'"\s*\\o\b|\\o\s*"')
    assert not [name for name, text in SPEC.modules().items() if joined.search(text)]
