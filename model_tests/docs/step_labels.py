"""Step identity: the engine's steps, the spec's actions and the labels of the docs are one set.

This module reads docs/steps.md, and compares it with the engine's steps and with the actions that
SANY finds in the spec. A module is made of the engine's steps if docs/steps.md names it; others,
which compose or abstract them, may have actions of their own.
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
    """Per module of the spec, the actions that the behaviour of some model of the design has.

    Not of rejected designs: a step that only they have is none of the spec.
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
    """docs/steps.md: steps with module and call, and the actions that are no step."""

    steps: Mapping[str, tuple[str, str]]  # step -> module, call
    others: frozenset[str]  # actions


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
    """What is not the same in engine, spec and docs, one line each."""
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
