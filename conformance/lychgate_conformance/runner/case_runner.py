"""`CaseRunner` runs cases on one backend, one after the other.

The seed of a case depends only on its id and on `Options.seed`. A case that is run alone therefore
does exactly what it does in a whole run.
"""

from __future__ import annotations

import re
import tempfile
import time
import traceback
from collections.abc import Sequence
from dataclasses import replace

from lychgate_conformance.adapter.host import Host
from lychgate_conformance.adapter.wire import ASKED
from lychgate_conformance.harness.case import Case
from lychgate_conformance.harness.context import CaseClock, Context
from lychgate_conformance.harness.store import CallError
from lychgate_conformance.harness.target import Target
from lychgate_conformance.powercut.models import VERDICT_MODELS
from lychgate_conformance.runner.options import Options
from lychgate_conformance.runner.result import Result
from lychgate_conformance.verdict import (
    AdapterError,
    BackendDied,
    CaseEnd,
    Inconclusive,
    NoConnection,
    Verdict,
    charged_to,
    effect_of,
    signature_of,
)

_SERVER_SLOWDOWN = 4
"""A case gets this many times its time if it may have to start a server again and again."""
_DISTURBED = r"L1-(Q?KILL|OWN|RACE|THR)-"
"""These cases of level 1 can also be run without their kills and races."""
_ELSEWHERE = "not supported: uses_path"
_FEATURES = frozenset(("tick", "sync", "stats", "clock", "recover", "chdir", "parallel", "fork"))
"""These features run code of the backend. The other features only help the suite."""


def _out_of_reach(case: Case) -> str:
    """Explain why a case about files is NOT MEASURED if the store is on a server (Q1)."""
    crash = "survives_host_crash" in case.needs
    what = "the power would have to fail on the server" if crash else "it has no local files"
    return (
        f"the store is behind a connection, so {what}; let the suite start the server with "
        "--server, or leave this out with --capability survives_host_crash=no"
    )


class CaseRunner:
    """Runs cases on one target. Cases that need no process of their own share one host."""

    def __init__(self, target: Target, options: Options) -> None:
        self.target = target
        self.options = options
        self._host: Host | None = None
        self._pool = target.new_pool()
        self._base: tempfile.TemporaryDirectory[str] | None = None
        self.known_bugs: set[str] = set()
        self._no_connection = ""  # This is set once a case has found neither files nor a socket.

    def run_case(self, case: Case, share_s: float | None = None) -> Result:
        """Run one case and return its result. Nothing that the backend does makes this raise.

        `share_s` is the case's share of the budget, which it may use for a larger sample.
        """
        if case.id in self.options.skip:
            return self.result(case, Verdict.SKIPPED, self.options.skip[case.id])
        capabilities, has_server = self.target.capabilities, self.target.server is not None
        if has_server and case.crashes_servers:
            capabilities = replace(capabilities, uses_path=True)
        if (unmet := case.unmet(capabilities)) is not None:
            is_promised = case.level >= 2 and capabilities.survives_host_crash
            if unmet == _ELSEWHERE and is_promised and not has_server:
                return self.result(case, Verdict.NOT_MEASURED, _out_of_reach(case))
            if unmet == _ELSEWHERE and has_server:
                unmet = "not tried on a server: the case needs the files of the client"
            return self.result(case, Verdict.NOT_SUPPORTED, unmet)
        if self._no_connection and case.level >= 2 and not capabilities.uses_path:
            return self.result(case, Verdict.NOT_SUPPORTED, self._no_connection)
        begun = time.monotonic()
        ASKED.clear()
        result = self._try(case, share_s)
        if result.verdict is Verdict.FAIL and re.match(_DISTURBED, case.id):
            result = self._after_control(case, result)
        self.known_bugs.update(result.signature.splitlines())
        unused = tuple(it for it in result.unused if it not in ASKED)
        return replace(result, seconds=time.monotonic() - begun, unused=unused)

    def _after_control(self, case: Case, failed: Result) -> Result:
        """Charge a failure to the ordinary calls if it needs neither the kill nor the race."""
        control = self._try(case, None, undisturbed=True)
        if control.verdict is not Verdict.FAIL:
            return failed
        if effect_of(control.message) != effect_of(failed.message):
            return failed
        text = f"{control.message}\nThis happens even if nobody is killed and no calls overlap."
        return self.result(case, Verdict.FAIL, text, charged_to("calls", control.message))

    def _try(self, case: Case, share_s: float | None, undisturbed: bool = False) -> Result:
        if self._host is None:
            self._host = self.target.new_host()
        if self._base is None:  # It also holds whatever an interrupted case leaves behind.
            self._base = tempfile.TemporaryDirectory(
                prefix="lychgate-run-", dir=self.options.path, ignore_cleanup_errors=True
            )
        seed = f"{self.options.seed}:{case.id}"
        limit_s = case.limit_s * (1 if self.target.server is None else _SERVER_SLOWDOWN)
        clock = CaseClock(limit_s, self.options.call_limit_s, share_s)
        context = Context(self.target, self._host, self._pool, self._base.name, seed, clock)
        context.undisturbed = undisturbed
        context.model = VERDICT_MODELS[self.options.model]
        context.schedule = self.options.schedule
        context.known_bugs = self.known_bugs
        verdict, message, trace, bug = Verdict.HARNESS_ERROR, "", "", ""
        try:
            case.function(context)
            verdict, message = Verdict.PASS, "; ".join(context.notes)
        except CallError as error:
            verdict, message, trace = Verdict.FAIL, str(error), error.trace
        except CaseEnd as error:
            verdict, message, bug = error.verdict, str(error), error.signature
            self._no_connection = message if isinstance(error, NoConnection) else ""
        except AdapterError as error:
            verdict, message, trace = Verdict.HARNESS_ERROR, str(error), error.trace
        except Exception as error:  # The case itself has a bug.
            verdict, message = Verdict.HARNESS_ERROR, f"{type(error).__name__}: {error}"
            trace = traceback.format_exc()
        finally:
            stderr = "" if verdict is Verdict.PASS else context.errors()
            self._clear(context, sound=verdict is Verdict.PASS)
        result = self.result(case, verdict, message, bug, context.replay)
        state, partial = context.crash_state, "; ".join(context.partial)
        return replace(result, trace=trace, stderr=stderr, crash_state=state, partial=partial)

    def _clear(self, context: Context, sound: bool) -> None:
        """End the context. A host is used again only if its case has passed."""
        if not sound:
            self._end_host()
        try:
            context.end(reset=sound)
        except (BackendDied, Inconclusive):
            self._end_host()

    def _end_host(self) -> None:
        if self._host is not None:
            self._host.end()
            self._host = None

    def end(self) -> None:
        """Leave no process behind."""
        self._end_host()
        if self._pool is not None:
            self._pool.end()
        if self._base is not None:
            self._base.cleanup()
            self._base = None

    def result(
        self, case: Case, verdict: Verdict, message: str, bug: str = "", more: Sequence[str] = ()
    ) -> Result:
        """Build the result of a case.

        `bug` is the signature, if the case gives one. `more` holds further options for the replay.
        """
        options, target = self.options, self.target.words
        how = ("--case", case.id, "--seed", str(options.seed), *more, *options.replay_options)
        if self.target.server is not None:
            how += self.target.server.options
        words = (*target, *how) if self.target.command is None else (*how, *target)
        failed = verdict is Verdict.FAIL
        signature = (bug or signature_of(message, case.level == 0)) if failed else ""
        known = options.expected.get(case.id)
        expected = known.reason if known is not None and known.covers(signature) else None
        return Result(
            case,
            verdict,
            message,
            "",
            "",
            0.0,
            ("lychgate", "conform", *words),
            expected,
            signature=signature,
            unmeasured_ok=options.unmeasured_ok,
            unused=tuple(sorted(self.target.methods & _FEATURES)),
        )
