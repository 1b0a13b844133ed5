"""No output has a password from the command of an adapter or a server, and `repeat:` works."""

import json
import shlex
import sys
from itertools import chain
from urllib.parse import unquote

import pytest

from lychgate_conformance.errors import AdapterError, UsageError
from lychgate_conformance.execution.server import server_command
from lychgate_conformance.execution.target import BackendUnderTest, Target
from lychgate_conformance.passwords import (
    refuse_hidden,
    secrets_in,
    secrets_of_server,
    shown_command,
    without_passwords,
)
from lychgate_tools.cli import main
from model_tests.conformance.adapters.bad_adapter import bad_adapter
from model_tests.conformance.inner_pytest import run_pytest
from model_tests.harness.needs import needs_proc

FORMS = [
    "{}",
    "-p{}",
    "-a {}",
    "--pass={}",
    "--password {}",
    "PGPASSWORD={}",
    "-Ddb.secret={}",
    "postgresql://shop:{}@db/shop",
    "shop:{}@tcp(db)/shop",
    "shop/{}@db",
    "Server=db;Pwd={};",
    '{{"token":"{}"}}',
]


@pytest.mark.parametrize("password", ["opensesame", "a1!b2@c3", "sésame", "test"])
@pytest.mark.parametrize("form", FORMS)
def test_a_password_is_hidden_in_any_form(form, password, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "test").mkdir()
    command = ["node", "jobs.mjs", *form.format(password).split()]
    assert password not in " ".join(shown_command(command))

    for echo in (" ".join(command), f"'{password}'", f"pw={password}", json.dumps(password)):
        shown = without_passwords(f"login refused for {echo} today", secrets_in(command))
        assert password not in shown and json.dumps(password)[1:-1] not in shown
        assert shown.startswith("login refused for ") and shown.endswith(" today")


@pytest.mark.parametrize(
    "command",
    [
        "./adapter --fast -v",
        "ruby mistyped.rb",
        "bundle exec ruby jobs.rb --config=jobs.rb",
        "uv run python -m shop.adapter",
        "go run .",
        "java -jar build/adapter.jar",
        "python python_adapter.py shop.store:Store",
    ],
)
def test_a_command_without_values_is_shown_whole(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "jobs.rb").touch()
    assert shown_command(command.split()) == command.split()


@pytest.mark.parametrize("command", ["./adapter hunter.two", "./adapter -m hunter"])
def test_a_password_that_looks_like_a_program_is_hidden(command):
    assert "hunter" not in " ".join(shown_command(command.split()))


@pytest.mark.parametrize("password", ["hunter2", "p@s!w0r"])
@pytest.mark.parametrize("echo", ["['mysql', '-p{}']", r"b'AUTH\r\n{}'", "app:{}@db"])
def test_a_password_is_hidden_within_a_word(echo, password):
    secrets = secrets_in(["./adapter", "--password", password])
    assert password not in without_passwords(echo.format(password), secrets)


def test_a_short_password_of_a_url_is_hidden():
    secrets = secrets_in(["./adapter", "postgres://shop:abc@db/shop"])
    assert without_passwords("wrong password abc", secrets) == "wrong password ***"


def test_a_command_in_the_place_of_a_backend_is_not_repeated(capsys):
    assert main(["conform", "python adapter.py --password hunter"]) == 4
    error = capsys.readouterr().err
    assert "must follow --" in error and "hunter" not in error


SAYS = "said = f'no login with {sys.argv[1][2:]}'; "
FAILS = "del reply['ok']; reply['error'] = dict(code='storage', message=said, definite=False)"


@pytest.mark.parametrize(
    ("verb", "mistake", "exit_code"),
    [
        ("hello", "sys.exit(said)", 3),
        ("hello", "before = said.encode()", 3),
        ("open", FAILS, 3),
        ("open", "reply['error'] = said", 3),
        ("open", "reply['ok'] = said", 3),
        ("remove_task", FAILS, 1),
    ],
)
def test_no_output_has_the_password(verb, mistake, exit_code, tmp_path, capsys):
    command = [*bad_adapter(tmp_path, verb, SAYS + mistake), "-popensesame"]
    options = ["--scenario", "done:a", "--junit", str(tmp_path / "j.xml")]
    for form in ([], ["--json"]):
        assert main(["conform", *options, *form, "--", *command]) == exit_code
        shown = "".join(capsys.readouterr()) + (tmp_path / "j.xml").read_text()
        assert "no login with" in shown and "sesame" not in shown


@pytest.mark.parametrize("argument", ["opensesame", "-popensesame", "--password=opensesame"])
def test_a_command_without_its_separator_is_not_quoted(argument, capsys):
    assert main(["conform", "node", "jobs.mjs", argument]) == 4
    assert "sesame" not in capsys.readouterr().err


def test_a_finding_is_repeated_once_the_argument_is_put_back(tmp_path, capsys):
    command = [*bad_adapter(tmp_path, "remove_task", SAYS + FAILS), "--key=opensesame"]
    assert main(["conform", "--scenario", "done:a", "--json", "--", *command]) == 1
    [finding] = json.loads(capsys.readouterr().out)["findings"]

    for line in (finding["command"], finding["recheck"]):
        assert main(shlex.split(line)[1:]) == 4
        assert "replace each ***" in capsys.readouterr().err
        assert main(shlex.split(line.replace("***", "opensesame"))[1:]) == 1
        assert "replace each *** below" in capsys.readouterr().out


@pytest.mark.parametrize(("verb", "exit_code"), [("hello", 3), ("remove_task", 1), ("none", 0)])
def test_a_report_that_hides_something_names_the_option_once(verb, exit_code, tmp_path, capsys):
    mistake = SAYS + ("sys.exit(said)" if verb == "hello" else FAILS)
    command = bad_adapter(tmp_path, verb, mistake)
    options = ["conform", "--only", "calls", "--scenario", "done:a"]

    assert main([*options, "--", *command, "--mode=test"]) == exit_code
    assert "".join(capsys.readouterr()).count("--show-arguments") == 1

    assert main([*options, "--", *command, "--fast"]) == exit_code
    assert "--show-arguments" not in "".join(capsys.readouterr())


def test_an_error_stays_whole_if_the_arguments_are_shown(tmp_path, capsys):
    command = [*bad_adapter(tmp_path, "hello", "sys.exit('see the latest docs')"), "--mode", "test"]
    assert main(["conform", "--show-arguments", "--", *command]) == 3
    error = " ".join(capsys.readouterr().err.split())
    assert "--mode test` does not start" in error and "see the latest docs" in error


def test_a_finding_with_its_arguments_can_be_pasted(tmp_path, capsys):
    command = [*bad_adapter(tmp_path, "remove_task", SAYS + FAILS), "--mode=test"]
    options = ["--scenario", "done:a", "--json", "--show-arguments"]
    assert main(["conform", *options, "--", *command]) == 1
    [finding] = json.loads(capsys.readouterr().out)["findings"]

    for line in (finding["command"], finding["recheck"]):
        assert main(shlex.split(line)[1:]) == 1
        assert "***" not in capsys.readouterr().out


@pytest.mark.parametrize("password", ["opensesame", "open sesame", "open%73esame", "a/b@sesame"])
@pytest.mark.parametrize(
    "form",
    [
        "--db=pg://shop:{}@db/shop",
        "pg://db?password={}&x=1",
        "x://db?pwd={}",
        "password='{}'",
        "--password=a&{}",
        'password = "{}"',
    ],
)
def test_the_password_of_a_url_is_never_shown(form, password):
    target = Target(("./adapter", "--mode", "test", form.format(password)), show_arguments=True)
    assert "--mode test" in target.name and "esame" not in target.name
    assert "esame" not in without_passwords(f"bad {password} {unquote(password)}", target.secrets)
    with pytest.raises(UsageError, match="replace each"):
        refuse_hidden(target.arguments)


def test_the_plugin_names_its_own_option_and_obeys_it(tmp_path):
    command = [*bad_adapter(tmp_path, "hello", "sys.exit('see the latest docs')"), "--mode", "test"]
    options = ["-k", "calls", "-rN", f"--lychgate-backend=-- {shlex.join(command)}"]
    hidden = run_pytest(tmp_path, *options).stdout
    assert hidden.count("--lychgate-show-arguments") == 1 and "latest" not in hidden
    shown = run_pytest(tmp_path, *options, "--lychgate-show-arguments").stdout
    assert "see the latest docs" in shown and "***" not in shown


def test_the_arguments_of_a_server_are_shown_on_request():
    command = "./server --requirepass test --peer redis://:opensesame@db {dir} {port}"
    server = server_command(command, None, None, show_arguments=True)
    _, shown = server.options(server.secrets)
    assert "--requirepass test" in shown and "sesame" not in shown


@pytest.mark.parametrize("word", ["trust", "peer", "password", "md5", "scram-sha-256"])
def test_a_method_of_initdb_is_a_password_after_another_option(word):
    assert (
        secrets_of_server(["./server", "--requirepass", word, f"PGPASSWORD={word}"]) == [word] * 2
    )
    assert secrets_of_server(["initdb", "--auth", word, f"--auth={word}"]) == []


def shown_options(command, setup):
    server = server_command(command, setup, None)
    return server.options(server.secrets)


@pytest.mark.parametrize(
    "form",
    [
        "bash -ec 'exec redis-server --requirepass {}'",
        "redis-server --requirepass {} --appendonly yes",
        "nats-server --user shop --pass={}",
        "nats-server --auth {}",
        "redis-server --masterauth {}",
        "./server --password={}",
        "sh -c 'PGPASSWORD={} postgres --appendonly yes'",
        """sh -c './server --requirepass "a {0} {0}" --appendonly yes'""",
        "env DB_PASSWORD={} ./server",
        "./server --api-token '{0} {0}'",
        "sh -c 'exec redis-server --requirepass {} --appendonly yes'",
    ],
)
def test_the_options_of_a_server_have_no_password(form):
    command = form.format("opensesame") + " {dir} {port}"
    _, server, _, setup = shown_options(command, command)

    assert "sesame" not in server + setup
    assert ("--appendonly yes" in server) == ("--appendonly yes" in form)
    assert shlex.split(server)[-2:] == ["{dir}", "{port}"]
    with pytest.raises(UsageError, match="replace each"):
        server_command(server, None, None)


@pytest.mark.parametrize(
    "command",
    [
        "redis-server --port 0 --unixsocket {socket} --dir {dir} --appendfsync always",
        "initdb -D {dir} --auth=scram-sha-256 --pwfile=/etc/passwd {port}",
        "initdb -A password -D {dir} --no-password --auth trust {port}",
        "mongod --auth --port {port} --dbpath {dir}",
        "passenger start {dir} {port}",
        "./server --password-file /etc/passwd {dir} {port}",
    ],
)
def test_the_settings_of_a_server_are_shown(command):
    _, shown = shown_options(command, None)
    assert shlex.split(shown) == command.split()


@needs_proc
@pytest.mark.parametrize("option", ["--server", "--server-setup"])
def test_the_output_of_a_server_has_no_password(option, capsys):
    fails = """sh -c 'echo "bad option $1"; exit 3' --pass opensesame {dir} {port}"""
    options = {"--server": "true {dir} {port}", option: fails}
    assert main(["conform", "disk", "--scenario", "list", *chain(*options.items())]) == 3
    assert "bad option ***" in capsys.readouterr().err


@needs_proc
@pytest.mark.parametrize(
    ("option", "command"),
    [
        ("--server", "DB_PASSWORD=opensesame true {dir} {port}"),
        ("--server-setup", "DB_PASSWORD=opensesame true"),
        ("--server-setup", "sh -c 'exec sleep 600' --password opensesame"),
    ],
)
def test_a_server_that_cannot_start_is_named_without_its_password(option, command, capsys):
    options = {"--call-limit": "0.2", "--server": "true {dir} {port}", option: command}
    assert main(["conform", "disk", "--scenario", "list", *chain(*options.items())]) == 3
    error = capsys.readouterr().err
    assert "***" in error and "sesame" not in error


@needs_proc
def test_an_adapter_does_not_repeat_the_password_of_its_server(tmp_path, capsys):
    listens = "import socket, sys, time; s = socket.socket(socket.AF_UNIX); s.bind(sys.argv[1]); "
    listens += "s.listen(); time.sleep(600)"
    server = [sys.executable, "-c", listens, "{socket}", "{dir}", "--pass", "opensesame"]
    adapter = bad_adapter(tmp_path, "remove_task", "said = 'no login with opensesame'; " + FAILS)

    options = ["--only", "calls", "--scenario", "done:a", "--server", shlex.join(server)]
    assert main(["conform", *options, "--", *adapter]) == 1
    shown = capsys.readouterr().out
    assert "no login with" in shown and "sesame" not in shown


def test_a_preloaded_store_does_not_repeat_the_password_of_its_server(tmp_path):
    store = tmp_path / "no_login.py"
    store.write_text("async def open_queue(path): raise OSError('no login with opensesame')")
    server = server_command("true {dir} {port} --pass opensesame", None, None)

    with pytest.raises(AdapterError, match=r"no login with \*\*\*"):
        BackendUnderTest(Target(f"{store}:open_queue", preload=True, server=server), tmp_path)
