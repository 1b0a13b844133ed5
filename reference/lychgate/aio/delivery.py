"""`aio.DeliveryQueue` makes each call of `lychgate.DeliveryQueue` in a thread of the engine's own.

If a call is cancelled after its thread has begun, the thread still finishes it, so its change may
be made. The next call waits for that, because the queue takes only one call at a time.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable
from pathlib import PurePath
from typing import Any, Self, TypeVar

from lychgate.aio.threads import in_thread
from lychgate.delivery import queue
from lychgate.delivery.errors import DeliveryBusy, Result
from lychgate.delivery.queue import DELAY_MS, LEASE_MS, Delivery
from lychgate.delivery.recovery import Truncation
from lychgate.delivery.results import Claimed, Enqueued, ItemView, Payload, as_bytes

R = TypeVar("R")


class DeliveryQueue:
    """Has the methods of `lychgate.DeliveryQueue` as coroutines. That class describes them."""

    def __init__(self, blocking: queue.DeliveryQueue) -> None:
        self._blocking = blocking
        self._has_caller = False
        self._latest_caller = object()
        self._turn = threading.Lock()

    @classmethod
    async def open(cls, path: str | PurePath, **options: Any) -> Self:
        """Open or create the queue in a directory. `options` are those of the blocking class."""
        opening = in_thread(queue.DeliveryQueue, path, **options)
        try:
            return cls(await asyncio.shield(opening))
        except asyncio.CancelledError:  # Nobody gets the queue, so it must not keep its lock.
            await asyncio.wait([opening])
            if opening.exception() is None:
                await in_thread(opening.result().close)
            raise

    async def enqueue(self, payload: bytes | bytearray | memoryview) -> Enqueued:
        return await self._call(self._blocking.enqueue, as_bytes(payload))

    async def claim(self, lease_ms: int = LEASE_MS) -> Claimed:
        return await self._call(self._blocking.claim, lease_ms)

    async def read(self, sequence: int) -> Payload:
        return await self._call(self._blocking.read, sequence)

    async def ack(self, sequence: int, receipt: int | None = None) -> Result:
        return await self._call(self._blocking.ack, sequence, receipt)

    async def retry(
        self, sequence: int, delay_ms: int = DELAY_MS, receipt: int | None = None
    ) -> Result:
        return await self._call(self._blocking.retry, sequence, delay_ms, receipt)

    async def quarantine(
        self, sequence: int, reason: str | bytes, receipt: int | None = None
    ) -> Result:
        return await self._call(self._blocking.quarantine, sequence, reason, receipt)

    async def deliveries(self, lease_ms: int = LEASE_MS) -> AsyncIterator[Delivery]:
        """Claim and read one item after another, until none is available."""
        while (claim := (await self.claim(lease_ms)).claim) is not None:
            payload = (await self.read(claim.sequence)).payload
            assert payload is not None, "a claimed item has its payload"
            yield Delivery(claim, payload)

    async def items(self) -> list[ItemView]:
        return self._blocking.items()

    async def stats(self) -> dict[str, int]:
        return self._blocking.stats()

    @property
    def truncation(self) -> Truncation | None:
        return self._blocking.truncation

    async def recover(self) -> None:
        await self._call(self._blocking.recover)

    async def close(self) -> None:
        await self._call(self._blocking.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self.close()

    async def _call(self, method: Callable[..., R], *args: object) -> R:
        if self._has_caller:
            raise DeliveryBusy("another call of this queue is under way; make them take turns")
        caller = self._latest_caller = object()

        def call() -> R:
            with self._turn:  # The thread of a cancelled call may still have the turn.
                if self._latest_caller is not caller:  # A later call has overtaken a cancelled one.
                    raise asyncio.CancelledError
                return method(*args)

        try:
            self._has_caller = True
            return await in_thread(call)
        finally:
            self._has_caller = False
