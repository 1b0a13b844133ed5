"""`python -m lychgate_conformance.adapter.child SPEC` holds backend objects for the suite.

Its first line is a greeting, or the reason why the backend cannot be loaded. Then it replies like
any adapter in Python (`python_adapter.serve`), and exits normally when its input ends.
"""

from __future__ import annotations

import os
import sys

from lychgate_conformance.adapter.python_adapter import serve
from lychgate_conformance.adapter.resolve import resolve
from lychgate_conformance.adapter.server import BackendServer
from lychgate_conformance.adapter.wire import dump_line
from lychgate_conformance.verdict import AdapterError


def main(spec: str) -> int:
    """Serve until the input ends."""
    out = os.dup(1)
    os.dup2(2, 1)
    try:
        factory = resolve(spec)
    except AdapterError as error:
        os.write(out, dump_line({"error": {"text": str(error), "trace": error.trace}}))
        return 3
    os.write(out, dump_line({"ok": None}))
    os.dup2(out, 1)
    os.close(out)
    serve(BackendServer(factory))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
