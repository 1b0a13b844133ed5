"""Level 3: the host crashes at any moment, and leaves any crash state that `portable` allows.

Each case records a script of one or two workers under strace, builds every crash state that a crash
may leave at any call, and has a new process look at each of them (docs: crash handbook).
"""

from __future__ import annotations

from lychgate_conformance.cases.support.crash import host_crashes, successions
from lychgate_conformance.harness.case import BATCH_S, CaseGroup

CRASH = CaseGroup("stores, survives_host_crash, uses_path, caller_ids", limit_s=240.0)
TASKS = CRASH.needing("not fsync_policy=never")
TWO = CRASH.needing("multi_process")

# fmt: off
CRASH.add("L3-DLQ-001", "host crash while dead tasks are added", "D10, D17, D28", host_crashes,
          "open dead:a dead:b dead:c")
CRASH.add("L3-DLQ-002", "host crash while dead tasks are removed", "D12, D17, D18", host_crashes,
          "open dead:a dead:b dead:c drop:a+c drop:b")
CRASH.add("L3-DLQ-003", "host crash while long dead tasks are written", "D11, D17, D28",
          host_crashes, "open dead:a*9000 dead:b*5000 drop:a")
CRASH.add("L3-DLQ-004", "host crash while ids are removed and added again", "D12, D17, D26",
          host_crashes, "open dead:a drop:a dead:a drop:missing dead:b drop:a")
TASKS.add("L3-INIT-001", "host crash while a store is made and used for the first time",
          "D9, D22, W2", host_crashes, "open task:a dead:a close open task:b")
TASKS.add("L3-WAL-001", "host crash while tasks are added and removed, fsynced one by one",
          "W1, W3, W9", host_crashes, "open task:a task:b done:a task:c")
TASKS.add("L3-WAL-002", "host crash while tasks are batched: what sync and close promise",
          "D2, W3, W9", host_crashes, "open task:a task:b sync done:a task:c close", BATCH_S)
TASKS.add("L3-WAL-003", "host crash while a task is written again", "W12, U2", host_crashes,
          "open task:a task:b task:a done:b task:a")
TASKS.add("L3-HANDOFF-001", "host crash while a task is dead-lettered", "U3, D17",
          host_crashes, "open task:a task:b dead:a done:a")
TASKS.add("L3-HANDOFF-002", "host crash while a dead task is retried", "U4, D2, W3", host_crashes,
          "open dead:a dead:b task:again sync drop:a", BATCH_S)
CRASH.add("L3-RECOVER-001", "host crash within the recovery from a host crash, dead tasks",
          "D11, D28, D29", host_crashes, "open dead:a dead:b drop:a", recoveries=5)
TASKS.add("L3-RECOVER-002", "host crash within the recovery from a host crash, tasks",
          "W5, W6, W11", host_crashes, "open task:a task:b done:a", recoveries=5)
TASKS.add("L3-RECOVER-003", "host crash while a process takes over what another left",
          "W2, W5, W11", host_crashes,
          "open task:a dead:a task:b exit 2/open 2/pending 2/task:c 2/done:a",
          needs="survives_restart")
TWO.add("L3-RECOVER-004", "host crash after a process died within a removal and another went on",
        "D19, D32", successions, "open dead:a dead:b drop:a", "2/open 2/dead:c 2/dead:d",
        needs="survives_process_kill")
TWO.add("L3-TWO-001", "host crash while two processes use one dead-task store", "D13, D31, D32",
        host_crashes, "open 2/open dead:a 2/dead:b drop:a 2/dead:c dead:d")
