"""The findings of one run, each with the calls behind it and its cure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.crash.micro_ops import Scope, UnitWrite
from lychgate_conformance.crash.models import FILE_SYSTEMS
from lychgate_conformance.crash.rewrite import Missing, Part, Parts
from lychgate_conformance.program.cure import Cure, cure_of
from lychgate_conformance.program.judge import (
    FileDamage,
    FileSystems,
    Judged,
    changed_files,
    judge,
)
from lychgate_conformance.program.versions import Version


@dataclass(frozen=True, slots=True)
class NumberedCall:
    """A call of the program: its number among those that changed something, and its part."""

    number: int
    call: str
    why: str = ""


@dataclass(slots=True)
class DamagedFile:
    """One file with findings."""

    judged: Judged
    part: Part
    cure: Cure | None
    problems: list[Problem] = field(default_factory=list)


@dataclass(slots=True)
class Problem:
    """The damages that have the same cause."""

    damages: list[str]
    is_reported: bool
    file_systems: list[str]
    calls: list[NumberedCall]
    first: FileDamage
    replay: str = ""
    """The command that shows it again, where the run was kept."""


@dataclass(slots=True)
class CrashReport:
    """Everything that was found without a checker."""

    files: list[DamagedFile]
    checked: int
    """Files that were judged."""
    states: int
    in_place: list[str]
    """Files that only a checker can judge."""
    partial: list[str]


def report_on(recording: Recording) -> CrashReport:
    """Judge every file that a run has changed."""
    parts = Parts(recording.disk)
    file_systems = FileSystems(parts.changed())
    found = CrashReport([], 0, 0, [], [])
    for path, inodes in changed_files(recording.disk).items():
        part = parts.only(inodes)
        judged = judge(part.disk, path)
        found.states += judged.states
        if judged.versions.in_place:
            found.in_place.append(path)
            continue
        found.checked += 1
        if judged.partial and judged.partial not in found.partial:
            found.partial.append(judged.partial)
        if judged.findings:
            file_systems.name(judged, part)
            file = DamagedFile(judged, part, cure_of(judged, part.disk))
            file.problems = list(_problems(judged, part, recording))
            found.files.append(file)
    return found


def _problems(judged: Judged, part: Part, recording: Recording) -> Iterator[Problem]:
    for is_reported in (False, True):
        same = [it for it in judged.findings if it.is_reported is is_reported]
        if same:
            first = min(same, key=lambda it: it.moments[0])
            systems = [it for it in FILE_SYSTEMS if any(it in one.file_systems for one in same)]
            version = _cause(judged, first)
            calls = list(_evidence(judged, version, first, part, recording))
            yield Problem([it.damage for it in same], is_reported, systems, calls, first)


def _cause(judged: Judged, finding: FileDamage) -> Version:
    """The version whose change was under way, or was reported and is not durable."""
    begun = [it for it in judged.versions.found if it.begin < finding.moments[0]]
    if finding.damage == "MISSING" and not finding.is_reported:
        return next((it for it in reversed(begun) if it.how == "removed"), begun[-1])
    return begun[-1]


_WHY = {
    "renamed": "the new name may reach the disk before the data",
    "rewritten": "the old version goes before the new one is on the disk",
    "removed": "from here on there is no file until the new version has its name",
}


def _evidence(
    judged: Judged, version: Version, finding: FileDamage, part: Part, recording: Recording
) -> Iterator[NumberedCall]:
    """The last write, and the change of the name."""
    why = "nothing makes this durable before success is reported" if finding.is_reported else ""
    why = why or _WHY.get(version.how, "")
    writes = [
        number
        for number, op in enumerate(part.disk.log)
        if isinstance(op, UnitWrite) and op.inode == version.inode and op.data
    ]
    if version.how == "rewritten":
        chosen = [version.begin, *(it for it in writes[-1:] if it > version.begin)]
        marked = version.begin
    elif version.how in ("renamed", "removed"):
        chosen = [*[it for it in writes if it < version.begin][-1:], version.begin]
        marked = version.begin
    else:
        chosen = writes[-1:] or [version.begin]
        marked = chosen[-1]
    for number in sorted(set(chosen)):
        line = line_of(number, part, recording)
        if line is not None:
            yield NumberedCall(line.number, line.call, why if number == marked else "")


def line_of(number: int, part: Part, recording: Recording) -> NumberedCall | None:
    """The call behind a micro-op of a part."""
    step = recording.step_of(part.origin[number + 1] - 1)
    if step is None:
        return None
    return NumberedCall(recording.steps.index(step) + 1, short(step.text))


_VERBS = {"creat": "open", "pwrite64": "write", "writev": "write", "pwritev": "write"}
_NO_PATH = re.compile(r"-?\d+|\d+ bytes|0x[0-9a-f]+|AT_FDCWD|[A-Z][A-Z_|0-9]+|NULL|\[.*|\{.*")


def short(text: str) -> str:
    """A recorded call as a verb and its files: `rename a.tmp -> a`."""
    name, _, rest = text.partition("(")
    words = rest.rpartition(")")[0].split(", ")
    paths = [word.lstrip("/") or "." for word in words if not _NO_PATH.fullmatch(word)]
    verb = _VERBS.get(name, re.sub(r"at2?$", "", name))
    cut = " (cuts it to nothing)" if "O_TRUNC" in rest else ""
    return f"{verb} {' -> '.join(paths)}{cut}"


def cure_text(file: DamagedFile, recording: Recording) -> str:
    """A cure in one sentence."""
    path = file.judged.versions.path
    if file.cure is None:
        return "no single change was found that makes all crash states good"
    proof = f"all {file.cure.states:,} crash states are good"
    if not file.cure.missing:
        return (
            f"write the new version to a temporary file, fsync it, rename it to {path}, and fsync "
            f"the directory: {proof}"
        )
    texts = dict.fromkeys(_sync_text(it, file.part, recording) for it in file.cure.missing)
    shown = list(texts)[:2]
    more = f", and {len(texts) - 2} more of this kind" if len(texts) > 2 else ""
    return f"{', and '.join(shown)}{more}: {proof}"


def _sync_text(missing: Missing, part: Part, recording: Recording) -> str:
    log = part.disk.log
    before = line_of(missing.at, part, recording) if missing.at < len(log) else None
    after = line_of(missing.at - 1, part, recording) if missing.at else None
    name = part.disk.nodes[missing.inode].first_name
    what = f"fsync({name})"
    if missing.scope is Scope.DIR:
        what = f"fsync of the directory {name}".rstrip()
    elif before is not None and before.call.startswith("rename"):
        return f"{what} before call {before.number}"
    return f"{what} after call {after.number}" if after is not None else what
