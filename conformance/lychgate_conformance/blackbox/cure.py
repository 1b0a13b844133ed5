"""The distinct faults of a recording, and the smallest cure for them, proven by trying it.

    the recording ──> with every remedy ──> without each of them in turn ──> with the needed ones

Rules of this file
  * After each change the crash states are built anew, and the same store opens them.
  * A remedy that cannot be left out is a fault. Its example has the other remedies in it, so one
    fault does not hide the next.
  * States that are bad with every remedy are faults as well, one for each effect. No remedy is
    blamed for such an effect.
  * No recording shows the bytes in a buffer. To try a flush, the script is recorded again, and the
    store's own `sync` or `close` comes before each acknowledgement.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import accumulate, chain

from lychgate_conformance.blackbox.crash_states import Partial
from lychgate_conformance.blackbox.dialect import CHANGES, Word
from lychgate_conformance.blackbox.explain import effect
from lychgate_conformance.blackbox.explorer import CrashFailure, Explorer, Recorded
from lychgate_conformance.blackbox.remedy import (
    FSYNC,
    TEMPORARY,
    Insertion,
    Remedies,
    patched,
    remedies,
)
from lychgate_conformance.crash.micro_ops import DataOp, Scope
from lychgate_conformance.verdict import NO_MISSING_CALL, THROUGH, Failed, Inconclusive

_SEARCH = {"states_max": 600, "family_max": 100, "complete_max": 2000, "further_max": 4}
"""Bounds of the search. The proof has those of the case."""
_FLUSHES = (("sync",), ("close", "open"))
_NO_FLUSH = "a missing flush before the acknowledgement"


def diagnose(explorer: Explorer, first: CrashFailure) -> tuple[dict[str, CrashFailure], str]:
    """An example for the signature of each fault, the earliest first; and the cure, if any."""
    bounds = explorer.bounds
    try:
        explorer.bounds = replace(bounds, **_SEARCH)
        search = _CureSearch(explorer, first, Recorded(first.recording, first.history))
        faults: dict[str, CrashFailure] = {}
        if search.left and (flushed := search.with_flush()):
            cured = next(it for name, it in search.left.items() if name not in flushed.left)
            faults[effect(cured) + THROUGH + _NO_FLUSH] = cured
            search = flushed
        faults |= search.shrink()
        explorer.bounds = bounds
        cure = search.prove() if faults else ""
    except Inconclusive as error:  # the failure stands without its cure
        return {effect(first): first}, f"no cure was found in time: {error}"
    finally:
        explorer.bounds = bounds
    left = search.left if faults else search.left | {effect(first): first}
    faults |= {name + THROUGH + NO_MISSING_CALL: it for name, it in left.items()}
    order = sorted(faults, key=lambda it: (faults[it].acked, effect(faults[it]) != effect(first)))
    if (faults[order[0]].acked, effect(faults[order[0]])) == (first.acked, effect(first)):
        faults[order[0]] = first  # it needs no inserted call
    return {it: faults[it] for it in order}, cure


class _CureSearch:
    """One recording, the remedies that are in it, and what is `left` wrong with them."""

    def __init__(self, explorer: Explorer, first: CrashFailure, recorded: Recorded) -> None:
        self._explorer, self._first, self._recorded = explorer, first, recorded
        self._flushed: dict[str, str] = {}  # method: the calls that stand for its flush
        every = remedies(recorded)
        staging = {it: at for it, at in every.items() if it.what == TEMPORARY}
        self._chosen = {it: every[it] for it in every if it not in staging and first.host_crash}
        self.left = self._effects()
        if self.left and staging:
            self._chosen = staging | self._chosen
            self.left = self._effects()

    def _bad(self, chosen: Remedies, since: int = 0, tidy: bool = True) -> Iterator[CrashFailure]:
        first, recorded = self._first, patched(self._recorded, chain(*chosen.values()), tidy)
        for it in self._explorer.failures(first.script, recorded, first.boot, since):
            yield replace(it, start=first.start)

    def _effects(self, tidy: bool = True) -> dict[str, CrashFailure]:
        found: dict[str, CrashFailure] = {}
        for it in self._bad(self._chosen, tidy=tidy):
            found.setdefault(effect(it), it)
        return found

    def shrink(self) -> dict[str, CrashFailure]:
        """Drops the remedies that are not needed. Returns the faults that the others cure."""
        faults = {}
        for remedy, insertions in list(self._chosen.items()):
            rest = {it: at for it, at in self._chosen.items() if it != remedy}
            bad = self._bad(rest, since=self._recorded.history.acked(insertions[0].at))
            found = next((it for it in bad if effect(it) not in self.left), None)
            if found is None:
                self._chosen = rest
            elif not (remedy.what == FSYNC and remedy.method in self._flushed):  # part of a flush
                faults[f"{effect(found)}{THROUGH}{remedy}"] = found
        return faults

    # --- flushes ------------------------------------------------------------------------------

    def with_flush(self) -> _CureSearch | None:
        """The search on a run with flushes, if less is wrong with it."""
        if not self._first.is_repeatable:
            return None
        for flush in (it for it in _FLUSHES if it[0] in self._explorer.target.methods):
            with suppress(Failed):  # this script cannot be done with these words in it
                if writing := self._record(flush, CHANGES)[1]:
                    found = _CureSearch(
                        self._explorer, self._first, self._record(flush, writing)[0]
                    )
                    found._flushed = dict.fromkeys(writing.values(), " and ".join(flush))
                    if found.left.keys() < self.left.keys():
                        return found
        return None

    def _record(
        self, flush: Sequence[str], kinds: Container[str]
    ) -> tuple[Recorded, dict[str, str]]:
        """A run in which words of these kinds end with a flush. Also returns the kinds whose flush
        wrote something, with their methods."""
        script = self._first.script
        groups = [
            [it.word, *(Word(it.word.worker, kind) for kind in flush if it.word.kind in kinds)]
            for it in self._first.history.answered
        ]
        run = self._explorer.run(replace(script, words=tuple(chain(*groups))))
        answered, writing = [], {}
        for group, end in zip(groups, accumulate(map(len, groups)), strict=True):
            own = run.history.answered[end - len(group) : end]
            answered.append(replace(own[0], at=own[-1].at))
            flushed = run.recording.disk.log[own[0].at : own[1].at] if own[1:] else []
            if any(isinstance(op, DataOp) for op in flushed):
                writing[own[0].word.kind] = own[0].method
        return Recorded(run.recording, script.history(answered, run.history.claims)), writing

    # --- the proof ----------------------------------------------------------------------------

    def prove(self) -> str:
        """Judges the run with the chosen remedies once more, and says what came of it."""
        tally, known = self._explorer.tally, set(self.left)
        for tidy in (False, True):
            before, tally.partial = tally.met, Partial()
            found = self._effects(tidy)
            if found.keys() <= known:
                break
        else:  # the search has missed these
            self.left = found | self.left
            return ""
        self.left |= found  # these examples have fewer inserted calls
        texts = [f"a flush before {it} returns (tried: {how})" for it, how in self._flushed.items()]
        for remedy, at in sorted(self._chosen.items(), key=lambda it: it[1][0].at):
            more = f" (one of {len(at)} such places)" if at[1:] else ""
            texts.append(f"{self._text(at[0], tidy)} in {remedy.method}{more}")
        states = f"{tally.met - before:,} crash states"
        states += " that were tried" if str(tally.partial) else ""
        rest = f", apart from another fault ({', '.join(self.left)})" if self.left else ""
        return f"cure: with {', and '.join(texts)}, all {states} are good{rest}"

    def _text(self, it: Insertion, tidy: bool) -> str:
        recording = self._recorded.recording
        name = recording.disk.nodes[it.inode].first_name or "/"
        if it.since is not None:
            where = " (open must delete a leftover one)" if tidy else ""
            then = "then fsync, rename and fsync of the directory"
            return f"{name} written to a temporary file{where}, {then}"
        what = f"fsync of the directory {name}" if it.scope is Scope.DIR else f"fsync({name})"
        step = recording.step_of(it.at - 1)
        return what if step is None else f"{what} after {step.text}"
