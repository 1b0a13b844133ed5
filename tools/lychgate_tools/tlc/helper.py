"""Compiles LychgateSwitch.java, the helper of `lychgate mutate`, on first use.

The classes are kept in the user's cache, for one source, one jar and one Java. They reach their
place by a rename, so several commands may compile at once.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

from lychgate_tools.tlc import java, toolchain
from lychgate_tools.tlc.toolchain import Toolchain

_SOURCE = Path(__file__).with_name("LychgateSwitch.java")
_COMPILER = ("-m", "jdk.compiler/com.sun.tools.javac.Main")
_TIMEOUT_S = 300


def compiled(tools: Toolchain) -> Path | None:
    """Return the directory with the helper's classes.

    Return None if this Java has no compiler, if the helper does not fit this version of TLC, or if
    the cache cannot be written.
    """
    inputs = [toolchain.sha256(_SOURCE), toolchain.sha256(tools.jar), str(tools.java.resolve())]
    key = hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]
    classes = toolchain.cache_dir() / f"helper-{key}"
    if not classes.is_dir():
        # The rename fails if another command was faster, and its classes are as good.
        with suppress(OSError, subprocess.TimeoutExpired):
            _compile(tools, classes)
    return classes if classes.is_dir() else None


def _compile(tools: Toolchain, classes: Path) -> None:
    classes.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="fetch-", dir=classes.parent) as name:
        private = Path(name)
        words = [*_COMPILER, "-proc:none", "-cp", str(tools.jar), "-d", "classes", str(_SOURCE)]
        environment = toolchain.environment()
        done = java.run([str(tools.java)], tools.jar, private, words, environment, _TIMEOUT_S)
        if done.returncode == 0:
            os.replace(private / "classes", classes)
