"""`python -m mutants.foreign NAME` executes a mutant that is written in another language.

    lychgate conform -- python -m mutants.foreign c-no-fsync

It leaves no file behind. A script is passed on the command line, and a compiled program is executed
through a descriptor.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path

from lychgate_conformance.mutants import every_mutant


def main(name: str) -> int:
    mutant = next(it for it in every_mutant() if it.name == name)
    program = shutil.which(mutant.program)
    if program is None:
        print(f"{mutant.program} is not installed", file=sys.stderr)
        return 3
    scripts = {"node": ("--input-type=module", "-e"), "ruby": ("-e",)}
    if mutant.program in scripts:
        os.execv(program, [program, *scripts[mutant.program], mutant.source(mutant.backend)])
    with tempfile.TemporaryDirectory() as place:
        binary = mutant.command(Path(place)).words[0]
        fd = os.open(binary, os.O_RDONLY)
    os.set_inheritable(fd, True)
    os.execv(f"/proc/self/fd/{fd}", [name])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
