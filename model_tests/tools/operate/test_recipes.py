"""Each recipe of docs/how-to/operator.md runs as shown, on a real server (U10, U13, U18, Q12).

The files and the command lines come from the page. The tests add only the server's address.
"""

from __future__ import annotations

import importlib.util
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from model_tests.tools.operate.shop import FILES, PATIENCE_S, Shop, command_of, order_in_time, serve


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    it = Shop(tmp_path)
    apply(driver_of(f"sqlite:///{tmp_path}/shop.db", str))
    yield it
    it.kill()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "needs"),
    [
        ("web:app", "gunicorn"),
        ("web:app --preload", "gunicorn"),
        ("api:app", "uvicorn fastapi"),
        ("shop:application", "gunicorn django"),
    ],
)
def test_a_web_server_and_a_worker(shop: Shop, module: str, needs: str) -> None:
    """The worker runs each task that the server has acknowledged, and both stop on SIGTERM.

    See requirements U10, U18 and Q12.
    """
    for package in needs.split():
        if importlib.util.find_spec(package) is None:
            pytest.skip(f"{package} is not installed; ./test --all installs it")
    port = serve(shop, *module.split())
    shop.start(*command_of("shop_worker.py" if "django" in needs else " worker.py")[1:])
    assert order_in_time(port, "ada")
    shop.wait_for("to ada\n")
    assert order_in_time(port, "bob")
    shop.wait_for("to bob\n")
    assert set(shop.stop()) <= {0, -signal.SIGTERM}, shop.said()
    assert shop.said().count("to ada\n") == 1, "once, since nobody was killed"


@pytest.mark.slow
@pytest.mark.timed
def test_a_periodic_job_does_not_multiply(shop: Shop) -> None:
    """Three processes schedule the same job, and it runs once in each period (U13).

    A process that starts just as a period ends may enqueue that period's job after another has
    claimed it. So each of the two later processes may add one run, which must not multiply.
    """
    shop.write(("PERIOD_S = 3600", "PERIOD_S = 2"))
    began = time.time()
    for _ in range(3):
        shop.start("periodic.py")
    shop.wait_for("report\n", 7)
    assert shop.stop() == [0, 0, 0], shop.said()
    assert 7 <= shop.said().count("report\n") <= (time.time() - began) / 2 + 1 + 2


def test_the_unit_of_systemd(shop: Shop) -> None:
    """systemd accepts the unit file, and its command exits cleanly on SIGTERM (U9)."""
    (name,) = (name for name in FILES if name.endswith(".service"))
    text = FILES[name].replace("/srv/shop/.venv/bin/python", shlex.quote(sys.executable))
    unit = shop.path / Path(name).name
    unit.write_text(text.replace("/srv/shop", str(shop.path)))
    if verify := shutil.which("systemd-analyze"):
        done = subprocess.run([verify, "verify", str(unit)], capture_output=True, text=True)
        assert unit.name not in done.stderr, done.stderr
    found = re.search(r"(?m)^ExecStart=\S+ (.*)$", FILES[name])
    assert found is not None
    shop.start("-X", "faulthandler", *shlex.split(found[1]))
    time.sleep(0.1)
    with_task = "from tasks import *\nwith open_queue() as queue: queue.enqueue(send, 'ada')"
    shop.start("-c", with_task).wait(PATIENCE_S)
    shop.wait_for("to ada\n")
    del shop.processes[1]
    assert shop.stop() == [0], shop.said()
