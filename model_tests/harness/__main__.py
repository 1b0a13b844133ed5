"""The command `python -m harness JOB ARGUMENTS`, which does a job of `jobs.py` and prints JSON.

`tools/lychgate_dev/harness.py` is the other end.
"""

from __future__ import annotations

import json
import signal
import sys

from lychgate_tools.ui import ExitCode, UserError
from model_tests.harness import jobs

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Both signals must also end TLC.
    try:
        reply = {"result": getattr(jobs, sys.argv[1])(**json.loads(sys.argv[2]))}
    except UserError as error:
        reply = {"error": error.message, "code": error.code}
    except KeyboardInterrupt:
        sys.exit(ExitCode.INTERRUPTED)
    print(json.dumps(reply))
