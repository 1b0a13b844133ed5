"""Asks the engine's own checks which files it would reject, not understand, or miss."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress

from lychgate import ConfigError
from lychgate.core.fs import OpenMode, closing
from lychgate.delivery.errors import DeliveryForeign
from lychgate.delivery.foreign import reject_foreign
from lychgate.disk import foreign
from lychgate.disk.names import dead_data_name, dead_lock_name, is_wal_name
from lychgate.disk.os_fs import OsFs
from lychgate_tools.operate.doctor.check import FAILS, WARNING, Check

_TASK_FILE = re.compile(foreign.TASK_FILE)
FOREIGN = "foreign files"


def foreign_files(directory: str, names: list[str]) -> list[Check]:
    """Return a check for each finding. Other checks report the files that cannot be read."""
    fs = OsFs()
    checks: list[Check] = []
    if any(re.fullmatch(foreign.DELIVERY_FILE, name) for name in names):
        try:
            with suppress(OSError):
                reject_foreign(fs, directory)
        except DeliveryForeign as error:
            checks.append(Check(FOREIGN, FAILS, str(error)))
    for prefix in sorted({found[1] for found in map(_TASK_FILE.fullmatch, names) if found}):
        try:
            with suppress(OSError):
                checks.extend(_findings(fs, directory, prefix, names))
        except ConfigError as error:
            checks.append(Check(FOREIGN, FAILS, str(error)))
    return checks


def _findings(fs: OsFs, directory: str, prefix: str, names: list[str]) -> Iterator[Check]:
    for path in foreign.check_names(fs, directory, prefix):
        yield Check(FOREIGN, WARNING, foreign.not_understood(path))
    for path in (f"{directory}/{name}" for name in names if is_wal_name(prefix, name)):
        with suppress(OSError), closing(fs, fs.open(path, OpenMode.READ)) as fd:
            if foreign.is_foreign_log(fs, fd):
                yield Check(FOREIGN, WARNING, foreign.not_understood(path))
    live = fs.resolve(f"{directory}/{dead_data_name(prefix)}")
    lock = fs.resolve(f"{directory}/{dead_lock_name(prefix)}")
    if os.path.lexists(live):
        foreign.check_dead_file(fs, live, lock)
    elif foreign.had_dead_file(fs, lock):
        yield Check("dead tasks", FAILS, foreign.deleted(live))
