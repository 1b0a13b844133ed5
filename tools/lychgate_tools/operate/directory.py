"""Tells an operator plainly when the directory on the command line is missing or is a file."""

from __future__ import annotations

import os
import stat

from lychgate_tools.ui import ExitCode, UserError


def require_directory(path: str) -> None:
    """Raise UserError unless the path leads to a directory."""
    try:
        if stat.S_ISDIR(os.stat(path).st_mode):
            return
        problem = f"{path!r} is a file, not a directory"
    except FileNotFoundError:
        problem = f"the directory {path!r} does not exist"
    except OSError as error:
        problem = f"cannot open the directory {path!r}: {error.strerror}"
    hint = "name the directory of a store, or a URL such as sqlite:///tasks.db"
    raise UserError(f"{problem}; {hint}", ExitCode.USAGE)
