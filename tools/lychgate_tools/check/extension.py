"""Tells whether a generated module can take the place of a model's own.

`conditions` gives TLC a module that extends the model's. Such a module does not see LOCAL
definitions, and TLC silently ignores a value that the configuration gives to a name which it cannot
see. It would then check another model.
"""

from __future__ import annotations

import re

from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.runner import TlcTask
from lychgate_tools.tlc.sany import Parsed
from lychgate_tools.tlc.spec_text import without_comments


def is_safe(task: TlcTask, tree: Parsed) -> bool:
    """Return False if the constants of the configuration may name something that is LOCAL."""
    local = set(re.findall(r"\bLOCAL\s+(\w+)", without_comments(task.modules[task.root])))
    if "INSTANCE" in local:  # We do not tell which instance a definition has come from.
        definitions = tree.definitions.values()
        local |= {each.name for each in definitions if each.place.module not in tree.visible}
        local -= tree.declared

    constants = " ".join(cfg.parse(task.config).names("CONSTANTS"))
    return local.isdisjoint(re.findall(r"\w+", constants))
