"""Judges what a power cut may do to the files of any program, without knowing the program.

There are two kinds of rules. A `FileRule` says that a path holds one of its versions. A `MoveRule`
is for a file that the program has read and then removed: either the file is still there, or its
copy is complete. Each rule sees only the crash states of the changes that concern it, so the work
grows with the number of calls, and not with calls times files.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache

from lychgate_conformance.powercut.fix import blame, can_happen, prove, suggest
from lychgate_conformance.powercut.listing import EVERY_MOMENT, Coverage, Cuts, Stage, moments_of
from lychgate_conformance.powercut.models import FILE_SYSTEMS, PORTABLE, Model
from lychgate_conformance.powercut.replay import Cut, Replayer
from lychgate_conformance.powercut.timeline import Timeline
from lychgate_conformance.program.findings import CrashVerdict, Finding, listed, some
from lychgate_conformance.program.moves import Move, Moves
from lychgate_conformance.program.record import ProgramRun
from lychgate_conformance.program.versions import How, PathHistory, histories

STATES = 20_000
"""The rules share this budget of states. Each also gets some for every change that concerns it."""

_STATES_FOR_A_CHANGE = 12
_BAD_MAX = 300
_WORDS_TRIED = 40
_WORDS = ("LOST", "MISSING", "EMPTY", "CUT OFF", "DAMAGED", "OLD")
_REPLACE = (
    "Write the new version to a temporary file, fsync it, rename it over the old one, and fsync "
    "the directory. No fsync alone prevents this."
)


class Cause(enum.Enum):
    MOVED = "The original is removed before its copy is durable."
    REWRITTEN = "The old version is gone before the new one is on the disk."
    RENAMED = "The new name may reach the disk before the data."
    REMOVED = "The old version loses its name before the new one gets it."
    REPORTED = "The program reports success before the change is durable."
    IN_PLACE = "The file is changed in place."


class FileRule:
    """A path holds the version that was last reported, or a later one."""

    def __init__(self, history: PathHistory) -> None:
        self._history = history
        self.path, self.changes = history.path, history.changes

    def broken_by(self, cut: Cut) -> Cause | None:
        history, image = self._history, self._history.file_after(cut)
        if history.allows(image, cut.at, history.promised(cut.at)):
            return None
        if image is not None and history.overwritten.get(image.inode, cut.at) < cut.at:
            return Cause.IN_PLACE
        if history.allows(image, cut.at, 0):
            return Cause.REPORTED
        if image is None:
            return Cause.REMOVED
        last = next(history.versions_of(image.inode, cut.at), None)
        # A file that never had this path has come with a directory that was renamed.
        first = How.RENAMED if last is None else history.versions[last.grown_from].how
        causes = {How.REWRITTEN: Cause.REWRITTEN, How.RENAMED: Cause.RENAMED}
        return causes.get(first, Cause.REPORTED)

    def word_for(self, cut: Cut) -> str:
        return self._history.word_for(self._history.file_after(cut), cut.at)


class MoveRule:
    """Once a file is removed or emptied, one of the files that may hold its data is complete."""

    def __init__(self, replay: Replayer, move: Move) -> None:
        source, number, self._copies = move
        self._replay, self._removal = replay, source.versions[number]
        before = source.versions[number - 1]
        self._inode = before.image.inode if before.image else None
        base = source.versions[before.grown_from]
        self._arrival = replay.issued(base.begin) if base.how is How.RENAMED else None
        """This rename brought the file here. If it is lost, the file has its former name."""
        self.path = source.path
        self.changes = source.changes.union(*(it.changes for it in self._copies))

    def broken_by(self, cut: Cut) -> Cause | None:
        if cut.at <= self._removal.begin or self._arrival in cut.lost:
            return None
        image = self._replay.look_up(self.path, cut)
        if image is not None:
            is_unwritten = image.inode == self._inode and not image.length
            if is_unwritten or self._replay.size(image):
                return None
        return None if any(self._is_complete(it, cut) for it in self._copies) else Cause.MOVED

    def _is_complete(self, copy: PathHistory, cut: Cut) -> bool:
        whole = self._replay.look_up(copy.path, Cut(self._removal.begin))
        image = self._replay.look_up(copy.path, cut)
        later = copy.current(self._removal.begin) + 1
        if image is None:
            return any(it.image is None for it in copy.versions[later : copy.current(cut.at) + 1])
        rewrites = (
            it for it in copy.versions_of(image.inode, cut.at) if it.how is not How.APPENDED
        )
        is_newer = any(it.begin > self._removal.begin for it in rewrites)
        return is_newer or whole is None or copy.begins_with(image, whole)

    def word_for(self, cut: Cut) -> str:
        return "LOST"


Rule = FileRule | MoveRule


@dataclass(slots=True)
class _Search:
    """Collects the bad states of one rule on one timeline, by their causes."""

    rule: Rule
    timeline: Timeline
    bad: dict[Cause, list[Cut]] = field(default_factory=dict)
    states: int = 0
    coverage: Coverage = field(default_factory=Coverage)

    def run(self, share: int) -> _Search:
        """Try every moment, and then other states until the budget is spent.

        A state costs more if it loses many changes, or if many bytes had to be built for it.
        """
        replay = self.timeline.replay
        budgets = {
            Stage.ONE: float(share + _STATES_FOR_A_CHANGE * len(self.timeline.numbers)),
            Stage.SEVERAL: float(share),
        }
        seen: set[int] = set()
        for stage, cut in Cuts(self.timeline, moments_of(self.timeline)):
            if self._has_enough(stage, cut) or (stage not in EVERY_MOMENT and budgets[stage] <= 0):
                self.coverage.stop_in(stage)
                break
            built = replay.bytes_built
            if hash(cut) not in seen:
                seen.add(hash(cut))
                self.states += 1
                cause = self.rule.broken_by(cut)
                if cause is not None and len(self.bad.setdefault(cause, [])) < _BAD_MAX:
                    self.bad[cause].append(cut)
            if stage in budgets:
                budgets[stage] -= 1 + len(cut.lost) / 16 + (replay.bytes_built - built) / 32_768
        return self

    def _has_enough(self, stage: Stage, cut: Cut) -> bool:
        """Return True if the search can stop.

        Once many states are bad, only the cheap states of the first two stages are still tried,
        because they may show other causes.
        """
        is_cheap = stage in EVERY_MOMENT and len(cut.lost) <= _BAD_MAX
        is_full = any(len(it) == _BAD_MAX for it in self.bad.values())
        return Cause.IN_PLACE in self.bad or (is_full and not is_cheap)

    def may_undo_last_name(self) -> bool:
        """Return True if a power cut after the run may bring the file back, or make it vanish."""
        replay, timeline = self.timeline.replay, self.timeline
        cuts = Cut(replay.moments[-1]), timeline.losing(replay.moments[-1], timeline.numbers)
        return len({replay.look_up(self.rule.path, it) is None for it in cuts}) == 2

    def is_bad(self, cause: Cause) -> Callable[[Cut], bool]:
        return lambda cut: self.rule.broken_by(cut) is cause


@dataclass(slots=True)
class _Group:
    """Collects the files that have the same cause of damage and the same kind of fix."""

    example: _Search
    paths: list[str] = field(default_factory=list)
    words: set[str] = field(default_factory=set)
    file_systems: set[str] = field(default_factory=set)


def judge(
    run: ProgramRun,
    model: Model = PORTABLE,
    most: int | None = None,
    progress: Callable[[int], object] = int,
) -> CrashVerdict:
    """Judge every file that a run has changed. `progress` is told the number of states so far."""
    replay, verdict = run.replay, CrashVerdict()
    changed = histories(replay, run.recording.appended)
    files = [it for path, it in changed.items() if not run.is_ignored(path)]
    lasting = [it for it in files if not it.is_temporary]
    moves = Moves(run, files)
    rules: list[Rule] = [*(MoveRule(replay, it) for it in moves.known), *map(FileRule, lasting)]
    share = min((most or STATES) // max(1, len(rules)), most or STATES // 10)
    timeline_of = cache(lambda it: Timeline(replay, it))
    groups: dict[tuple[Cause, bool, object], _Group] = {}
    in_place, tolerated = [], []
    for rule in rules:
        search = _Search(rule, timeline_of(model).only(rule.changes)).run(share)
        verdict.states += search.states
        progress(verdict.states)
        if search.bad.pop(Cause.IN_PLACE, None):
            in_place.append(rule.path)
        else:
            verdict.coverage.sampled |= search.coverage.sampled
        if not search.bad and search.may_undo_last_name():
            tolerated.append(rule.path)
        for cause in search.bad:
            _add_to_group(groups, search, cause, timeline_of)
    for (cause, _, _), group in groups.items():
        verdict.findings.append(_finding(run, cause, group, share))
    verdict.files = len(lasting) - len(in_place)
    if in_place:
        verdict.not_judged.append(
            f"The program changes {some(in_place)} in place, so only the program knows which "
            "contents are valid. Name a checker with --check."
        )
    damaged = {path for it in verdict.findings for path in it.paths}
    if doubts := [it for it in moves.doubts(timeline_of(model)) if it.source not in damaged]:
        verdict.not_judged.append(
            f"The program reads {some(sorted({it.source for it in doubts}))}, and destroys the "
            f"data before its changes of {some(sorted({it.other for it in doubts}))} are durable. "
            "If the data has moved there, a power cut may lose it. Name a checker with --check, "
            "or leave out a file that does not matter with --ignore."
        )
    if not lasting:
        verdict.not_judged.append(f"The program left no changed file in {run.files}.")
    if temporary := [it.path for it in files if it.is_temporary]:
        verdict.notes.append(
            f"Files that the program created and removed count as temporary: {some(temporary)}."
        )
    if tolerated and not run.exit_code:
        verdict.notes.append(
            "A removed file that is back, or a new empty file that is missing, does not count as "
            f"damage. That can happen to {some(sorted(set(tolerated)))}."
        )
    if ignored := [path for path in changed if run.is_ignored(path)]:
        verdict.notes.append(f"Changes to {some(ignored)} were ignored.")
    return verdict.complete(run)


def _add_to_group(
    groups: dict[tuple[Cause, bool, object], _Group],
    search: _Search,
    cause: Cause,
    timeline_of: Callable[[Model], Timeline],
) -> None:
    rule, bad, is_bad = search.rule, search.bad[cause], search.is_bad(cause)
    fix = suggest(search.timeline, bad[:_WORDS_TRIED], is_bad, syncs_max=4)
    helps = fix.left is None or fix.is_cut_short
    # Under one cause, the syncs that are missing differ only in detail from file to file.
    kind = helps and cause is Cause.REPORTED and frozenset(it.scope for it in fix.syncs)
    group = groups.setdefault((cause, helps, kind), _Group(search))
    group.paths.append(rule.path)
    group.words.update(rule.word_for(cut) for cut in bad[:: len(bad) // _WORDS_TRIED + 1])
    ats = sorted({cut.at for cut in bad})
    moments = sorted({*ats[:4], *ats[-4:], *ats[:: len(ats) // 8 + 1]})
    for name, model in FILE_SYSTEMS.items():
        if name not in group.file_systems:
            if can_happen(timeline_of(model).only(rule.changes), moments, is_bad, 300):
                group.file_systems.add(name)
                group.example = search


def _finding(run: ProgramRun, cause: Cause, group: _Group, share: int) -> Finding:
    search = group.example
    rule, is_bad = search.rule, search.is_bad(cause)

    def search_again(timeline: Timeline) -> tuple[list[Cut], int]:
        again = _Search(rule, timeline).run(share)
        return again.bad.get(cause, []), again.states

    fix, proof = prove(search.timeline, search.bad[cause], is_bad, search_again)
    earliest = min(search.bad[cause], key=lambda it: (it.tear is not None, it.at, -len(it.lost)))
    paths = [rule.path, *sorted(set(group.paths) - {rule.path})]
    words = listed((it for it in _WORDS if it in group.words), "or")
    example = f" The example is {rule.path}." if paths[1:] else ""

    def problem_of(cut: Cut) -> str:
        return f"{rule.path} is {rule.word_for(cut)}" if rule.broken_by(cut) else ""

    return Finding(
        problem=f"{some(paths)} may be {words} after a power cut.",
        run=run,
        timeline=search.timeline,
        cut=blame(search.timeline, earliest, is_bad).cut,
        problem_of=problem_of,
        file_systems=[it for it in FILE_SYSTEMS if it in group.file_systems],
        fix=fix,
        proof=proof,
        cause=cause.value + example,
        advice=_REPLACE,
        paths=paths,
    )
