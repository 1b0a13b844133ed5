"""One option has one name, one meaning and one set of values in all commands.

The options come from the real parsers. No program can tell whether two options mean the same, so
docs/commands.md gives the meaning of each name that several commands share. If you give a name
to a second command, you must add the command there, and so you read what the name already means.
"""

from __future__ import annotations

import argparse
import ast
import inspect
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

from dev.cli import DEV
from lychgate_conformance import plugin
from lychgate_tools.cli import LYCHGATE
from lychgate_tools.command_line import Program
from lychgate_tools.options import duration, duration_or_zero

PAGE = Path(__file__).parents[2] / "docs" / "commands.md"
IN_EVERY_COMMAND = {"--help", "--json", "--version"}


def _options(parser: argparse.ArgumentParser) -> Iterator[tuple[str, argparse.Action]]:
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for subparser in action.choices.values():
                yield from _options(subparser)
        for name in action.option_strings:
            if name.startswith("--") and name not in IN_EVERY_COMMAND:
                yield name, action


def _parsers() -> Iterator[tuple[str, argparse.ArgumentParser]]:
    for program in (LYCHGATE, DEV):
        for command in program.commands:
            yield f"{program.name} {command}".removeprefix("lychgate "), program.parser(command)
    of_plugin = argparse.ArgumentParser()
    group = SimpleNamespace(addoption=of_plugin.add_argument)
    plugin.pytest_addoption(SimpleNamespace(getgroup=lambda *_: group))
    yield "pytest", of_plugin


@pytest.fixture(scope="module")
def uses() -> dict[str, dict[str, argparse.Action]]:
    """Return each option's definitions by command. The plugin's prefix is taken off."""
    found: dict[str, dict[str, argparse.Action]] = defaultdict(dict)
    for command, parser in _parsers():
        for name, action in _options(parser):
            found[name.replace("--lychgate-", "--")][command] = action
    return found


def test_the_page_gives_the_meaning_of_every_shared_name(
    uses: dict[str, dict[str, argparse.Action]],
) -> None:
    rows = re.findall(r"(?m)^\| `(--[a-z-]+)[^|]*\|[^|]+\|([^|]+)\|$", PAGE.read_text())
    documented = {name: set(re.findall(r"`([^`]+)`", commands)) for name, commands in rows}
    assert documented == {name: set(users) for name, users in uses.items() if len(users) > 1}


def test_a_shared_name_takes_the_same_values_everywhere(
    uses: dict[str, dict[str, argparse.Action]],
) -> None:
    def values(name: str, action: argparse.Action) -> object:
        if name in ("--part", "--write"):  # Each command has parts and a result of its own.
            return action.nargs
        parse = None if action.type is Path else action.type
        return action.nargs, parse, action.metavar, frozenset(action.choices or ())

    for name, users in uses.items():
        taken = {command: values(name, action) for command, action in users.items()}
        assert len(set(taken.values())) == 1, f"{name} takes different values: {taken}"


def _defined(parser: argparse.ArgumentParser) -> Iterator[str]:
    yield from parser._defaults
    for action in parser._actions:
        yield action.dest
        if isinstance(action, argparse._SubParsersAction):
            for subparser in action.choices.values():
                yield from _defined(subparser)


def _uses_of_args(module: ModuleType) -> Iterator[ast.Attribute]:
    for node in ast.walk(ast.parse(inspect.getsource(module))):
        if isinstance(node, ast.Attribute) and ast.unparse(node.value) == "args":
            yield node


@pytest.mark.parametrize(
    ("program", "command"),
    [pytest.param(it, name, id=name) for it in (LYCHGATE, DEV) for name in it.commands],
)
def test_a_command_reads_only_options_that_it_has(program: Program, command: str) -> None:
    """mypy cannot see that `args.old_name` outlives a rename. Imported modules count as well."""
    own = program._module(command)
    imported = [it for it in vars(own).values() if inspect.ismodule(it)]
    helpers = [it for it in imported if not hasattr(it, "run")]  # Those are other commands.
    modules = [own, *(it for it in helpers if it.__name__.startswith(f"{program.package}."))]
    nodes = [node for module in modules for node in _uses_of_args(module)]
    assigned = {node.attr for node in nodes if isinstance(node.ctx, ast.Store)}
    assert {node.attr for node in nodes} <= {*_defined(program.parser(command)), *assigned}


def test_no_name_is_the_plural_of_another(uses: dict[str, dict[str, argparse.Action]]) -> None:
    assert not [name for name in uses if f"{name}s" in uses]


def test_every_duration_may_have_a_unit(uses: dict[str, dict[str, argparse.Action]]) -> None:
    for name, users in uses.items():
        for command, action in users.items():
            is_duration = action.metavar in ("DURATION", "SECONDS", "S")
            assert is_duration == (action.type in (duration, duration_or_zero)), (command, name)


@pytest.mark.parametrize(
    ("text", "seconds"), [("90", 90), ("0.5s", 0.5), ("2m", 120), ("1h", 3600)]
)
def test_a_duration_is_read_as_seconds(text: str, seconds: float) -> None:
    assert duration(text) == seconds


@pytest.mark.parametrize("text", ["", "0", "0m", "-1", "nan", "inf", "1e999", "3 days"])
def test_a_wrong_duration_is_refused(text: str) -> None:
    with pytest.raises(argparse.ArgumentTypeError):
        duration(text)
