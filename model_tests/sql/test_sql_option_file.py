"""An option file means the same to us as to MariaDB's client, or is refused with the cause."""

from __future__ import annotations

import errno
import os
import random
import secrets
import shutil
import socket
import ssl
import subprocess
from pathlib import Path
from urllib.parse import quote

import pytest

from lychgate import ConfigError, Sql, SqlError
from lychgate.sql.driver import url_parts
from lychgate.sql.mariadb_login import login_arguments
from lychgate.sql.option_file import client_options, options_in
from lychgate.sql.options import driver_of
from lychgate_tools.sql_server import SERVERS, connected
from model_tests.harness.database import do


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "my.cnf"
    path.touch(0o600)
    return path


def arguments(file, text, place="", query=""):
    file.write_bytes(text if isinstance(text, bytes) else text.encode())
    return login_arguments(
        url_parts(f"mariadb://{place}/shop?read_default_file={quote(str(file))}{query}")
    )


@pytest.mark.parametrize(
    ("place", "lines", "address"),
    [
        ("db.example", "socket=/s", ("db.example", 0)),
        ("127.0.0.1", "socket=/s\nport=7", ("127.0.0.1", 7)),
        ("localhost:8", "socket=/s\nport=7", ("localhost", 8)),
        ("db.example", "host=other\nprotocol=socket\nsocket=/s", ("db.example", 0)),
        ("", "socket=/s\nhost=db.example", ("db.example", 0)),
        ("localhost", "socket=/s\nprotocol=TCP", ("localhost", 0)),
        ("localhost", "socket=/s\nport=7", "/s"),
        ("", "socket=/s", "/s"),
    ],
)
def test_a_connection_goes_where_its_url_says(file, place, lines, address):
    found = arguments(file, f"[client]\n{lines}\n", place)
    assert (found.get("unix_socket") or (found["host"], found["port"])) == address


@pytest.mark.parametrize(
    ("text", "password"),
    [
        ("[client]\npassword=old\n[client]\npassword=new  # ours\n", b"new"),
        ("[client]\npassword=old\n[mysql]\npass=new\n[mysqld]\npassword=other\n", b"new"),
        ("[Client-Server]\n  user=me\n    loose_password = 'a#b\\sc'\nno-auto-rehash", b"a#b c"),
        ("\ufeff[client-mariadb]\r\npassword=пароль\r\n", "пароль".encode()),
        (b"[client]\npassword=\xe4\n", b"\xe4"),
        ("# ours\r[client]\rpassword=old Mac\r", b"old Mac"),
        ("[mysqld]\npassword: a\n[client]\nloose-what ever\nnew.option=1\npassword=b", b"b"),
        ("[client]\npassword=old\nskip-password\n", b""),
    ],
)
def test_files_as_people_write_them(file, text, password):
    assert arguments(file, text)["password"] == password


def test_the_url_and_the_named_group_win(file):
    text = "[app]\nuser=app\n[client]\nuser=all\npassword=shared\n"
    found = arguments(file, text, query="&read_default_group=app")
    assert (found["user"], found["password"]) == (b"app", b"shared")
    found = arguments(file, text, place="me:mine@db.example")
    assert (found["user"], found["password"]) == (b"me", b"mine")


def test_what_is_meant_for_a_person_is_skipped(file):
    text = "[mysql]\npassword\ninit-command=SET SESSION TRANSACTION READ ONLY\n"
    found = arguments(file, text, place="me:mine@db.example")
    assert (found["password"], found["init_command"]) == (b"mine", None)
    assert arguments(file, "[client]\ninit-command=SET ROLE a\n")["init_command"] == "SET ROLE a"


def test_included_files(file, tmp_path):
    (tmp_path / "more").mkdir()
    for name in ("b.cnf", "a.cnf", "c.bak"):
        (tmp_path / "more" / name).touch(0o600)
        (tmp_path / "more" / name).write_text(f"[client]\nuser={name}\n[other]\n")
    file.write_text(f"[client]\n!includedir {tmp_path}/more\n!include {file}.no\npassword=p\n")
    assert client_options(file) == {"user": "b.cnf", "password": "p"}


@pytest.mark.parametrize("above", ["", "[client]", "[mariadbd]"])
def test_an_optional_directory_is_included_below_any_group(file, tmp_path, above):
    (tmp_path / "more").mkdir()
    (tmp_path / "more" / "tls.cnf").touch(0o600)
    (tmp_path / "more" / "tls.cnf").write_text("[client]\nssl-ca=ca.pem\n")
    file.write_text(f"{above}\n?includedir {tmp_path}/more\n?includedir {tmp_path}/missing\n")
    assert client_options(file) == {"ssl-ca": "ca.pem", "ssl": "on"}


@pytest.mark.parametrize("line", ["!include ~/a.cnf", "!include ~/gone/../a.cnf", "!includedir ~"])
def test_an_include_is_found_where_mariadb_finds_it(file, tmp_path, monkeypatch, line):
    home = tmp_path / "home"
    home.mkdir()
    monkeypatch.setenv("HOME", str(home))
    (home / "a.cnf").touch(0o600)
    (home / "a.cnf").write_text("[client]\nuser=included\n")
    assert arguments(file, f"{line}\n")["user"] == b"included"


@pytest.mark.parametrize("method", ["read_bytes", "iterdir"])
def test_a_forbidden_include_is_skipped_but_a_failing_one_is_not(file, monkeypatch, method):
    """The errors are injected, because root may read everything."""
    more = file.with_name("more")
    more.mkdir()
    (more / "server.cnf").touch(0o600)
    file.write_text(f"!includedir {more}\n[client]\nuser=app\n")
    original = getattr(Path, method)

    def fail(path):
        if path.is_relative_to(more):
            raise OSError(number, os.strerror(number))
        return original(path)

    monkeypatch.setattr(Path, method, fail)
    number = errno.EACCES
    assert client_options(file) == {"user": "app"}
    with pytest.raises(ConfigError, match="cannot be read"):
        client_options(more / "server.cnf" if method == "read_bytes" else more)

    number = errno.EMFILE
    with pytest.raises(ConfigError, match="cannot be read"):
        client_options(file)


@pytest.mark.parametrize("name", ["pipe", "my.cnf"])
def test_a_pipe_serves_every_connection(tmp_path, file, name):
    file.write_text(f"!include {tmp_path}/pipe\n")
    reader, writer = os.pipe()
    os.write(writer, b"[client]\npassword=piped\n")
    os.close(writer)
    (tmp_path / "pipe").symlink_to(f"/dev/fd/{reader}")
    found = [client_options(tmp_path / name) for _ in range(2)]
    os.close(reader)
    assert found == [{"password": "piped"}] * 2


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (b"password=secret", "line 1: this option is in no group"),
        (b"[client\npassword=secret", "lacks its ]"),
        (b"[client]\nuser", "line 2: user has no value"),
        (b"[client]\npassword: secret", "line 2: write NAME=VALUE"),
        (b"[mysql]\nssl-password secret=", "line 2: write NAME=VALUE"),
        (b"[client]\n--password=secret", "line 2: write NAME=VALUE"),
        ("[client]\npassword\xa0=\xa0secret".encode(), "no-break space"),
        (b"[client]\np=secret", "ambiguous"),
        (b"[client]\nport=secret", "must be a number"),
        (b"[client]\nprotocol=pipe", "tcp or socket"),
        (b"[client]\nprotocol=socket", "add socket=PATH"),
        (b"[client]\nssl-crl=/revoked", "cannot obey ssl-crl"),
        (b"[client]\nssl_mode=VERIFY_IDENTITY", "cannot obey ssl-mode"),
        (b"[client]\nssl-verify-server-cert=yes", "must be on or off"),
        (b"!secret", "write !include FILE"),
        (b"!include SELF", "too deeply"),
        ("[client]\npassword=secret".encode("utf-16"), "save it as UTF-8"),
    ],
)
def test_a_refusal_names_the_file_and_the_cause(file, text, cause):
    with pytest.raises(ConfigError, match=cause) as failed:
        arguments(file, text.replace(b"SELF", bytes(file)))
    assert str(file) in str(failed.value)
    assert "secret" not in str(failed.value).replace(str(file), "")


def test_a_file_that_everybody_may_write_is_refused(file):
    file.chmod(0o666)
    with pytest.raises(ConfigError, match="every user may write"):
        client_options(file)


def test_verification_without_a_ca_uses_those_of_the_system(file):
    context = arguments(file, "[client]\nssl-verify-server-cert\n", "db.example")["ssl"]
    assert context.check_hostname and context.verify_mode == ssl.CERT_REQUIRED


@pytest.mark.slow
def test_random_values_are_read_as_mariadb_reads_them(file):
    if why := SERVERS["mariadb"].missing():
        pytest.skip(why)
    chance = random.Random(1)
    values = ["".join(chance.choices("\"'\\#; \t=sbxä", k=size % 9)) for size in range(5000)]
    file.write_text("[client]\n" + "".join(f" name ={value}\n" for value in values), "utf-8")

    command = ["my_print_defaults", f"--defaults-file={file}", "client"]
    theirs = subprocess.run(command, capture_output=True, check=True).stdout.decode()
    assert [f"--{it.name}={it.value}" for it in options_in(file)] == theirs.split("\n")[:-1]


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
@pytest.mark.parametrize("own_server", ["mariadb"], indirect=True)
def test_a_real_server(own_server, file, monkeypatch):
    """The file chooses how far TLS checks the server, and a new password in it counts at once."""
    home = own_server.directory
    for name in ("own", "other"):
        request = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -out {name}.pem"
        request += f" -keyout {name}.key -addext subjectAltName=IP:127.0.0.1"
        subprocess.run(request.split(), cwd=home, check=True, capture_output=True)
    shutil.chown(home / "own.key", home.owner())
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    password = f"ä{secrets.token_hex()}"  # Every user of this machine can reach the port.
    do(own_server.url(), f"ALTER USER root@'127.0.0.1' IDENTIFIED BY '{password}'")

    command = [*own_server._serve(), "--skip-networking=0", "--bind-address=127.0.0.1"]
    command += [f"--port={port}", "--skip-name-resolve"]
    command += [f"--ssl-cert={home}/own.pem", f"--ssl-key={home}/own.key"]
    command.append(f"--ssl-ca={home}/own.pem")
    monkeypatch.setattr(own_server, "_serve", lambda: command)
    own_server.stop()
    own_server.start()

    def url_with(lines, host="127.0.0.1"):
        login = f"[client]\nuser=root\npassword={password}\nsocket=/nowhere\n"
        file.write_text(login + lines, "utf-8")
        return f"mariadb://{host}:{port}/mysql?read_default_file={quote(str(file))}"

    def has_tls(*given):
        with connected(url_with(*given)) as db:
            return bool(db.rows("SHOW STATUS LIKE 'Ssl_cipher'")[0][1])

    own = f"ssl-ca={home}/own.pem\n"
    assert has_tls("") and not has_tls("skip-ssl")
    assert has_tls(own + "ssl-verify-server-cert")
    assert has_tls(own + "disable-ssl-verify-server-cert", "localhost")
    assert has_tls(f"ssl-cert={home}/own.pem\nssl-key={home}/own.key")
    for given in (["ssl_verify_server_cert"], [f"ssl-ca={home}/other.pem"], [own, "localhost"]):
        with pytest.raises(SqlError, match="CERTIFICATE_VERIFY_FAILED"):
            Sql(url_with(*given))

    driver = driver_of(url_with("password=old"), str)
    url_with("")
    driver.connect().close()


def test_an_init_command_runs_but_does_not_choose_the_database(mariadb, file):
    url = mariadb.new_schema()
    file.write_text("[client]\ninit-command=USE mysql\n")
    with connected(url) as plain, connected(f"{url}&read_default_file={quote(str(file))}") as db:
        assert db.rows("SELECT DATABASE()") == plain.rows("SELECT DATABASE()")

    file.write_text("[client]\ninit-command=SET @prepared = 7\n")
    with connected(f"{url}&read_default_file={quote(str(file))}") as db:
        assert db.rows("SELECT @prepared") == [(7,)]
