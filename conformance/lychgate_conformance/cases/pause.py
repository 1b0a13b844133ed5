"""Level 5: a worker is stopped before each of its calls on the store while others go on.

Nothing is left to chance: what a race shows once in a thousand runs, one of these schedules shows
every time. `L5-TWICE` stops a worker twice, which is what it takes to see two holders of one lock;
`L5-KILL` kills the stopped worker when others have begun to wait for it. Calls on the store are
those on files below its path, or on its connections to a server.
"""

from __future__ import annotations

from lychgate_conformance.cases.support.schedules import paused
from lychgate_conformance.harness.case import CaseGroup

MANY = CaseGroup("stores, multi_process, caller_ids, survives_restart", limit_s=120.0)
KILL = MANY.needing("survives_process_kill")
_TWO = "open 2/open dead:a dead:b"
_LEFT = "3/open 4/open 3/task:a 4/task:b 4/task:a 3/close 4/close"

# fmt: off
MANY.add("L5-ADD-001", "another adds while an add stands", "D13, D17, D31", paused, _TWO, "dead:c",
         "2/dead:d", "2/dead:d 2/list")
MANY.add("L5-ADD-002", "another removes while an add stands", "D12, D13, D20", paused, _TWO,
         "dead:c", "2/drop:a", "2/drop:a+b", "2/drop:c")
MANY.add("L5-ADD-003", "another reads while an add stands", "D16, D31, D34", paused, _TWO, "dead:c",
         "2/list 2/list", "3/open 3/list 3/close")
MANY.add("L5-REM-001", "another adds while a removal stands", "D12, D13, D20", paused, _TWO,
         "drop:a", "2/dead:c", "2/dead:a")
MANY.add("L5-REM-002", "another removes while a removal stands", "D12, D13", paused, _TWO, "drop:a",
         "2/drop:a", "2/drop:b")
MANY.add("L5-REM-003", "another reads while a removal stands", "D12, D16, D18", paused, _TWO,
         "drop:a", "2/list 2/list", "3/open 3/list 3/close")
MANY.add("L5-READ-001", "others change what a reader stands in", "D16, D31, D36", paused, _TWO,
         "list", "2/dead:c", "2/drop:a", "2/drop:a+b 2/dead:c")
MANY.add("L5-INIT-001", "another opens while the first opening stands", "D9, D31, W2", paused, "",
         "open", "2/open 2/dead:a", "2/open 2/task:a", "2/open 2/dead:a 2/drop:a")
MANY.add("L5-WAL-001", "another opens while a first task is added", "W2, W11", paused, "open",
         "task:a", "2/open 2/pending 2/close", "2/open 2/task:b")
MANY.add("L5-WAL-002", "another opens and adds while a close stands", "W2, W11", paused,
         "open task:a done:a", "close", "2/open 2/task:b", "2/open 2/pending")
MANY.add("L5-WAL-003", "two take over at once what others left", "W2, W5, W12", paused, _LEFT,
         "open", "2/open 2/pending", "2/open 2/task:c 2/done:a 2/close")
MANY.add("L5-WAL-004", "another opens and adds while a task is done", "W2, W10", paused,
         "open task:a task:b", "done:a", "2/open 2/pending", "2/open 2/task:c")
MANY.add("L5-WAL-005", "another adds the same task while an add stands", "W12, U2", paused,
         "open 2/open task:b", "task:a", "2/task:a", "2/task:a 2/done:a", "2/task:b")
MANY.add("L5-SYNC-001", "another changes the store while a sync stands", "W3, D2", paused,
         "open 2/open task:a dead:a", "sync", "2/task:b", "2/dead:b 2/drop:a")
MANY.add("L5-TICK-001", "another changes the store while a tick stands", "D1, D13", paused,
         "open 2/open task:a dead:a", "tick", "2/task:b", "2/dead:b 2/drop:a")
MANY.add("L5-GIVE-001", "another uses the dead task while its task is still being removed",
         "U3, D31", paused, "open 2/open task:a task:b dead:a", "done:a", "2/drop:a",
         "2/dead:b 2/list")
MANY.add("L5-TWICE-001", "an add stands twice, two others add: one lock", "D13, D24, D20", paused,
         "open 2/open 3/open dead:a", "dead:b", "2/drop:a | 3/dead:c")
MANY.add("L5-TWICE-002", "a removal stands twice, two others add: one lock", "D12, D13, D24",
         paused, "open 2/open 3/open dead:a", "drop:a", "2/dead:b | 3/dead:c")
KILL.add("L5-KILL-001", "killed in an add that others wait for", "D10, D11, D17", paused, _TWO,
         "dead:c", "2/dead:d", killed=True)
KILL.add("L5-KILL-002", "killed in a removal that others wait for", "D12, D17, D18", paused, _TWO,
         "drop:a", "2/dead:c", killed=True)
KILL.add("L5-KILL-003", "killed while two take over what others left", "W2, W5", paused, _LEFT,
         "open", "2/open 2/pending", killed=True)
KILL.add("L5-KILL-004", "killed while it closes and another opens", "W2, W11", paused,
         "open task:a task:b", "close", "2/open 2/task:c", killed=True)
KILL.add("L5-KILL-005", "killed while it adds a task and another opens", "W2, W6, W8", paused,
         "open task:a", "task:b", "2/open 2/task:c", killed=True)
