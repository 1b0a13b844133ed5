"""`lychgate check` takes a repository as it is: with libraries, any names, and stray files."""

from __future__ import annotations

import json
import os
import re
import shlex
import struct
import zipfile
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from lychgate_tools.cli import main
from lychgate_tools.tlc.libraries import open_libraries
from lychgate_tools.ui.errors import ExitCode

Check = Callable[..., tuple[int, str]]

_CONFIG = "INIT Init\nNEXT Next\nINVARIANT Low\n"


def _module(name: str, body: str) -> str:
    return f"---- MODULE {name} ----\n{body}\n====\n"


def _counter(name: str, limit: int = 3) -> str:
    """Return a module that counts to 2, and claims that it stays below `limit`."""
    body = "EXTENDS Naturals\nVARIABLE x\nInit == x = 0\nNext == x' = (x + 1) % 3\n"
    return _module(name, f"{body}Low == x > 0 => x < {limit}")


def _write(files: Mapping[str, str | bytes]) -> None:
    for name, content in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(content.encode() if isinstance(content, str) else content)


def _jar(name: str, files: Mapping[str, str | bytes]) -> None:
    with zipfile.ZipFile(name, "w") as jar:
        for member, content in files.items():
            jar.writestr(member, content)


@pytest.fixture
def check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Check:
    """Return a function that runs the command in an empty folder, and gives its code and text."""
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")

    def run(*words: str) -> tuple[int, str]:
        code = main(["check", *words])
        out, err = capsys.readouterr()
        return code, out if "--json" in words else err + out

    return run


# --- libraries --------------------------------------------------------------------------------


def _java_class(boolean: str = "tlc2/value/impl/BoolValue") -> bytes:
    """Assemble this class, because a Java runtime has no compiler (see JVM specification, ch. 4).

    public class Disk {
        public static Value Touch() { new File("touched").createNewFile(); return ValTrue; }
    }
    """
    pool: list[bytes] = []

    def constant(tag: int, content: bytes) -> bytes:
        pool.append(bytes([tag]) + content)
        return struct.pack(">H", len(pool))

    def text(value: str) -> bytes:
        return constant(1, struct.pack(">H", len(value)) + value.encode())

    def kind(name: str) -> bytes:
        return constant(7, text(name))

    def member(tag: int, owner: str, name: str, signature: str) -> bytes:
        return constant(tag, kind(owner) + constant(12, text(name) + text(signature)))

    file = "java/io/File"
    code = b"\xbb" + kind(file) + b"\x59"  # new, dup
    code += b"\x13" + constant(8, text("touched"))  # ldc_w
    code += b"\xb7" + member(10, file, "<init>", "(Ljava/lang/String;)V")  # invokespecial
    code += b"\xb6" + member(10, file, "createNewFile", "()Z")  # invokevirtual
    code += b"\xb2" + member(9, boolean, "ValTrue", f"L{boolean};") + b"\xb0"  # getstatic, areturn

    none, one, public, public_static = (struct.pack(">H", number) for number in (0, 1, 1, 9))
    body = struct.pack(">HHI", 3, 0, len(code)) + code + none + none  # It needs a stack of 3.
    attribute = text("Code") + struct.pack(">I", len(body)) + body
    method = public_static + text("Touch") + text("()Ltlc2/value/impl/Value;") + one + attribute
    rest = public + kind("Disk") + kind("java/lang/Object") + none + none + one + method + none
    return struct.pack(">IHHH", 0xCAFEBABE, 0, 50, len(pool) + 1) + b"".join(pool) + rest


_USES_JAVA = {
    "spec/Mine.tla": _module("Mine", "EXTENDS Turn, Disk\nASSUME Touch"),
    "spec/Mine.cfg": _CONFIG,
    "my modules/Turn.tla": _counter("Turn"),
}
_DISK = _module("Disk", "Touch == FALSE")


@pytest.mark.slow
def test_the_java_operator_of_a_jar_works_in_the_current_directory(check: Check) -> None:
    _write(_USES_JAVA)
    _jar("disk.jar", {"Disk.tla": _DISK, "Disk.class": _java_class()})
    code, out = check("spec", "--library", "disk.jar", "--library", "my modules", "--json")
    [model] = json.loads(out)["models"]
    assert (code, model["distinct"], model["conditions_reached"]) == (ExitCode.OK, 3, ["Low"])
    written = {str(file) for file in Path().rglob("*")} - {*_USES_JAVA, "spec", "my modules"}
    assert written == {"disk.jar", "touched"}


@pytest.mark.slow
def test_a_jar_for_another_tlc_is_named_as_the_cause(check: Check) -> None:
    _write(_USES_JAVA)
    _jar("disk.jar", {"Disk.tla": _DISK, "Disk.class": _java_class("tlc2/value/impl/Future")})
    code, out = check("spec", "--library", "disk.jar", "--library", "my modules")
    assert code != ExitCode.OK and "built for another version of TLC" in out


@pytest.mark.slow
def test_a_missing_module_is_named_with_the_option_that_supplies_it(check: Check) -> None:
    """TLC runs in the current directory, but must not take its modules from there."""
    _write({**_USES_JAVA, "elsewhere/Disk.tla": _DISK})
    os.chdir("elsewhere")
    code, out = check("../spec", "--library", "../my modules")
    assert code == ExitCode.FAILED
    assert re.search(r"hint: the folder \S*spec/ has no Disk\.tla.* --library PATH", out)


@pytest.mark.slow
def test_a_standard_module_of_a_jar_is_examined_too(check: Check) -> None:
    mine = _module("Mine", "EXTENDS Turn\nNever == x > 7 => x = 9")
    _write({"Mine.tla": mine, "Mine.cfg": f"\\* This model holds.\n{_CONFIG} Never"})
    _jar("turn.jar", {"tla2sany/StandardModules/Turn.tla": _counter("Turn")})
    code, out = check("Mine", "--library", "turn.jar")
    assert code == ExitCode.FAILED and "Never cannot fail here" in out


@pytest.mark.slow
def test_a_module_that_only_tlc_could_find_is_missing(check: Check) -> None:
    """A pass would lack our analysis of the properties and of the cache."""
    _write({"Mine.tla": _module("Mine", "EXTENDS Turn"), "Mine.cfg": _CONFIG})
    _jar("outer.jar", {"META-INF/MANIFEST.MF": "Class-Path: inner.jar\n"})
    _jar("inner.jar", {"Turn.tla": _counter("Turn")})
    code, out = check("Mine", "--library", "outer.jar")
    assert code == ExitCode.FAILED and "has no Turn.tla" in out and "SANY2" not in out


def test_modules_are_found_in_the_order_of_a_class_path(check: Check) -> None:
    _write({"folder/A.tla": "", "folder/B.tla": "", "folder/Bags.tla": ""})
    _write({"folder/tla2sany/StandardModules/D.tla": ""})
    _jar("first.jar", {"A.tla": "", "deep/C.tla": "", "D.tla": ""})
    _jar("tlc.jar", {"tla2sany/StandardModules/Bags.tla": ""})
    files = open_libraries(["first.jar", "folder"], Path("tlc.jar")).files
    found = {name: Path(str(file)).parent.name for name, file in files.items()}
    assert found == {"A": "first.jar", "B": "folder", "D": "StandardModules"}


@pytest.mark.parametrize(
    ("library", "said"),
    [("none", "No such file"), ("Turn.tla", "neither a folder nor a jar"), ("a:b", "its own")],
)
def test_a_wrong_library_is_refused(check: Check, library: str, said: str) -> None:
    _write({"Turn.tla": _counter("Turn"), "Turn.cfg": _CONFIG})
    code, out = check("Turn", "--library", library)
    assert code == ExitCode.USAGE and said in out


_TWO_VERSIONS = {
    "Turn.tla": _counter("Turn"),
    "v2/Turn.tla": _counter("Turn", limit=2),  # This version violates Low.
    "models/MC.tla": _module("MC", "EXTENDS Between"),
    "models/Between.tla": _module("Between", "EXTENDS Turn"),
    "models/MC.cfg": _CONFIG,
}


@pytest.mark.parametrize("library", ["v2", "v2.jar"])
@pytest.mark.parametrize("model", ["models/MC.tla", "models"])
def test_a_module_that_differs_above_and_in_a_library_is_refused(
    check: Check, model: str, library: str
) -> None:
    _write(_TWO_VERSIONS)
    _jar("v2.jar", {"Turn.tla": _TWO_VERSIONS["v2/Turn.tla"]})
    code, out = check(model, "--library", library)
    said = " ".join(out.split())
    assert code == ExitCode.FAILED and "the module Turn has different texts" in said
    assert f"{library}/Turn.tla" in said and "with --library ." in said


@pytest.mark.slow
@pytest.mark.parametrize(
    ("libraries", "files", "found"),
    [
        ("v2 .", {}, "MC violates Low"),
        (". v2", {}, "MC holds"),
        ("v2", {"models/Turn.tla": _counter("Turn")}, "MC holds"),
        (
            "v2",
            {"v2/Turn.tla": _counter("Turn").replace("\n", "\r\n").encode("utf-8-sig")},
            "MC holds",
        ),
        ("v3", {"v3/Unused.tla": "one", "Unused.tla": "another"}, "MC holds"),
    ],
    ids=["library first", "folder first", "own module", "same text", "unused module"],
)
def test_a_module_with_one_meaning_is_used(
    check: Check, libraries: str, files: dict[str, str | bytes], found: str
) -> None:
    _write({**_TWO_VERSIONS, **files})
    _, out = check("models/MC.tla", *(f"--library={word}" for word in libraries.split()))
    assert found in " ".join(out.split())


# --- configurations of any name ---------------------------------------------------------------


@pytest.mark.slow
def test_the_suggested_trace_keeps_the_configuration_and_the_library(check: Check) -> None:
    mine = _module("Mine", "EXTENDS Turn")
    _write({"spec/Mine.tla": mine, "spec/Mine.cfg": "", "models/a b.cfg": _CONFIG})
    _jar("turn.jar", {"Turn.tla": _counter("Turn", limit=2)})
    code, out = check("spec/Mine.tla", "--config", "models/a b.cfg", "--library", "turn.jar")
    [command] = re.findall(r"see why: lychgate check (.*)", out)
    assert code == ExitCode.FAILED

    code, out = check(*shlex.split(command))
    assert code == ExitCode.FAILED and "x becomes 2" in out


@pytest.mark.slow
def test_each_configuration_is_checked_once_even_if_two_have_one_name(check: Check) -> None:
    module = _counter("Turn").replace("====", "Lower == x < 2\n====")
    _write({"Turn.tla": module, "a/quick.cfg": f"{_CONFIG} Lower", "b/quick.cfg": _CONFIG})
    code, out = check(
        "Turn.tla", "--config=a/quick.cfg", "--config=b/quick", "--config=b/quick.cfg"
    )
    assert code == ExitCode.FAILED and "1 of 2 models not as expected" in out
    assert "see why: lychgate check --config a/quick.cfg --trace Turn.tla" in out


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ("spec/Turn.tla --config spec/quick.cfg", ExitCode.OK, "quick  holds"),
        ("spec/Turn --config quick", ExitCode.OK, "quick  holds"),
        ("Turn --config spec/quick.cfg", ExitCode.USAGE, "no file Turn.tla"),
        ("--spec spec Turn --config quick", ExitCode.USAGE, "takes the path of a module"),
        ("spec/Turn --config slow.cfg", ExitCode.USAGE, "no configuration at slow.cfg"),
        ("spec --config spec/quick.cfg", ExitCode.USAGE, "needs the path of a module"),
        ("spec/Turn --config slow --config quick", ExitCode.USAGE, "no configuration at slow"),
        ("--trace spec/Turn --config quick --config full", ExitCode.USAGE, "Give one --config"),
        ("--config spec/quick.cfg", ExitCode.USAGE, "needs one module"),
    ],
)
def test_a_configuration_is_found_as_by_tlc(check: Check, words: str, code: int, said: str) -> None:
    _write({"spec/Turn.tla": _counter("Turn"), "spec/quick.cfg": _CONFIG, "full.cfg": _CONFIG})
    seen, out = check("--list", *words.split())
    assert seen == code and said in out


# --- files that cannot be used ----------------------------------------------------------------

_TURN = {"spec/Turn.tla": _counter("Turn"), "spec/Turn.cfg": _CONFIG}
_FAULTY_CONFIGS: dict[str, str | bytes] = {
    "spec/models/deep/liveness.cfg": _CONFIG,
    "spec/constants.cfg": "CONSTANT N = 3",
    "spec/latin.cfg": b'CONSTANT Name = "\xe9"',
    "spec/wide.cfg": "SPECIFICATION Spec".encode("utf-16"),
    "spec/TurnStray.cfg": f";{_CONFIG}",
    "spec/TurnMisspelt.cfg": f"\\* This model hodls.\n{_CONFIG}",
}


@pytest.mark.parametrize("words", [["spec"], ["spec", "spec/Turn.cfg"]])
def test_faulty_configurations_are_named_beside_the_list(check: Check, words: list[str]) -> None:
    _write({**_TURN, **_FAULTY_CONFIGS})
    code, out = check("--list", *words)
    assert code == ExitCode.FAILED and "Turn  holds" in out
    assert [name for name in _FAULTY_CONFIGS if name not in out] == []


@pytest.mark.slow
def test_faulty_files_do_not_keep_a_model_from_being_checked(check: Check) -> None:
    latin = _module("Old", 'Name == "é"').encode("latin-1")
    _write({**_TURN, **_FAULTY_CONFIGS, "spec/Old.tla": latin, "spec/Old.cfg": ""})
    code, out = check("spec")
    assert code == ExitCode.FAILED and re.search(r"Turn +holds +3 states", out)
    assert [name for name in [*_FAULTY_CONFIGS, "spec/Old.cfg"] if name not in out] == []
    assert out.endswith("7 configurations could not be checked (no full coverage check)\n")


@pytest.mark.slow
def test_a_module_that_is_too_deep_for_our_parser_is_checked(check: Check) -> None:
    chain = " + ".join(["0"] * 600)
    _write({**_TURN, "spec/Turn.tla": _counter("Turn").replace("====", f"Zero == {chain}\n====")})
    code, out = check("spec")
    assert code == ExitCode.OK and "we cannot read the syntax tree of Turn" in out


def test_the_report_names_a_refused_configuration_even_if_no_model_is_left(check: Check) -> None:
    _write({"spec/quick.cfg": _CONFIG})
    code, out = check("./spec", "--json")
    [refused] = json.loads(out)["refused"]
    assert code == ExitCode.FAILED and refused["path"].endswith("spec/quick.cfg")


def test_a_folder_with_only_a_stray_configuration_is_no_name(check: Check) -> None:
    _write({**_TURN, "stray/quick.cfg": _CONFIG})
    code, out = check("stray")
    assert code == ExitCode.FAILED and "quick.cfg belongs to no module" in " ".join(out.split())


@pytest.mark.parametrize("words", [["models"], ["models/"], ["--spec", "models"], []])
def test_a_link_that_hides_all_models_is_named(check: Check, words: list[str]) -> None:
    _write({"models/parts/Turn.tla": "", "../shared/Turn.cfg": _CONFIG})
    Path("models/parts/shared").symlink_to(Path("../shared").absolute())
    if not words:
        os.chdir("models")
    code, out = check(*words)
    assert code == ExitCode.USAGE and "parts/shared is a link" in " ".join(out.split())


def test_only_a_link_that_may_hide_models_is_named(check: Check) -> None:
    others = {
        "spec/setup.cfg": "[tool]\nINIT = 1\n# The NEXT step\nTYPE Ethernet\n",
        "spec/venv/lib/site-packages/quick.cfg": _CONFIG,
        "spec/node_modules/quick.cfg": _CONFIG,
        "spec/.cache/quick.cfg": _CONFIG,
        "spec/Turn2.cfg/README": "",
        "shared/deeper/README": "",
    }
    _write({**_TURN, **others})
    links = {
        "venv/lib64": "spec/venv/lib",
        "venv/loop": "spec",
        "venv/.hidden": "shared",
        "venv/node_modules": "shared",
        "venv/outside": "shared/deeper",
        "top": "shared",
        "flat": "shared/deeper",
    }
    for link, target in links.items():
        Path("spec", link).symlink_to(Path(target).absolute())

    code, out = check("--list", "spec")
    named = re.findall(r"warning: the folder (\S+) is a link", out)
    assert code == ExitCode.OK and named == ["spec/top", "spec/venv/outside"]


def test_an_unreadable_file_without_a_module_is_another_programs(check: Check) -> None:
    _write(_TURN)
    Path("spec/secret.cfg").symlink_to("/proc/self/mem")  # Even root cannot read its first byte.
    code, out = check("--list", "spec")
    assert code == ExitCode.OK and "secret" not in out
