"""Exchange lines with a process, over pipes that neither side can block.

One loop writes lines as they fit and reads lines as they come, so that two sides which both write a
lot cannot deadlock. Each wait has a deadline, and a process that misses it is killed.
"""

from __future__ import annotations

import os
import selectors
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from typing import Protocol

from lychgate_conformance.verdict import Inconclusive

LINE_BYTES_MAX = 256 * 1024 * 1024
"""A longer line raises LineTooLong."""

_CHUNK_BYTES = 1 << 16  # A pipe holds this much. A larger buffer costs an mmap for each read.

# poll takes descriptors of any number, but some builds of Python for macOS lack it.
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class Process(Protocol):
    """`Pipes` needs these methods of a process. `subprocess.Popen` has them."""

    pid: int

    def poll(self) -> int | None: ...

    def kill(self) -> None: ...

    def wait(self, timeout: float | None = None) -> int: ...


Start = Callable[[int, int, int], Process]
"""This starts a process on the descriptors of its standard input, output and error."""


class LineTooLong(Exception):
    """A line has more than LINE_BYTES_MAX bytes and still no end."""


class Pipes:
    """This holds one process, and the buffers of its input and output."""

    def __init__(self, start: Start) -> None:
        self._errors = tempfile.TemporaryFile()
        requests, self._in = os.pipe()
        self._out, replies = os.pipe()
        try:
            self.process = start(requests, replies, self._errors.fileno())
        except BaseException:
            for fd in (self._in, self._out):
                os.close(fd)
            self._errors.close()
            raise
        finally:
            os.close(requests)
            os.close(replies)
        os.set_blocking(self._in, False)
        os.set_blocking(self._out, False)
        self._to_write = bytearray()
        self._buffer = bytearray()
        self._searched = 0
        self._in_open = True
        self._closed = False
        self.on_wait: Callable[[], None] | None = None
        """This is called regularly during a wait."""

    @property
    def output(self) -> str:
        """Return the name that Linux gives to the pipe of standard output, at both ends."""
        return f"pipe:[{os.fstat(self._out).st_ino}]"

    def write(self, line: bytes) -> None:
        """Queue a line. What does not fit into the pipe is written during later waits."""
        if self._in_open:
            self._to_write += line
            self._write_some()

    def forget_unwritten(self) -> None:
        self._to_write.clear()

    def end_input(self) -> None:
        """Close the standard input of the process."""
        if self._in_open:
            self._in_open = False
            self._to_write.clear()
            os.close(self._in)

    def has_line(self) -> bool:
        """Tell whether a line has arrived already."""
        if self._in_open:
            self._write_some()
        self._read_some()
        return b"\n" in self._buffer

    def next_line(self, deadline: float) -> bytes | None:
        """Return the next line without its newline, or None if the output has ended.

        At the deadline, kill the process and raise Inconclusive.
        """
        while (line := self._cut_line()) is None:
            left = deadline - time.monotonic()
            if left <= 0:
                self.process.kill()
                raise Inconclusive("the backend did not reply in time")
            with _Selector() as selector:
                selector.register(self._out, selectors.EVENT_READ)
                if self._to_write:
                    selector.register(self._in, selectors.EVENT_WRITE)
                ready = selector.select(min(left, 0.25))
            for key, _ in ready:
                if key.fd != self._out:
                    self._write_some()
                elif not self._read_some():
                    return None
            if self.on_wait is not None:
                self.on_wait()
        return line

    def unfinished_line(self) -> bytes:
        """Return the bytes that came after the last whole line."""
        return bytes(self._buffer)

    def _cut_line(self) -> bytes | None:
        end = self._buffer.find(b"\n", self._searched)
        if end < 0:
            self._searched = len(self._buffer)
            if self._searched > LINE_BYTES_MAX:
                raise LineTooLong
            return None
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        self._searched = 0
        return line

    def _read_some(self) -> bool:
        try:
            chunk = os.read(self._out, _CHUNK_BYTES)
        except BlockingIOError:
            return True
        self._buffer += chunk
        return bool(chunk)

    def _write_some(self) -> None:
        try:
            written = os.write(self._in, memoryview(self._to_write)[:_CHUNK_BYTES])
        except BlockingIOError:
            return
        except OSError:  # The process has died, and the next read will show that.
            self._to_write.clear()
            return
        del self._to_write[:written]

    # --- the end ------------------------------------------------------------------------------

    def kill(self) -> None:
        """Send SIGKILL and wait for the end. The output so far can still be read."""
        self.process.kill()
        self.process.wait()

    def close(self) -> None:
        """Kill the process if it still runs, and close the pipes."""
        if self._closed:
            return
        self._closed = True
        if self.process.poll() is None:
            self.kill()
        if self._in_open:
            os.close(self._in)
        os.close(self._out)
        self._errors.close()

    def how_it_ended(self) -> str:
        """Describe the exit code or signal of the process."""
        try:
            code = self.process.wait(timeout=1.0)
        except subprocess.TimeoutExpired:
            return "its output closed"
        if code >= 0:
            return f"exit code {code}"
        try:
            return f"signal {signal.Signals(-code).name}"
        except ValueError:  # A real-time signal has no name.
            return f"signal {-code}"

    def errors(self, bytes_max: int = 8000) -> str:
        """Return the last part of what the process wrote to standard error."""
        if self._closed:
            return ""
        size = os.fstat(self._errors.fileno()).st_size
        data = os.pread(self._errors.fileno(), bytes_max, max(0, size - bytes_max))
        return data.decode("utf-8", "replace").strip()

    def last_words(self) -> str:
        """Describe how the process ended, with the last line of its standard error."""
        how = self.how_it_ended()
        lines = self.errors().splitlines()
        return f"{how}; {ascii(lines[-1])[:300]}" if lines else how
