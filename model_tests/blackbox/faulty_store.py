"""A store with one fault, and a store with a second fault behind that one."""

import os
from collections.abc import Iterable

from lychgate_conformance.mutants.stores.durable import Durable, Row


class One(Durable):
    def sync_file(self, fd: int) -> None:
        """Files are not synced."""


class Two(One):
    def replace(self, file: str, rows: Iterable[Row]) -> None:
        """The directory is not synced."""
        os.rename(self.staged(file, rows), file)
