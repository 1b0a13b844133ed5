"""The verdict on the crash states of a run, from a checker that the user supplies.

The checker itself is tested too: it must accept the files as the program left them, must not read
the real files, and must reject a directory that is obviously ruined.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import chain, islice

from lychgate_conformance.crash_tester.checker import CommandChecker, Question
from lychgate_conformance.crash_tester.findings import (
    SAME_CONTENTS,
    CrashVerdict,
    Finding,
    Outcome,
    short,
    some,
)
from lychgate_conformance.crash_tester.record import ProgramRun
from lychgate_conformance.crash_tester.rule import changed_files
from lychgate_conformance.errors import NotTested
from lychgate_conformance.powercut.cuts import Cut
from lychgate_conformance.powercut.fix import Blame, Fix, blame, can_happen, prove, suggest
from lychgate_conformance.powercut.listing import Coverage, Identities, Listing, moments_of
from lychgate_conformance.powercut.micro_ops import Scope
from lychgate_conformance.powercut.models import FILE_SYSTEMS, PORTABLE, Model
from lychgate_conformance.powercut.state import crash_state_of
from lychgate_conformance.powercut.timeline import Timeline
from lychgate_conformance.recorder.recording import without_rebuilt

STATES = 1000
"""By default, a checker sees the basic states of every moment, and this many other states."""

_BAD_MAX = 300
_KINDS_MAX = 12
_OUTCOMES_SHOWN = 3
_SYNCS_MAX = 20
# Every state costs a run of the checker, so the search on each real file system is small.
_MOMENTS_PER_FILE_SYSTEM = 12
_CUTS_PER_FILE_SYSTEM = 150

_Identity = tuple[int, bytes]
"""The number of reports before a crash, and the digest of the files that it leaves."""


def judge_by(
    checker: CommandChecker,
    run: ProgramRun,
    model: Model = PORTABLE,
    limit: int | None = None,
    progress: Callable[[int], object] = lambda _states: None,
) -> CrashVerdict:
    """Show the crash states of a run to a checker: at most `limit` of them, if that is given.

    Raises NotTested if the checker cannot tell a bad state from a good one.
    """
    verdict = CrashVerdict()

    def count() -> None:
        verdict.states += 1
        progress(verdict.states)

    search = _CheckerSearch(checker, run, model, limit, count)
    if not search.paths:
        verdict.not_judged.append(f"The program changed no file in {run.files}.")
        return verdict.complete(run)

    # The checker must accept the files as the program left them, and must read only our copy.
    last = search.question(Cut(len(run.replay.disk.log)))
    if problem := checker.problem(last):
        raise NotTested(f"the checker rejects the files even without a power cut: {problem}")
    if real := sorted(checker.real_files_opened(last).intersection(search.paths)):
        raise NotTested(
            f"the checker opens the real {some(real)} in {run.files}, and not the crash state. "
            "Make it use relative paths or, with --stays, the `path` of each request"
        )

    verdict.files = len(search.paths)
    verdict.coverage = search.search()
    verdict.findings = search.findings()

    # A pass means nothing if the checker cannot fail.
    if not verdict.findings and not any(map(checker.problem, _ruined(last, search.paths))):
        verdict.not_judged.append(
            "The checker accepts even an empty directory, and files that are empty or full of "
            "garbage. Make it read the files of the crash state."
        )

    # Nor can the checker tell a lost save from a kept one, if both have the same bytes.
    before = search.question(Cut(0)).files.by_path()
    after = last.files.by_path()
    if not verdict.findings and all(before.get(path) == after.get(path) for path in search.paths):
        verdict.not_judged.append(SAME_CONTENTS.format("every file"))
    return verdict.complete(run)


def _ruined(last: Question, changed: list[str]) -> Iterator[Question]:
    """Yield states that no checker should accept: no files, empty files, and files of garbage."""
    yield last._replace(files=crash_state_of({}))

    for garbage in (b"", b"\xa5\xff garbage\n" * 50):
        contents = last.files.by_path()
        for path in changed:
            if isinstance(contents.get(path), bytes):
                contents[path] = garbage
        ruined = replace(last.files, contents=tuple(contents.values()))
        yield last._replace(files=ruined)


def _kind(problem: str) -> str:
    """Return a checker's message without its numbers, quotations and lists, which may vary."""
    return re.sub(r"\d+|'[^']*'|\"[^\"]*\"|\[.*\]", "", problem)


class _CheckerSearch:
    """The search of one run for crash states that the checker rejects, with its cached results."""

    def __init__(
        self,
        checker: CommandChecker,
        run: ProgramRun,
        model: Model,
        limit: int | None,
        count: Callable[[], None],
    ) -> None:
        """Prepare a search of at most `limit` states, which calls `count` after each of them."""
        self.checker = checker
        self.run = run
        self.count = count
        self._limit = limit

        # No crash state loses a change that concerns only ignored files.
        changed = changed_files(run.replay)
        self.paths = [file.path for file in changed if not run.is_ignored(file.path)]
        self._changes = changes_that_matter(run)
        self._timeline = Timeline(run.replay, model).only(self._changes)

        self._identities = Identities(run.replay)
        self._problems: dict[_Identity, str] = {}
        """What the checker has said about each state that it has seen: "" if it is good."""
        self._bad: list[Cut] = []

    def question(self, cut: Cut) -> Question:
        """Return the checker's input for a power cut: the files, and the reports before it."""
        return Question(without_rebuilt(self.run.replay.files(cut)), self.run.reports(cut.at))

    def _identity(self, cut: Cut) -> _Identity:
        """Return the cache key of a crash state: its number of reports and its digest."""
        replay = self.run.replay
        return replay.reported(cut.at), self._identities.of(replay.tree(cut))

    def problem_of(self, cut: Cut) -> str:
        """Return what is wrong with a crash state. The checker sees equal states only once."""
        identity = self._identity(cut)
        if identity not in self._problems:
            self._problems[identity] = self.checker.problem(self.question(cut))
        return self._problems[identity]

    def _listing(self, timeline: Timeline) -> Listing:
        """List the crash states to check, at each report and wherever the states change."""
        moments = sorted({*moments_of(timeline), *self.run.replay.reports})
        every_moment = self._limit is None  # Only the user's own limit may leave a moment out.
        listing = Listing(timeline, self._limit or STATES, moments, every_moment=every_moment)
        listing.identities = self._identities  # All listings share one cache of digests.
        return listing

    def _judged(self, listing: Listing) -> Iterator[tuple[Cut, str]]:
        """Yield each state of a listing with its problem, while the checker works on the next.

        The checker does not see a state twice. The states that it has judged before come last.
        """
        known: list[tuple[Cut, str]] = []

        def new_questions() -> Iterator[tuple[tuple[Cut, _Identity], Question]]:
            for cut, identity, tree in listing.trees():
                if identity in self._problems:
                    known.append((cut, self._problems[identity]))
                else:
                    files = without_rebuilt(self.run.replay.files_of(tree))
                    yield (cut, identity), Question(files, self.run.reports(cut.at))

        for (cut, identity), problem in self.checker.answers(new_questions()):
            self._problems[identity] = problem
            yield cut, problem
        yield from known

    def search(self) -> Coverage:
        """Look for bad states. Stop at `_BAD_MAX` of them, because more would show nothing new."""
        listing = self._listing(self._timeline)
        for cut, problem in self._judged(listing):
            self.count()
            if problem:
                self._bad.append(cut)
            if len(self._bad) == _BAD_MAX:
                listing.coverage.stop_in(listing.stage)
                break
        return listing.coverage

    # --- from bad states to findings --------------------------------------------------------------

    def findings(self) -> list[Finding]:
        """Group the bad states by the checker's message, and then the messages by their cause.

        The findings that can happen on real file systems come first.
        """
        cuts_by_kind: defaultdict[str, list[Cut]] = defaultdict(list)
        for cut in self._bad:
            cuts_by_kind[_kind(self.problem_of(cut))].append(cut)

        examples: dict[object, Blame] = {}
        kinds_by_cause: defaultdict[object, dict[str, list[Cut]]] = defaultdict(dict)
        for kind, cuts in islice(cuts_by_kind.items(), _KINDS_MAX):
            blamed = self._shrunk_example(kind, cuts)
            cause = self._cause(blamed)
            examples.setdefault(cause, blamed)
            kinds_by_cause[cause][kind] = cuts

        findings = [self._finding(examples[cause], kinds_by_cause[cause]) for cause in examples]
        return sorted(findings, key=lambda finding: -len(finding.outcomes[0].file_systems))

    def _shrunk_example(self, kind: str, cuts: list[Cut]) -> Blame:
        """Shrink the simplest of the states that the checker rejects with one kind of message."""
        # We prefer a state that a kill leaves, because kills are far more common than power cuts.
        candidates = [cut for cut in cuts if cut.loses_nothing] or cuts

        # A simple state has no torn write, comes early, and loses little.
        simplest = min(candidates, key=lambda cut: (cut.tear is not None, cut.at, len(cut.lost)))

        # We ask once more, without the cache, so that a flaky checker does not cause a finding.
        if not self.checker.problem(self.question(simplest)):
            raise NotTested(
                f"the checker said {self.problem_of(simplest)!r} about a crash state, and then "
                "accepted it. Two copies of the checker run at a time, so make sure that "
                "they share no files and no ports"
            )
        return blame(self._timeline, simplest, self._has_one_of({kind}))

    def _is_rejected(self, cut: Cut) -> bool:
        return bool(self.problem_of(cut))

    def _has_one_of(self, kinds: set[str]) -> Callable[[Cut], bool]:
        """Return a predicate for the states that the checker rejects with one of these messages."""

        def is_bad(cut: Cut) -> bool:
            problem = self.problem_of(cut)
            return bool(problem) and _kind(problem) in kinds

        return is_bad

    def _cause(self, blamed: Blame) -> tuple[Scope, str] | None:
        """Return the kind of sync that is missing, and the kind of call that it must precede.

        Return None if no sync can prevent the state. The cause is then the order of the changes.
        """
        fix = suggest(self._timeline, [blamed.cut], self._is_rejected, _SYNCS_MAX)
        if blamed.sync is None or not fix.helps:
            return None

        last_call = self.run.recording.step_of(blamed.cut.at - 1)
        if last_call is None:  # The power cut follows a report, and not a call.
            return blamed.sync.scope, ""
        verb, _, _ = short(last_call).partition(" ")
        return blamed.sync.scope, verb

    def _finding(self, blamed: Blame, kinds: dict[str, list[Cut]]) -> Finding:
        """Build the finding for one cause, from its shrunk example and its states by message."""
        fix = None
        states_checked = 0
        if blamed.sync is not None:
            bad = list(chain.from_iterable(kinds.values()))
            fix, states_checked = self._proven(bad, self._has_one_of(set(kinds)))

        # The example shows the first kind, because `findings` has shrunk a state of that kind.
        outcomes: list[Outcome] = []
        for kind, cuts in islice(kinds.items(), _OUTCOMES_SHOWN):
            shown = cuts[0] if outcomes else blamed.cut
            affected = self._file_systems([shown, *cuts], self._has_one_of({kind}))
            outcomes.append(Outcome(f"The checker says: {self.problem_of(shown)}", affected))

        problem = "A power cut may leave files that the checker rejects:"
        return Finding(problem, outcomes, self.run, blamed.cut, fix, proof=states_checked)

    def _proven(self, bad: list[Cut], is_bad: Callable[[Cut], bool]) -> tuple[Fix, int]:
        """Return syncs that prevent these states, and the number of states checked with them."""

        def search_again(timeline: Timeline) -> tuple[list[Cut], int]:
            judged = list(self._judged(self._listing(timeline)))
            return [cut for cut, problem in judged if problem and is_bad(cut)], len(judged)

        return prove(self._timeline, bad, is_bad, search_again, _SYNCS_MAX)

    def _file_systems(self, bad: list[Cut], is_bad: Callable[[Cut], bool]) -> list[str]:
        """Return the file systems that can leave a bad state at the moments of these states."""
        # We try only some evenly spread moments, to limit the calls of the checker.
        bad_moments = sorted({cut.at for cut in bad})
        stride = len(bad_moments) // _MOMENTS_PER_FILE_SYSTEM + 1
        example = bad[0]
        moments = sorted({example.at, *bad_moments[::stride], bad_moments[-1]})

        affected = []
        for name, model in FILE_SYSTEMS.items():
            timeline = Timeline(self.run.replay, model).only(self._changes)
            if can_happen(timeline, moments, is_bad, _CUTS_PER_FILE_SYSTEM):
                affected.append(name)
        return affected


def changes_that_matter(run: ProgramRun) -> set[int]:
    """Return all changes but those that concern only ignored files."""
    ignored: set[int] = set()
    needed: set[int] = set()
    for file in changed_files(run.replay):
        if run.is_ignored(file.path):
            ignored.update(file.changes)
        else:
            needed.update(file.changes)

    every_change = set(range(len(run.replay.changes)))
    return every_change - (ignored - needed)
