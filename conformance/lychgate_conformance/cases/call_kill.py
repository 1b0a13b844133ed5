"""Level 2: a process is killed at every call that changes the store.

`L2-CUT` takes the crash states from a recording: the files as they are at entry and exit of each
call, with every prefix of the write in flight. `L2-KILL` kills: one run for each call, those on a
connection to a server included.
"""

from __future__ import annotations

from lychgate_conformance.cases.support.crash import process_kills, real_kills
from lychgate_conformance.harness.case import BATCH_S, CaseGroup

KILL = CaseGroup("stores, survives_process_kill, caller_ids", limit_s=240.0)
CUT = KILL.needing("uses_path")
TWO = CUT.needing("multi_process")

# fmt: off
CUT.add("L2-CUT-001", "cut at every call while dead tasks are added", "D10, D11, D17",
        process_kills, "open dead:a dead:b dead:c")
CUT.add("L2-CUT-002", "cut at every call while dead tasks are removed", "D12, D17, D18",
        process_kills, "open dead:a dead:b dead:c drop:a+c dead:d drop:b")
CUT.add("L2-CUT-003", "cut at every call while tasks are added and removed", "W1, W3, W8",
        process_kills, "open task:a task:b done:a task:b task:c close", BATCH_S)
CUT.add("L2-CUT-004", "cut at every call while a task is dead-lettered", "U3", process_kills,
        "open task:a task:b dead:a done:a", BATCH_S)
CUT.add("L2-CUT-005", "cut at every call while a process takes over what another left",
        "W2, W5, W11", process_kills, "open task:a dead:a exit 2/open 2/task:b 2/done:a 2/close",
        BATCH_S, needs="survives_restart")
TWO.add("L2-CUT-006", "cut at every call of two processes", "D13, D24, D31", process_kills,
        "open 2/open dead:a 2/dead:b drop:a 2/dead:c dead:d")
KILL.add("L2-KILL-001", "killed at every call while dead tasks are written", "D10, D17", real_kills,
         "open dead:a dead:b drop:a dead:c")
KILL.add("L2-KILL-002", "killed at every call while tasks are written and dead-lettered",
         "W3, W8, U3", real_kills, "open task:a task:b dead:a done:a close", BATCH_S)
