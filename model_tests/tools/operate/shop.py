"""Run the example shop of docs/how-to/operator.md as real processes, and place orders with it."""

from __future__ import annotations

import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path

from model_tests.harness.paths import ROOT

PAGE = (ROOT / "docs/how-to/operator.md").read_text(encoding="utf-8")
RECIPES = PAGE.partition("## Web servers and workers")[2]
FILES = {
    name: text for text, name in re.findall(r"(?s)```(?:python|ini)\n(# ([\w./-]+).*?)```", RECIPES)
}
COMMANDS = re.findall(r"(?m)^\$ ((?:gunicorn|uvicorn|python) .*)$", RECIPES)
STORE = '"sql", url="sqlite:///shop.db"'
PATIENCE_S = 60.0


class Shop:
    """A directory with the files of the page, and the processes that run there."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.write()
        self.processes: list[subprocess.Popen[bytes]] = []

    def write(self, *changes: tuple[str, str]) -> None:
        """Write the files, and apply each replacement of text to all of them."""
        for name, text in FILES.items():
            for old, new in changes:
                text = text.replace(old, new)
            if name.endswith(".py"):
                (self.path / name).write_text(text, encoding="utf-8")

    def start(self, *words: str) -> subprocess.Popen[bytes]:
        with (self.path / f"{len(self.processes)}.log").open("wb") as log:
            command = [sys.executable, *words]
            process = subprocess.Popen(
                command, cwd=self.path, stdout=log, stderr=log, start_new_session=True
            )
        self.processes.append(process)
        return process

    def said(self) -> str:
        return "".join(path.read_text() for path in sorted(self.path.glob("*.log")))

    def wait_for(self, word: str, count: int = 1) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while self.said().count(word) < count:
            assert time.monotonic() < deadline, f"no {word!r} in\n{self.said()}"
            time.sleep(0.05)

    def kill(self) -> None:
        """Kill every process that the shop has started."""
        for process in self.processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def stop(self) -> list[int]:
        for process in self.processes:
            process.send_signal(signal.SIGTERM)
        return [process.wait(PATIENCE_S) for process in self.processes]


def command_of(module: str) -> list[str]:
    (command,) = (line for line in COMMANDS if module in line)
    return shlex.split(command)


def order(port: int, address: str) -> str | None:
    """Place one order. Return the response, or None if the connection has failed."""
    method = urllib.request.Request(f"http://127.0.0.1:{port}/orders/{address}", method="POST")
    try:
        with urllib.request.urlopen(method, timeout=PATIENCE_S) as answer:
            return str(answer.read().decode())
    except urllib.error.HTTPError:
        raise
    except (OSError, HTTPException):
        return None


def order_in_time(port: int, address: str) -> str:
    """Place one order, and retry until the server listens."""
    deadline = time.monotonic() + PATIENCE_S
    while (said := order(port, address)) is None:
        assert time.monotonic() < deadline, "the server does not listen"
        time.sleep(0.05)
    return said


def serve(shop: Shop, module: str, *options: str) -> int:
    """Start a web server with the command line from the page, and return its port."""
    server, *words = command_of(module)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = int(free.getsockname()[1])
    address = ["--bind", f"127.0.0.1:{port}"] if server == "gunicorn" else ["--port", str(port)]
    shop.start("-m", server, *words, *options, *address)
    return port
