"""The SQL backend raises these errors, besides `ClaimLost`, `Refused` and `ConfigError`.

Each error of a client library becomes one of these, which says what to do and whether the change
may have happened. An error before the commit means that nothing was changed. If the response to a
commit never arrives, nobody knows.
"""

from __future__ import annotations

from lychgate.errors import LychgateError


class SqlError(LychgateError):
    """The database failed, or could not be reached.

    `step` says what the backend was doing, and `code` is the database's own name for the reason.
    If `definite` is False, the change may have been made although the call has failed.
    """

    def __init__(self, step: str, code: str, text: str, remedy: str, definite: bool) -> None:
        what = "nothing was changed" if definite else "the change may or may not have happened"
        super().__init__(f"{text} ({code}) in {step}: {what}; {remedy}")
        self.step = step
        self.code = code
        self.definite = definite
        self._parts = (text, remedy)

    def __reduce__(self) -> tuple[object, ...]:  # The error must survive pickling.
        return type(self), (self.step, self.code, *self._parts, self.definite)


class SchemaError(LychgateError):
    """The tables are missing or have another version, and nothing was changed.

    Run `lychgate sql apply`, or upgrade lychgate if the tables are newer.
    """
