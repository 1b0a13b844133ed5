"""The smoke test tells mistakes of an adapter from bugs of its backend.

It makes about ten checks of the protocol, in about a second. A failure that has a name in
`protocol/adapter_errors.py` is blamed on the adapter, and any other failure on the backend. The
test stops at the first mistake of the adapter, because its later replies cannot be trusted.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from lychgate_conformance.adapter.adapter_errors import ProtocolError
from lychgate_conformance.adapter.session import Command
from lychgate_conformance.adapter.wire import Json, short
from lychgate_conformance.harness.assertions import expect, expect_equal
from lychgate_conformance.harness.context import CALL_LIMIT_S
from lychgate_conformance.harness.delivery_queue import BEGIN_MS
from lychgate_conformance.runner import smoke_delivery
from lychgate_conformance.runner.smoke_adapter import AdapterUnderTest
from lychgate_conformance.verdict import BackendDied, ExitCode, Failed, Inconclusive, NotMeasured

Check = Callable[[AdapterUnderTest], object]
OK, ADAPTER, BACKEND, LEFT_OUT = "ok", "adapter", "backend", "left out"


@dataclass(frozen=True, slots=True)
class SmokeResult:
    """This says how one check ended. `finding` names the mistake, if the adapter made one."""

    check: str
    title: str
    verdict: str
    message: str = ""
    finding: str = ""
    stderr: str = ""


@dataclass(slots=True)
class Smoke:
    """This holds the outcomes of all checks."""

    command: tuple[str, ...]
    name: str = ""
    outcomes: list[SmokeResult] = field(default_factory=list)
    seconds: float = 0.0

    @property
    def exit_code(self) -> ExitCode:
        verdicts = {it.verdict for it in self.outcomes}
        if ADAPTER in verdicts:
            return ExitCode.TOOL_ERROR
        return ExitCode.NOT_CONFORMANT if BACKEND in verdicts else ExitCode.CONFORMANT


# --- the checks -------------------------------------------------------------------------------


def _unknown(adapter: AdapterUnderTest) -> None:
    """Check that an unknown request or store gets a definite error."""
    look = "items" if adapter.queue else "pending_tasks"
    for verb, fields in (("no_such_verb", {}), (look, {"store": 4711})):
        adapter.session.send_unchecked(verb, **fields)
        reply = adapter.session.take(adapter.limit_s)
        if reply.error is None or not reply.error["definite"]:
            said = "ok" if reply.error is None else "an error that is not definite"
            what = f"{verb} should get a definite error here, but it got {said}"
            raise ProtocolError("not-by-schema", what, adapter.session.line)


def _opens(adapter: AdapterUnderTest) -> None:
    adapter.open()
    expect_equal("pending tasks of a new store", adapter.pending(), {})


def _tasks(adapter: AdapterUnderTest) -> None:
    adapter.stores()
    reply = adapter.add({"n": [1, True, None, "é"]})
    expect(reply.error is None, f"add_task was rejected: {reply.error}")
    expect_equal("pending tasks", adapter.pending(), {reply.ok: {"n": [1, True, None, "é"]}})
    adapter.ask("remove_task", store=1, task_id=reply.ok)
    adapter.ask("remove_task", store=1, task_id="never-added")
    expect_equal("pending tasks after the removal", adapter.pending(), {})


def _dead(adapter: AdapterUnderTest) -> None:
    adapter.stores()
    error = {"class": "ValueError", "message": "out of stock"}
    rest = {"context": {"n": 1}, "exception": error, "task_class": "shop.Ship", "attempts": 3}
    adapter.ask("add_dead_task", store=1, task_id="dead", **rest)
    listed = adapter.ask("list_dead_tasks", store=1, limit=None, offset=0)
    expect_equal("dead tasks", [it["task_id"] for it in listed], ["dead"])
    (found,) = listed
    said = [found[name] for name in ("task_id", "task_class", "attempts", "context")]
    expect_equal("the dead task", said, ["dead", "shop.Ship", 3, {"n": 1}])
    expect_equal("its error", found["error_message"], "out of stock")
    same = adapter.ask("find_dead_task", store=1, task_id="dead")
    expect_equal("what find returns", same, found)
    count = adapter.ask("remove_dead_tasks", store=1, task_ids=["dead", "never-added"])
    expect_equal("the count", count, 1)
    left = adapter.ask("list_dead_tasks", store=1, limit=None, offset=0)
    expect_equal("dead tasks after the removal", left, [])


def _values(adapter: AdapterUnderTest) -> None:
    """Check bytes in base64, an object with the key `$`, and text with a newline and NUL."""
    adapter.stores()
    values: list[Json] = [
        {"$": "bytes", "data": "AP8KgA=="},
        {"$": "pairs", "pairs": [["$", 1]]},
        "two\nlines\0 \u2028",
    ]
    for value in values:
        reply = adapter.add(value)
        if reply.error is not None:
            may = reply.error["code"] == "refused" and not (
                isinstance(value, str) and adapter.capabilities.any_text
            )
            expect(may, f"{short(value)} was rejected: {reply.error['message']}")
            continue
        found = adapter.pending().get(reply.ok, "(missing)")
        expect_equal("a value that was stored", found, value)
        adapter.ask("remove_task", store=1, task_id=reply.ok)


def _refusals(adapter: AdapterUnderTest) -> None:
    """Check that the store is unchanged after an error which says that nothing happened."""
    adapter.stores()
    before = adapter.pending()
    for task, task_id in (({"$": "opaque"}, None), ("t", "\ud83d"), ("t", "x" * 100_000)):
        reply = adapter.add(task, task_id if adapter.capabilities.caller_ids else None)
        after = adapter.pending()
        if reply.error is None:
            adapter.ask("remove_task", store=1, task_id=reply.ok)
        elif reply.error["definite"] and after != before:
            what = f"add_task says {reply.error['code']}, but the task was stored"
            raise ProtocolError("lies-about-error", what, adapter.session.line)
        before = adapter.pending()


def _optional(adapter: AdapterUnderTest) -> None:
    """Send one request for each feature, unless the backend lacks the capability for it."""
    capabilities = adapter.capabilities
    lacking = {"parallel": not capabilities.multi_thread, "fork": not capabilities.fork_safe}
    offered = {it for it in adapter.session.hello().features if not lacking.get(it)}
    calls: dict[str, Json] = {"tick": {"now": time.time()}, "sync": {}, "stats": {}}
    if adapter.queue:
        calls = {"clock": {"now_ms": BEGIN_MS}, "stats": {}, "recover": {}}
        offered -= {"parallel", "fork"}
    for verb, fields in calls.items():
        if verb in offered:
            adapter.ask(verb, store=1, **fields)
    if "parallel" in offered:
        call = adapter.session.request("pending_tasks", store=1)
        adapter.ask("parallel", plans=[[call]])
    if "fork" in offered:
        plans = [[adapter.session.request("pending_tasks", store=1)] for _ in range(2)]
        adapter.ask("fork", plans=plans, linger=False)
    if "chdir" in offered:
        adapter.ask("chdir", path=str(adapter.path.parent))


def _restarts(adapter: AdapterUnderTest) -> None:
    """Check that the process ends with its input, and that the next one finds its task."""
    adapter.stores()
    adapter.persists()
    reply = adapter.add("kept")
    expect(reply.error is None, f"add_task was rejected: {reply.error}")
    adapter.start_again()
    adapter.open()
    found = adapter.pending()
    expect(found.get(reply.ok) == "kept", "a task that was acknowledged is lost in a restart")


def _crash_check(adapter: AdapterUnderTest) -> None:
    adapter.persists()
    wanted = adapter.pending()
    found = {it["task_id"]: it["task"] for it in adapter.crash_check()["pending"]}
    expect_equal("what crash_check sees", found, wanted)


CHECKS: dict[str, tuple[str, Check]] = {
    "greets": ("the command starts and greets", lambda adapter: adapter.capabilities),
    "opens": ("a new store opens and is empty", _opens),
    "errors": ("an unknown request or store gets an error", _unknown),
    "tasks": ("a task is added, listed and removed", _tasks),
    "dead": ("a dead task is added, listed, found and removed", _dead),
    "values": ("bytes and text of any kind come back", _values),
    "refusals": ("a definite error leaves the store unchanged", _refusals),
    "optional": ("each declared feature works", _optional),
    "restarts": ("a restart keeps what was acknowledged", _restarts),
    "crash-check": ("crash_check sees what a store holds", _crash_check),
    "ends": ("the process ends with its input and leaves no child", AdapterUnderTest.start_again),
}
"""The checks of a task store run in this order."""

QUEUE_CHECKS: dict[str, tuple[str, Check]] = {
    "greets": CHECKS["greets"],
    "opens": ("a new queue opens and is empty", smoke_delivery.opens),
    "errors": CHECKS["errors"],
    "items": ("an item is enqueued, claimed, given back and acked", smoke_delivery.items),
    "quarantine": ("an item is quarantined, with its reason", smoke_delivery.quarantine),
    "refusals": ("a rejected call changes nothing", smoke_delivery.refusals),
    "optional": CHECKS["optional"],
    "restarts": CHECKS["restarts"][:1] + (smoke_delivery.restarts,),
    "crash-check": ("crash_check sees what a queue holds", smoke_delivery.crash_check),
    "ends": CHECKS["ends"],
}
"""The checks of a delivery queue run in this order."""


def smoke(command: Command, limit_s: float = CALL_LIMIT_S, base: str | None = None) -> Smoke:
    """Run the checks. No process of the adapter is left when this returns."""
    result = Smoke(command.words)
    begun = time.monotonic()
    with TemporaryDirectory(prefix="lychgate-smoke-", dir=base) as directory:
        try:
            adapter = AdapterUnderTest(command, Path(directory) / "store", limit_s)
        except ProtocolError as finding:
            result.outcomes.append(_blame_adapter("starts", "the command starts", finding))
            result.outcomes += [_untried(name, title) for name, (title, _) in CHECKS.items()]
        else:
            _check_all(adapter, result)
    result.seconds = time.monotonic() - begun
    return result


def _check_all(adapter: AdapterUnderTest, result: Smoke) -> None:
    """Check the greeting, run the checks of the profile that it names, and end the adapter."""
    try:
        result.outcomes.append(_outcome("greets", *CHECKS["greets"], adapter))
        is_queue = result.exit_code is not ExitCode.TOOL_ERROR and adapter.queue
        for name, (title, check) in list((QUEUE_CHECKS if is_queue else CHECKS).items())[1:]:
            if result.exit_code is ExitCode.TOOL_ERROR:
                result.outcomes.append(_untried(name, title))
            else:
                result.outcomes.append(_outcome(name, title, check, adapter))
        if result.exit_code is not ExitCode.TOOL_ERROR:
            result.name = adapter.session.hello().name
    finally:
        adapter.session.end()


def _untried(name: str, title: str) -> SmokeResult:
    return SmokeResult(name, title, LEFT_OUT, "not tried, because the adapter broke the protocol")


def _outcome(name: str, title: str, check: Check, adapter: AdapterUnderTest) -> SmokeResult:
    try:
        check(adapter)
        return SmokeResult(name, title, OK)
    except ProtocolError as error:
        finding = error
    except BackendDied as error:
        finding = ProtocolError("dies", str(error))
    except Inconclusive:
        finding = ProtocolError(
            "hangs", f"no reply to request {adapter.session.next_id - 1} in time"
        )
    except NotMeasured as error:
        return SmokeResult(name, title, LEFT_OUT, str(error))
    except Failed as error:
        return SmokeResult(name, title, BACKEND, str(error), stderr=adapter.session.pipes.errors())
    return _blame_adapter(name, title, finding, adapter.session.pipes.errors())


def _blame_adapter(name: str, title: str, finding: ProtocolError, stderr: str = "") -> SmokeResult:
    return SmokeResult(name, title, ADAPTER, str(finding), finding.name, finding.trace or stderr)
