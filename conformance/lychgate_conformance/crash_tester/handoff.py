"""The rule by which `lychgate crash` judges data that moves between files, when it has no checker.

A line that is in the program's files at two successive reports must be in some file in every crash
state between them. That fails if a program removes a job from one file before it has safely added
the job to another, although each file alone is always its old or its new version. Equal lines only
suggest a move, and data can move in other forms, so neither a finding nor a pass is certain.

The rule of `rule.py` protects the lines that stay in their file. One that moves is at risk only
after its source has changed, and before its target is durable. A correct handoff has no such
moment, and so costs no crash state.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from functools import cache, cached_property

from lychgate_conformance.crash_tester.findings import CrashVerdict, Finding, Outcome
from lychgate_conformance.crash_tester.moves import Move, moves
from lychgate_conformance.crash_tester.record import ProgramRun
from lychgate_conformance.crash_tester.rule import FileRule
from lychgate_conformance.powercut.cuts import Cut, Image
from lychgate_conformance.powercut.fix import blame
from lychgate_conformance.powercut.listing import Coverage, Cuts
from lychgate_conformance.powercut.models import FILE_SYSTEMS, Model
from lychgate_conformance.powercut.timeline import Timeline

_CUTS_FOR_A_MOMENT = 200
_SHOWN_CHARACTERS_MAX = 60


def judge_handoffs(
    verdict: CrashVerdict,
    run: ProgramRun,
    model: Model,
    files: Iterable[FileRule],
    databases: Collection[str],
) -> None:
    """Add to a verdict the first crash state that loses a line on its way between changed `files`.

    We seek no moves from or to the paths in `databases`, because those need a checker in any case.
    """

    @cache
    def timeline_of(file_system: Model) -> Timeline:
        # A rename counts as one step, because a program has no safer way to hand a file over.
        return Timeline(run.replay, replace(file_system, split_cross_rename=False))

    for move in moves(run.replay, files, skipped=databases):
        search = _Search(run, move, timeline_of(model))
        cut = search.find_loss()
        verdict.states += len(search.seen)
        verdict.coverage.sampled |= search.coverage.sampled
        if cut is None:
            continue

        affected = [
            name
            for name, file_system in FILE_SYSTEMS.items()
            if _Search(run, move, timeline_of(file_system)).find_loss() is not None
        ]
        verdict.undecided.append(search.finding(cut, affected))
        verdict.not_judged.append(
            f"Only the program knows whether it moves data from {move.source.path} to "
            f"{move.target.path}. Name a checker with --check."
        )
        return


class _Search:
    """The search for a crash state in which no file has one of the lines of a move."""

    def __init__(self, run: ProgramRun, move: Move, timeline: Timeline) -> None:
        self._run = run
        self._move = move
        self._interval = move.interval
        self._timeline = timeline
        self._holders = {move.source, move.target}
        """The changed files that are known to have some of the lines at some time."""
        self._lines_by_image: dict[Image, set[bytes]] = {}
        self.seen: set[Cut] = set()
        self.coverage = Coverage()

    def find_loss(self) -> Cut | None:
        """Return a crash that loses a line, or None.

        Another file, such as a journal, may turn out to save the line. The search then begins
        again, so that a power cut can hit that file too.
        """
        searched: set[FileRule] = set()
        while searched != self._holders:
            searched = set(self._holders)
            for cut in self._cuts(searched):
                if cut not in self.seen:
                    self.seen.add(cut)
                    if self._lost_lines(cut):
                        return cut
        return None

    def _cuts(self, files: set[FileRule]) -> Iterator[Cut]:
        """Yield the kills, and then the power cuts that lose changes of these files.

        Only a call that takes something away can make a crash worse, so we cut just after those.
        """
        removals = self._interval.removals
        first = removals[self._move.source][0]
        after_removals = {at for file in files for at in removals[file] if at >= first}
        moments = [at for at in sorted(after_removals) if not self._is_target_durable(at)]
        yield from map(Cut, moments)

        for at in moments:
            pending = set(self._timeline.pending(at))
            part = self._timeline.only(set().union(*(file.changes & pending for file in files)))
            for count, (stage, cut) in enumerate(Cuts(part, [at])):
                if count == _CUTS_FOR_A_MOMENT:
                    self.coverage.stop_in(stage)
                    break
                # The whole timeline knows which changes of other files are lost with these.
                yield self._timeline.losing(at, cut.lost)._replace(tear=cut.tear)

    def _is_target_durable(self, at: int) -> bool:
        """Return True if the target has its version of the next report, whatever a crash does."""
        target = self._move.target
        is_complete = self._run.replay.end_of(self._interval.changes[target][-1]) <= at
        return is_complete and target.changes.isdisjoint(self._timeline.pending(at))

    def _lost_lines(self, cut: Cut) -> set[bytes]:
        """Return the lines of the move that a crash leaves in no file. Note any further holder."""
        if self._run.replay.reported(cut.at) != self._interval.report:
            return set()

        images = []
        for holder in self._holders:
            if (image := holder.file(cut)) is not None:
                if self._move.surely_has_the_lines(image):
                    return set()
                images.append(image)

        missing = self._lines.difference(*map(self._lines_in, images))
        if not missing:
            return missing

        saved: set[bytes] = set()
        for file in self._interval.changes:
            if found := missing & self._lines_in(file.file(cut)):
                self._holders.add(file)
                saved |= found

        missing -= saved
        return missing - self._lines_in_unchanged_files if missing else missing

    @cached_property
    def _lines(self) -> set[bytes]:
        return self._move.lines()

    def _lines_in(self, image: Image | None) -> set[bytes]:
        """Return those lines of the move that a file has."""
        if image is None:
            return set()
        if image not in self._lines_by_image:
            self._lines_by_image[image] = self._lines.intersection(self._interval.lines(image))
        return self._lines_by_image[image]

    @cached_property
    def _lines_in_unchanged_files(self) -> set[bytes]:
        """The lines of the move that are also in a file which the interval leaves alone."""
        changed = {file.path for file in self._interval.changes}
        during_interval = Cut(self._interval.removals[self._move.source][0])

        found: set[bytes] = set()
        for path, image in self._run.replay.tree(during_interval).items():
            if path not in changed and not self._run.is_ignored(path):
                found |= self._lines_in(image)
        return found

    def finding(self, cut: Cut, file_systems: list[str]) -> Finding:
        """Describe a crash that loses a line, after shrinking it."""
        cut = blame(self._timeline, cut, lambda other: bool(self._lost_lines(other))).cut
        line = min(self._lost_lines(cut)).decode("utf-8", "replace")
        if len(line) > _SHOWN_CHARACTERS_MAX:
            line = f"{line[:_SHOWN_CHARACTERS_MAX]}…"

        source, target = self._move.source.path, self._move.target.path
        return Finding(
            f"A line that seems to move from {source} to {target} may be lost in a power cut:",
            [Outcome(f"{line!r} is in no file", file_systems)],
            self._run,
            cut,
            advice="This is only a suspicion, since the line may be a backup, or equal by chance. "
            f"If the program does move it, add it to {target}, and fsync that file and its "
            f"directory, before you remove it from {source}. A crash can then leave it in both, "
            "which the program must tolerate.",
            paths=[source, target],
        )
