"""Write the archive of one kind of store with the first commit that had its format.

    .venv/bin/python -m model_tests.engine.stored.freeze KIND

No test runs this, and an archive that exists is never written again, since it stands for the data
of our users. A new format gets a new archive. The dumps need pg_dump and mariadb-dump.

The old code runs from a zip file, so that the stored tracebacks have relative paths.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile

from lychgate_core.posix import PosixFs
from lychgate_tools.sql_server import SERVERS, connected
from model_tests.engine.stored.contents import BOOT, ENDS
from model_tests.harness.paths import ROOT

HERE = Path(__file__).parent
FIRST_COMMITS = {
    "disk": "85735f44",
    "minimal": "d1a9918e",
    "outbox": "85735f44",
    "sqlite": "85735f44",
    "postgres": "85735f44",
    "mariadb": "85735f44",
}

_RUN_OLD_CODE = """
import sys
sys.path[:0] = ["old.zip/reference", "old.zip"]
import lychgate
assert "old.zip" in lychgate.__file__
from model_tests.engine.stored.writers import write
write(*sys.argv[1:])
"""


def freeze(kind: str, scratch: Path) -> None:
    _pack_old_code(FIRST_COMMITS[kind], scratch / "old.zip")

    files = {}
    for end in ENDS:
        (scratch / end).mkdir()
        if kind in SERVERS:
            files[f"{end}/dump.sql"] = _dump(kind, end, scratch)
        else:
            _write(kind, end, f"sqlite:///{end}/tasks.db" if kind == "sqlite" else end, scratch)
            files |= {f"{end}/{it.name}": it.read_bytes() for it in (scratch / end).iterdir()}

    with ZipFile(HERE / "frozen" / f"{kind}.zip", "x", ZIP_DEFLATED) as archive:
        for name, data in sorted(files.items()):
            archive.writestr(name, data.replace(PosixFs().boot().encode(), BOOT.encode()))


def _pack_old_code(commit: str, path: Path) -> None:
    """Make a zip file with the engine of a commit, and with the modules that write the stores."""
    subprocess.run(["git", "archive", "-o", path, commit, "reference"], cwd=ROOT, check=True)
    with ZipFile(path, "a") as archive:
        for package in ("model_tests", "model_tests/engine", "model_tests/engine/stored"):
            archive.writestr(f"{package}/__init__.py", "")
        for module in (HERE / "contents.py", HERE / "writers.py"):
            archive.write(module, module.relative_to(ROOT))


def _write(kind: str, end: str, place: str, scratch: Path) -> None:
    command = [sys.executable, "-I", "-c", _RUN_OLD_CODE, kind, end, place]
    subprocess.run(command, cwd=scratch, check=True)


def _dump(engine: str, end: str, scratch: Path) -> bytes:
    """Write a store into a schema with the name `end`, and return the server's own dump of it."""
    with SERVERS[engine]() as server:
        with connected(server.url()) as connection:
            connection.change(f"CREATE SCHEMA {end}")
        _write(engine, end, server.url(end), scratch)

        if engine == "postgres":
            command = ["pg_dump", "--inserts", "--no-owner", f"--schema={end}", server.plain_url]
        else:
            login = ["--no-defaults", "--user=root", f"--socket={server.directory / 'socket'}"]
            command = ["mariadb-dump", *login, "--hex-blob", "--skip-comments", "--databases", end]
        return subprocess.check_output(command)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        freeze(sys.argv[1], Path(directory))
