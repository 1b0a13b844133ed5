"""`aio.Queue` is the queue for programs that use asyncio. It takes an ordinary backend.

    from lychgate import aio, configure

    async with aio.Queue(configure("disk", path="storage")) as queue:
        await queue.enqueue(send, "ada@example.org")
        await queue.run()

The queue calls its backend in threads, so it never blocks the event loop. To call a backend or a
delivery queue yourself, use `asyncio.to_thread`.
"""

from lychgate.aio.queue import Queue

__all__ = ["Queue"]
