"""The models that a command line selects, by their names or by paths.

A name is looked up in one specification: that of --spec or --installed, or else a nearby one. A
path means exactly what it names. As in TLC, X.tla stands for the X.cfg beside it. A directory
stands for its small models at any depth, and a directory alone is the same as --spec. A file in it
that cannot be used is *refused*, and does not keep the other models from being checked.
"""

from __future__ import annotations

import argparse
import os
import shlex
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from lychgate_tools.tlc.libraries import Libraries
from lychgate_tools.tlc.spec_dir import (
    Spec,
    TlcModel,
    given_spec,
    nearby_spec,
    no_configuration,
    own_spec,
    read_model,
    shown,
)
from lychgate_tools.ui.errors import ExitCode, UserError

_SUFFIXES = (".tla", ".cfg")


class Refusal(NamedTuple):
    """A configuration that cannot be checked, with the message and the exit code for that."""

    config: Path
    message: str
    code: ExitCode


@dataclass(frozen=True)
class Selection:
    """The models that the command line selects, each of them once."""

    spec: Spec  # With paths, this is only the folder that contains all of them.
    models: Sequence[TlcModel]
    left_out: Sequence[str]  # These are the names of the other models.
    is_full_run: bool = False  # All small models of the specification were chosen.
    is_by_path: bool = False
    spec_options: tuple[str, ...] = ()  # With these, another command finds the same names.
    module_file: Path | None = None  # This is the module that --config was given for.
    refused: Sequence[Refusal] = ()
    not_entered: Sequence[Path] = ()  # These folders may have further models.

    def trace_command(self, model: TlcModel) -> str:
        """Return the command that shows the counterexample of one of the models."""
        options = self.spec_options
        word = str(shown(model.path)) if self.is_by_path else model.name
        if self.module_file:
            options, word = ("--config", word), str(shown(self.module_file))
        return shlex.join(["lychgate", "check", *options, "--trace", word])

    def using(self, libraries: Libraries) -> Selection:
        """Give each model these libraries, and refuse it if one of its modules is unreadable."""
        models, refused = [], list(self.refused)
        for model in self.models:
            model = replace(model, libraries=libraries)
            try:
                model.paths()
            except UserError as error:
                message = f"{shown(model.path)} cannot be checked: {error.message}"
                refused.append(Refusal(model.path, message, ExitCode(error.code)))
            else:
                models.append(model)
        return replace(self, models=models, refused=refused)


def select(args: argparse.Namespace) -> Selection:
    """Return the models that the options select. Raise `UserError` if one does not exist."""
    words = [args.trace] if args.trace else list(dict.fromkeys(args.models))
    if args.config:
        return _with_config(words, args)
    spec, spec_options = _spec(args)
    paths = [word for word in words if _is_path(word, spec, spec_options)]
    if spec and spec_options and paths and paths == words:
        _check_inside(paths, spec, spec_options[0])

    # A full run needs the coverage, so without it a directory is only a list of models.
    is_one_directory = len(args.models) == len(paths) == 1 and os.path.isdir(paths[0])
    if is_one_directory and not args.no_coverage:
        return _by_name([], given_spec(paths[0]), ("--spec", paths[0]), args)
    if args.large and words:
        raise UserError("--large takes no model, and at most one directory", ExitCode.USAGE)

    if paths:
        return _by_path(words, paths, spec)
    return _by_name(words, spec or _fallback(), spec_options, args)


def _check_inside(paths: Sequence[str], spec: Spec, option: str) -> None:
    """Raise `UserError` if the paths would take the place of the specification of an option."""
    if not any(Path(path).resolve().is_relative_to(spec.root.resolve()) for path in paths):
        message = f"{option} would have no effect beside {paths[0]}. Check each by itself"
        raise UserError(message, ExitCode.USAGE)


def _fallback() -> Spec:
    """Return our own specification, and say why."""
    notice = "There is no TLA+ module here, so this is about the copy that came with lychgate."
    print(notice, file=sys.stderr, flush=True)
    return own_spec()


def _by_name(
    words: Sequence[str], spec: Spec, spec_options: tuple[str, ...], args: argparse.Namespace
) -> Selection:
    """Return the named models of a specification, or else all of the size that `args` asks for."""
    if words:
        models = [spec.model(name) for name in words]
        left_out = [name for name in spec.configs() if name not in words]
        return Selection(spec, models, left_out, spec_options=spec_options)

    models, refused = _models_in(spec)
    left_out = []
    if args.large or not args.list:
        left_out = [model.name for model in models if model.is_large != args.large]
        models = [model for model in models if model.is_large == args.large]
    return Selection(
        spec,
        models,
        left_out,
        is_full_run=not args.large,
        spec_options=spec_options,
        refused=refused,
        not_entered=spec.folders_not_entered(),
    )


def _models_in(spec: Spec) -> tuple[list[TlcModel], list[Refusal]]:
    """Return the models of a directory, and its configurations that are faulty."""
    models, refused = [], []
    for name, config in spec.all_configs().items():
        try:
            models.append(read_model(name, config))
        except UserError as error:
            refused.append(Refusal(config, error.message, ExitCode(error.code)))
    return models, refused


def _with_config(words: Sequence[str], args: argparse.Namespace) -> Selection:
    """Return a model for each --config, whose module is the one path in `words`."""
    if len(words) != 1 or words[0].endswith((".cfg", "/")):
        message = "--config needs one module, as in: lychgate check Log.tla --config quick.cfg"
        raise UserError(message, ExitCode.USAGE)
    if args.large or args.spec or args.installed:
        message = "--config takes the path of a module, and no --large, --spec or --installed"
        raise UserError(message, ExitCode.USAGE)

    [word] = words
    module = Path(word if word.endswith(".tla") else f"{word}.tla")
    if not os.path.isfile(module):
        message = f"--config needs the path of a module, but there is no file {module}"
        raise UserError(message, ExitCode.USAGE)
    module = module.parent.resolve() / module.name

    configs = [_find_config(word, module.parent) for word in args.config]
    models = _read_models(configs, module)
    return Selection(Spec(module.parent), models, [], is_by_path=True, module_file=module)


def _find_config(word: str, module_folder: Path) -> Path:
    """Return the absolute path of a --config. TLC looks beside the module too, and adds .cfg."""
    names = word, f"{word}.cfg"
    candidates = [folder / name for folder in (Path(), module_folder) for name in names]
    config = next(filter(os.path.isfile, candidates), None)
    if config is None:
        raise UserError(f"there is no configuration at {word}", ExitCode.USAGE)
    return config.parent.resolve() / config.name


def _read_models(configs: Sequence[Path], module: Path | None = None) -> list[TlcModel]:
    """Read each configuration once. Files with the same name are called by their paths."""
    configs = list(dict.fromkeys(configs))
    uses = Counter(config.stem for config in configs)
    models = []
    for config in configs:
        name = config.stem if uses[config.stem] == 1 else str(shown(config))
        models.append(read_model(name, config, module))
    return models


def _spec(args: argparse.Namespace) -> tuple[Spec | None, tuple[str, ...]]:
    """Return the specification that the options name, with these options, or a nearby one."""
    if args.spec:
        return given_spec(args.spec), ("--spec", args.spec)
    if args.installed:
        return own_spec(), ("--installed",)
    return nearby_spec(), ()


def _is_path(word: str, spec: Spec | None, spec_options: Sequence[str]) -> bool:
    """Return True if a word is a path. A bare word is a directory only if it can be no name."""
    if "/" in word or word.endswith(_SUFFIXES) or word in (".", ".."):
        return True
    is_name = bool(spec_options) or (spec is not None and spec.has_model(word))
    if is_name or not os.path.isdir(word):
        return False
    directory = Spec(Path(word))
    return bool(directory.paths() or directory.all_configs() or directory.folders_not_entered())


def _by_path(words: Sequence[str], paths: Sequence[str], spec: Spec | None) -> Selection:
    """Return the models of some words, of which `paths` are paths, and the rest are names."""
    configs: list[Path] = []
    large: list[TlcModel] = []
    refused: list[Refusal] = []
    not_entered: list[Path] = []
    for word in words:
        if word not in paths:
            spec = spec or _fallback()
            configs.append(spec.model(word).path)
        elif os.path.isdir(word):
            directory = given_spec(word)
            inside, faulty = _models_in(directory)
            refused += faulty
            not_entered += directory.folders_not_entered()
            configs += [model.path for model in inside if not model.is_large]
            large += [model for model in inside if model.is_large]
        else:
            configs.append(_config_of(word))

    files = [*configs, *(model.path for model in large), *(each.config for each in refused)]
    common_folder = Path(os.path.commonpath([file.parent for file in files]))
    return Selection(
        Spec(common_folder),
        _read_models(configs),
        left_out=[model.name for model in large if model.path not in configs],
        is_by_path=True,
        refused=list(dict.fromkeys(refused)),
        not_entered=list(dict.fromkeys(not_entered)),
    )


def _config_of(word: str) -> Path:
    """Return the absolute path of the configuration that the path of a file stands for."""
    file = Path(word if word.endswith(_SUFFIXES) else f"{word}.tla")  # TLC needs no suffix either.
    if not os.path.isfile(file):
        raise UserError(f"there is no .tla file, .cfg file or directory at {word}", ExitCode.USAGE)

    config = file.parent.resolve() / f"{file.stem}.cfg"
    if not config.is_file():
        raise no_configuration(config.with_suffix(".tla"))
    return config
