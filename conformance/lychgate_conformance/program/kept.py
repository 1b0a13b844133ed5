"""A run with findings is kept, so that each of them can be looked at again without the program.

run/trace      what strace wrote
run/before/    the files before the run
run/run.json   where it ran, and what it had reported before each finding
1/ 2/ …        the crash state of each finding
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from pathlib import Path

from lychgate_conformance.blackbox.recording import snapshot
from lychgate_conformance.program.record import ProgramRun, read_run
from lychgate_conformance.program.states import PowerCut
from lychgate_conformance.verdict import NotMeasured


def keep(done: ProgramRun, found: Sequence[PowerCut], trace: Path, place: Path) -> None:
    """Put a run and the crash states of its findings into a new directory."""
    (place / "run").mkdir(mode=0o700, parents=True)
    shutil.copy(trace, place / "run" / "trace")
    done.start.write_to(place / "run" / "before")
    said = {
        "words": done.words,
        "files": done.files,
        "directory": done.directory,
        "stdout": done.stdout,
        "exit_code": done.exit_code,
        "reported": [it.reports for it in found],
    }
    (place / "run" / "run.json").write_text(json.dumps(said), encoding="utf-8")
    for number, state in enumerate(found, 1):
        state.files.write_to(place / str(number))


def load(path: Path) -> tuple[ProgramRun, Path, PowerCut | None]:
    """A kept run and its trace; with the crash state of one finding, where the path names that."""
    place = path if (path / "run").is_dir() else path.parent
    try:
        said = json.loads((place / "run" / "run.json").read_text(encoding="utf-8"))
        before = snapshot(place / "run" / "before")
        chosen = None
        if place != path:
            reports = tuple(said.pop("reported")[int(path.name) - 1])
            chosen = PowerCut(snapshot(path), 0, reports)
        said.pop("reported", None)
    except (OSError, ValueError, LookupError) as error:
        what = f"{path} is no finding that `lychgate crash` has kept"
        raise NotMeasured(f"{what}: {error}") from error
    trace = place / "run" / "trace"
    return read_run(trace, before, **said), trace, chosen
