r"""Whether the set of a choice such as `\E p \in Faulty` may be empty on purpose.

A configuration switches an action off by making a constant set empty, in one of many ways. We do
not evaluate TLA+, so we know only of some plain forms that they have an element.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cached_property

from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.sany import CONSTANT, Definition, Expr, Parsed


@dataclass(frozen=True)
class Sets:
    """The sets of a model, with the meaning that the text of its configuration gives to names."""

    parsed: Parsed
    config: str = ""

    def may_be_empty_constant(self, node: Expr) -> bool:
        """Return True if a set is the same in all states, and may have no element."""
        return not self.reads_a_variable(node) and not self._has_an_element(node)

    def reads_a_variable(self, start: Expr) -> bool:
        """Return True if an expression uses a variable, once the replacements have been made."""
        todo = [start]
        entered: set[str] = set()  # A definition may be recursive.
        while todo:
            node = todo.pop()
            definition = self._definition(node)
            if definition is None and not node.operands and node.level != CONSTANT:
                return True
            if definition is not None and node.uid not in entered:
                entered.add(node.uid)
                todo.append(definition.body)

            # A constant from an INSTANCE has the substitutes of the variables as operands too.
            is_constant = node.level == CONSTANT
            todo += [each for each in node.operands if each.level == CONSTANT or not is_constant]
        return False

    def _has_an_element(self, node: Expr) -> bool:
        """Return True if the form of a constant set shows an element, as in `{a}` or `1..3`."""
        node = self._expanded(node)
        if value := self._given(node):
            return re.match(r"\{\s*[^\s}]", value) is not None

        if node.name == "..":
            ends = map(self._expanded, node.operands)
            first, last = (self._given(end) or end.name for end in ends)
            return first.isdecimal() and last.isdecimal() and int(first) <= int(last)
        return node.name == "BOOLEAN" or (node.name == "$SetEnumerate" and bool(node.operands))

    def _expanded(self, node: Expr) -> Expr:
        """Follow a name through definitions, until it has arguments or a value of its own."""
        entered = set()  # `Set <- [Module] Alias` may look like a cycle, as we ignore the module.
        while not (node.operands or self._given(node) or node.uid in entered):
            definition = self._definition(node)
            if definition is None:
                break
            entered.add(node.uid)
            node = definition.body
        return node

    def _given(self, node: Expr) -> str:
        """Return the value that the configuration gives to a name, or an empty string."""
        return cfg.constant(self.config, node.name) if node.uid and node.name.isidentifier() else ""

    def _definition(self, node: Expr) -> Definition | None:
        if node.uid and node.name in self._replacements:
            return self.parsed.named(self._replacements[node.name])
        return self.parsed.definitions.get(node.uid)

    @cached_property
    def _replacements(self) -> dict[str, str]:
        return cfg.parse(self.config).replacements
