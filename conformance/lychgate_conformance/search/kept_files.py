"""The one further run of a finding, in which `--keep` takes a copy of the store's files."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from lychgate_conformance.contract.linearizability import CheckGivenUp
from lychgate_conformance.errors import NotTested
from lychgate_conformance.execution.target import BackendUnderTest
from lychgate_conformance.sweeps.concurrent import try_concurrent
from lychgate_conformance.sweeps.fixed_tests import try_fixed_test
from lychgate_conformance.sweeps.races import RACES, try_race
from lychgate_conformance.trials.diagnose import evidence_of, own_runs
from lychgate_conformance.trials.finding import Finding, Transcript
from lychgate_conformance.trials.options import Options
from lychgate_conformance.trials.power_cuts.trial import crash_states_max


def replay(backend: BackendUnderTest, finding: Finding, options: Options) -> Finding:
    """Run a finding once more. If it recurs, return it as that run shows it, with its files."""
    assert finding.transcript is not None, "with `keep`, each finding has a transcript"
    has_files = backend.capabilities.uses_path
    backend.keeps_files = has_files

    again = None
    with own_runs(backend, finding), suppress(CheckGivenUp, NotTested):
        again = _recurrence(backend, finding, finding.transcript, options)

    if not has_files:
        why = "it is on a server, or does not declare uses_path"
    elif again is None:
        why = "the finding did not recur in its replay"
    else:
        why = "they could not be copied"

    if again is not None:  # The report must show the same run as the folder.
        finding = replace(
            again,
            others=finding.others,
            fix=finding.fix,
            file_systems=finding.file_systems,
            is_repeatable=finding.is_repeatable,
            is_shrinking_unfinished=finding.is_shrinking_unfinished,
            had_no_time_for_fix=finding.had_no_time_for_fix,
        )
    assert finding.transcript is not None
    return replace(finding, transcript=replace(finding.transcript, why_no_files=why))


def _recurrence(
    backend: BackendUnderTest, finding: Finding, transcript: Transcript, options: Options
) -> Finding | None:
    """Repeat the trial that has made a finding, and return the same failure in it, if any."""
    name = finding.name
    if finding.scenario is not None:
        states_max = crash_states_max(backend, finding.scenario, options)
        evidence = evidence_of(backend, finding, options, states_max, finding.scenario)
        return None if evidence is None else evidence.finding

    if transcript.concurrent is not None:
        trial = try_concurrent(backend, name, transcript.concurrent, options.known)
    elif name in RACES:
        trial = try_race(backend, name, options.known)
    else:
        trial = try_fixed_test(backend, name, options, is_preview=False)
    return next((each for each in trial.findings if each.signature == finding.signature), None)
