"""Hosts on a network that can be cut, which are Linux network namespaces.

One host runs the database server, and has a bridge to which all others are connected. A process or
a socket stays on the host on which it was created, so a test creates it within `host.entered()`.
The test itself reaches the server through its Unix socket, which no cut affects.

The namespaces have no names and no link to the machine's own network. The kernel deletes each when
its descriptor is closed and its last process has ended.
"""

from __future__ import annotations

import ctypes
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import ClassVar

import pytest

from lychgate_tools.sql_server import MariadbServer, PostgresServer
from model_tests.harness.database import ask, do

_CLONE_NEWNET = 0x40000000
_OUR_NAMESPACE = "/proc/thread-self/ns/net"
_SEARCH_PATH = f"{os.environ.get('PATH', '')}:/usr/sbin"
_SERVER_ADDRESS = "10.0.0.1"
_FIREWALL = """
add table ip firewall;
add set ip firewall unheard { type ipv4_addr; };
add chain ip firewall input { type filter hook input priority 0; };
add rule ip firewall input ip saddr @unheard drop"""

_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int) -> None:
    """Raise the error of a function of the C library, if its result says that it has failed."""
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


@contextmanager
def _returning_home() -> Iterator[None]:
    """Move this thread back to its present network namespace at the end of the block."""
    with open(_OUR_NAMESPACE) as home:
        try:
            yield
        finally:
            _check(_libc.setns(home.fileno(), _CLONE_NEWNET))


class Host:
    """A network namespace with a firewall."""

    def __init__(self, address: str) -> None:
        self.address = address
        with _returning_home():
            _check(_libc.unshare(_CLONE_NEWNET))
            self._namespace = open(_OUR_NAMESPACE)
        self.path = f"/proc/{os.getpid()}/fd/{self._namespace.fileno()}"

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Let this thread create its sockets and processes on this host."""
        with _returning_home():
            _check(_libc.setns(self._namespace.fileno(), _CLONE_NEWNET))
            yield

    def run(self, program: str, arguments: str) -> None:
        with self.entered():
            subprocess.run([program, *arguments.split()], env={"PATH": _SEARCH_PATH}, check=True)

    def close(self) -> None:
        self._namespace.close()


class _Postgres(PostgresServer):
    """A PostgreSQL that also lets other hosts in."""

    SESSIONS = "SELECT host(client_addr) FROM pg_stat_activity WHERE client_addr IS NOT NULL"
    _SETTINGS: ClassVar = {**PostgresServer._SETTINGS, "listen_addresses": _SERVER_ADDRESS}

    def admit(self) -> str:
        """Create the schema `shop`, and return the URL with which other hosts reach it."""
        with open(self.directory / "data" / "pg_hba.conf", "a") as rules:
            rules.write("host all all all trust\n")
        do(self.url(), "SELECT pg_reload_conf()")
        do(self.url(), "CREATE SCHEMA shop")
        return f"postgresql://lychgate@{_SERVER_ADDRESS}/postgres?options=-csearch_path%3Dshop"


class _Mariadb(MariadbServer):
    """A MariaDB that also lets other hosts in."""

    SESSIONS = """
        SELECT SUBSTRING_INDEX(host, ':', 1) FROM information_schema.processlist
        WHERE user = 'shop'"""

    def _serve(self) -> list[str]:
        return [*super()._serve(), "--skip-networking=0", "--skip-name-resolve"]

    def admit(self) -> str:
        """Create the schema `shop`, and return the URL with which other hosts reach it."""
        do(self.url(), "CREATE SCHEMA shop")
        do(self.url(), "CREATE USER shop")
        do(self.url(), "GRANT ALL ON shop.* TO shop")
        return f"mariadb://shop@{_SERVER_ADDRESS}/shop"


_SERVERS: dict[str, type[_Postgres | _Mariadb]] = {"postgres": _Postgres, "mariadb": _Mariadb}


class Network:
    """A database server with an empty schema, and the hosts of its clients.

    `url` leads there from those hosts, and `local_url` from the test. `cleanup` removes everything.
    """

    def __init__(self, engine: str, cleanup: ExitStack) -> None:
        self._cleanup = cleanup
        self._host_count = 0

        self._server_host = self._new_host()
        self._server_host.run("ip", "link add bridge up type bridge")
        self._server_host.run("ip", f"address add {_SERVER_ADDRESS}/24 dev bridge")

        self.server = _SERVERS[engine]()
        with self._server_host.entered():
            cleanup.enter_context(self.server)
        self.url = self.server.admit()
        self.local_url = self.server.url("shop")

    def _new_host(self) -> Host:
        self._host_count += 1
        host = self._cleanup.enter_context(closing(Host(f"10.0.0.{self._host_count}")))
        host.run("nft", _FIREWALL)
        return host

    def add_host(self) -> Host:
        """Return a new host that is connected to the server."""
        host = self._new_host()
        cable = f"cable{self._host_count} up master bridge type veth peer eth0 netns {host.path}"
        self._server_host.run("ip", f"link add {cable}")
        host.run("ip", f"address add {host.address}/24 dev eth0")
        host.run("ip", "link set eth0 up")
        return host

    def add_haproxy(self, settings: list[str]) -> str:
        """Start HAProxy beside PostgreSQL, and return its URL. `settings` must bind port 5000."""
        program = shutil.which("haproxy", path=_SEARCH_PATH)
        if program is None:
            pytest.skip("HAProxy is not installed; on Debian, run: apt-get install haproxy")

        lines = ["global", "maxconn 20", "user nobody", "listen postgres", *settings]
        lines.append(f"server primary {_SERVER_ADDRESS}:5432")
        path = self.server.directory / "haproxy.cfg"
        path.write_text("\n".join(lines) + "\n")

        def is_listening() -> bool:
            with socket.socket() as client:
                return client.connect_ex((_SERVER_ADDRESS, 5000)) == 0

        self._server_host.run("ip", "link set lo up")
        with self._server_host.entered():
            proxy = self._cleanup.enter_context(subprocess.Popen([program, "-f", path]))
            self._cleanup.callback(proxy.kill)
            wait_until(is_listening, "HAProxy listens")
        return self.url.replace(_SERVER_ADDRESS, f"{_SERVER_ADDRESS}:5000")

    def cut(self, host: Host) -> None:
        """Drop all packets between a host and the server.

        The receiver drops them, so that the sender gets no error.
        """
        self._server_host.run("nft", f"add element ip firewall unheard {{ {host.address} }}")
        host.run("nft", f"add element ip firewall unheard {{ {_SERVER_ADDRESS} }}")

    def heal(self, host: Host) -> None:
        self._server_host.run("nft", f"delete element ip firewall unheard {{ {host.address} }}")
        host.run("nft", f"delete element ip firewall unheard {{ {_SERVER_ADDRESS} }}")

    def crash_server(self) -> None:
        """Crash the server, and start it again."""
        with self._server_host.entered():
            self.server.restart_immediately()

    def sessions(self) -> list[str]:
        """Return the client's address for each session that the server has with another host."""
        return [address for (address,) in ask(self.local_url, self.server.SESSIONS)]


def skip_unless_possible(engine: str) -> None:
    """Skip the test unless we can make a network with this server."""
    if (why := _SERVERS[engine].missing()) is not None:
        pytest.skip(why)
    if not all(shutil.which(program, path=_SEARCH_PATH) for program in ("ip", "nft")):
        pytest.skip("ip or nft is not installed; on Debian, run: apt-get install iproute2 nftables")
    try:
        Host(_SERVER_ADDRESS).close()
    except PermissionError:
        pytest.skip("only root can make a network namespace")


def wait_until(condition: Callable[[], object], what: str, patience_s: float = 120.0) -> None:
    """Wait for a condition, and fail the test if it does not come true."""
    end = time.monotonic() + patience_s
    while not condition():
        assert time.monotonic() < end, f"we waited in vain until {what}"
        time.sleep(0.25)
