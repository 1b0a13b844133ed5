"""A web shop takes orders while its processes are restarted and killed (U10, U12).

A customer places one order after another. Meanwhile workers and web processes are stopped and
killed in turn. A second release of the shop takes over, with a new task that the old workers do not
know. Each acknowledged order must get its e-mail, and none may become a dead task. An e-mail may be
sent twice if its worker was killed. LYCHGATE_ORDERS sets the number of orders.
"""

from __future__ import annotations

import importlib.util
import os
import signal
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest

from lychgate import Sql
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from model_tests.tools.operate.shop import STORE, Shop, command_of, order, order_in_time, serve

ORDERS = int(os.environ.get("LYCHGATE_ORDERS", "60"))
EVENTS = max(12, ORDERS // 15)
PATIENCE_S = 240.0
"""By default, the SQL backend needs 90 s to decide that a worker is dead."""
SENT = 'os.write(1, f"to {address} {os.getpid()}\\n".encode()); time.sleep(0.1)'
"""This code prints in one call, because threads write at the same time.

A kill during its sleep leads to a second e-mail.
"""
INVOICE = f"@task\ndef invoice(address: str) -> None:\n    {SENT}\n\n"


class Fleet:
    """Two releases of the shop on one store. A web server and two workers run at all times."""

    def __init__(self, path: Path, store: str) -> None:
        for name in ("old", "new"):
            (path / name).mkdir()
        old, new = self.releases = Shop(path / "old"), Shop(path / "new")
        common = (
            (STORE, store),
            ('print("to", address, flush=True)', SENT),
            ("import Queue, configure, task", "import Queue, configure, task\nimport os, time"),
        )
        old.write(*common)
        new.write(
            *common,
            ("def open_queue", f"{INVOICE}def open_queue"),
            ("import open_queue, send\n\nqueue", "import open_queue, invoice as send\n\nqueue"),
        )
        self.now = old
        self.killed: set[int] = set()
        self.port = serve(old, "web:app")
        self.web = old.processes[-1]
        self.workers = [self.new_worker(), self.new_worker()]

    def new_worker(self) -> subprocess.Popen[bytes]:
        return self.now.start(*command_of(" worker.py")[1:])

    def disturb(self, turn: int) -> None:
        """Cause the next disruption. Halfway through, the new release starts its web server."""
        if turn == EVENTS // 2:
            old, self.now = self.web, self.releases[1]
            self.port = serve(self.now, "web:app")
            self.web = self.now.processes[-1]
            order_in_time(self.port, "first")
            old.send_signal(signal.SIGTERM)
        elif turn % 4 in (1, 2):
            worker = self.workers.pop(0)
            worker.send_signal(signal.SIGKILL if turn % 4 == 1 else signal.SIGTERM)
            if turn % 4 == 1:
                self.killed.add(worker.pid)
            self.workers.append(self.new_worker())
        elif turn % 4 == 3:
            children = Path(f"/proc/{self.web.pid}/task/{self.web.pid}/children").read_text()
            os.kill(int(children.split()[0]), signal.SIGKILL)
        elif turn:
            self.web.send_signal(signal.SIGHUP)  # gunicorn then restarts its processes.

    def sent(self) -> dict[str, list[int]]:
        """Map each address to the processes that have sent an e-mail to it."""
        found = defaultdict(list)
        for line in "".join(shop.said() for shop in self.releases).splitlines():
            if line.startswith("to "):
                _, address, pid = line.split()
                found[address].append(int(pid))
        return found


@pytest.fixture
def store(tmp_path: Path) -> Iterator[tuple[str, Sql]]:
    """Yield the arguments of `configure` that name the store, and the open store."""
    url = f"sqlite:///{tmp_path}/shop.db"
    apply(driver_of(url, str))
    with Sql(url) as sql:
        yield f'"sql", url="{url}"', sql


@pytest.mark.slow
@pytest.mark.timed
def test_every_order_has_its_mail(store: tuple[str, Sql], tmp_path: Path) -> None:
    """No order is lost through restarts, kills and a rolling release (U10, U12)."""
    if importlib.util.find_spec("gunicorn") is None:
        pytest.skip("gunicorn is not installed; ./test --all installs it")
    fleet = Fleet(tmp_path, store[0])
    try:
        order_in_time(fleet.port, "0.first")
        acknowledged = {"0.first"}
        for number in range(1, ORDERS):
            if number % (ORDERS // EVENTS) == 0:
                fleet.disturb(number // (ORDERS // EVENTS))
            tries = 0
            while order(fleet.port, f"{number}.{tries}") is None:
                # Use another address, because the order whose response was lost may have succeeded.
                tries += 1
                time.sleep(0.05)
            acknowledged.add(f"{number}.{tries}")
        deadline = time.monotonic() + PATIENCE_S
        while missing := acknowledged - fleet.sent().keys():
            assert time.monotonic() < deadline, f"no e-mail for {sorted(missing)[:9]}"
            time.sleep(0.2)
        sent = fleet.sent()
    finally:
        for shop in fleet.releases:
            shop.kill()
    twice = {address: pids for address, pids in sent.items() if len(pids) > 1}
    print(f"{len(acknowledged)} orders, {len(fleet.killed)} workers killed, {len(twice)} twice")
    assert store[1].list_dead_tasks() == []
    for address, pids in twice.items():
        assert len(pids) - 1 <= sum(pid in fleet.killed for pid in pids), (address, pids)
