"""A scenario is a script and the way in which it is interrupted. Each case of levels 2 to 5 is one.

Each item of a script, such as `task:a`, is called a word. Before a failure is blamed on the
interruption, `control` runs the script without the interruption.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from lychgate_conformance.adapter.host import KillableHost
from lychgate_conformance.blackbox.delivery_script import KINDS, QueueScript
from lychgate_conformance.blackbox.dialect import Word, fitted, lacking, parse_words, words_of
from lychgate_conformance.blackbox.examination import Bounds
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.harness.case import BATCH_S
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.delivery_queue import BEGIN_MS
from lychgate_conformance.harness.target import Target
from lychgate_conformance.powercut.recording import snapshot
from lychgate_conformance.verdict import Failed, NotSupported, charged_to

LIMITS = {"items_max": 8, "payload_bytes_max": 50, "segment_bytes": 400, "segments_max": 2}
"""With these limits, a few retries make a queue compact."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """The fields are the keys of an entry in scenarios.toml."""

    title: str
    requires: str
    interruption: str
    script: str
    profile: str = "tasks"
    needs: str = ""
    """The scenario needs these capabilities besides those of its interruption."""
    before: str = ""
    """An earlier process runs this script without being interrupted."""
    interrupts: Sequence[str] = ()
    """Words of these kinds are interrupted. If this is empty, all words are."""
    word: str = ""
    """In a scenario with a pause, worker 1 is paused in this word, which follows the script."""
    others: Sequence[str] = ()
    """Other workers run these scripts during a pause or after a kill, one script in each run."""
    batched: bool = False
    """If this is true, the store may put off the fsync of tasks until `sync` or `close`."""
    small: bool = False
    """If this is true, a queue gets limits that a few items fill."""
    recoveries: int = 0
    """The power fails again during the recovery from this many crash states."""
    states_max: int = Bounds().states_max
    """A case checks this many crash states without --budget. Large files need fewer."""

    @property
    def frequency(self) -> float:
        return BATCH_S if self.batched else 0.0

    @property
    def interrupted(self) -> set[str]:
        """Return the kinds of words that the scenario interrupts."""
        words = words_in(self.profile, self.word or self.script)
        return set(self.interrupts) or {it.kind for it in words}

    @property
    def covered(self) -> set[str]:
        """Return the interrupted kinds, but `open` only if it may find a store with content."""
        words = words_in(self.profile, f"{self.script} {self.word}")
        opens = [it for it in words if it.kind == "open"]
        return self.interrupted - (set() if self.before or opens[1:] else {"open"})

    def script_for(self, target: Target, text: str) -> Script:
        """Return a text as a script that the backend can do.

        Raises NotSupported if the backend lacks the methods that the scenario is about.
        """
        names = [lacking(Word(1, kind), target.methods) for kind in sorted(self.interrupted)]
        if all(names):
            raise NotSupported(f"not supported: the backend has no {names[0]}()")
        script = script_of(target, text, self.frequency, self.small)
        words = fitted(script.words, target.methods, needs_sync="sync" in self.interrupted)
        return replace(script, words=words)


def words_in(profile: str, text: str) -> tuple[Word, ...]:
    return words_of(text, KINDS) if profile == "delivery" else parse_words(text)


def script_of(target: Target, text: str, frequency: float = 0.0, small: bool = False) -> Script:
    """Return the script of a text, in the words of the backend's profile."""
    if target.capabilities.profile != "delivery":
        return Script.of(text, frequency)
    limits = LIMITS if small and target.capabilities.limits else {}
    now_ms = BEGIN_MS if target.clock else None
    return QueueScript(words_of(text, KINDS), limits=limits, now_ms=now_ms)


def control(context: Context, explorer: Explorer, script: Script) -> None:
    """Run a script without an interruption, close the store, and check what the next process sees.

    Raises Failed, charged to the ordinary calls, if anything is wrong even so.
    """
    last = {it.worker: it.kind for it in script.words}
    ending = "close" if "close" in context.methods else "exit"
    endings = [Word(it, ending) for it, kind in last.items() if kind not in ("close", "exit")]
    script = replace(script, words=(*script.words, *endings))
    try:
        problem = _problem(context, explorer, script)
    except Failed as error:
        problem = str(error)
    if problem:
        text = f"{problem}\nNothing was interrupted. The script was: {script}"
        raise Failed(text, charged_to("calls", problem))


def _problem(context: Context, explorer: Explorer, script: Script) -> str:
    hosts: dict[int, KillableHost] = {}
    world = explorer.world()
    try:
        for worker in {it.worker for it in script.words}:
            hosts[worker] = context.pool.take()
        answered = explorer.play(script, hosts.__getitem__, world)
    finally:
        for host in hosts.values():
            host.end()
    history = script.history(answered, context.capabilities)
    if (violation := history.contradiction()) is not None:
        return f"its results cannot be explained: {violation}"
    left = snapshot(world) if context.capabilities.uses_path else world
    checker = explorer.checker(script, 0)
    seen = checker.outcome(left)
    if not seen.error and not history.allows(seen.view, len(answered), host_crash=False):
        return history.difference(seen.view, len(answered), host_crash=False)
    return seen.error or checker.further(left, seen.view)
