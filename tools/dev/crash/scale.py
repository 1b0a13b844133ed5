"""`./dev crash-scale` measures the time and memory of `lychgate crash` against calls and bytes."""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from lychgate_tools.ui import ExitCode, Progress, UserError, print_json, table

EXAMPLE = "./dev crash-scale"

_APPENDS = """
log = os.open("f", os.O_WRONLY | os.O_APPEND)
for number in range(N):
    os.write(log, b"%07d\\n" % number)
    os.fdatasync(log)
"""
_SAVE = """
with open("new", "wb", 0) as file:
    for start in range(0, N, 1 << 20):
        file.write(os.urandom(min(1 << 20, N - start)))
    os.fsync(file.fileno())
os.rename("new", "f")
os.fsync(os.open(".", os.O_RDONLY))
"""
_FILES = """
for number in range(N):
    with open(f"file{number}", "wb") as file:
        file.write(b"x" * 100)
"""
_WORKLOADS = {
    "synced appends": (_APPENDS, (20, 200, 2_000, 20_000)),
    "bytes in a safe save": (_SAVE, (50_000, 500_000, 5_000_000, 50_000_000)),
    "files without a sync": (_FILES, (5, 50, 500, 5_000)),
}
_COLUMNS = ("workload", "size", "calls", "verdict", "crash states", "processor s", "peak MB")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--steps",
        type=int,
        default=4,
        metavar="N",
        help="try N sizes of each workload (default: 4)",
    )


def run(args: argparse.Namespace) -> int:
    rows: list[list[object]] = []
    with Progress("runs") as progress:
        for name, (program, sizes) in _WORKLOADS.items():
            for size in sizes[: args.steps]:
                progress.update(len(rows), f"{size:,} {name}")
                rows.append([name, size, *_measure(f"import os\nN = {size}\n{program}")])
    if args.json:
        print_json([dict(zip(_COLUMNS, row, strict=True)) for row in rows])
    else:
        print(table(_COLUMNS, rows))
    return ExitCode.OK


def _measure(program: str) -> list[object]:
    """Run `lychgate crash` on a program, and return the cells of its row.

    The processor time includes strace and the program. The memory is that of the largest process.
    """
    with tempfile.TemporaryDirectory(prefix="lychgate-scale-") as away:
        files = Path(away, "files")
        files.mkdir()
        (files / "f").write_text("old\n")
        words = [sys.executable, "-m", "lychgate_tools.cli", "crash", "--json", "--keep", "../kept"]
        words += ["--", sys.executable, "-S", "-c", program]
        with open(f"{away}/out", "w+b") as out, open(f"{away}/errors", "w+") as errors:
            process = subprocess.Popen(words, cwd=files, stdout=out, stderr=errors)
            _, status, used = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode not in (ExitCode.OK, ExitCode.SHORT):
            said = Path(away, "errors").read_text()[-300:]
            raise UserError(f"`lychgate crash` gave no verdict: {said}")
        found = json.loads(Path(away, "out").read_bytes())
    seconds = round(used.ru_utime + used.ru_stime, 1)
    return [found["calls"], found["verdict"], found["crash_states"], seconds, used.ru_maxrss >> 10]
