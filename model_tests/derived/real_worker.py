"""This process runs the core on real files, and takes one step for each line of its input.

test_real_processes.py starts it with the directory of the store. After each step, it prints the
name of its next step, whether the lock has timed out, and the tasks in its log.
"""

from __future__ import annotations

import json
import sys
from functools import partial
from typing import cast

from derived.dead_letter_worker import HALF_LINE_BYTES, SteppedCall, Worker
from lychgate.core import handoff, lock
from lychgate.core.fs import Fs
from lychgate.disk.os_fs import OsFs
from lychgate_tools.simulator.stepping import SteppingFs


def main(directory: str) -> None:
    # The holder of the lock is paused while we run, so waiting would not help.
    lock.WAIT_SECONDS = 0
    fs = OsFs()
    worker = Worker(cast(Fs, SteppingFs(fs)), directory)
    for line in sys.stdin:
        timed_out = False
        match line.split():
            case ["Start"]:
                call = SteppedCall(worker.start)
            case ["Enqueue", task]:
                worker.add_task(task)
            case ["GiveUp", task]:
                call = SteppedCall(partial(handoff.give_up, worker, task, None, None, "Task", 1))
            case ["Delete", task]:
                call = SteppedCall(partial(worker.remove_dead_tasks, [task]))
            case ["WriteHalf"]:
                assert call.thread.next_call is not None
                fd, data = call.thread.next_call.arguments
                fs.append(fd, data[:HALF_LINE_BYTES])
            case _:
                call.thread.step()
                timed_out = isinstance(call.thread.error, lock.LockTimeout)
                if call.thread.error is not None and not timed_out:
                    raise call.thread.error
        next_step = call.next_step if call.thread.next_call else None
        tasks = [key.decode() for key in worker.wal.waiting]
        print(json.dumps([next_step, timed_out, tasks]), flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
