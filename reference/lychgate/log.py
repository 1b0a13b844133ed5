"""Sets up the engine's loggers, so that no id, file name or error can forge a line of the log.

Ids, names and messages come from anybody who can enqueue, so we escape their control characters,
including line breaks. In a traceback we escape the messages, and keep its own line breaks.
"""

from __future__ import annotations

import logging
import re
import traceback
from collections.abc import Iterator


def escaped(text: str) -> str:
    """Return the text as one line, and escape every character that a terminal would act on."""
    if text.isprintable():
        return text
    return "".join(
        char if char.isprintable() else char.encode("unicode_escape").decode("ascii")
        for char in text
    )


def is_connection_string(text: str) -> bool:
    """Return True if a supposed path looks like a database's address, which may have a password."""
    return re.match(r"(?is)(?![./]).*(:/|:.*@|(password|pwd)\s*=)", text) is not None


class Escaping(logging.Filter):
    """Escapes the arguments of a record and the messages in its traceback."""

    def filter(self, record: logging.LogRecord) -> bool:
        """Escape control characters, so that no id or error can forge a line. Drop no record."""
        if isinstance(record.args, tuple):
            record.args = tuple(map(_escaped_argument, record.args))

        if record.exc_info:
            error = record.exc_info[1]
            if error is not None:
                record.exc_text = _traceback(error)  # Handlers print this unchanged.
        return True


def _escaped_argument(argument: object) -> object:
    if isinstance(argument, (str, BaseException)):
        return escaped(str(argument))
    return argument  # A number must stay one, for a format such as %g.


def _traceback(error: BaseException) -> str:
    """Format a traceback with its messages escaped, so that none can forge a line of the log."""
    try:
        lines = traceback.format_exception(error)
    except Exception:  # The error's own code has failed, such as a `__getattr__` for `__notes__`.
        lines = traceback.format_tb(error.__traceback__)
        lines.append(f"{type(error).__qualname__} (Python cannot format this error)")

    # Only the line breaks inside messages are escaped. A long message may contain a shorter one.
    text = "".join(lines).rstrip("\n")
    for message in sorted(_messages(error), key=len, reverse=True):
        text = text.replace(message, escaped(message))
    return "\n".join(escaped(line) for line in text.split("\n"))


def _messages(first: BaseException) -> Iterator[str]:
    """Yield those messages and notes of an error and its causes that have control characters."""
    for error in linked_errors(first):
        try:
            texts = [str(error), *getattr(error, "__notes__", [])]
        except Exception:  # The traceback leaves out a broken `__str__` as well.
            texts = []
        yield from (text for text in texts if isinstance(text, str) and not text.isprintable())


def linked_errors(first: BaseException | None) -> Iterator[BaseException]:
    """Yield an error, its causes and contexts, and the members of groups, each of them once."""
    errors = [first]  # A chain may be too long for a recursion.
    seen: set[int] = set()
    while errors:
        error = errors.pop()
        if error is None or id(error) in seen:
            continue
        seen.add(id(error))
        yield error
        errors += [error.__cause__, error.__context__]
        if isinstance(error, BaseExceptionGroup):
            errors += reversed(error.exceptions)


queue_log = logging.getLogger("lychgate.queue")
queue_log.addFilter(Escaping())
store_log = logging.getLogger("lychgate.store")
store_log.addFilter(Escaping())
