"""A `close` in `__del__` returns, whichever lock a daemon thread has when Python stops it."""

import subprocess
import sys

import pytest

from lychgate import Disk, Sql
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply

# The owner has a module of its own, because the frames of a daemon thread keep their module alive.
OWNER = """
import os, sys
from lychgate import Disk, Queue, Sql, task

class Mailer:
    def __init__(self, place):
        is_url = place.startswith("sqlite:")
        self.backend = Sql(place) if is_url else Disk(place, fsync_frequency=99)
        self.queue = Queue(self.backend)

    def __del__(self, write=os.write):
        self.queue.close()
        self.backend.close()  # It may be repeated.
        write(1, b"closed")

mailer = Mailer(sys.argv[1])
"""

PROGRAM = """
import threading, time
import lychgate.disk.os_fs, lychgate.sql.fork
from owner import mailer
queue, backend = mailer.queue, mailer.backend
process = queue._processes.mine()
del mailer

has_begun = threading.Event()

def stay():
    has_begun.set()
    time.sleep(3600)

def stay_once(*_):
    del backend._fs.append
    stay()

def hold(lock):
    with lock:
        stay()

queue.options(delay=3600).enqueue(lychgate.task(name="stay")(stay))
threading.Thread(target=lambda: {statement}, daemon=True).start()
has_begun.wait()
"""

RUNS_A_TASK = "(queue.enqueue(stay), queue.run())"


def output_of(statement, place, tmp_path):
    (tmp_path / "owner.py").write_text(OWNER)
    command = [sys.executable, "-c", PROGRAM.format(statement=statement), place]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert (ended.returncode, ended.stderr) == (0, "")
    return ended.stdout


@pytest.mark.parametrize(
    "statement",
    [
        RUNS_A_TASK,
        "hold(process._state)",
        "hold(process.store._ticker._state)",
        "hold(lychgate.disk.os_fs._no_fork)",
        "backend._stores().tasks.writers.alone(stay)",
        "(setattr(backend._fs, 'append', stay_once), queue.enqueue(stay))",
    ],
)
def test_a_queue_on_disk_closes(statement, tmp_path):
    assert output_of(statement, tmp_path / "store", tmp_path) == "closed"
    with Disk(tmp_path / "store") as disk:
        assert disk.pending_tasks()


@pytest.mark.parametrize(
    "statement",
    [
        RUNS_A_TASK,
        "hold(lychgate.sql.fork.no_fork)",
        "hold(backend._pool._free)",
        "hold(backend._caller().lock)",
    ],
)
def test_a_queue_on_sqlite_closes(statement, tmp_path):
    url = f"sqlite:///{tmp_path / 'tasks.db'}"
    apply(driver_of(url, str))
    assert output_of(statement, url, tmp_path) == "closed"
    with Sql(url) as backend:
        assert backend.depth().waiting
