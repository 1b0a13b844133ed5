"""Levels 2 to 4 of the delivery profile: kills, host crashes and failing calls.

The scripts of `L2-QCUT` and `L3-QCRASH` are recorded and every crash state is looked at; `L2-QHIT`
kills for real, once at each call. Compaction comes with limits that a few items fill.

Level 4: an error may say that it may have happened; the queue may then reject everything until it
is opened anew (L11). What it answers after that has to be explained by what it answered before.
"""

from __future__ import annotations

from lychgate_conformance.blackbox.faults import short_writes
from lychgate_conformance.cases.fault import opening, working
from lychgate_conformance.cases.support.crash import host_crashes, process_kills, real_kills
from lychgate_conformance.cases.support.faults import faults
from lychgate_conformance.harness.case import CaseGroup

CUT = CaseGroup("survives_process_kill, uses_path", "delivery", limit_s=240.0)
CRASH = CaseGroup("survives_host_crash, uses_path", "delivery", limit_s=240.0)
FAULTS = CaseGroup("uses_path, survives_restart, survives_process_kill", "delivery", limit_s=240.0)
ENDS = "open put:a put:b claim ack:a put:c claim quarantine:b claim retry:c claim delay:c"
COMPACT = f"open put:a*40 put:b*40 claim {'retry:a claim ' * 5}ack:a put:c*40"

# fmt: off
CUT.add("L2-QCUT-001", "cut at every call while items are enqueued", "L2, L4", process_kills,
        "open put:a put:b*3000 put:c")
CUT.add("L2-QCUT-002", "cut at every call while claims come to their ends", "L2, L5, L8",
        process_kills, ENDS)
CUT.add("L2-QCUT-003", "cut at every call while room is made", "L7, L10, L12", process_kills,
        COMPACT, small=True)
CUT.add("L2-QCUT-004", "cut at every call while a queue is closed and opened", "L3, L4, L10",
        process_kills, "open put:a claim close open put:b exit 2/open 2/put:c",
        needs="survives_restart")
CUT.add("L2-QHIT-001", "killed at every call while items are enqueued and ended", "L2, L4, L5",
        real_kills, "open put:a put:b claim ack:a claim quarantine:b put:c")
CUT.add("L2-QHIT-002", "killed at every call while room is made", "L7, L10", real_kills, COMPACT,
        small=True)
CRASH.add("L3-QCRASH-001", "host crash while items are enqueued", "L2, L4", host_crashes,
          "open put:a put:b*3000 put:c")
CRASH.add("L3-QCRASH-002", "host crash while claims come to their ends", "L2, L5, L8", host_crashes,
          ENDS)
CRASH.add("L3-QCRASH-003", "host crash while a queue is made, closed and opened", "L4, L10",
          host_crashes, "open put:a close open claim put:b close open")
CRASH.add("L3-QCRASH-004", "host crash while room is made", "L7, L10, L12", host_crashes, COMPACT,
          small=True)
CRASH.add("L3-QCRASH-005", "host crash within the recovery of a queue from a host crash",
          "L4, L10, L11", host_crashes, "open put:a claim put:b ack:a", recoveries=5)
CRASH.add("L3-QCRASH-006", "host crash while a process takes over a queue that another left",
          "L3, L4", host_crashes, "open put:a put:b claim exit 2/open 2/ack:a 2/put:c 2/claim",
          needs="survives_restart")
FAULTS.add("L4-QOPEN-001", "a call fails while a queue is opened that another has left",
           "L4, L10, L11, F2", faults, "open put:c claim items", opening,
           before="open put:a claim put:b exit")
FAULTS.add("L4-QWORK-001", "a call fails while items are enqueued and come to their ends",
           "L2, L5, L11, F2", faults, ENDS, working)
FAULTS.add("L4-QROOM-001", "a call fails while a queue makes room", "L7, L10, L11, F2", faults,
           COMPACT, working, small=True)
FAULTS.add("L4-QSHORT-001", "a write of a queue is cut short", "L2, L4, L11, F2", faults,
           "open put:a put:b*3000 claim ack:a put:c", short_writes)
