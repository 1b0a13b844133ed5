"""Reads a delivery queue in a crash state, and checks that it still works.

`QueueChecker` is the `Checker` for queues: it opens the queue, lists every item and closes it. The
queue still works if it accepts an item under an unused number, lets an item be claimed and
acknowledged, and shows exactly these changes when it is opened again. If the backend promises a
bound on its disk space (L12), every crash state must also stay within that bound.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from lychgate_conformance.adapter.wire import Json, short
from lychgate_conformance.blackbox.checker import Checker, Left
from lychgate_conformance.blackbox.delivery_script import QueueScript, QueueView, seen
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.harness.delivery_queue import LEASE_MS, LeasedItem, items_of, result_of
from lychgate_conformance.harness.store import CallError, StoreCall
from lychgate_conformance.harness.target import Target
from lychgate_conformance.oracle.after_crash import View
from lychgate_conformance.verdict import Failed

_LIMIT_S = 30.0
_PAYLOAD = b"after the crash"
_CLAIMS = 8
"""This many claims are enough, because every script has fewer items."""
_MANIFESTS_BYTES = 2 * 48


class QueueChecker(Checker):
    """Judges crash states of one queue."""

    NOTHING = seen([])
    READS = {"items": "items"}

    def __init__(self, target: Target, script: QueueScript, boot: int) -> None:
        super().__init__(target, script, boot)
        self._bytes_max = bytes_max(script.limits) if target.capabilities.disk_bound else math.inf

    def _view(self, replies: Mapping[str, Json]) -> View:
        return seen(items_of(replies["items"]["ok"]))

    def further(self, left: Left, view: View) -> str:
        files = {} if isinstance(left, Path) else left.files()
        size = sum(len(content) for path, content in files.items() if is_log(path))
        if size > self._bytes_max:
            return f"log and manifests take {size} bytes, but the bound is {self._bytes_max}"
        return super().further(left, view)

    def _make(self, handle: int, method: str, *args: object) -> Any:
        call = StoreCall(handle, method, args)
        return result_of(call, self.host.ask(call.request(), _LIMIT_S))

    def _use(self, handle: int, view: View) -> View | str:
        assert isinstance(view, QueueView)
        make = partial(self._make, handle)
        try:
            problem = _go_on(make, view)
            shown = make("items")
            make("close")
        except (CallError, Failed) as error:
            return f"the recovered queue failed when it was used: {error}"
        return problem or seen(shown)


class ClaimingChecker(QueueChecker):
    """Reads a queue that cannot list its items: it claims them all, in a copy of the files."""

    def _requests(self, handle: int, directory: Path) -> list[Json]:
        opening = self._script.opening(handle, directory)
        if "now_ms" in opening["options"]:
            opening["options"]["now_ms"] += 2 * LEASE_MS
        claims = [StoreCall(handle, "claim", (LEASE_MS,)).request()] * _CLAIMS
        return [opening, *claims, StoreCall(handle, "close").request()]

    def _read(self, replies: Sequence[tuple[str, Json]]) -> View:
        call = StoreCall(0, "claim")
        results = [result_of(call, reply) for verb, reply in replies if verb == "claim"]
        claimed = [(it.seq, it.payload) for it in results if isinstance(it, LeasedItem)]
        return QueueView((), frozenset(), claimed=tuple(sorted(claimed)))

    def _use(self, handle: int, view: View) -> View | str:
        assert isinstance(view, QueueView) and view.claimed is not None
        try:
            seq = self._make(handle, "enqueue", _PAYLOAD)
            self._make(handle, "close")
        except (CallError, Failed) as error:
            return f"the recovered queue failed when it was used: {error}"
        added = [(seq, _PAYLOAD)] if isinstance(seq, int) else []
        return replace(view, claimed=tuple(sorted([*view.claimed, *added])))


def checker_for(target: Target, script: Script, boot: int) -> Checker:
    """Return the checker for the profile of a script: a task store or a delivery queue."""
    if isinstance(script, QueueScript):
        kind = QueueChecker if "items" in target.methods else ClaimingChecker
        return kind(target, script, boot)
    return Checker(target, script, boot)


def _go_on(make: Callable[..., Any], view: QueueView) -> str:
    """Use the queue. Return what goes wrong, or "" if nothing does."""
    seq = make("enqueue", _PAYLOAD)
    high = max((it.seq for it in view.items), default=0)
    if isinstance(seq, str):
        return "" if seq == "FULL" else f"after the recovery, enqueue returns {seq}"
    if not isinstance(seq, int) or seq <= high:
        return f"after the recovery, a new item gets the number {seq}, although {high} is in use"
    waiting = {it.seq for it in view.items if it.state == "available"} | {seq}
    claimed = make("claim", 60_000)
    if not isinstance(claimed, LeasedItem) or claimed.seq not in waiting:
        return f"after the recovery, claim returns {short(claimed)}, not one of {sorted(waiting)}"
    if (said := make("ack", claimed.seq, claimed.receipt)) != "OK":
        return f"after the recovery, the ack of a claim returns {said}"
    left = [it for it in make("items") if it.seq not in (seq, claimed.seq)]
    kept = [it for it in view.items if it.seq != claimed.seq]
    return "" if left == kept else f"after an ack it shows {short(left)}, not {short(kept)}"


def bytes_max(limits: Mapping[str, object]) -> float:
    """Return the bytes that log and manifests may take under these limits, or infinity (L12)."""
    segments, size = limits.get("segments_max"), limits.get("segment_bytes")
    if not isinstance(segments, int) or not isinstance(size, int):
        return math.inf
    return 2 * segments * size + _MANIFESTS_BYTES


def is_log(name: str) -> bool:
    """Return True if a file counts towards `bytes_max`."""
    return "segment" in name or "manifest" in name
