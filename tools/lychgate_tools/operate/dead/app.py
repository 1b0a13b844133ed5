"""Loads the codec with which a program stores its tasks: `--app MODULE[:CODEC]`."""

from __future__ import annotations

import importlib
import os
import sys

from lychgate import Codec, ConfigError
from lychgate.records import JSON, check_codec
from lychgate_tools.ui import ExitCode, UserError


def load_codec(spec: str) -> Codec:
    """Return the named codec, else the module's only codec, else JSON. Raises UserError."""
    module_name, _, path = spec.partition(":")
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())  # The user's program is usually in this directory.
    try:
        found: object = importlib.import_module(module_name)
        for name in filter(None, path.split(".")):
            found = getattr(found, name)
    except Exception as error:  # The user's module may raise anything.
        what = f"{type(error).__name__}: {error}".splitlines()[0]
        hint = "run the command where your program can import it, or set PYTHONPATH"
        raise UserError(f"cannot load {spec}: {what}; {hint}", ExitCode.USAGE) from error
    if path:
        codec = _codec(found)
        if codec is None:
            hint = "name an object that has `name`, `dumps` and `loads`"
            raise UserError(f"{spec} is not a codec; {hint}", ExitCode.USAGE)
        return codec
    codecs = {name: codec for name, it in vars(found).items() if (codec := _codec(it))}
    if len({id(codec) for codec in codecs.values()}) > 1:
        names = ", ".join(codecs)
        hint = f"name one of them: --app {spec}:CODEC"
        raise UserError(f"{spec} has several codecs ({names}); {hint}", ExitCode.USAGE)
    return next(iter(codecs.values()), JSON)


def _codec(found: object) -> Codec | None:
    if isinstance(found, type):
        return None
    if not all(callable(getattr(found, name, None)) for name in ("dumps", "loads")):
        return None
    try:
        return check_codec(found)  # type: ignore[arg-type]  # it has all that the protocol wants
    except ConfigError:
        return None
