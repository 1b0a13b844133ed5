"""The libraries of `--import`, which the suite imports once, so that its workers inherit them.

A worker is a fork that has none of the suite's threads, and gets the null device for each of its
descriptors. Locks on those would all be one lock, which can hide a race. So a library is refused if
its import leaves a thread or an open file behind, or imports the backend's own module.
"""

from __future__ import annotations

import os
import stat
import sys
import threading
from contextlib import redirect_stdout, suppress
from importlib import import_module

from lychgate.log import escaped
from lychgate_conformance.adapter.resolve import place_of
from lychgate_conformance.errors import UsageError
from lychgate_conformance.execution.launch import Program, open_descriptors
from lychgate_conformance.passwords import without_passwords


def import_library(name: str, program: Program) -> None:
    """Import a library of a Python backend. Raise UsageError if its workers cannot share it."""
    if not all(part.isidentifier() for part in name.split(".")):
        raise UsageError("--import takes the name of one module, such as sqlalchemy.orm")

    modules_before = set(sys.modules)
    threads_before = set(threading.enumerate())
    files_before = _open_files()
    try:
        with redirect_stdout(sys.stderr):  # Standard output may be meant for JSON.
            import_module(name)
    except (Exception, SystemExit) as error:  # A module may raise anything.
        reason = without_passwords(f"{type(error).__name__}: {error}").splitlines()[0]
        raise UsageError(f"the library {name} cannot be imported: {escaped(reason)}") from None

    if any(_is_backend(module, program) for module in sys.modules.keys() - modules_before):
        problem = "loads the backend itself, which could hide a race"
    elif set(threading.enumerate()) - threads_before:
        problem = "starts a thread, which the workers would not have"
    elif _open_files() - files_before:
        problem = "opens a file or a connection, which the workers cannot share"
    else:
        return
    raise UsageError(f"the import of {name} {problem}; give --import only the libraries below it")


def _is_backend(module: str, program: Program) -> bool:
    """Tell whether a module is the one that a backend's name gives, by its name or its file."""
    if not isinstance(program, str):
        return False  # A caller that passes a factory has imported it already.
    place, _ = place_of(program)
    file = getattr(sys.modules[module], "__dict__", {}).get("__file__")
    return module == place or (isinstance(file, str) and _is_same_path(file, place))


def _is_same_path(path: str, other: str) -> bool:
    return os.path.realpath(path) == os.path.realpath(other)


def _open_files() -> set[int]:
    """Return the descriptors of regular files, directories and sockets in this process."""
    files = set()
    for fd in open_descriptors():
        with suppress(OSError):  # The listing has had a descriptor of its own.
            if stat.S_IFMT(os.fstat(fd).st_mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFSOCK):
                files.add(fd)
    return files
