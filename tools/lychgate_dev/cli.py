"""`./dev NAME` runs one of the maintainers' tools. Add a tool by adding one line below."""

from __future__ import annotations

import sys
from pathlib import Path

from lychgate_tools.command_line import Program, Subcommand

DEV = Program(
    name="./dev",
    package="lychgate_dev",
    description="These tools are for maintainers of lychgate. They work only in a clone.",
    example="./dev walk DeadLetterAlone",
    groups={
        "check the engine against the specification": {
            "run": Subcommand("run.command", "do what ./run does", script="./run"),
            "walk": Subcommand("walk", "test the engine along TLC's state graphs"),
            "mutants": Subcommand("mutants", "check that the suite catches deliberate bugs"),
        },
        "measure": {
            "bench": Subcommand(
                "bench.command", "compare the engine's speed with bare calls and other queues"
            ),
            "litmus": Subcommand(
                "real_disks.command", "compare real file systems with our file-system models"
            ),
            "crash-results": Subcommand(
                "crash.results", "repeat the runs of docs/reference/crash-results.md"
            ),
            "results": Subcommand(
                "results.command", "test other stores, and write docs/reference/results.md"
            ),
        },
        "generate pages": {
            "site": Subcommand("site.command", "build a searchable web site (1 to 3 minutes)"),
            "chapters": Subcommand(
                "chapters.command", "write the chapters of docs/explanation/how-it-works"
            ),
        },
    },
)

main = DEV.main

if __name__ == "__main__":
    # `walk` and `chapters` import `model_tests`, which the environment must not offer to everybody,
    # because it could hide a user's folder of that name.
    sys.path.insert(0, str(Path(__file__).parents[2]))
    sys.exit(main())
