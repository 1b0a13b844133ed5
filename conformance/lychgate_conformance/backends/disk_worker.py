"""The backend `disk` is the engine's disk backend, with the capabilities that it promises."""

from __future__ import annotations

from collections.abc import Mapping
from typing import ClassVar

import lychgate


class Disk(lychgate.Disk):
    """This class adds only the declaration, because the engine does not know the suite."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "survives_host_crash": True,
        "strict_after_failure": True,
        "uses_path": True,
        "private_files": True,
        "multi_thread": True,
        "fork_safe": True,
    }
