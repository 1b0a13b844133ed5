"""Find out whether `Queue` accepts a Python backend, by the check that `Queue` itself makes.

The check needs an open store, and only a worker may run the backend's code. So a worker that has a
store open adds the result to its greeting.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass

from lychgate.backend import REQUIRED, check_backend, declared_by
from lychgate.errors import ConfigError
from lychgate.members import has_member
from lychgate_conformance.adapter.python_adapter import Adapter, Json

_UNTESTED = ("add_tasks", "adopt_tasks", "as_store", "change_tasks", "codec", "depth", "stats")
"""The optional members of a backend that a queue uses, but for which there is no request."""


@dataclass(frozen=True)
class QueueCheck:
    """The result of the check that `Queue` makes of a backend."""

    rejection: str
    """The message with which `Queue` rejects the backend, or "" if it accepts it."""
    capabilities: dict[str, bool | str]
    """The capabilities that a queue reads from the open store."""
    untested: list[str]
    """The members of the backend that a queue uses, and that the suite does not test."""
    missing: list[str]
    """The methods that a queue needs, and that the backend lacks."""


def queue_check(store: object) -> QueueCheck:
    """Check an open store as `Queue` would, and return a rejection instead of raising it."""
    rejection = ""
    try:
        check_backend(store)
    except ConfigError as error:
        rejection = str(error)
    untested = [name for name in _UNTESTED if has_member(store, name)]
    missing = [name for name in REQUIRED if not has_member(store, name)]
    return QueueCheck(rejection, declared_by(store)._asdict(), untested, missing)


class CheckingAdapter(Adapter):
    """The adapter of a Python backend that the suite has imported itself."""

    def hello(self) -> Json:
        greeting = super().hello()
        for store in self.stores.values():
            greeting["queue"] = asdict(queue_check(store))
        return greeting
