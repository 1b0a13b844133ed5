"""Compare the names of steps in the engine, in the specification and in docs/steps.md.

SANY, the parser of TLA+, finds the actions of the specification. Only the modules that
docs/steps.md names must consist of the engine's steps. Other modules combine or abstract those
steps, and may have actions of their own.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from lychgate_tools.check.manifest import SpecManifest
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.tlc import cfg, sany
from lychgate_tools.tlc.toolchain import Toolchain


def spec_actions(tools: Toolchain, spec: Spec, manifest: SpecManifest) -> dict[str, set[str]]:
    """Return the actions of each module, as used by the models that are expected to hold.

    An action that only a rejected design uses is not part of the specification.
    """
    modules = spec.modules()
    behaviours: dict[str, set[str]] = {}
    for model in manifest.models:
        if not model.positive:
            continue
        name = cfg.parse(spec.config(model.config)).behaviour
        behaviours.setdefault(model.module, set()).add(name)
    found: dict[str, set[str]] = {}
    for root, names in sorted(behaviours.items()):
        parsed = sany.parse(tools, modules, root)
        for name in names:
            for action in parsed.actions(name):
                found.setdefault(action.place.module, set()).add(action.name)
    return found


@dataclass(frozen=True)
class Labels:
    """The steps that docs/steps.md lists, and the actions that it declares not to be steps."""

    steps: Mapping[str, tuple[str, str]]  # This maps each step to its module and system call.
    others: frozenset[str]


def read_labels(path: Path) -> Labels:
    steps: dict[str, tuple[str, str]] = {}
    others: set[str] = set()
    for line in path.read_text(encoding="utf-8").splitlines():
        cells = [cell.strip() for cell in line.strip().strip("|").split("|")]
        name = re.fullmatch(r"`(\w+)`", cells[0])
        if name is None:
            continue
        if len(cells) == 4:
            steps[name[1]] = (cells[1], cells[2].strip("`"))
        elif len(cells) == 3:
            others.add(name[1])
    return Labels(steps, frozenset(others))


def differences(
    engine: Mapping[str, str],
    spec: Mapping[str, Iterable[str]],
    labels: Labels,
    unmodelled: Mapping[str, str],
) -> list[str]:
    """Return one line for each difference between the engine, the specification and the page."""
    problems: list[str] = []
    homes: dict[str, set[str]] = {}
    for module, actions in spec.items():
        for action in set(actions) & set(engine):
            homes.setdefault(action, set()).add(module)
    for name in sorted(set(engine) | set(labels.steps)):
        if name not in engine:
            problems.append(f"{name}: docs/steps.md has a step that the engine lacks")
        elif name not in labels.steps:
            problems.append(f"{name}: the engine has a step that docs/steps.md lacks")
        else:
            module, call = labels.steps[name]
            real = homes.get(name, {"-"})
            if module not in real or call != engine[name]:
                told = f"{module}, {call}"
                truth = f"{' or '.join(sorted(real))}, {engine[name]}"
                problems.append(f"{name}: docs/steps.md says {told}, it is {truth}")
    for name in sorted(engine):
        if name not in homes and name not in unmodelled:
            problems.append(f"{name}: no action of the spec, and no reason in [[unmodelled]]")
        if name in homes and name in unmodelled:
            problems.append(f"{name}: in [[unmodelled]], yet an action of {min(homes[name])}")
    for name in sorted(set(unmodelled) - set(engine)):
        problems.append(f"{name}: in [[unmodelled]], yet no step")
    for module in sorted({module for module, _ in labels.steps.values()} - {"-"}):
        for action in sorted(set(spec.get(module, ())) - set(engine)):
            if action not in labels.others:
                problems.append(f"{module}.{action}: neither a step of the engine nor explained")
    known = {action for actions in spec.values() for action in actions}
    problems += [
        f"{name}: docs/steps.md explains an action that no spec has"
        for name in sorted(labels.others)
        if name not in known
    ]
    return problems
