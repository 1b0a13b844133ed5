"""The syntax trees of TLA+ modules, from SANY, the parser of the TLA+ tools.

SANY's XML export gives every expression with its place in the source and its level (0 constant,
1 state, 2 action, 3 temporal). We use it to read the conditions of properties.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import tempfile
import xml.etree.ElementTree as ElementTree
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from lychgate_tools.tlc.java import run
from lychgate_tools.tlc.output import TlcVerdict, rejected
from lychgate_tools.tlc.runner import place
from lychgate_tools.tlc.spec_text import Source
from lychgate_tools.tlc.toolchain import Toolchain, environment
from lychgate_tools.ui.errors import ExitCode, UserError

CONSTANT, STATE, ACTION, TEMPORAL = range(4)
AND = ("$ConjList", "\\land")  # These are SANY's names of the bulleted and the infix form.
_TIMEOUT_S = 600
# SANY exports the string "\f" as `&#12;`, but XML forbids most control characters.
_CHARACTER_REFERENCE = re.compile(rb"&(?=#\d+;)")
# This says where each kind of definition has its body. A named theorem can serve as a formula too.
_BODIES = {"UserDefinedOpKind": "body/*", "TheoremDefNode": "*[level]"}
_REJECTION = re.compile(rb"\*\*\* ?(Errors|Abort messages|Parse Error)|Fatal errors")


class ParseError(UserError):
    """SANY rejects a module, so there is nothing to search."""

    def __init__(self, root: str, verdict: TlcVerdict) -> None:
        super().__init__(f"{root} does not parse: {verdict.detail}", ExitCode.FAILED)
        self.verdict = verdict


@dataclass(frozen=True)
class TextSpan:
    """A place in a module. Lines and columns count from 1, and both ends are included."""

    module: str
    line: int
    column: int
    end_line: int
    end_column: int

    def __str__(self) -> str:
        return f"{self.module}:{self.line}"


@dataclass(frozen=True)
class Expr:
    """An expression, such as the application of an operator, a literal or a LET.

    `name` names the operator, variable or definition, such as `$ConjList`, `\\land`, `'` or
    `UNCHANGED`. If it is a definition, `uid` is its key in `Parsed.definitions`.
    """

    name: str
    uid: str
    level: int
    place: TextSpan
    operands: tuple[Expr, ...]
    # In a definition from an INSTANCE, the first operands take the place of the symbols with these
    # ids, and the last operand is the body.
    substituted: tuple[str, ...] = ()

    def walk(self) -> Iterator[Expr]:
        yield self
        for operand in self.operands:
            yield from operand.walk()


@dataclass(frozen=True)
class Definition:
    name: str  # The name includes its instance, as in `Abs!Next`.
    place: TextSpan
    level: int
    body: Expr
    parameters: tuple[str, ...]  # These are SANY's ids, which a use has as its `uid`.


@dataclass(frozen=True)
class Parsed:
    """The definitions of a root module and of all that it uses, by SANY's own ids."""

    definitions: Mapping[str, Definition]
    visible: Sequence[str]  # These are the root module and those that it extends.
    declared: frozenset[str] = frozenset()  # These are the constants and variables of those.

    def named(self, name: str) -> Definition | None:
        """Return the definition that the root module sees under this name, or None."""
        for definition in self.definitions.values():
            if definition.name == name and ("!" in name or definition.place.module in self.visible):
                return definition
        return None


def parse(tools: Toolchain, modules: Mapping[str, str], root: str) -> Parsed:
    """Run SANY on `root`. Raise `ParseError`, or `UserError` if only the export fails."""
    private = Path(tempfile.mkdtemp(prefix="lychgate-sany-"))
    try:
        place(private, modules)
        exported = _java(tools, private, "tla2sany.xml.XMLExporter", "-o", f"{root}.tla")
        start = exported.find(b"<?xml")
        if start < 0:  # The exporter does not say what is wrong, but SANY itself does.
            output = _java(tools, private, "tla2sany.SANY", f"{root}.tla")
            if not _REJECTION.search(output):
                raise UserError(f"SANY cannot export the syntax tree of {root}")
            raise ParseError(root, rejected(output.decode("utf-8", "replace")))
    finally:
        shutil.rmtree(private, ignore_errors=True)

    try:
        return read(exported[start:], Source(modules).extended(root))
    except (RecursionError, ElementTree.ParseError) as error:
        raise UserError(f"we cannot read the syntax tree of {root} ({error})") from error


def _java(tools: Toolchain, private: Path, *command: str) -> bytes:
    # In so short a run, the optimising compiler and the default collector cost more than they save.
    java = [str(tools.java), "-Xss8m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    try:
        return run(java, tools.jar, private, command, environment(), _TIMEOUT_S).stdout
    except subprocess.TimeoutExpired as error:
        raise UserError(f"SANY did not finish within {_TIMEOUT_S} s") from error


def read(xml: bytes, visible: Sequence[str]) -> Parsed:
    """Return the definitions in SANY's XML export. The root module sees those of `visible`."""
    xml = _CHARACTER_REFERENCE.sub(b"&amp;", xml)  # It stays text, and nobody reads it.

    # The export has a table of all symbols. Each entry has two children: an id and the symbol.
    top = ElementTree.fromstring(xml)
    symbols = {entry.findtext("UID", ""): entry[1] for entry in top.iterfind("context/entry")}
    names = {uid: symbol.findtext("uniquename", "") for uid, symbol in symbols.items()}

    definitions = {}
    for uid, symbol in symbols.items():
        body = symbol.find(_BODIES[symbol.tag]) if symbol.tag in _BODIES else None
        if body is not None:
            level = int(symbol.findtext("level", "0"))
            own = tuple(each.text or "" for each in symbol.iterfind("params/*/*/UID"))
            tree = _node(body, names)
            definitions[uid] = Definition(names[uid], _place(symbol), level, tree, own)

    declarations = (symbol for symbol in symbols.values() if symbol.tag == "OpDeclNode")
    own_declarations = (symbol for symbol in declarations if _place(symbol).module in visible)
    declared = frozenset(symbol.findtext("uniquename", "") for symbol in own_declarations)
    return Parsed(definitions, visible, declared)


def _place(element: ElementTree.Element) -> TextSpan:
    """Return the place in the TLA+ source that an element of SANY's XML comes from."""

    def number(path: str) -> int:
        return int(element.findtext(f"location/{path}", "0"))

    return TextSpan(
        element.findtext("location/filename", ""),
        number("line/begin"),
        number("column/begin"),
        number("line/end"),
        number("column/end"),
    )


_SKIPPED = {"location", "level", "operator", "params", "uniquename", "arity"}
_VALUES = {"StringNode": "StringValue", "NumeralNode": "IntValue", "DecimalNode": "mantissa"}


def _node(element: ElementTree.Element, names: Mapping[str, str]) -> Expr:
    """Convert an element of SANY's XML into an expression. `names` maps ids to operators."""
    # An OpArgNode is an operator or a LAMBDA that is passed to another operator.
    operator = element.find("argument/*" if element.tag == "OpArgNode" else "operator/*")
    uid = "" if operator is None else operator.findtext("UID", "")
    name = names.get(uid, "")
    if element.tag in _VALUES:  # A literal has no operator, so its value serves as its name.
        name = element.findtext(_VALUES[element.tag], "")

    return Expr(
        name=name,
        uid=uid,
        level=int(element.findtext("level", "0")),
        place=_place(element),
        operands=tuple(_children(element, names)),
        substituted=tuple(each.text or "" for each in element.iterfind("substs/*/*/UID")),
    )


def _children(element: ElementTree.Element, names: Mapping[str, str]) -> Iterator[Expr]:
    """Yield the expressions directly below an element, such as its operands, bounds and bodies."""
    for child in element:
        if child.tag in _SKIPPED or child.tag.endswith("Ref"):
            continue  # It only describes its parent, or refers to a symbol.

        # An expression has a location and a level. Other elements, such as <operands>, wrap some.
        if child.find("location") is not None and child.find("level") is not None:
            yield _node(child, names)
        else:
            yield from _children(child, names)
