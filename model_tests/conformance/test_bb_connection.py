"""Test how the suite finds and breaks the connections of a store that talks to a server.

These tests use a tiny server from the suite's mutants. The tests in model_tests/sql/ use real
database servers.
"""

from __future__ import annotations

import ctypes
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from lychgate_conformance import Options, Verdict, load_target, run
from lychgate_conformance.blackbox import scope
from lychgate_conformance.blackbox.errnos import errnos_of
from lychgate_conformance.blackbox.faults import Site, failing
from lychgate_conformance.blackbox.injector import Strike, disconnect
from lychgate_conformance.blackbox.ptrace import on_connection, taken
from lychgate_conformance.blackbox.scope import CONNECTION, blind, unseen
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.powercut import syscalls
from lychgate_conformance.powercut.strace import Syscall, parse, strace_path
from lychgate_conformance.verdict import NotMeasured, NotSupported
from mutants.stores.remote import RemoteStore

REMOTE = "mutants.stores.remote:RemoteStore"
EXAMPLE = "lychgate_conformance.backends.sqlite_store:Wal"
needs_sockets = pytest.mark.skipif(blind() != "", reason=blind())
needs_strace = pytest.mark.skipif(
    strace_path() is None, reason="strace is not installed: apt install strace"
)


def line(text: str, answer: str = "0") -> str:
    return f"7 1.000000000 {text} = {answer} <0.000000001>"


def calls(*lines: str) -> list[Syscall]:
    return [it for it in parse(lines) if isinstance(it, Syscall)]


@pytest.fixture
def served(tmp_path: Path) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield both ends of a connection to a named Unix socket."""
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
        server.bind(str(tmp_path / "s"))
        server.listen()
        client.connect(str(tmp_path / "s"))
        with server.accept()[0] as other:
            yield client, other


# --- Which calls count ---------------------------------------------------------------------------


def connects(family: int, kind: int, address: bytes) -> bool:
    text = ctypes.create_string_buffer(address)
    with socket.socket(family, kind) as unused:
        args = unused.fileno(), ctypes.addressof(text), len(text)
        return on_connection(os.getpid(), "connect", args)


@needs_sockets
def test_a_connection_is_a_stream_to_a_server() -> None:
    """Datagrams and the name service do not count as connections to a store (Q1)."""
    assert connects(socket.AF_UNIX, socket.SOCK_STREAM, b"/run/store")
    assert not connects(socket.AF_UNIX, socket.SOCK_STREAM, b"/run/nscd/socket")
    assert not connects(socket.AF_INET, socket.SOCK_DGRAM, b"")
    assert on_connection(0, "socket", (socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC))
    assert not on_connection(0, "socket", (socket.AF_INET, socket.SOCK_DGRAM))
    assert not on_connection(0, "socket", (socket.AF_NETLINK, socket.SOCK_STREAM))


@needs_sockets
def test_sockets_of_a_process_are_told_apart(
    served: tuple[socket.socket, socket.socket], tmp_path: Path
) -> None:
    """A socket with a named peer is a connection, but an event loop's socket pair is not (Q1)."""
    client, _ = served
    name = os.readlink(f"/proc/self/fd/{client.fileno()}")
    left, right = socket.socketpair()
    with left, right, open(tmp_path / "file", "wb") as file, socket.socket() as unused:
        assert on_connection(os.getpid(), "read", [client.fileno()])
        for other in (left.fileno(), file.fileno(), unused.fileno(), 9999):
            assert not on_connection(os.getpid(), "read", [other])
        with taken(os.getpid(), client.fileno()) as ours:
            assert os.readlink(f"/proc/self/fd/{ours.fileno()}") == name


def test_every_call_on_connections_has_numbers() -> None:
    for machine in ("x86_64", "aarch64"):
        names = {name for name, _ in syscalls.numbers(machine).values()}
        assert names >= syscalls.ON_CONNECTIONS
    assert syscalls.numbers("x86_64")[44][0] == syscalls.numbers("riscv64")[206][0] == "sendto"


# --- Injected errors -----------------------------------------------------------------------------


def faults(text: str, answer: str, stays: bool = False) -> list[tuple[Strike, ...]]:
    (call,) = calls(line(text, answer))
    found = list(failing([Site(call, 3, 1, CONNECTION, "dead", connects=2)], stays))
    return [it.strikes for it in found]


def test_a_call_on_a_connection_fails_as_in_the_kernel() -> None:
    """Every error of a send or a receive ends the connection, except for EINTR (F2)."""
    sent = faults('sendto(5<socket:[11]>, "\\x51", 29, 0, NULL, 0)', "29")
    assert sent == [
        (Strike("sendto", 3, result=29, disconnects=True),),
        (Strike("sendto", 3, "EPIPE", 0, disconnects=True),),
        (Strike("sendto", 3, "ECONNRESET", 0, disconnects=True),),
        (Strike("sendto", 3, "ETIMEDOUT", 0, disconnects=True),),
        (Strike("sendto", 3, "EINTR", 0),),
    ]
    read = faults('read(5<socket:[11]>, "\\x51", 29)', "29", stays=True)
    refused = Strike("connect", 3, "ECONNREFUSED", stays=True)
    assert (Strike("read", 3, result=0, disconnects=True), refused) in read and len(read) == 3
    refusing = faults("connect(5<socket:[11]>, {sa_family=AF_UNIX}, 9)", "0", stays=True)
    assert refusing[0] == (Strike("connect", 3, "ECONNREFUSED", 0, stays=True),)
    (inet,) = calls(line("connect(5<socket:[11]>, {sa_family=AF_INET}, 9)"))
    assert "ENOENT" not in [it.name for it in errnos_of(inet, connected=True)]
    (closed,) = calls(line("close(5<socket:[11]>)"))
    assert errnos_of(closed, connected=True) == ()


@needs_sockets
def test_a_connection_is_lost_on_both_sides(served: tuple[socket.socket, socket.socket]) -> None:
    """The unread reply never arrives, and the server sees the end of the connection (Q9)."""
    client, other = served
    other.sendall(b"an answer")
    disconnect(os.getpid(), client.fileno(), receives=True)
    assert client.recv(100) == b"" and other.recv(100) == b""
    with pytest.raises(BrokenPipeError):
        client.send(b"more")


@pytest.mark.slow
@needs_sockets
@needs_strace
def test_a_remote_store_gets_every_check_but_crash_states() -> None:
    """A correct store passes, and the cases that need local files are not supported (Q1, D17)."""
    ids = ("L2-CUT-001", "L2-KILL-001", "L4-OPEN-002", "L5-KILL-001")
    with RemoteStore.serving():
        report = run(load_target(REMOTE, in_process=True), Options(case_ids=ids))
    found = {it.case.id: it.verdict for it in report.results}
    assert found == {**dict.fromkeys(ids, Verdict.PASS), "L2-CUT-001": Verdict.NOT_SUPPORTED}


def test_without_access_to_sockets_nothing_is_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    """The verdict is NOT MEASURED, because the suite cannot tell whether there is a connection.

    See requirement Q1.
    """
    monkeypatch.setattr(scope, "taken", Mock(side_effect=PermissionError))
    assert "pidfd_getfd" in str(unseen(Capabilities(), "dead:a"))
    assert isinstance(unseen(Capabilities(), "dead:a"), NotMeasured)
    monkeypatch.undo()
    assert isinstance(unseen(Capabilities(), "open", lazy=True), NotSupported)


def test_a_store_without_files_or_connection_is_not_interrupted() -> None:
    """The first case that sees no call on the store decides for all later cases (Q1)."""
    ids = ("L2-KILL-001", "L5-ADD-001", "L5-READ-001")
    report = run(load_target(EXAMPLE, {"uses_path": False}), Options(case_ids=ids))
    assert {it.verdict for it in report.results} <= {Verdict.NOT_SUPPORTED, Verdict.NOT_MEASURED}
    assert len({it.message for it in report.results}) == 1
