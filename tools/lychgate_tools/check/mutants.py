"""Makes the mutants of a specification, each of which has one small bug.

SANY gives the place and the meaning of each expression. A mutant replaces one expression, and keeps
the columns of everything after it, because bulleted lists depend on them. These are the operators:

    guard        one conjunct of a guard, or of a state condition, becomes TRUE
    frozen       one update `x' = e` becomes `x' = x`
    unfair       one WF or SF of the fairness becomes TRUE
    never        the first guard of an action becomes FALSE
    condition    the condition of an IF becomes TRUE, or FALSE
    bound        `<` becomes `<=`, `>` becomes `>=`
    kept, lost   `A \\ B` becomes `A`; `A \\cup B` becomes `A`
    stays        one part of `[f EXCEPT !.x = e]` keeps its value
    some         `\\A` becomes `\\E`
    skips        a step is followed by the one after the next
    swaps        two steps that follow each other are taken in the other order
    branch       the branches of an IF change places
    number       a numeral, or a constant that is a number, is off by one
    variable     another variable of the same kind is read
    index        `f[p]` becomes `f[q]`

Only the definitions of the behaviour are mutated. A helper that a property also uses is left alone,
because the property would change with it and could not notice the bug.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from lychgate_tools.check import wrong_values
from lychgate_tools.check.spec_text import Source
from lychgate_tools.tlc.sany import ACTION, STATE, TEMPORAL, Definition, Expr, Parsed, TextSpan

_CONJUNCTIONS = ("$ConjList", "\\land")
_FAIR = ("$WF", "$SF")
_WIDER = {"<": "<=", ">": ">="}
HEADER = re.compile(r"^-{4,}\s*MODULE\s+\w+\s*-{4,}", re.M)
EXTENDS = re.compile(r"^EXTENDS\s+\w+(?:\s*,\s*\w+)*", re.M)


@dataclass(frozen=True)
class Mutation:
    """A mutation is one bug, which an operator makes by putting `text` in a place of the source."""

    operator: str
    definition: str
    place: TextSpan
    text: str
    # This is the whole expression, if `place` is only its beginning.
    within: TextSpan | None = None
    # These are further replacements in the same module.
    also: tuple[tuple[TextSpan, str], ...] = ()

    @property
    def edits(self) -> list[tuple[TextSpan, str]]:
        """Return all replacements, the last one first, so that none moves the place of another."""
        found = [(self.place, self.text), *self.also]
        return sorted(found, key=lambda edit: (edit[0].line, edit[0].column), reverse=True)

    @property
    def name(self) -> str:
        return f"{self.operator} {self.definition} {self.place}:{self.place.column} {self.text}"

    def applied(self, modules: Mapping[str, str]) -> dict[str, str]:
        """Return the modules with this bug in them."""
        source = modules[self.place.module]
        for place, text in self.edits:
            source = replaced(source, place, text)
        return {**modules, self.place.module: source}


def mutants(
    parsed: Parsed,
    modules: Mapping[str, str],
    behaviours: tuple[str, ...],
    properties: tuple[str, ...],
    numbers: Collection[str] = (),
    alike: Collection[tuple[str, str]] = (),
) -> list[Mutation]:
    """Return all mutants of the behaviours, in an order that visits every definition early.

    Only `modules` are mutated. `numbers` names the constants that are numbers, and `alike` has the
    pairs of variables that are of one kind.
    """
    used = parsed.reachable(*behaviours)
    actions = {uid for uid in used if parsed.definitions[uid].level == ACTION}
    # A property may mention actions under ENABLED. Those are still mutated.
    in_properties = parsed.reachable(*properties, without=actions)
    per_definition: list[list[Mutation]] = []
    seen: set[tuple[tuple[TextSpan, str], ...]] = set()
    ordered = sorted(
        (parsed.definitions[uid] for uid in used),
        key=lambda one: (-one.level, one.place.module, one.place.line, one.place.column),
    )
    steps = _steps(ordered)
    initial = {
        parsed.definitions[it].place for it in parsed.reachable(*behaviours, without=actions)
    }
    adding = _with_arithmetic(modules)
    shared = {parsed.definitions[uid].place for uid in in_properties}
    for definition in ordered:
        if definition.place.module not in modules or "!" in definition.name:
            continue
        if definition.place in shared and definition.level < ACTION:
            continue
        found = []
        moved = (*_swapped(definition, ordered, steps), *_in_table(definition))
        constants = numbers if definition.place.module in adding else ()
        # Init assigns to variables without a prime, so we cannot tell there which ones it reads.
        variables = () if definition.place in initial else alike
        wrong = _wrong(parsed, definition, constants, variables)
        for mutant in (*_of(definition, modules, steps), *moved, *wrong):
            if tuple(mutant.edits) not in seen and _changes(mutant, modules):
                seen.add(tuple(mutant.edits))
                found.append(mutant)
        if found:
            per_definition.append(found)
    return _spread(per_definition)


def _with_arithmetic(modules: Mapping[str, str]) -> set[str]:
    """Return the modules in which `+` is defined."""
    source = Source(modules)
    return {
        name
        for name in modules
        for extended in source.extended(name)
        if {"Naturals", "Integers"} & {*source.modules[extended].extends}
    }


def _spread(groups: list[list[Mutation]]) -> list[Mutation]:
    """Return the first mutant of each definition, then the second of each, and so on."""
    longest = max((len(group) for group in groups), default=0)
    return [group[turn] for turn in range(longest) for group in groups if turn < len(group)]


def _of(
    definition: Definition, modules: Mapping[str, str], steps: Mapping[str, set[str]]
) -> Iterator[Mutation]:
    if definition.level == TEMPORAL:
        for node in definition.body.walk():
            if node.name in _FAIR:
                yield _mutant("unfair", definition, node.place, "TRUE")
        return
    for node in definition.body.walk():
        if node.place.module != definition.place.module:
            continue
        yield from _guards(definition, node)
        yield from _updates(definition, node)
        yield from _weakened(definition, node, modules)
        yield from _assigned(definition, node)
        yield from _branches(definition, node, modules)
        yield from _quantified(definition, node, modules)
        yield from _skipped(definition, node, steps)
    yield from _disabled(definition)


def _wrong(
    parsed: Parsed,
    definition: Definition,
    numbers: Collection[str],
    alike: Collection[tuple[str, str]],
) -> Iterator[Mutation]:
    if definition.level == TEMPORAL:
        return
    for operator, changes in (
        ("number", wrong_values.off_by_one(definition, numbers)),
        ("variable", wrong_values.other_variable(parsed, definition, alike)),
        ("index", wrong_values.other_index(definition)),
    ):
        yield from (_mutant(operator, definition, node.place, text) for node, text in changes)


def _branches(definition: Definition, node: Expr, modules: Mapping[str, str]) -> Iterator[Mutation]:
    """Negate the condition of an IF, which swaps its branches."""
    if node.name == "$IfThenElse" and node.operands[0].level <= STATE:
        condition = text_at(modules, node.operands[0].place)
        if "\n" not in condition:
            yield _mutant("branch", definition, node.operands[0].place, f"~({condition})")


def _guards(definition: Definition, node: Expr) -> Iterator[Mutation]:
    if node.name in _CONJUNCTIONS:
        for part in node.operands:
            if part.level <= STATE and part.name not in (*_CONJUNCTIONS, "TRUE"):
                yield _mutant("guard", definition, part.place, "TRUE")
    if node.name == "$IfThenElse" and node.operands[0].level <= STATE:
        yield _mutant("condition", definition, node.operands[0].place, "TRUE")
        yield _mutant("condition", definition, node.operands[0].place, "FALSE")


def _updates(definition: Definition, node: Expr) -> Iterator[Mutation]:
    if node.name != "=" or not node.operands or node.operands[0].name != "'":
        return
    variable = node.operands[0].operands[0]
    if variable.operands:  # `f[x]' = …` has no plain variable that could keep its value.
        return
    yield _mutant("frozen", definition, node.place, f"{variable.name}' = {variable.name}")


def _assigned(definition: Definition, node: Expr) -> Iterator[Mutation]:
    """Yield a mutant for each part of `[f EXCEPT ![x] = e]`, in which that part keeps its value."""
    if node.name == "$Except":
        for pair in node.operands[1:]:
            if len(pair.operands) == 2:
                yield _mutant("stays", definition, pair.operands[1].place, "@")


def _weakened(definition: Definition, node: Expr, modules: Mapping[str, str]) -> Iterator[Mutation]:
    if len(node.operands) != 2:
        return
    left, right = node.operands
    if node.name in _WIDER:
        texts = [text_at(modules, side.place) for side in (left, right)]
        if "\n" not in "".join(texts):
            text = f"{texts[0]} {_WIDER[node.name]} {texts[1]}"
            yield _mutant("bound", definition, node.place, text)
    elif node.name in ("\\", "\\union", "\\cup"):
        operator = "kept" if node.name == "\\" else "lost"
        # SANY gives an odd place for `@`.
        kept = "@" if left.kind == "AtNode" else text_at(modules, left.place)
        if "\n" not in kept:
            yield _mutant(operator, definition, node.place, kept)


def _quantified(
    definition: Definition, node: Expr, modules: Mapping[str, str]
) -> Iterator[Mutation]:
    if node.name == "$BoundedForall" and text_at(modules, node.place).startswith("\\A"):
        sign = replace(node.place, end_line=node.place.line, end_column=node.place.column + 1)
        yield Mutation("some", definition.name, sign, "\\E", within=node.place)


def _skipped(
    definition: Definition, node: Expr, steps: Mapping[str, set[str]]
) -> Iterator[Mutation]:
    """Yield a mutant that skips the step `node` names. `steps` has the successors of each label."""
    if definition.level == ACTION and _is_string(node) and node.name in steps:
        if node.name not in _guarded(definition):
            for after in sorted(steps[node.name] - {node.name})[:1]:
                yield _mutant("skips", definition, node.place, f'"{after}"')


def _in_table(definition: Definition) -> Iterator[Mutation]:
    """Yield the mutants of a program table that skip a step, or swap it with the next one."""
    rows = {row[0].name: row[1:] for row in map(_row, definition.body.walk()) if row[1:]}
    for a, (b, *_) in rows.items():
        entries = [target for row in rows.values() for target in row if target.name == a]
        yield from (_mutant("skips", definition, entry.place, f'"{b.name}"') for entry in entries)
        if entries and b.name in rows and (c := rows[b.name][0]).name not in (a, b.name):
            also = [(entry.place, f'"{b.name}"') for entry in entries[1:]]
            also += [(b.place, f'"{c.name}"'), (c.place, f'"{a}"')]
            place = entries[0].place
            yield Mutation("swaps", definition.name, place, f'"{b.name}"', also=tuple(also))


def _row(node: Expr) -> list[Expr]:
    """Return the labels in a table row such as `step = "label" -> [ok |-> "next"]`, in order."""
    is_row = [part.name for part in node.operands] == ["=", "$RcdConstructor"]
    return [part for part in node.walk() if _is_string(part)] if is_row else []


def _guarded(definition: Definition) -> set[str]:
    """Return the labels at which an action is taken, which are the strings in its guards."""
    return {
        side.name
        for node in definition.body.walk()
        if node.name == "=" and node.level == STATE
        for side in node.operands
        if side.kind == "StringNode"
    }


def _steps(definitions: Sequence[Definition]) -> dict[str, set[str]]:
    """Return, for each label, the labels to which the program may go from there."""
    found: dict[str, set[str]] = {}
    for definition in definitions:
        if definition.level == ACTION and (here := _guarded(definition)):
            said = {node.name for node in definition.body.walk() if node.kind == "StringNode"}
            for label in here:
                found.setdefault(label, set()).update(said - here)
    rows = (_row(node) for definition in definitions for node in definition.body.walk())
    found |= {row[0].name: {node.name for node in row[1:]} for row in rows if row}
    return {label: after & found.keys() for label, after in found.items()}


def _is_string(node: Expr) -> bool:
    """Return True for a string in quotes. SANY also calls the name of a field a string."""
    return node.kind == "StringNode" and node.place.end_column - node.place.column > len(node.name)


def _swapped(
    first: Definition, definitions: Iterable[Definition], steps: Mapping[str, set[str]]
) -> Iterator[Mutation]:
    """Yield the mutants in which the action `first` changes places with the action after it."""
    a = _label(first)
    if a is None:
        return
    for second in definitions:
        b = _label(second)
        if b is None or second.place.module != first.place.module:
            continue
        if any(node.name == b.name for node in _onward(first, steps)):
            for c in [node for node in _onward(second, steps) if node.name != a.name][:1]:
                edits = [(b, a)]
                edits += [(node, c) for node in _onward(first, steps) if node.name == b.name]
                edits += [(node, b) for node in _onward(second, steps) if node.name == c.name]
                also = tuple((old.place, f'"{new.name}"') for old, new in edits)
                yield Mutation("swaps", first.name, a.place, f'"{b.name}"', also=also)


def _onward(definition: Definition, steps: Mapping[str, set[str]]) -> list[Expr]:
    """Return the labels to which an action may go."""
    labels = steps.keys() - _guarded(definition)
    return [node for node in definition.body.walk() if _is_string(node) and node.name in labels]


def _label(definition: Definition) -> Expr | None:
    """Return the label of an action that begins with `pc = "label"`, or None."""
    guard = definition.body
    while guard.kind == "LetInNode" or guard.name in _CONJUNCTIONS:
        guard = guard.operands[0]
    if definition.level == ACTION and (guard.name, guard.level) == ("=", STATE):
        return guard.operands[1] if _is_string(guard.operands[1]) else None
    return None


def _disabled(definition: Definition) -> Iterator[Mutation]:
    body = definition.body
    while body.kind == "LetInNode":
        body = body.operands[0]
    if body.level == ACTION and body.name in _CONJUNCTIONS:
        for guard in [part for part in body.operands if part.level == STATE][:1]:
            yield _mutant("never", definition, guard.place, "FALSE")


def _mutant(operator: str, definition: Definition, place: TextSpan, text: str) -> Mutation:
    return Mutation(operator, definition.name, place, text)


def _changes(mutant: Mutation, modules: Mapping[str, str]) -> bool:
    """Return True if the mutant changes the text, which freezing `x' = x` does not.

    For an `@`, SANY gives the place of the whole `!.x = e`. That cannot be replaced.
    """
    if mutant.place.module not in modules:
        return False
    before = " ".join(text_at(modules, mutant.place).split())
    return before != mutant.text and not before.startswith("!")


def text_at(modules: Mapping[str, str], place: TextSpan) -> str:
    lines = modules[place.module].split("\n")
    if place.line == place.end_line:
        return lines[place.line - 1][place.column - 1 : place.end_column]
    first = lines[place.line - 1][place.column - 1 :]
    last = lines[place.end_line - 1][: place.end_column]
    return "\n".join([first, *lines[place.line : place.end_line - 1], last])


def replaced(source: str, place: TextSpan, text: str) -> str:
    """Return the source with one place replaced, and the later lines of that place blanked.

    What follows the place keeps its column, on a new line if the text is longer than the place.
    """
    assert "\n" not in text, "a replacement is one line"
    lines = source.split("\n")
    rest = lines[place.end_line - 1][place.end_column :]
    head = lines[place.line - 1][: place.column - 1] + text
    if place.line == place.end_line and len(head) > place.end_column:
        lines[place.line - 1] = f"{head}\n{' ' * place.end_column}{rest}".rstrip()
    elif place.line == place.end_line:
        lines[place.line - 1] = (head.ljust(place.end_column) + rest).rstrip()
    else:
        lines[place.line - 1] = head
        for number in range(place.line, place.end_line - 1):
            lines[number] = ""
        lines[place.end_line - 1] = (" " * place.end_column + rest).rstrip()
    return "\n".join(lines)
