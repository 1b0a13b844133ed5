"""This module patches one module of the disk backend, for mutants that have its file layout.

A mutant may run in a process that also uses the real engine. So it gets copies of `lychgate.core`
and `lychgate.disk` under other names, and shares only the rest, such as records and errors.
"""

from __future__ import annotations

import re
import sys
from importlib import import_module
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import CodeType
from typing import Any

from lychgate_conformance.adapter.resolve import Factory
from lychgate_conformance.backends.disk_worker import become_worker


def patched_disk(name: str, file: Path, source: str) -> Factory:
    """Return a factory for a worker's disk backend in which `file` has this source."""
    package = f"lychgate.mutant_{name.replace('-', '_')}"
    sys.modules[package] = module_from_spec(ModuleSpec(package, None, is_package=True))
    finder = _Copies(package, file, source)
    sys.meta_path.insert(0, finder)
    try:
        backend = import_module(f"{package}.disk.backend")
    finally:
        sys.meta_path.remove(finder)

    def factory(path: str, prefix: str, fsync_frequency: float) -> Any:
        disk = backend.Disk(path, prefix, fsync_frequency)
        become_worker(disk)
        return disk

    return factory


class _Copies(MetaPathFinder):
    """Finds `PACKAGE.core.lock` in the file of `lychgate.core.lock`, and so on."""

    def __init__(self, package: str, file: Path, source: str) -> None:
        self._package, self._file, self._source = package, file, source

    def find_spec(self, name: str, *_rest: object) -> ModuleSpec | None:
        if not name.startswith(f"{self._package}."):
            return None
        place = self._file.parents[1].joinpath(*name.removeprefix(f"{self._package}.").split("."))
        file = place / "__init__.py" if place.is_dir() else place.with_suffix(".py")
        source = self._source if file == self._file else file.read_text(encoding="utf-8")
        source = re.sub(r"\bfrom lychgate\.(core|disk)\b", rf"from {self._package}.\1", source)
        return spec_from_file_location(name, file, loader=_Loader(name, file, source))


class _Loader(SourceFileLoader):
    """Loads a module from a text, and leaves the cached bytecode of its file alone."""

    def __init__(self, name: str, file: Path, source: str) -> None:
        super().__init__(name, str(file))
        self._source = source

    def get_code(self, fullname: str) -> CodeType:
        return compile(self._source, self.path, "exec")
