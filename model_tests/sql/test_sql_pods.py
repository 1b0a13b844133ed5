"""Several pods share a database through the faults of a cluster, and lose no task (Q6, Q10).

This is the validation that the SQL design asks for. Kubernetes itself does not run: a pod is a
program that is PID 1 on its own host of `network.py`. What the pods report is the ledger, which we
compare with the tables at the end. After a failure, their logs are in pytest's `tmp_path`.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lychgate import Sql
from model_tests.harness.database import ask
from model_tests.harness.paths import ROOT
from model_tests.sql.network import Network, wait_until
from model_tests.sql.pods import is_doomed

MIGRATION = ["lychgate_tools.cli", "sql", "apply"]
PRODUCER = ["model_tests.sql.pods", "producer"]
WORKER = ["model_tests.sql.pods", "worker"]

# The program gets a PID namespace of its own, and dies even if somebody kills pytest.
AS_PID_1 = ["setpriv", "--pdeathsig=KILL", "unshare", "--pid", "--fork", "--kill-child"]


class Pod:
    """A Python module that runs on a new host."""

    def __init__(self, network: Network, command: list[str], directory: Path) -> None:
        self.host = network.add_host()
        self._ledger = directory / f"{self.host.address}.ledger"
        log_path = directory / f"{self.host.address}.log"

        with self.host.entered(), open(self._ledger, "a") as ledger, open(log_path, "a") as log:
            self._process = subprocess.Popen(
                [*AS_PID_1, sys.executable, "-m", *command],
                stdout=ledger,
                stderr=log,
                cwd=ROOT,
                env={**os.environ, "LYCHGATE_SQL_URL": network.url},
                start_new_session=True,
            )

    def reported(self, event: str) -> list[int]:
        """Return the numbers of the tasks for which this pod has reported an event."""
        *lines, _unfinished = self._ledger.read_text().split("\n")
        return [int(line.split()[1]) for line in lines if line.startswith(event)]

    def wait_for_next(self, event: str) -> None:
        count = len(self.reported(event))
        what = f"the pod at {self.host.address} reports '{event}'"
        wait_until(lambda: len(self.reported(event)) > count, what)

    def exit_code(self) -> int:
        return self._process.wait(timeout=120)

    def stop(self, by: signal.Signals) -> int:
        """Send a signal unless the pod has ended, and return its exit code."""
        if self._process.poll() is None:
            os.killpg(self._process.pid, by)  # `unshare` does not pass signals on.
        return self.exit_code()


class Cluster:
    """All pods that have been started on a network."""

    def __init__(self, network: Network, directory: Path) -> None:
        self.pods: list[Pod] = []
        self._network = network
        self._directory = directory

    def start(self, command: list[str]) -> Pod:
        pod = Pod(self._network, command, self._directory)
        self.pods.append(pod)
        return pod

    def start_worker(self) -> Pod:
        """Start a worker, and wait until it works. As PID 1, it would miss an earlier SIGTERM."""
        worker = self.start(WORKER)
        worker.wait_for_next("began")
        return worker

    def reported(self, event: str) -> list[int]:
        return [number for pod in self.pods for number in pod.reported(event)]


@pytest.fixture
def cluster(network: Network, tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(network, tmp_path)
    yield cluster
    for pod in cluster.pods:
        pod.stop(signal.SIGKILL)


@pytest.mark.weekly
@pytest.mark.timed
def test_pods_lose_no_task_and_leave_no_session(network: Network, cluster: Cluster) -> None:
    # Several migrations run at once, as init containers do.
    migrations = [cluster.start(MIGRATION) for _ in range(4)]
    assert [pod.exit_code() for pod in migrations] == [0] * 4

    producer = cluster.start(PRODUCER)
    old_workers = [cluster.start_worker() for _ in range(3)]

    # A rolling update replaces one worker after another.
    new_workers = []
    for worker in old_workers:
        new_workers.append(cluster.start_worker())
        assert worker.stop(signal.SIGTERM) == 0
    killed, vanished, survivor = new_workers

    # One worker is killed, as for lack of memory, and the node of another loses power.
    killed.wait_for_next("slow")
    killed.stop(signal.SIGKILL)
    vanished.wait_for_next("slow")
    network.cut(vanished.host)
    vanished.stop(signal.SIGKILL)
    workers = [survivor, cluster.start_worker(), cluster.start_worker()]
    wait_until(lambda: vanished.host.address not in network.sessions(), "its sessions have ended")

    # Nobody reaches the database until it has given up on every session, and then it crashes.
    for pod in [producer, *workers]:
        network.cut(pod.host)
    wait_until(lambda: not network.sessions(), "the abandoned sessions have ended")
    network.crash_server()
    for pod in [producer, *workers]:
        network.heal(pod.host)

    # Every pod works again without a restart.
    producer.wait_for_next("acknowledged")
    for worker in workers:
        worker.wait_for_next("began")

    # The workers finish what is left, and stop.
    producer.stop(signal.SIGKILL)
    wait_until(lambda: not ask(network.local_url, "SELECT 1 FROM lychgate_tasks"), "all have ended")
    assert [worker.stop(signal.SIGTERM) for worker in workers] == [0] * 3
    wait_until(lambda: not network.sessions(), "no session is left")

    # Each acknowledged task has succeeded, or is a dead task because it had to fail.
    succeeded = set(cluster.reported("succeeded"))
    dead = dead_numbers(network.local_url)
    assert set(cluster.reported("acknowledged")) - succeeded - dead == set()
    assert dead and all(is_doomed(number) for number in dead)

    # Both faults have really interrupted a task, which another pod has then finished.
    for pod in (killed, vanished):
        interrupted = set(pod.reported("slow")) - set(pod.reported("succeeded"))
        assert interrupted & succeeded


def dead_numbers(url: str) -> set[int]:
    """Return the numbers of the dead tasks."""
    with Sql(url) as backend:
        contexts: list[Any] = [dead.context for dead in backend.list_dead_tasks()]
    return {context["args"][0] for context in contexts}
