"""`lychgate conform --server` crashes a real server, and copes with one that misbehaves."""

from __future__ import annotations

import json
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from examples.third_party import servers
from lychgate_tools.cli import main
from model_tests.conformance.inner_pytest import run_pytest
from model_tests.harness.needs import needs_proc, needs_strace
from model_tests.harness.processes import survivors

LISTENS = """
import os, signal, socket, sys, time
listener = socket.create_server(("127.0.0.1", int(sys.argv[2])))
{}
time.sleep(600)
"""


def listening(then: str) -> str:
    return shlex.join([sys.executable, "-c", LISTENS.format(then), "{dir}", "{port}"])


@pytest.mark.slow
@pytest.mark.timed
@pytest.mark.parametrize(
    ("command", "said"),
    [
        ("no-such-server {dir} {port}", "no-such-server cannot be started"),
        (
            "sh -c 'echo bad option; exit 3' {dir} {port}",
            "code 3; its last line of output: 'bad option'",
        ),
        ("sh -c 'exec sleep 600' {dir} {socket}", "not ready within 2 s (it does not listen)"),
        ("sh -c 'setsid sleep 600 &' {dir} {port}", "run it in the foreground"),
        (listening("signal.signal(signal.SIGTERM, signal.SIG_IGN)"), "did not end within 2.04 s"),
        (listening("os.fork() or os.setsid()"), "it left processes behind"),
    ],
    ids=["missing", "fails", "never listens", "daemon", "ignores SIGTERM", "leaves a child"],
)
def test_a_server_that_misbehaves_gets_a_message_and_nothing_stays(
    command: str,
    said: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("MARK", str(tmp_path))
    words = ["conform", "disk", "--scenario", "list", "--call-limit", "0.34", "--server", command]
    assert main(words) == 3
    assert said in capsys.readouterr().err
    assert survivors(tmp_path) == []


@pytest.mark.slow
@pytest.mark.timed
def test_the_server_ends_when_the_suite_is_interrupted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MARK", str(tmp_path))
    started = tmp_path / "started"
    command = f"sh -c 'echo $0 > {started}; exec sleep 600' {{dir}} {{port}}"
    words = [sys.executable, "-m", "lychgate_tools.cli", "conform", "disk", "--server", command]
    with subprocess.Popen(words) as suite:
        while not (started.exists() and started.read_text()):
            assert suite.poll() is None
            time.sleep(0.01)
        suite.send_signal(signal.SIGINT)
    assert suite.returncode == 130 and survivors(tmp_path) == []
    assert not Path(started.read_text().strip()).exists()


def test_a_command_without_placeholders_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["conform", "disk", "--server", "redis-server"]) == 4
    assert "needs {dir}" in capsys.readouterr().err


needs_beanstalkd = pytest.mark.skipif(
    not shutil.which("beanstalkd"), reason="beanstalkd is not installed: apt install beanstalkd"
)


@pytest.mark.slow
@needs_strace
@needs_beanstalkd
@pytest.mark.parametrize(
    ("option", "said"),
    [("-b . -s 65536", "on the files from before the run"), ("", "written to no file there")],
    ids=["in another directory", "in memory"],
)
def test_a_server_whose_data_is_elsewhere_gets_a_message_and_no_diagnosis(
    option: str, said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    first = "echo $$ >$0/pid;" if option else ""
    command = f"sh -c '{first} exec beanstalkd -l unix:$1 -f0 {option}' {{dir}} {{socket}}"
    words = ["--server", command, "--only", "power-cut", "--scenario", "add-task"]
    assert main(["conform", f"{servers.__name__}:BeanstalkdAlways", *words]) == 3
    shown = capsys.readouterr().out
    assert "does not keep its data in {dir}" in shown and said in shown and "FAIL" not in shown


@pytest.mark.slow
@needs_strace
@needs_beanstalkd
def test_a_server_that_refuses_a_crash_state_shows_its_reason(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """This one refuses all files that have a task, and its last line does not say why."""
    refusal = "grep -qs pad $0/binlog.* && echo run the repair tool && echo shut down && exit 1"
    command = f"sh -c '{refusal}; exec beanstalkd -l unix:$1 -b $0 -f0' {{dir}} {{socket}}"
    words = ["--server", command, "--only", "power-cut", "--scenario", "| task:a |", "--fail-fast"]
    assert main(["conform", f"{servers.__name__}:BeanstalkdAlways", *words]) == 1
    assert "server: run the repair tool" in capsys.readouterr().out


@pytest.mark.slow
def test_pytest_starts_the_server(tmp_path: Path) -> None:
    words = ["--lychgate-backend=disk", "-k", "calls", "--lychgate-server=false {dir} {port}"]
    assert "` did not start" in run_pytest(tmp_path, *words).stdout


@pytest.mark.slow
@needs_strace
@needs_beanstalkd
@pytest.mark.parametrize(("option", "effects"), [("-f0", set()), ("-F", {"lost"})])
def test_a_power_cut_tells_a_server_that_syncs_from_one_that_does_not(
    option: str, effects: set[str], capsys: pytest.CaptureFixture[str]
) -> None:
    command = f"{servers.BeanstalkdDefault.peer.server} {option}"
    words = ["--server", command, "--model", "ext4", "--only", "power-cut", "--json"]
    words += ["--scenario", "task:a | task:b |"]
    assert main(["conform", f"{servers.__name__}:BeanstalkdAlways", *words]) == len(effects)
    assert {it["effect"] for it in json.loads(capsys.readouterr().out)["findings"]} == effects


@pytest.mark.slow
@pytest.mark.timed
@pytest.mark.parametrize(
    ("setup", "said"),
    [
        ("sleep 600; true", "timed out"),
        ("sleep 600 & echo no room; exit 5", "code 5: no room (program: sh)"),
    ],
    ids=["hangs", "fails"],
)
def test_the_set_up_of_a_server_leaves_no_child(
    setup: str,
    said: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("MARK", str(tmp_path))
    server = ["--server", listening(""), "--server-setup", shlex.join(["sh", "-c", setup])]
    assert main(["conform", "disk", "--call-limit", "0.34", *server]) == 3
    assert said in capsys.readouterr().err
    assert survivors(tmp_path) == []


@needs_proc
def test_a_backend_that_does_not_exist_is_not_blamed_on_the_server(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["conform", "no_such_module:Store", "--server", listening("")]) == 3
    said = capsys.readouterr().err
    assert "no_such_module:Store cannot be loaded" in said and "server" not in said
