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

from lychgate_conformance.contract.linearizability import Effect, Violation

Record = tuple[Hashable, Hashable]
"""An id and its content."""

_RECORDS_MAX = 8
_CHOICES_MAX = 5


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

        in_every_list = reduce(operator.and_, counts)
        missing = list(in_every_list - shown_ids)
        if missing:
            text = f"{self.named(missing[0])} is lost"
            remark = f"{self._label(missing[0])} is missing"
            return Violation(Effect.LOST, self.adder, text, remark=remark, record_id=missing[0])

        in_some_list = reduce(operator.or_, counts)
        surplus = list(shown_ids - in_some_list)
        if surplus:
            return self._surplus(surplus[0], shown)

        # The ids are possible, so look for a content that no list has under its id.
        known = [record for records in lists for record in records]
        for key, content in shown:
            if (key, content) not in known:
                expected = dict(known)[key]
                text = f"{self.named(key)} holds {short(content)}, and not {short(expected)}"
                remark = f"{self._label(key)} has the wrong content"
                return Violation(Effect.CHANGED, self.adder, text, remark=remark, record_id=key)
        return None

    def _surplus(self, key: Hashable, shown: Sequence[Record]) -> Violation:
        """Describe an id that a read has shown more often than any state has it."""
        contents = [content for shown_key, content in shown if shown_key == key]
        remark = f"{self._label(key)} should not be there"
        if len(contents) > 1:
            remark = f"{self._label(key)} is there too often"

        # Equal copies are one record that was stored twice. Otherwise an old record has come back.
        if len(set(contents)) < len(contents):
            text = f"{self.named(key)} is there twice"
            return Violation(Effect.DUPLICATED, self.adder, text, remark=remark, record_id=key)
        text = f"{self.named(key)} is there, although it was removed or never added"
        return Violation(Effect.CAME_BACK, self.remover, text, remark=remark, record_id=key)

    def _label(self, key: Hashable) -> str:
        """Name a record as a history does. A bare number would read like a count."""
        if isinstance(key, str):
            return short(key, 24)
        return f"{self.noun} {key}"

    def named(self, key: Hashable) -> str:
        return f"the {self.noun} {short(key, 40)}"


def expected_one_of(results: Iterable[str]) -> str:
    """Return the remark on a wrong result, from the texts of the allowed ones."""
    choices = sorted(set(results))
    if len(choices) > _CHOICES_MAX:
        choices[_CHOICES_MAX:] = ["…"]
    return f"expected {' or '.join(choices)}"


def short_list(texts: Sequence[str]) -> str:
    """Write a list in brackets, and only count the rest of a long one."""
    shown = list(texts[:_RECORDS_MAX])
    if len(texts) > _RECORDS_MAX:
        shown.append(f"and {len(texts) - _RECORDS_MAX:,} more")
    return f"[{', '.join(shown)}]"


def short(value: object, limit: int = 120) -> str:
    """Return a value in ASCII, without its middle if it is longer than `limit` characters."""
    text = ascii(value)
    return text if len(text) <= limit else f"{text[: limit // 2]}…{text[-(limit // 2) :]}"


def printable(text: str) -> str:
    """Escape control characters, because a backend's messages and file names may contain any."""
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
