"""A case goes on after a failure, so that one bug does not hide the next."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from lychgate_conformance.harness.context import Context
from lychgate_conformance.verdict import ANOTHER_BUG, CaseEnd, Failed, signature_of


@contextmanager
def findings(context: Context) -> Iterator[dict[str, str]]:
    """Collect one example for each signature.

    If there is any, the block ends with Failed, even if something else has cut it short.
    """
    found: dict[str, str] = {}
    try:
        yield found
    except CaseEnd as error:
        if not found:
            raise
        context.partial.append("it ended early: " + str(error).partition("\n")[0])
        if isinstance(error, Failed):
            found.setdefault(error.signature or signature_of(str(error), exact=False), str(error))
    if found:
        raise Failed(ANOTHER_BUG.join(found.values()), "\n".join(found))
