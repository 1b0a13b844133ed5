"""These correct stores make their calls from changing threads, as programs in Go and Java do."""

import random
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from lychgate_conformance.mutants.stores.durable import Durable
from mutants.stores.remote import RemoteStore


class Turns(Durable):
    threads: tuple[ThreadPoolExecutor, ...] = ()

    def append(self, *words: Any) -> None:
        self.threads = self.threads or tuple(ThreadPoolExecutor(1) for _ in range(3))
        random.choice(self.threads).submit(super().append, *words).result()


class RemoteTurns(RemoteStore):
    def say(self, word: str, value: object) -> None:
        with ThreadPoolExecutor(1) as thread:
            thread.submit(super().say, word, value).result()
