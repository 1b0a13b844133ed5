"""The crash states of a function as real directories, for a test's own assertions.

Each state is written into a directory of its own, in memory where that is possible, and is removed
when the next one is asked for.
"""

from __future__ import annotations

import logging
import shutil
import warnings
from collections.abc import Callable, Generator, Iterator, Sequence
from pathlib import Path

from lychgate_conformance.crash_tester.checker import moved
from lychgate_conformance.crash_tester.findings import (
    Finding,
    Outcome,
    finding_lines,
    ignored_changes,
    some,
)
from lychgate_conformance.crash_tester.record import ProgramRun, run_function
from lychgate_conformance.crash_tester.with_checker import STATES, changes_that_matter
from lychgate_conformance.errors import NotTested
from lychgate_conformance.linux.scratch import memory_directory
from lychgate_conformance.powercut.cuts import Cut
from lychgate_conformance.powercut.fix import blame, file_systems, suggest
from lychgate_conformance.powercut.listing import Identities, Listing, moments_of
from lychgate_conformance.powercut.models import VERDICT_MODELS
from lychgate_conformance.powercut.timeline import Timeline
from lychgate_conformance.recorder.recording import without_rebuilt

_log = logging.getLogger(__name__)


class StateDirectories:
    """An iterator over the crash states of one run, which can explain the current one."""

    def __init__(self, run: ProgramRun, model: str, after_return: bool, limit: int | None) -> None:
        self._run = run
        self._after_return = after_return
        self._timeline = Timeline(run.replay, VERDICT_MODELS[model]).only(changes_that_matter(run))

        # The function's return is the last moment of its run.
        moments = run.replay.moments[-1:] if after_return else moments_of(self._timeline)
        every_moment = limit is None  # Only the user's own limit may leave a moment out.
        self._listing = Listing(self._timeline, limit or STATES, moments, every_moment=every_moment)

        self._current: Cut | None = None
        """The power cut whose files the test is looking at."""
        self._directories = self._write_each()

    def __iter__(self) -> Iterator[Path]:
        return self

    def __next__(self) -> Path:
        return next(self._directories)

    def close(self) -> None:
        """Remove the directory of the current state."""
        self._directories.close()

    def _write_each(self) -> Generator[Path, None, None]:
        """Yield a directory for each distinct state, and warn at the end if some were left out."""
        base = memory_directory("lychgate-states-")
        seen: set[bytes] = set()
        try:
            for cut, (_, digest), tree in self._listing.trees():
                if digest in seen:  # The listing may give equal files before and after the return.
                    continue
                seen.add(digest)

                self._current = cut  # `explain` describes this cut if the test fails.
                state_dir = base / str(len(seen))
                files = without_rebuilt(self._run.replay.files_of(tree))
                moved(files, self._run.files, state_dir).write_to(state_dir)
                yield state_dir
                shutil.rmtree(state_dir, ignore_errors=True)
            self._current = None
        finally:
            shutil.rmtree(base, ignore_errors=True)

        coverage = self._listing.coverage
        if not coverage.every_moment:
            text = "crash_states has not shown every moment of the run: raise `limit`, or omit it"
            warnings.warn(text, RuntimeWarning, stacklevel=3)
        elif coverage.sampled:
            _log.warning("crash_states has shown every moment, and a sample of the %s", coverage)

    def explain(self) -> str:
        """Say which calls lead to the current state, where it can happen, and what prevents it."""
        if self._current is None:
            return ""

        # We cannot ask the test about other states, so a cut is bad if it leaves these very files.
        replay = self._run.replay
        identities = Identities(replay)
        shown = identities.of(replay.tree(self._current))

        def is_shown(cut: Cut) -> bool:
            has_returned = replay.reported(cut.at) > 0
            if self._after_return and not has_returned:
                return False
            return identities.of(replay.tree(cut)) == shown

        cause = blame(self._timeline, self._current, is_shown)
        affected = file_systems(replay, sorted({cause.cut.at, self._current.at}), is_shown)
        finding = Finding(
            "The test was looking at a crash state:",
            [Outcome("The test fails in this state", affected)],
            self._run,
            cause.cut,
            suggest(self._timeline, [self._current], is_shown),
        )
        details = [line.label + line.text for line in finding_lines(finding)]
        return "\n".join([finding.problem, *details])


def crash_states(
    action: Callable[[], object],
    files: str | Path = ".",
    *,
    after_return: bool = False,
    limit: int | None = None,
    model: str = "portable",
    ignore: Sequence[str] = (),
) -> StateDirectories:
    """Call `action`, and iterate over the states in which a power cut may leave a directory.

    The states cover every moment of the run, followed by up to 1,000 others, and a log message
    says if those were sampled. Recording needs strace on Linux.

    Args:
        action: The function to record. It is called once, and its exceptions are passed on.
        files: The directory whose files are recorded.
        after_return: Whether power is cut only after `action` has returned.
        limit: The greatest number of states. A RuntimeWarning says if it left a moment out.
        model: The file-system model: `portable`, `ext4`, `xfs` or `btrfs`.
        ignore: Shell patterns of the files that do not matter.

    Returns:
        An iterator of directories. Each holds one state, and lasts until the next is asked for.

    Raises:
        NotTested: The calls cannot be recorded, or they change no file in the directory.
        ValueError: The file-system model is unknown.
    """
    if model not in VERDICT_MODELS:
        raise ValueError(
            f"the file-system model must be one of {', '.join(VERDICT_MODELS)}, not {model!r}"
        )

    run = run_function(action, Path(files), ignore)
    if not run.replay.changes:
        raise NotTested(f"the function changed no file in {run.files}")

    if elsewhere := run.changed_elsewhere():
        _log.warning("the crash states leave out %s, outside %s", some(elsewhere), run.files)
    if ignored := ignored_changes(run):
        _log.warning("the crash states ignore the changes to %s", some(ignored))
    return StateDirectories(run, model, after_return, limit)
