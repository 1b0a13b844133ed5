"""No password goes out as plain text, unless the connection is private or the user allows it.

The PostgreSQL tests run `lychgate` in a process of its own, once with the libpq of psycopg's binary
package, and once with that of the system, which has no `require_auth` before version 16.
"""

from __future__ import annotations

import os
import secrets
import shutil
import socket
import struct
import subprocess
import threading
import time
from contextlib import contextmanager, suppress

import pytest

from lychgate import Sql, SqlError
from lychgate_tools.sql_server import SERVERS
from model_tests.harness.database import do
from model_tests.harness.programs import executable, main

PASSWORD = secrets.token_hex()  # Every user of this machine can reach the ports.
PLAIN_PASSWORD_REQUEST = b"R" + struct.pack("!II", 8, 3)


@contextmanager
def impostor(converse, family=socket.AF_INET, address=("127.0.0.1", 0)):
    """Yield the address of a mock server, and the list of what `converse` has got from clients."""
    received = []

    def serve():
        with suppress(OSError):
            while True:
                with listener.accept()[0] as client, suppress(OSError):
                    received.append(converse(client))

    with socket.create_server(address, family=family) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield listener.getsockname(), received
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def postgres_that_asks(*pieces):
    def converse(client):
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while len(client.recv(1000)) == 8:  # The client asks for TLS or GSS.
            client.sendall(b"N")
        for piece in pieces:
            time.sleep(0.05)
            client.sendall(piece)
        return client.recv(1000)

    return converse


@pytest.fixture(params=["binary", pytest.param("python", marks=pytest.mark.slow)])
def apply_with_libpq(request):
    """Return a function that runs `lychgate sql apply` with one of the two builds of libpq."""

    def run(url, **variables):
        own = {"PSYCOPG_IMPL": request.param, "PGPASSWORD": PASSWORD, **variables}
        command = executable(["lychgate", "sql", "apply", url])
        return subprocess.run(command, env=os.environ | own, capture_output=True, text=True)

    if request.param == "python" and (why := SERVERS["postgres"].missing()):
        pytest.skip(why)  # The system's libpq comes with the server.
    return run


@pytest.mark.parametrize("cut", [0, 5])
def test_postgres_gets_no_plain_password(apply_with_libpq, cut):
    request = postgres_that_asks(PLAIN_PASSWORD_REQUEST[:cut], PLAIN_PASSWORD_REQUEST[cut:])
    with impostor(request) as ((host, port), received):
        done = apply_with_libpq(f"postgresql://shop@{host}:{port}/shop")
    assert PASSWORD.encode() not in b"".join(received)
    assert done.returncode == 3 and "sslmode=require" in done.stderr
    assert "require_auth=password" in done.stderr, "a local pooler may have neither TLS nor SCRAM"


@pytest.mark.parametrize("source", ["url", "environment", "service"])
@pytest.mark.parametrize(("methods", "is_sent"), [("password", True), ("scram-sha-256", False)])
def test_the_users_require_auth_wins(source, methods, is_sent, tmp_path, monkeypatch):
    with impostor(postgres_that_asks(PLAIN_PASSWORD_REQUEST)) as ((host, port), received):
        url = f"postgresql://shop:{PASSWORD}@{host}:{port}/shop"
        if source == "url":
            url += f"?require_auth={methods}"
        elif source == "environment":
            monkeypatch.setenv("PGREQUIREAUTH", methods)
        else:
            (tmp_path / "services").write_text(f"[shop]\nrequire_auth={methods}\n")
            monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
            url += "?service=shop"
        with pytest.raises(SqlError) as failed:
            Sql(url)
    assert (PASSWORD.encode() in b"".join(received)) == is_sent
    assert is_sent or methods in str(failed.value)


def test_the_socket_of_a_service_wins_over_pghost(tmp_path, monkeypatch):
    """psycopg alone would go to PGHOST, with the trust that is meant for the socket."""
    with impostor(postgres_that_asks(PLAIN_PASSWORD_REQUEST)) as ((host, port), received):
        (tmp_path / "services").write_text(f"[shop]\nhost=/nowhere\nport={port}\n")
        monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
        monkeypatch.setenv("PGHOST", host)
        with pytest.raises(SqlError, match="No such file"):
            Sql(f"postgresql://shop:{PASSWORD}@/shop?service=shop")
    assert received == []


@pytest.fixture(scope="module")
def postgres_with_passwords():
    """Yield the directory and port of a server whose users are named after their login methods."""
    if why := SERVERS["postgres"].missing():
        pytest.skip(why)
    if not shutil.which("openssl"):
        pytest.skip("openssl is not installed")

    with SERVERS["postgres"]() as server, pytest.MonkeyPatch.context() as patch:
        data = server.directory / "data"
        certify = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=other"
        certify += " -keyout server.key -out server.crt"
        subprocess.run(certify.split(), cwd=data, check=True, capture_output=True)
        shutil.chown(data / "server.key", data.owner())
        for user in ("plain", "scram"):
            do(server.url(), f"CREATE ROLE {user} LOGIN SUPERUSER PASSWORD '{PASSWORD}'")
        (data / "pg_hba.conf").write_text(
            "local all lychgate trust\nlocal all plain password\n"
            "host all plain 127.0.0.1/32 password\nhost all scram 127.0.0.1/32 scram-sha-256\n"
        )

        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        command = [*server._serve(), "--listen_addresses=127.0.0.1", f"--port={port}", "--ssl=on"]
        patch.setattr(server, "_serve", lambda: command)
        patch.setattr(server, "url", lambda url=server.url(): f"{url}&port={port}")
        server.stop()
        server.start()
        yield server.directory, port


@pytest.mark.slow
@pytest.mark.parametrize(
    ("url", "variables", "error"),
    [
        ("scram@127.0.0.1:{port}/postgres", {}, ""),
        ("scram@127.0.0.1:{port}/postgres?sslmode=disable", {}, ""),
        ("scram@127.0.0.1:{silent},127.0.0.1:{port}/postgres?connect_timeout=2", {}, ""),
        ("plain@/postgres?host={directory}&port={port}", {}, ""),
        ("plain@127.0.0.1:{port}/postgres?sslmode=require", {}, ""),
        ("plain@127.0.0.1:{port}/postgres", {"PGSSLMODE": "require"}, ""),
        ("plain@127.0.0.1:{port}/postgres?sslmode=disable", {}, "cleartext password"),
        ("scram:wrong@127.0.0.1:{port}/postgres", {}, "correct the user or the password"),
        (
            "scram@127.0.0.1:{port}/postgres?sslmode=verify-full",
            {"HOME": "/nowhere"},
            "name the file of the server's CA",
        ),
    ],
)
def test_logins_to_a_real_postgres(
    postgres_with_passwords, apply_with_libpq, url, variables, error
):
    directory, port = postgres_with_passwords
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = url.format(directory=directory, port=port, silent=silent.getsockname()[1])
        done = apply_with_libpq(f"postgresql://{url}", **variables)
    assert done.returncode == (3 if error else 0), done.stderr
    assert error in " ".join(done.stderr.split())


def mariadb_that_asks(plugin):
    """Return a server that greets without TLS, and then switches to this login method."""

    def converse(client):
        def send(number, payload):
            client.sendall(struct.pack("<I", len(payload) | number << 24) + payload)

        # The two halves of its capabilities are protocol 4.1 with a salt, and plugins.
        features = struct.pack("<HBHHB10x", 0x8200, 45, 2, 0x0008, 21)
        greeting = b"\x0a10.11.0-MariaDB\0\1\0\0\0" + b"s" * 8 + b"\0" + features + b"s" * 12
        send(0, greeting + b"\0mysql_native_password\0")
        client.recv(1000)
        send(2, b"\xfe" + plugin + b"\0\x05Password: ")
        return client.recv(1000)

    return converse


@pytest.mark.parametrize("plugin", [b"mysql_clear_password", b"dialog"])
def test_mariadb_gets_no_plain_password(plugin, capsys):
    with impostor(mariadb_that_asks(plugin)) as ((host, port), received):
        assert main(["sql", "status", f"mariadb://shop:{PASSWORD}@{host}:{port}/shop"]) == 3
    assert received == [b""]
    assert "plain text" in " ".join(capsys.readouterr().err.split())


@pytest.mark.parametrize("plugin", [b"mysql_clear_password", b"dialog"])
def test_mariadb_gets_a_plain_password_on_a_socket(plugin):
    name = f"\0lychgate-{secrets.token_hex(4)}"  # Such a socket needs no short path.
    with impostor(mariadb_that_asks(plugin), socket.AF_UNIX, name) as (_, received):
        with pytest.raises(SqlError):
            Sql(f"mariadb://shop:{PASSWORD}@/shop?unix_socket=%00{name[1:]}")
    assert PASSWORD.encode() in received[0]
