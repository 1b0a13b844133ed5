"""Stores that delay the exit of their process. An adapter imports them without pytest."""

from __future__ import annotations

import atexit
import secrets
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from model_tests.conformance.small_stores import Folder


class HasAThread(Folder):
    """A store whose thread ends only with `close`, as that of aiosqlite does."""

    def __init__(self, *args: Any, **keywords: Any) -> None:
        super().__init__(*args, **keywords)
        self.is_closed = threading.Event()
        threading.Thread(target=self.is_closed.wait).start()

    def close(self) -> None:
        self.is_closed.set()


class WritesAfterTheMainThread(Folder):
    """A store that survives a normal exit only because Python waits for its threads."""

    def add_task(self, task: Any, publish_at: Any = None, task_id: Any = None) -> Any:
        add_task = super().add_task
        task_id = task_id or secrets.token_hex(8)

        def write_late() -> None:
            threading.main_thread().join()
            time.sleep(0.2)
            add_task(task, publish_at, task_id)

        threading.Thread(target=write_late).start()
        return task_id


class HangsInItsExitHandler(Folder):
    def __init__(self, *args: Any, **keywords: Any) -> None:
        super().__init__(*args, **keywords)
        atexit.register(time.sleep, 600)

        self.pool = ThreadPoolExecutor(1)  # Python ends its idle thread by itself.
        self.pool.submit(int).result()
