"""Name the difference between the records that a read has shown and those that it may show.

Several states are usually possible, because nobody knows how far an interrupted call has come. A
record counts as lost only if all of them have it, and as come back only if none of them has it.
"""

from __future__ import annotations

import operator
from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from functools import reduce

from lychgate_conformance.linearizability import Effect, Violation

Record = tuple[Hashable, Hashable]
"""An id and its content."""


@dataclass(frozen=True)
class Records:
    """The names of one sort of record, and of the methods that add and remove it."""

    noun: str
    adder: str
    remover: str

    def difference(
        self, shown: Sequence[Record], allowed: Iterable[Sequence[Record]]
    ) -> Violation | None:
        """Compare a read with each list that it may show. Return None if no one record is wrong."""
        lists = list(allowed)
        counts = [Counter(key for key, _ in records) for records in lists]
        shown_ids = Counter(key for key, _ in shown)
        for key in reduce(operator.and_, counts) - shown_ids:
            return Violation(Effect.LOST, self.adder, f"{self.named(key)} is lost")
        for key in shown_ids - reduce(operator.or_, counts):
            if any(count > 1 and record[0] == key for record, count in Counter(shown).items()):
                return Violation(Effect.DUPLICATED, self.adder, f"{self.named(key)} is there twice")
            text = f"{self.named(key)} is there, although it was removed or never added"
            return Violation(Effect.CAME_BACK, self.remover, text)
        known = [record for records in lists for record in records]
        for key, content in shown:
            if (key, content) not in known:
                expected = next(record[1] for record in reversed(known) if record[0] == key)
                text = f"{self.named(key)} holds {short(content)}, and not {short(expected)}"
                return Violation(Effect.CHANGED, self.adder, text)
        return None

    def named(self, key: Hashable) -> str:
        return f"the {self.noun} {short(key, 40)}"


def short(value: object, limit: int = 120) -> str:
    """Return a value in ASCII, without its middle if it is longer than `limit` characters."""
    text = ascii(value)
    return text if len(text) <= limit else f"{text[: limit // 2]}…{text[-(limit // 2) :]}"
