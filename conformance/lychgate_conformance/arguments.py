"""The options that `lychgate conform` and the pytest plugin share, as arguments of argparse.

The plugin puts `lychgate-` before each name. pytest loads this module in every project, so it
imports nothing else of ours.
"""

from typing import Any

SHARED_OPTIONS: dict[str, dict[str, Any]] = {
    "capability": {
        "metavar": "NAME=VALUE",
        "action": "append",
        "default": [],
        "help": "override a capability that the backend declares",
    },
    "samples": {
        "metavar": "N",
        "type": int,
        "default": 1,
        "help": "take N times larger samples of scenarios, interruptions and crash states",
    },
    "seed": {"metavar": "N", "type": int, "default": 0, "help": "seed of the samples (default: 0)"},
    "model": {
        "choices": ["portable", "ext4", "xfs", "btrfs"],
        "default": "portable",
        "help": "try only what a power cut may do on this file system "
        "(default: nearly everything that POSIX allows)",
    },
    "known": {"metavar": "FILE", "help": "these failures do not fail the run; one on each line"},
    "shard": {
        "metavar": "I/N",
        "action": "append",
        "default": [],
        "help": "make only the I-th of N parts of the run, so that N machines can share it",
    },
    "preload": {
        "action": "store_true",
        "help": "import a Python backend once, and not in each worker; the import must create no "
        "connection, thread or worker id",
    },
    "server": {
        "metavar": "COMMAND",
        "help": "start the store's server, and crash it too; the command has {dir}, and {socket} "
        "or {port}, which the backend finds in LYCHGATE_SOCKET and LYCHGATE_PORT",
    },
    "server-setup": {"metavar": "COMMAND", "help": "run this once to prepare an empty {dir}"},
    "server-user": {"metavar": "NAME", "help": "if you are root, run the server as this user"},
    "show-arguments": {
        "action": "store_true",
        "help": "show the arguments of an adapter or a server, if they have no secret; a password "
        "in a URL stays hidden (default: hide whatever could be a password, also in errors)",
    },
    "keep": {
        "metavar": "DIR",
        "help": "write a new folder here for each new finding, with every call, the workers' "
        "output and the store's files, which may hold secrets",
    },
}
