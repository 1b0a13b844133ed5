"""A finding of `lychgate crash` as a document: the last calls, and the crash states after each."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.listing import Listing
from lychgate_conformance.crash.micro_ops import ROOT, Ack, Recorder
from lychgate_conformance.crash.replay import Cut
from lychgate_conformance.crash.state import CrashState
from lychgate_conformance.crash.state_sets import CrashStates, Slot, family_of
from lychgate_conformance.program.findings import Finding, short
from lychgate_tools.page.disk import DiskObserver
from lychgate_tools.page.document import Builder, Document, PageStep
from lychgate_tools.page.file_contents import of_file
from lychgate_tools.page.from_failure import kind_of

_CALLS_MAX = 30
_STATES_MAX = 40


def document(finding: Finding, words: Sequence[str]) -> Document:
    """Return the calls that lead to a finding, with what a power cut after each may leave."""
    made = Builder(
        title=f"A power cut while {words[0]} writes",
        verdict=finding.problem,
        holds=False,
        source="program",
        name=words[0],
        model=finding.timeline.model.name,
        command=f"lychgate crash -- {shlex.join(words)}",
    )
    made.invariant("files", "the files are not damaged", "FsHostCrashes")
    worker = made.worker("p", "the program")
    states = _ListedStates(finding)
    observer = DiskObserver(made, states, of_file)
    replay = finding.run.replay
    for at in states.moments:
        step = _step(finding, at, worker) if at else PageStep("Begin", "begin")
        observer.add(step, replay.disk_at(at, states.inodes), states.verdict)
    return made.document()


class _ListedStates(Enumerator):
    """Gives the page the states that the verdict was about, cut down to the files that it shows."""

    def __init__(self, finding: Finding) -> None:
        super().__init__(finding.timeline.model)
        self._finding, self._replay = finding, finding.run.replay
        replay, at = self._replay, finding.cut.at
        made = [it for it in finding.timeline.numbers if it < replay.issued(at)]
        shown = {*sorted(finding.cut.lost)[:_CALLS_MAX], *made[-_CALLS_MAX:]}
        files = {replay.changes[it].inode for it in shown}
        self.inodes = {ROOT}
        """The inodes of these changes, those that they replace, and the directories on the way."""
        trees = [replay.tree(it) for it in (Cut(0), Cut(at), finding.cut)]
        paths = {path for tree in trees for path, it in tree.items() if it.inode in files}
        for tree in trees:
            on_the_way = (p for p in tree if any(f"{it}/".startswith(f"{p}/") for it in paths))
            self.inodes |= files | {tree[path].inode for path in on_the_way}
        log = replay.disk.log
        concerned = [
            it
            for it in replay.moments
            if it <= at
            if it in (0, at) or isinstance(op := log[it - 1], Ack) or op.inode in self.inodes
        ]
        self.moments = concerned[-_CALLS_MAX:]
        self._cuts: dict[CrashState, Cut] = {}

    def at(self, disk: Recorder, upto: int | None = None) -> CrashStates:
        replay, at = self._replay, len(disk.log)
        listing = Listing(self._finding.timeline, _STATES_MAX, [at])
        cuts = [cut for cut, _, _ in listing.trees()]
        self._cuts, families = {}, []
        for cut in [self._finding.cut] * (at == self._finding.cut.at) + cuts:
            whole = replay.tree(cut)
            # A file may lie in a directory that it only passes through, and that we do not show.
            hidden = tuple(f"{path}/" for path, it in whole.items() if it.inode not in self.inodes)
            tree = {path: it for path, it in whole.items() if not f"{path}/".startswith(hidden)}
            slots = {it.inode: Slot((replay.content(it),), {}) for it in tree.values()}
            families.append(family_of(tuple((p, it.inode) for p, it in tree.items()), slots))
            self._cuts.setdefault(replay.files_of(tree), cut)
        sampled = f"a sample of the {listing.coverage}" if listing.coverage.sampled else ""
        return CrashStates(families, len(families), sampled)

    def verdict(self, state: CrashState) -> tuple[bool, str]:
        problem = self._finding.problem_of(self._cuts[state])
        return not problem, problem


def _step(finding: Finding, at: int, worker: str) -> PageStep:
    step = finding.run.recording.step_of(at - 1)
    if step is None:
        return PageStep("Report", "return", worker, says="the program reports success")
    call = short(step)
    name = call.partition(" ")[0]
    return PageStep(name, kind_of(name), worker, f"{name}(2)", call)
