"""Talk to one adapter process, and check the messages in both directions.

docs/protocol.md describes the protocol, and schemas/protocol-1.json defines its messages. The suite
trusts nothing that an adapter says before this module has checked it: every line, every field, the
order of the replies, and the paths that it names. Those paths are never opened.
"""

from __future__ import annotations

import json
import os
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from lychgate_conformance.adapter import process_group
from lychgate_conformance.adapter.adapter_errors import ProtocolError
from lychgate_conformance.adapter.pipes import LineTooLong, Pipes
from lychgate_conformance.adapter.schema import load
from lychgate_conformance.adapter.wire import Json, dump_line, short
from lychgate_conformance.verdict import BackendDied, Inconclusive

PROTOCOL = 1
SUITE = "lychgate conformance"

START_LIMIT_S = 60.0

CODES: dict[str, bool | None] = {
    "refused": True,
    "bad_option": True,
    "lock_timeout": True,
    "closed": True,
    "claim_lost": True,
    "locked": True,
    "poisoned": True,
    "full": True,
    "unsupported": True,
    "storage": None,
    "corrupt": None,
    "internal": False,
}
"""Each error code fixes the value of `definite`. With None, the adapter chooses it."""

_PATHS_MAX = 32
_TAGS = ("bytes", "pairs", "opaque", "undecodable")


@dataclass(frozen=True, slots=True)
class Hello:
    """An adapter describes itself with this greeting."""

    name: str
    version: str
    capabilities: dict[str, object]
    features: frozenset[str]


@dataclass(frozen=True, slots=True)
class Reply:
    """This is the reply to one request, whose call ran from `begun` to `ended` (nanoseconds)."""

    ok: Json
    error: Json | None
    begun: int
    ended: int

    @classmethod
    def of(cls, message: Json, sent: int, read: int) -> Reply:
        """Build a reply. The adapter's times are limited to the span from `sent` to `read`."""
        times = message.get("t") or (sent, read)
        begun, ended = max(sent, times[0]), min(read, times[1])
        span = (begun, ended) if begun <= ended else (sent, read)
        return cls(message.get("ok"), message.get("error"), *span)


@dataclass(frozen=True, slots=True)
class Command:
    """This says how to start an adapter."""

    words: tuple[str, ...]
    disk_bytes_max: int = process_group.DISK_BYTES_MAX
    start_limit_s: float = START_LIMIT_S
    end_limit_s: float = START_LIMIT_S


class Session:
    """A session is one adapter process. Requests may be sent ahead, and replies come in order."""

    def __init__(self, command: Command, umask: int = -1) -> None:
        self.command = command
        try:
            self.pipes = Pipes(partial(self._start, umask))
        except OSError as error:
            what = f"{short(command.words[0])} cannot be started: {error.strerror or error}"
            raise ProtocolError("does-not-start", what) from error
        self.pipes.on_wait = self._watch
        self.next_id = 0
        self.line = 0
        """This many lines of output have been read."""
        self._waiting: deque[Json] = deque()  # These requests are not sent yet.
        self._open: deque[tuple[Json, int]] = deque()  # These are sent, but have no reply yet.
        self._paths: deque[str] = deque(maxlen=_PATHS_MAX)  # The latest stores were opened here.
        self._looked = time.monotonic()
        self._hello: Hello | None = None

    def _start(self, umask: int, *streams: int) -> process_group.ProcessGroup:
        words, size = self.command.words, self.command.disk_bytes_max
        self.group = process_group.ProcessGroup(words, umask, size, *streams)
        return self.group

    # --- the greeting -------------------------------------------------------------------------

    def hello(self) -> Hello:
        """Return the greeting of the adapter. The first call asks for it."""
        if self._hello is None:
            self._send_now(self.request("hello", protocol=PROTOCOL, suite=SUITE))
            try:
                said = self.take(self.command.start_limit_s)
            except BackendDied as error:
                raise ProtocolError(
                    "does-not-start", str(error), trace=self.pipes.errors()
                ) from error
            except Inconclusive as error:
                limit = f"{self.command.start_limit_s:g} s"
                what = f"no greeting within {limit}"
                raise ProtocolError("no-greeting", what, trace=self.pipes.errors()) from error
            if said.error is not None:
                what = f"the greeting is an error: {short(said.error['message'])}"
                raise ProtocolError("no-greeting", what, self.line)
            found = said.ok
            self._hello = Hello(
                found["name"],
                found.get("version", ""),
                found["capabilities"],
                frozenset(found["features"]),
            )
        return self._hello

    # --- requests -----------------------------------------------------------------------------

    def request(self, verb: str, **fields: Json) -> Json:
        """Return a request with the next id, after checking it against the schema."""
        message = {"id": self.next_id, "do": verb, **fields}
        problem = load("protocol-1").problem(message, f"{verb}.request")
        assert problem is None, f"our own request is wrong: {problem}"
        self.next_id += 1
        return message

    def send(self, verb: str, **fields: Json) -> None:
        """Queue a request. Without the feature `times`, it waits for the previous reply."""
        features = self.hello().features
        self._waiting.append(self.request(verb, **fields))
        if "times" in features or not self._open:
            self._send_now(self._waiting.popleft())

    def _send_now(self, message: Json) -> None:
        if message["do"] in ("open", "crash_check"):
            if message["path"] not in self._paths:
                self._paths.append(message["path"])
        self._open.append((message, time.monotonic_ns()))
        self.pipes.write(dump_line(message))

    def send_unchecked(self, verb: str, **fields: Json) -> None:
        """Send a request that the schema may not allow. Only the smoke test does that."""
        self.hello()
        self._send_now({"id": self.next_id, "do": verb, **fields})
        self.next_id += 1

    def ask(self, verb: str, limit_s: float, **fields: Json) -> Reply:
        assert not self._open, "a reply to an earlier request was not taken"
        self.send(verb, **fields)
        return self.take(limit_s)

    def take(self, limit_s: float) -> Reply:
        """Return the next reply, or raise BackendDied, Inconclusive or ProtocolError."""
        line = self._line(time.monotonic() + limit_s)
        if line is None:
            rest = self.pipes.unfinished_line()
            also = f", after {short(rest, 60)} without an end of line" if rest else ""
            raise BackendDied(f"the adapter's process ended{also}: {self.pipes.last_words()}")
        return self._read(line)

    def _line(self, deadline: float) -> bytes | None:
        try:
            line = self.pipes.next_line(deadline)
        except LineTooLong:
            self.pipes.kill()
            raise ProtocolError("endless-line", "a line of over 256 MiB", self.line + 1) from None
        self._watch()
        self.line += line is not None
        return line

    def drain(self, limit_s: float) -> list[Reply]:
        """Return the replies that a killed adapter had written."""
        self._waiting.clear()
        self.pipes.forget_unwritten()
        deadline = time.monotonic() + limit_s
        replies = []
        while (line := self._line(deadline)) is not None:
            if self._hello is not None:
                replies.append(self._read(line))
        return replies

    # --- replies ------------------------------------------------------------------------------

    def _read(self, line: bytes) -> Reply:
        now = time.monotonic_ns()
        reply = self._message(line)
        if reply["id"] not in [request["id"] for request, _ in self._open]:
            what = f"a reply to request {reply['id']}, which is not waiting for one"
            raise self._finding("unrequested", what)
        request, sent = self._open[0]
        if reply["id"] != request["id"]:
            wanted = f"the oldest request without one is {request['id']} ({request['do']})"
            raise self._finding("out-of-order", f"a reply to request {reply['id']}; {wanted}")
        self._open.popleft()
        if self._waiting:
            self._send_now(self._waiting.popleft())
        self._check(request, reply)
        return Reply.of(reply, sent, now)

    def _message(self, line: bytes) -> Json:
        try:
            text = line.decode("utf-8")
        except UnicodeDecodeError as error:
            what = f"byte {error.start} of {short(line, 60)}"
            raise self._finding("not-utf-8", what) from None
        try:
            reply = json.loads(text, parse_constant=_no_number)
        except (ValueError, RecursionError) as error:
            what = f"{short(text, 60)} is not JSON ({short(str(error), 80)})"
            raise self._finding("noise-on-stdout", what) from None
        if not isinstance(reply, dict):
            raise self._finding("noise-on-stdout", f"{short(text, 60)} is not a JSON object")
        problem = load("protocol-1").problem(reply, "reply")
        if problem is not None:
            raise self._finding("not-by-schema", str(problem))
        return reply

    def _check(self, request: Json, reply: Json) -> None:
        """Check that a reply fits its request. Plans are checked call by call."""
        verb = request["do"]
        if "error" in reply:
            self._check_error(reply["error"])
            return
        ok = reply["ok"]
        if verb == "hello" and isinstance(ok, dict) and ok.get("protocol", 1) != PROTOCOL:
            said = f"the adapter speaks version {short(ok['protocol'], 20)}, not {PROTOCOL}"
            raise self._finding("wrong-protocol", said)
        problem = load("protocol-1").problem(ok, f"{verb}.result")
        if problem is not None:
            field = f"ok.{problem.field}".removesuffix(".").replace(".[", "[")
            raise self._finding("not-by-schema", f"reply to {verb}: {field}: {problem.what}")
        if verb in ("parallel", "fork"):
            self._check_plans(request, ok)
        elif verb == "open":
            self._check_files(request["path"], (ok or {}).get("files", []))
        else:
            self._check_values(ok)

    def _check_plans(self, request: Json, replies: Json) -> None:
        plans = request["plans"]
        if [len(plan) for plan in plans] != [len(some) for some in replies]:
            what = f"reply to {request['do']}: not one reply for each call"
            raise self._finding("not-by-schema", what)
        for plan, some in zip(plans, replies, strict=True):
            for call, reply in zip(plan, some, strict=True):
                if reply["id"] != call["id"]:
                    what = f"in a plan, request {call['id']} has the reply {reply['id']}"
                    raise self._finding("out-of-order", what)
                self._check(call, reply)

    def _check_error(self, error: Json) -> None:
        fixed = CODES[error["code"]]
        if fixed is not None and error["definite"] != fixed:
            said = "definite" if fixed else "not definite"
            what = f"error.definite: {error['code']} is always {said}"
            raise self._finding("error-class", what)

    def _check_files(self, path: str, files: Sequence[str]) -> None:
        root = os.path.realpath(path)
        for name in files:
            there = os.path.realpath(os.path.join(root, name))
            if os.path.isabs(name) or os.path.commonpath([root, there]) != root:
                what = f"ok.files: {short(name, 80)} leads out of the store's directory"
                raise self._finding("path-outside", what)

    def _check_values(self, value: Json) -> None:
        """Check that each object with the key `$`, at any depth, is a valid tagged value."""
        stack = [value]
        while stack:
            item = stack.pop()
            if isinstance(item, (dict, list)):
                stack += item.values() if isinstance(item, dict) else item
            if isinstance(item, dict) and "$" in item:
                if (tag := item["$"]) not in _TAGS:
                    what = f"$: {short(tag, 40)} is none of {', '.join(_TAGS)}"
                    raise self._finding("not-by-schema", what)
                if (problem := load("protocol-1").problem(item, tag)) is not None:
                    raise self._finding("not-by-schema", f"a value of kind {tag}: {problem}")

    def _finding(self, name: str, what: str) -> ProtocolError:
        """Kill the adapter, whose later replies cannot be trusted, and return the error."""
        self.pipes.kill()
        return ProtocolError(name, what, self.line, self.pipes.errors())

    def _watch(self) -> None:
        """Check the size of the stores, at most four times a second."""
        now = time.monotonic()
        if now - self._looked >= 0.25:
            self._looked = now
            self._measure()

    def _measure(self) -> None:
        for path in self._paths:
            if (size := process_group.size_of(path)) > self.command.disk_bytes_max:
                what = f"{size:,} bytes in {path}; the limit is {self.command.disk_bytes_max:,}"
                raise self._finding("fills-disk", what)

    # --- the end ------------------------------------------------------------------------------

    def exit(self, limit_s: float) -> None:
        """End the input, and check that the adapter exits and leaves no process behind."""
        self._measure()
        self.pipes.end_input()
        deadline = time.monotonic() + min(limit_s, self.command.end_limit_s)
        while self.group.poll() is None:
            if time.monotonic() > deadline:
                raise self._finding("does-not-end", "it still runs after the end of its input")
            # The adapter may still have replies to write.
            if self.pipes.has_line() and not self._open:
                raise self._finding("unrequested", "lines after the end of its input")
            time.sleep(0.001)
        left = self.group.leftovers()
        if left:
            what = f"it has ended, but left {len(left)} of its child processes running"
            raise self._finding("leaves-children", what)

    def end(self) -> None:
        """End the adapter and every process that it has started."""
        self.pipes.close()
        self.group.reap()


def _no_number(word: str) -> float:
    raise ValueError(f"{word} is not a number in JSON")
