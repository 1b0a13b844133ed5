"""Recovery of a copy of the logs by a new worker, which adopts all of them in one call.

A call in Wal.tla has one task or one orphan, and tasks have no values. Here a call has any number
of them, and the new worker may already have some of the ids with other values.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import closing, suppress
from random import Random

from lychgate import Disk, StorageError
from lychgate.backend import PendingTask
from lychgate.records import Codec
from lychgate_tools.simulator.faults import SimulatedFault
from model_tests.harness.disk_files import PREFIX, log_entry, valid_bodies
from model_tests.harness.host import STORE, Host, HostProcess, any_errno
from model_tests.harness.spec_machine import expect


def check_recovery(
    files: Mapping[str, bytes], logged: Collection[PendingTask], codec: Codec, random: Random
) -> None:
    """Check that a new worker gets the tasks `logged` from these files, and passes them on."""

    def open_disk(process: HostProcess) -> Disk:
        return Disk(STORE, PREFIX, 0, codec=codec, fs=process.port, threads=process)

    with closing(Host(files)) as host:
        host.machine.boot = "recovery"  # The same boot would repeat the random names of the logs.
        process = host.start()
        disk = open_disk(process)

        ids = sorted(task_id for task_id, _, _ in logged)
        ids += ["/own 1", "/own 2"]
        own = random.sample(ids, random.randint(0, len(ids)))
        expect(disk.add_tasks([(task_id, None) for task_id in own], own), own, "the ids differ")

        # A system call of the first poll may fail. The second poll must then make up for it.
        failing_call = process.fs.calls + random.randint(1, 80)
        process.fs.inject(SimulatedFault(at=failing_call, code=any_errno(random)))
        adopted: list[PendingTask] = []
        with suppress(StorageError):
            if random.randrange(2):
                disk.pending_tasks()
            adopted += disk.adopt_tasks()
        if process.fs.calls < failing_call:
            expect(sorted(adopted), sorted(logged), "one poll adopts other tasks")
            _check_counters(disk, [files[name] for name in files.keys() - host.files().keys()])
        process.fs.inject(None)
        adopted += disk.adopt_tasks()
        missing = [task for task in logged if task not in adopted]
        assert not missing, f"two polls have adopted {adopted}, but not {missing}"

        # The line of an adopted task comes last in the log, so it replaces the worker's own.
        expected: dict[str, PendingTask] = {task_id: (task_id, task_id, None) for task_id in own}
        expected |= {task[0]: task for task in logged}
        expect(sorted(disk.pending_tasks()), sorted(expected.values()), "memory has other tasks")
        disk.close()
        passed_on = open_disk(host.start()).pending_tasks()
        expect(sorted(passed_on), sorted(expected.values()), "the log has other tasks")


def _check_counters(disk: Disk, adopted_logs: list[bytes]) -> None:
    """Check that `disk` has counted these logs, and the lines that it could not use."""
    verbs = [log_entry(body)[0] for log in adopted_logs for body in valid_bodies(log)]
    lines = sum(log.count(b"\n") for log in adopted_logs)
    skipped = lines - verbs.count("add") - verbs.count("rem")

    expected = {"wal_files_merged": len(adopted_logs), "wal_lines_skipped": skipped}
    for name, value in expected.items():
        expect(disk.stats().get(name, 0), value, f"the counter {name} differs")
