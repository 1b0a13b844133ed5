"""A process that runs `Disk` on real files, and takes one step for each line of its input.

test_real_processes.py starts it with the directory of the store. After each step, it prints the
name of its next step, whether the lock has timed out, and the tasks in its log.
"""

from __future__ import annotations

import json
import os
import sys
from typing import Any

from lychgate import DeadTasksLockTimeout, Disk
from lychgate.disk.os_fs import OsFs
from lychgate_core import lock
from model_tests.derived.dead_letter.support.engines import DISK
from model_tests.derived.dead_letter.support.steps import Program
from model_tests.harness.disk_files import PREFIX
from model_tests.harness.scheduler import Process, Scheduler
from model_tests.harness.stepping import SteppingFs


def main(directory: str) -> None:
    # The holder of the lock is paused while we run, so waiting would not help.
    lock.WAIT_SECONDS = 0
    fs = OsFs()
    process = Process(Scheduler(), os.getpid())
    port: Any = SteppingFs(fs, process.scheduler)
    disk: Disk
    tasks: list[str] = []

    def start() -> None:
        nonlocal disk
        disk = Disk(directory, PREFIX, fsync_frequency=0, fs=port, threads=process)
        if program.next_step != "Lock":  # `Disk` also opens if it cannot get the lock.
            tasks.extend(task for task, _, _ in disk.pending_tasks())

    def give_up() -> None:
        disk.give_up(tasks[0], None, None, "Task", 1)
        del tasks[0]

    for line in sys.stdin:
        timed_out = False
        match line.split():
            case ["Start"]:
                program = Program(process, DISK.names, start, "TakeOver")
            case ["Enqueue", task]:
                tasks.append(disk.add_task(None, None, task))
            case ["GiveUp", _]:
                program = Program(process, DISK.names, give_up, "RemoveFromWal")
            case ["Delete", task]:
                program = Program(
                    process, DISK.names, lambda: disk.remove_dead_tasks([task]), "RemoveFromWal"
                )
            case ["WriteHalf"]:
                assert program.call.next_call is not None
                fd, data = program.call.next_call.arguments
                fs.append(fd, data[: len(data) // 2])
            case _:
                program.call.step()
                error = program.call.error
                if error is not None and not isinstance(error, DeadTasksLockTimeout):
                    raise error
                timed_out = program.next_step == "Lock"
        next_step = program.next_step if program.call.next_call else None
        print(json.dumps([next_step, timed_out, tasks]), flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
