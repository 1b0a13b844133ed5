"""Reads manifest.toml, which has the expected result of each model in a folder.

    [[model]]
    name = "Lock"                  # unique in the whole specification
    module = "MCLock"              # the root module
    config = "MCLock.cfg"          # relative to this file; one model of each module has the
                                   # module's name, so that plain TLC and the editor find it
    expect = "ok"                  # or "violates NAME"; Deadlock is a name
    class = "quick"                # quick, or full if it has more than 60,000 states
    main = true                    # `lychgate check --main` runs it; default false
    liveness = true                # a temporal property is checked; default false
    deadlock = false               # a deadlock is not an error; default true
    coverage = false               # its steps do not show that an action is taken; default true
    distinct = 162                 # measured: the number of distinct states
    depth = 19                     # measured: the depth of the state graph
    trace_length = 7               # measured: the number of states in the counterexample
    about = "…"

    [[unmodelled]]                 # a step of the engine that has no action of its own
    step = "MakeDir"
    reason = "…"

`lychgate check --record` writes the measured numbers. It never writes `expect`, because a
program must not turn a new violation into the expected result.
"""

from __future__ import annotations

import os
import re
import tempfile
import tomllib
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from lychgate_tools.check.spec_dir import Spec, read
from lychgate_tools.ui import ExitCode, UserError, nearest

CLASSES = ("quick", "full")
MEASURED = ("distinct", "depth", "trace_length")
_KINDS: dict[str, type] = {
    "name": str,
    "module": str,
    "config": str,
    "expect": str,
    "class": str,
    "about": str,
    "main": bool,
    "liveness": bool,
    "deadlock": bool,
    "coverage": bool,
    "distinct": int,
    "depth": int,
    "trace_length": int,
}
_REQUIRED = ("name", "module", "config", "expect", "class")


@dataclass(frozen=True)
class TlcModel:
    name: str
    module: str
    config: str  # After `load`, this is the path below the root of the specification.
    expect: str
    time_class: str
    main: bool = False
    liveness: bool = False
    deadlock: bool = True
    coverage: bool = True
    distinct: int | None = None
    depth: int | None = None
    trace_length: int | None = None
    about: str = ""

    @property
    def positive(self) -> bool:
        return self.expect == "ok"


@dataclass(frozen=True)
class SpecManifest:
    models: tuple[TlcModel, ...]
    unmodelled: Mapping[str, str]  # This maps each step to a reason.

    def chosen(self, names: list[str], time_class: str) -> list[TlcModel]:
        """Return the models with these names, or all of the class if there are no names."""
        by_name = {model.name: model for model in self.models}
        for name in names:
            if name not in by_name:
                hint = nearest(name, by_name) or "; lychgate check --list shows them"
                raise UserError(f"no model named {name!r}{hint}", ExitCode.USAGE)
        if names:
            return [by_name[name] for name in dict.fromkeys(names)]
        return [model for model in self.models if model.time_class == time_class]


def load(spec: Spec) -> SpecManifest:
    """Read all manifests of a specification. A mistake is a `UserError` that names the file."""
    models: list[TlcModel] = []
    unmodelled: dict[str, str] = {}
    for path in spec.manifests():
        part = parse(read(path), str(path))
        folder = path.parent.relative_to(spec.root)
        models += [replace(model, config=str(folder / model.config)) for model in part.models]
        _require_unique_names(models, str(path))
        unmodelled.update(part.unmodelled)
    return SpecManifest(tuple(models), unmodelled)


def config_of(spec: Spec, name: str) -> str:
    """Return the text of a model's configuration."""
    return spec.config(load(spec).chosen([name], "")[0].config)


def parse(text: str, where: str) -> SpecManifest:
    try:
        data = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise UserError(f"{where} is not valid TOML: {error}") from error
    models = tuple(_model(entry, where) for entry in data.get("model", []))
    _require_unique_names(models, where)
    return SpecManifest(models, _reasons(data.get("unmodelled", []), where))


def _require_unique_names(models: Iterable[TlcModel], where: str) -> None:
    for name, count in Counter(model.name for model in models).items():
        if count > 1:
            raise UserError(f"{where}: two models are named {name}")


def _model(entry: Mapping[str, Any], where: str) -> TlcModel:
    name = entry.get("name", "?")
    for key, value in entry.items():
        kind = _KINDS.get(key)
        if kind is None:
            raise UserError(
                f"{where}: model {name} has an unknown key {key!r}{nearest(key, _KINDS)}"
            )
        if type(value) is not kind:
            raise UserError(f"{where}: model {name}: {key} must be of type {kind.__name__}")
    missing = [key for key in _REQUIRED if key not in entry]
    if missing:
        raise UserError(f"{where}: model {name} lacks {', '.join(missing)}")
    if entry["class"] not in CLASSES:
        raise UserError(f"{where}: model {name}: class must be {' or '.join(CLASSES)}")
    if entry["expect"] != "ok" and not re.fullmatch(r"violates \w+", entry["expect"]):
        raise UserError(f'{where}: model {name}: expect must be "ok" or "violates NAME"')
    known = {key: entry[key] for key in _KINDS if key in entry and key != "class"}
    return TlcModel(time_class=entry["class"], **known)


def _reasons(entries: Any, where: str) -> dict[str, str]:
    found: dict[str, str] = {}
    for entry in entries:
        if not isinstance(entry.get("step"), str) or not entry.get("reason"):
            raise UserError(f"{where}: an entry lacks step or reason: {entry}")
        found[entry["step"]] = entry["reason"]
    return found


def record(spec: Spec, measured: Mapping[str, Mapping[str, int]]) -> None:
    """Replace the measured numbers in the manifests, and change nothing else."""
    for path in spec.manifests():
        old = read(path)
        new = rewritten(old, measured)
        if new != old:
            _replace_file(path, new)


def _replace_file(path: Path, text: str) -> None:
    handle, temporary = tempfile.mkstemp(prefix=".manifest-", dir=path.parent)
    try:
        with os.fdopen(handle, "w", encoding="utf-8") as file:
            file.write(text)
        os.chmod(temporary, path.stat().st_mode)
        os.replace(temporary, path)
    except OSError as error:
        os.unlink(temporary)
        raise UserError(f"cannot write {path}: {error.strerror}") from error


def rewritten(text: str, measured: Mapping[str, Mapping[str, int]]) -> str:
    """Return the manifest's text with the numbers of the models in `measured` replaced or added.

    A measured key that the run did not give is removed, so that no stale number stays.
    """
    parts = re.split(r"(?m)^(?=\s*\[)", text)
    for index, part in enumerate(parts):
        name = re.search(r'(?m)^name\s*=\s*"([^"]*)"', part)
        if part.lstrip().startswith("[[model]]") and name is not None and name[1] in measured:
            parts[index] = _rewritten_entry(part, measured[name[1]])
    result = "".join(parts)
    assert _expectations(result) == _expectations(text), "recording may not change an expectation"
    return result


def _rewritten_entry(entry: str, numbers: Mapping[str, int]) -> str:
    lines = entry.splitlines(keepends=True)
    place: int | None = None
    kept: list[str] = []
    comments: dict[str, str] = {}
    for line in lines:
        match = re.match(r"(\w+)\s*=\s*[\d_]+[ \t]*(#.*)?$", line)
        if match is not None and match[1] in MEASURED:
            place = len(kept) if place is None else place
            comments[match[1]] = f"  {match[2]}" if match[2] else ""
        else:
            kept.append(line)
    if place is None:
        place = 1 + next(i for i, line in enumerate(kept) if re.match(r"class\s*=", line))
    fresh = [
        f"{key} = {numbers[key]}{comments.get(key, '')}\n" for key in MEASURED if key in numbers
    ]
    return "".join([*kept[:place], *fresh, *kept[place:]])


def _expectations(text: str) -> list[tuple[str, str]]:
    return [(model.name, model.expect) for model in parse(text, "manifest").models]
