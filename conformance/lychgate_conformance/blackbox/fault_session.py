"""Keeps the requests and replies of one store while errors are injected into its calls.

Any word may raise, and the adapter may even die. After the injected error has ended, the store is
opened again if necessary, and some more words test whether it still works.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

from dataclasses import replace

from lychgate_conformance.adapter.adapter_errors import ProtocolError
from lychgate_conformance.adapter.host import KillableHost
from lychgate_conformance.blackbox.dialect import Word, offered
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.faults import Fault
from lychgate_conformance.blackbox.script import Answered, Script
from lychgate_conformance.powercut.state import CrashState
from lychgate_conformance.verdict import BackendDied, Inconclusive


class FaultSession:
    """Holds what one adapter was asked to do on one store, and what it replied."""

    def __init__(
        self, explorer: Explorer, host: KillableHost, start: CrashState, script: Script
    ) -> None:
        self.host = host
        self.world = explorer.world(start)
        self.script = script
        self.answered: list[Answered] = []
        self.opened = False
        self.over = 0
        self.end: BackendDied | ProtocolError | None = None
        """This says how the adapter ended, if it is dead."""
        self._explorer = explorer

    @property
    def dead(self) -> bool:
        return bool(self.answered) and self.answered[-1].reply is None

    def do(self, word: Word) -> None:
        """Ask for a word, unless the adapter is dead or the word needs a store that is closed."""
        if not self.dead and (self.opened or word.kind == "open"):
            self.ask(self.host, word)
            if word.kind in ("open", "close"):
                self.opened = word.kind == "open" and self.answered[-1].error is None

    def ask(self, host: KillableHost, word: Word) -> None:
        """Ask any adapter for a word on this store."""
        call, request = self.script.request(word, len(self.answered), self.world, self.answered)
        limit_s = self._explorer.left()
        try:
            reply = host.ask(request, limit_s)
        except (BackendDied, ProtocolError) as error:  # Without injected errors it replied well.
            reply, self.end = None, error
        except Inconclusive as error:
            raise Inconclusive(f"{word}: {error}") from error
        self.answered.append(Answered(word, call, reply))

    def struck_at(self, place: int, fault: Fault) -> None:
        """Note which opens the error has hit, since they may leave unread files to a later open."""
        for number, answered in enumerate(self.answered):
            if answered.word.kind == "open":
                if number == place or (fault.stays and place < number < self.over):
                    self.answered[number] = replace(answered, alone=False)

    def recover(self) -> None:
        """Call `recover` if the last word has raised an error, as the owner of a queue does."""
        if self.answered and self.answered[-1].error is not None:
            self.do(Word(1, "recover"))

    def go_on(self, fault: Fault) -> None:
        """Use the store again, now that the injected error has ended."""
        self.over = len(self.answered)
        if fault.recovers:
            self.recover()
        if not self.opened:
            self.do(Word(1, "open"))
        for word in offered(self.script.after_faults(), self._explorer.target.methods):
            self.do(word)
