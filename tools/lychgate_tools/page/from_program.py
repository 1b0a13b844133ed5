"""Turns a finding of `lychgate crash` into a trace of the last calls before the power cut.

The program may have thousands of files and calls. The trace has only the files that the last calls
or the lost calls have changed, and a sample of the crash states after each call.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from lychgate_conformance.powercut.listing import Listing
from lychgate_conformance.powercut.micro_ops import Ack
from lychgate_conformance.powercut.replay import Cut
from lychgate_conformance.program.findings import Finding, short
from lychgate_tools.page.disk import files_left, files_of
from lychgate_tools.page.file_contents import of_file
from lychgate_tools.page.trace import Difference, Step, Trace

_CALLS_MAX = 30
_STATES_MAX = 40


def trace_of(finding: Finding, words: Sequence[str]) -> Trace:
    """Return the calls that lead to a finding. `words` is the command line of the program."""
    inodes = _inodes(finding)
    # `missing_syncs` is empty unless these calls alone prevent the damage.
    gaps = sorted(
        zip(finding.fix.syncs, finding.missing_syncs(), strict=False), key=lambda it: it[0].at
    )
    steps: list[Step] = []
    for moment in _moments(finding, inodes):
        while steps and gaps and gaps[0][0].at < moment:
            sentence = f"The program lacks this call here: {gaps.pop(0)[1]['call']}."
            steps.append(Step("", "fsync", sentence, steps[-1].files, (), Difference.MISSING))
        steps.append(_step(finding, moment, inodes))
    files = files_left(_contents(finding, finding.cut, inodes), of_file)
    damage = finding.problem_of(finding.cut)
    steps.append(Step("", "PowerCut", "The power fails.", files, violation=damage))
    return Trace(
        f"A power cut while {Path(words[0]).name} writes",
        tuple(steps),
        verdict=f"{finding.problem} {finding.suggested_fix()}",
        command=finding.replay,
    )


def _inodes(finding: Finding) -> set[int]:
    """Return the files that the last and the lost calls change, and the files that they replace."""
    replay, cut = finding.run.replay, finding.cut
    made = [it for it in finding.timeline.numbers if it < replay.issued(cut.at)]
    changes = {*sorted(cut.lost)[:_CALLS_MAX], *made[-_CALLS_MAX:]}
    inodes = {replay.changes[it].inode for it in changes}
    trees = [replay.tree(it) for it in (Cut(0), Cut(cut.at), cut)]
    paths = {path for tree in trees for path, it in tree.items() if it.inode in inodes}
    for tree in trees:
        inodes |= {it.inode for path, it in tree.items() if path in paths}
    return inodes


def _moments(finding: Finding, inodes: set[int]) -> list[int]:
    """Return the last moments at which one of these files changes, or the program reports."""
    replay, end = finding.run.replay, finding.cut.at
    moments = []
    for moment in replay.moments:
        if moment in (0, end):
            moments.append(moment)
        elif moment < end:
            change = replay.disk.log[moment - 1]
            if (
                isinstance(change, Ack)
                or change.inode in inodes
                or change.inode not in replay.of_file
            ):
                moments.append(moment)
    return moments[-_CALLS_MAX:]


def _contents(finding: Finding, cut: Cut, inodes: set[int]) -> dict[str, bytes]:
    replay = finding.run.replay
    found = {
        path: replay.content(it) for path, it in replay.tree(cut).items() if it.inode in inodes
    }
    return {path: content for path, content in found.items() if isinstance(content, bytes)}


def _step(finding: Finding, moment: int, inodes: set[int]) -> Step:
    listing = Listing(finding.timeline, _STATES_MAX, [moment])
    cuts = [finding.cut] * (moment == finding.cut.at) + [cut for cut, _, _ in listing.trees()]
    left = ((_contents(finding, cut, inodes), bool(finding.problem_of(cut))) for cut in cuts)
    cache = _contents(finding, Cut(moment), inodes)
    files = files_of(cache, left, of_file, is_sample=bool(listing.coverage.sampled))
    if moment == 0:
        return Step("", "Start", "The program starts with these files.", files)
    call = finding.run.recording.step_of(moment - 1)
    if call is None:
        return Step("", "Report", "The program reports success.", files)
    sentence = (
        f"The program makes its call {finding.run.recording.steps_before(moment)}: `{short(call)}`."
    )
    return Step("", short(call).partition(" ")[0], sentence, files)
