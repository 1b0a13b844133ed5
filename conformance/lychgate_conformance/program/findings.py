"""Holds the verdict about one run and its findings, and puts them into words."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any

from lychgate_conformance.powercut.fix import Fix
from lychgate_conformance.powercut.listing import Coverage
from lychgate_conformance.powercut.micro_ops import Ack, Scope
from lychgate_conformance.powercut.models import FILE_SYSTEMS
from lychgate_conformance.powercut.recording import EXITED, Step
from lychgate_conformance.powercut.replay import Cut
from lychgate_conformance.powercut.timeline import Missing, Timeline
from lychgate_conformance.program.record import RETURNED, ProgramRun

_CALLS_SHOWN = 4
_SYNCS_SHOWN = 3


@dataclass(slots=True)
class Finding:
    """Describes one cause of damage, with one crash state as its example."""

    problem: str
    run: ProgramRun
    timeline: Timeline
    cut: Cut
    problem_of: Callable[[Cut], str]
    """Says what is wrong in any crash state of the timeline. It returns "" for a good one."""
    file_systems: list[str]
    fix: Fix
    proof: int = 0
    """This is the number of crash states that were judged with the fix. None of them was bad."""
    cause: str = ""
    advice: str = (
        "No fsync alone prevents this. Replace the file by a rename, or order the changes so that "
        "a reader can use the files after every step."
    )
    """This says what to do if no sync helps."""
    paths: list[str] = field(default_factory=list)
    first_cut: tuple[ProgramRun, Cut] | None = None
    """If `run` is a recovery, this is the power cut from which it recovered."""
    replay: str = ""
    """This is the command that shows this finding again."""

    def calls(self) -> list[dict[str, Any]]:
        """Return the calls that the example loses, and the last call before the power cut."""
        recording, replay, cut = self.run.recording, self.run.replay, self.cut
        lost = Counter(recording.steps_before(replay.changes[it].index + 1) for it in cut.lost)
        notes = {}
        for number, count in lost.items():
            step = recording.steps[number - 1]
            is_whole = count == replay.issued(step.end) - replay.issued(step.begin)
            notes[number] = "is not yet on the disk" if is_whole else "is only partly on the disk"
        if cut.tear is not None:
            own = replay.of_file[replay.disk.writes[cut.tear.call].inode]
            index = next(op.index for it in own if (op := replay.changes[it]).call == cut.tear.call)
            notes[recording.steps_before(index + 1)] = f"is torn after {cut.tear.length:,} bytes"
        if len(notes) > _CALLS_SHOWN:
            *first, last = sorted(notes)
            more = f"is not wholly on the disk, like {len(notes) - _CALLS_SHOWN:,} more before it"
            notes = {it: notes[it] for it in first[: _CALLS_SHOWN - 1]} | {last: more}
        if cut.at and not isinstance(replay.disk.log[cut.at - 1], Ack):
            notes.setdefault(recording.steps_before(cut.at), "")
        return [
            {"number": number, "call": short(recording.steps[number - 1]), "note": note}
            for number, note in sorted(notes.items())
        ]

    def missing_syncs(self) -> list[dict[str, Any]]:
        return [_missing(self.run, it) for it in self.fix.syncs if self.fix.left is None]

    def suggested_fix(self) -> str:
        if self.fix.is_cut_short:
            outcome = "More calls of this kind are missing, but the search stopped at its limit."
        elif self.fix.left is not None:
            return self.advice
        elif self.proof:
            outcome = f"With this fix, none of {self.proof:,} crash states had the damage."
        else:
            outcome = "This fix rules out this crash state. Other states were not tried."
        syncs = [_missing(self.run, it) for it in self.fix.syncs[:_SYNCS_SHOWN]]
        texts = [
            f"{listed(it['call'] for it in group)} before {before}"
            for before, group in groupby(syncs, lambda it: it["before"])
        ]
        if (more := len(self.fix.syncs) - len(syncs)) > 0:
            texts.append(f"{more} more such {'call' if more == 1 else 'calls'}")
        return f"Add {', and '.join(texts)}. {outcome}"

    def as_json(self) -> dict[str, Any]:
        reports = self.run.reports(self.cut.at)
        found = {
            "problem": self.problem,
            "paths": self.paths,
            "cause": self.cause,
            "file_systems": self.file_systems,
            "calls": self.calls(),
            "power_cut": moment(self.run, self.cut.at),
            "last_report": reports[-1] if reports else None,
            "suggested_fix": self.suggested_fix(),
            "missing_syncs": self.missing_syncs(),
            "replay": self.replay,
        }
        if self.first_cut is not None:
            found["first_power_cut"] = moment(self.first_cut[0], self.first_cut[1].at)
        return found


def finding_lines(found: dict[str, Any]) -> Iterator[str]:
    """Yield the lines that describe a finding, given the result of `Finding.as_json`."""
    yield found["problem"]
    if found["file_systems"]:
        yield f"  This can happen on {listed(found['file_systems'])}."
    else:
        yield f"  POSIX allows this. It was not found on {listed(FILE_SYSTEMS, 'or')}."
    if found["cause"]:
        yield f"  {found['cause']}"
    if "first_power_cut" in found:
        yield f"  Power is cut {found['first_power_cut']}. Then the checker begins to recover:"
    for it in found["calls"]:
        yield f"  {it['number']:5}  {it['call']}   {it['note']}".rstrip()
    again = " again" if "first_power_cut" in found else ""
    yield f"         Power is cut{again} {found['power_cut']}."
    yield f"  suggested fix: {found['suggested_fix']}"
    if found["replay"]:
        yield f"  replay: {found['replay']}"


@dataclass(slots=True)
class CrashVerdict:
    """Says what was found, and what was left out."""

    findings: list[Finding] = field(default_factory=list)
    states: int = 0
    files: int = 0
    """This is the number of changed files that were judged."""
    during_recovery: int = 0
    coverage: Coverage = field(default_factory=Coverage)
    not_judged: list[str] = field(default_factory=list)
    """Each sentence here says why the run may be bad even if no damage was found."""
    notes: list[str] = field(default_factory=list)

    def complete(self, run: ProgramRun) -> CrashVerdict:
        """Add the notes that do not depend on a checker, and put real file systems first."""
        self.findings.sort(key=lambda it: -len(it.file_systems))
        if run.exit_code:
            how = f"exit code {run.exit_code}" if run.exit_code > 0 else f"signal {-run.exit_code}"
            self.not_judged.append(f"The program failed with {how}, so it may not have saved.")
        if elsewhere := [it for it in run.recording.elsewhere if not run.is_ignored(it)]:
            self.not_judged.append(
                f"The program also changed {some(elsewhere)} outside the directory. Record a "
                "directory that holds everything with --files, or leave files out with --ignore."
            )
        if not self.coverage.every_moment and not self.findings:
            self.not_judged.append(
                "The limit of states was reached before every moment was tried. Raise --states."
            )
        if run.has_mapped:
            self.notes.append(
                "Shared memory maps were compared at each sync, rename, unlink, unmap and write. "
                "What a page held between two of these calls was not seen."
            )
        return self


def moment(run: ProgramRun, at: int) -> str:
    """Name a moment by what happened last before it."""
    if not at:
        return "before the first call"
    if isinstance(run.replay.disk.log[at - 1], Ack):
        return f"after {_report(run, at)}"
    return f"after call {run.recording.steps_before(at)}"


def _report(run: ProgramRun, at: int) -> str:
    op = run.replay.disk.log[at - 1]
    if isinstance(op, Ack) and op.what in (EXITED, RETURNED):
        return "the program's exit" if op.what == EXITED else "the return"
    return f"the report {run.reports(at)[-1][:60]!r}"


def _missing(run: ProgramRun, sync: Missing) -> dict[str, Any]:
    replay = run.replay
    tree = replay.tree(Cut(sync.at))
    name = replay.disk.nodes[sync.inode].first_name or "."
    path = next((path for path, it in tree.items() if it.inode == sync.inode), name)
    call = f"fsync of the directory {path!r}" if sync.scope is Scope.DIR else f"fsync({path})"
    before = f"call {run.recording.steps_before(sync.at + 1)}"
    if isinstance(replay.disk.log[sync.at], Ack):
        before = _report(run, sync.at + 1)
    return {"call": call, "path": path, "before": before}


def listed(words: Iterable[str], last: str = "and") -> str:
    """Join words as a sentence does: `a, b and c`."""
    *first, final = words
    return f"{', '.join(first)} {last} {final}" if first else final


def some(paths: Sequence[str]) -> str:
    """Name the first few paths, and count the others."""
    return listed(paths if len(paths) <= 3 else [*paths[:2], f"{len(paths) - 2:,} more files"])


_VERBS = {"creat": "open", "pwrite64": "write", "writev": "write", "pwritev": "write"}


def short(step: Step) -> str:
    """Return a recorded call as a verb and its files: `rename a.tmp -> a`."""
    name = step.call.name
    verb = _VERBS.get(name, re.sub(r"at2?$", "", name))
    flag = " with O_TRUNC" if "O_TRUNC" in step.text else ""
    return f"{verb} {' -> '.join(step.paths)}{flag}".rstrip()
