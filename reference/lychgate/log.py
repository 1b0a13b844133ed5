"""The engine's loggers. No id of a task, name of a file or error can forge a line of the log.

Ids, names and messages come from anybody who can enqueue. Control characters in them are escaped,
line breaks included; so are those in the messages of a traceback, whose own lines stay as they are.
"""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator


def escaped(text: str) -> str:
    """The text in one line, with every character escaped that a terminal would act on."""
    if text.isprintable():
        return text
    return "".join(
        char if char.isprintable() else char.encode("unicode_escape").decode("ascii")
        for char in text
    )


class Escaping(logging.Filter):
    """Escapes the arguments of a record and the messages in its traceback."""

    def filter(self, record: logging.LogRecord) -> bool:
        if isinstance(record.args, tuple):
            record.args = tuple(
                escaped(str(it)) if isinstance(it, (str, BaseException)) else it
                for it in record.args
            )
        if record.exc_info and record.exc_info[1] is not None:
            record.exc_text = _traceback(record.exc_info[1])  # handlers take it as it is
        return True


def _traceback(error: BaseException) -> str:
    text = "".join(traceback.format_exception(error)).rstrip("\n")
    for said in sorted(_messages(error), key=len, reverse=True):
        text = text.replace(said, escaped(said))
    return "\n".join(escaped(line) for line in text.split("\n"))


def _messages(first: BaseException) -> Iterator[str]:
    """What an error, its notes and those behind it say, where it is more than plain text."""
    errors: list[BaseException | None] = [first]  # A chain may be too long for a recursion.
    seen: set[int] = set()
    while errors:
        error = errors.pop()
        if error is None or id(error) in seen:
            continue
        seen.add(id(error))
        try:
            said = [str(error), *getattr(error, "__notes__", [])]
        except Exception:  # a broken `__str__`: the traceback does without it as well
            said = []
        yield from (it for it in said if isinstance(it, str) and not it.isprintable())
        errors += [error.__cause__, error.__context__]
        if isinstance(error, BaseExceptionGroup):
            errors += error.exceptions


queue_log = logging.getLogger("lychgate.queue")
queue_log.addFilter(Escaping())
store_log = logging.getLogger("lychgate.store")
store_log.addFilter(Escaping())
