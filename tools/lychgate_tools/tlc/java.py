"""Short runs of a Java program, whose output is read at the end. `runner` does the long runs."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path


def run(
    java: Sequence[str],
    jar: Path,
    private: Path,
    command: Sequence[str],
    env: Mapping[str, str],
    timeout_s: float,
) -> subprocess.CompletedProcess[bytes]:
    """Run `command` in the directory `private`, which is also Java's home and temporary directory.

    `java` is the program with its options. Raise `TimeoutExpired` after `timeout_s` seconds.
    """
    options = [f"-Djava.io.tmpdir={private}", f"-Duser.home={private}", "-cp", str(jar)]
    return subprocess.run(
        [*java, *options, *command],
        cwd=private,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        timeout=timeout_s,
        check=False,
        env=env,
    )
