"""Drive a real headless Chromium over its debugging pipe, using only the standard library.

Each message is JSON followed by a NUL byte. The browser reads ours from its descriptor 3, and
writes its own to descriptor 4. `Browser.errors` collects the page's exceptions, console errors and
failed loads.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

LIMIT_S = 60.0
_NAMES = ("chromium", "chromium-browser", "google-chrome")
_OPTIONS = (
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--remote-debugging-pipe",
    "--disable-extensions",
    "--disable-background-networking",
)
_LAUNCHER = """
import fcntl, os, sys
high = [fcntl.fcntl(int(it), fcntl.F_DUPFD, 10) for it in sys.argv[1:3]]
os.dup2(high[0], 3)
os.dup2(high[1], 4)
os.execv(sys.argv[3], sys.argv[3:])
"""
"""This program moves the pipes to descriptors 3 and 4, and then executes Chromium."""
_NO_PAGE = -32000
"""The protocol returns this error code while the browser navigates to another page."""


def _find_chromium() -> str:
    for name in _NAMES:
        if program := shutil.which(name):
            return program
    pytest.skip("Chromium is not installed: apt install chromium")


class Browser:
    """A browser process with one tab."""

    def __init__(self, place: Path) -> None:
        """Start Chromium with its profile in `place`, or skip the test if it is not installed."""
        program = _find_chromium()
        # Chromium binds a Unix socket in TMPDIR, and the path of `place` can be too long for one.
        self._temporary = tempfile.TemporaryDirectory(prefix="browser-", ignore_cleanup_errors=True)

        its_input, self._to = os.pipe()
        self._from, its_output = os.pipe()
        command = [program, *_OPTIONS, f"--user-data-dir={place}", "about:blank"]
        self._process = subprocess.Popen(
            [sys.executable, "-S", "-c", _LAUNCHER, str(its_input), str(its_output), *command],
            pass_fds=(its_input, its_output),
            env={**os.environ, "TMPDIR": self._temporary.name},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        os.close(its_input)
        os.close(its_output)

        self._buffer = b""
        self._ids = 0
        self._session: str | None = None
        self.errors: list[str] = []
        try:
            self._attach()
        except BaseException:
            self.end()
            raise

    def _attach(self) -> None:
        """Direct all further commands to the only tab, and subscribe to its events."""
        targets = self.call("Target.getTargets")["targetInfos"]
        (page,) = [it["targetId"] for it in targets if it["type"] == "page"]
        found = self.call("Target.attachToTarget", targetId=page, flatten=True)
        self._session = found["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")

    def call(self, method: str, **params: Any) -> Any:
        """Send a command of the debugging protocol, and return its result."""
        reply = self._ask(method, params)
        assert "error" not in reply, reply
        return reply["result"]

    def _ask(self, method: str, params: dict[str, Any]) -> dict[str, Any]:
        """Send a command, and return the reply with the same id. Events may arrive before it."""
        self._ids += 1
        message = {"id": self._ids, "method": method, "params": params}
        if self._session is not None:
            message["sessionId"] = self._session
        os.write(self._to, json.dumps(message).encode() + b"\0")

        while (reply := self._next()).get("id") != self._ids:
            self._note(reply)
        answer: dict[str, Any] = reply
        return answer

    def open(self, path: Path, fragment: str = "") -> None:
        """Open a file, and wait until it has loaded."""
        self.call("Page.navigate", url=f"{path.as_uri()}{fragment}")
        while (event := self._next()).get("method") != "Page.loadEventFired":
            self._note(event)

    def js(self, expression: str) -> Any:
        """Evaluate a JavaScript expression in the page, and return its value."""
        found = self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in found, found
        return found["result"].get("value")

    def wait_for(self, expression: str) -> None:
        """Wait until a JavaScript expression is true."""
        deadline = time.monotonic() + LIMIT_S
        while not self._holds(f"Boolean({expression})"):
            assert time.monotonic() < deadline, f"{expression} is not true"
            time.sleep(0.02)

    def _holds(self, expression: str) -> bool:
        """Return True if the expression is true now, and False during a navigation."""
        params = {"expression": expression, "returnByValue": True}
        reply = self._ask("Runtime.evaluate", params)
        if reply.get("error", {}).get("code") == _NO_PAGE:
            return False
        found = reply["result"]
        assert "exceptionDetails" not in found, found
        return bool(found["result"]["value"])

    def resize(self, width: int, height: int) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": True}
        self.call("Emulation.setDeviceMetricsOverride", **size)

    def _note(self, event: Any) -> None:
        bad = ("Runtime.exceptionThrown", "Log.entryAdded", "Runtime.consoleAPICalled")
        if event.get("method") in bad:
            self.errors.append(json.dumps(event["params"])[:500])

    def _next(self) -> Any:
        """Wait for the browser's next message, and return it."""
        deadline = time.monotonic() + LIMIT_S
        while b"\0" not in self._buffer:
            left = deadline - time.monotonic()
            assert left > 0 and select.select([self._from], [], [], left)[0], "no answer"
            chunk = os.read(self._from, 1 << 20)
            assert chunk, "the browser ended"
            self._buffer += chunk
        line, _, self._buffer = self._buffer.partition(b"\0")
        return json.loads(line)

    def end(self) -> None:
        os.close(self._to)
        os.close(self._from)
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._temporary.cleanup()
