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

from conformance.languages import processes_below
from conformance.test_pytest_plugin import run_pytest
from examples.third_party import servers
from lychgate_conformance.powercut.strace import strace_path
from lychgate_tools.cli import main

LISTENS = """
import os, signal, socket, sys, time
listener = socket.create_server(("127.0.0.1", int(sys.argv[2])))
{}
time.sleep(600)
"""


def listening(then: str) -> str:
    return shlex.join([sys.executable, "-c", LISTENS.format(then), "{dir}", "{port}"])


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
        (listening("signal.signal(signal.SIGTERM, signal.SIG_IGN)"), "did not end within 2 s"),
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
    words = ["conform", "nil", "--case", "L0-NIL-001", "--start-limit", "2", "--server", command]
    assert main(words) == 3
    assert said in capsys.readouterr().err
    assert processes_below(tmp_path) == []


@pytest.mark.timed
def test_the_server_ends_when_the_suite_is_interrupted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MARK", str(tmp_path))
    started = tmp_path / "started"
    command = f"sh -c 'echo $0 > {started}; exec sleep 600' {{dir}} {{port}}"
    words = [sys.executable, "-m", "lychgate_tools.cli", "conform", "nil", "--server", command]
    with subprocess.Popen(words) as suite:
        while not (started.exists() and started.read_text()):
            assert suite.poll() is None
            time.sleep(0.01)
        suite.send_signal(signal.SIGINT)
    assert suite.returncode == 130 and processes_below(tmp_path) == []
    assert not Path(started.read_text().strip()).exists()


def test_a_command_without_placeholders_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["conform", "nil", "--server", "redis-server"]) == 4
    assert "needs {dir}" in capsys.readouterr().err


needs_beanstalkd = pytest.mark.skipif(
    not (strace_path() and shutil.which("beanstalkd")),
    reason="needs strace and beanstalkd: install those packages",
)


@needs_beanstalkd
@pytest.mark.parametrize(
    ("option", "said"),
    [("-b . -s 65536", "it still has the tasks of the run"), ("", "written to no file there")],
    ids=["in another directory", "in memory"],
)
def test_a_server_whose_data_is_elsewhere_gets_a_message_and_no_diagnosis(
    option: str, said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    command = f"sh -c 'exec beanstalkd -l unix:$1 -f0 {option}' {{dir}} {{socket}}"
    words = ["--server", command, "--case", "L2-CUT-004", "--case", "L3-HANDOFF-001", "--jobs=1"]
    assert main(["conform", f"{servers.__name__}:BeanstalkdAlways", *words]) == 3
    shown = capsys.readouterr().out
    assert "does not keep its data in {dir}" in shown and said in shown and "FAIL" not in shown


@pytest.mark.slow
@needs_beanstalkd
def test_pytest_starts_a_server_and_takes_a_file_system_model(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """beanstalkd does not fsync its directory, which does no harm on ext4."""
    monkeypatch.setenv("MARK", str(tmp_path))
    words = [f"--lychgate-backend={servers.__name__}:BeanstalkdAlways", "-k", "L3-HANDOFF-001"]
    words.append(f"--lychgate-server={servers.BeanstalkdAlways.peer.server}")
    assert "1 passed" in run_pytest(tmp_path, *words, "--lychgate-model=ext4").stdout
    portable = run_pytest(tmp_path, *words).stdout
    assert "a missing fsync of the data directory" in portable and "--server " in portable
    assert "invalid choice: 'fat'" in run_pytest(tmp_path, *words, "--lychgate-model=fat").stderr
    assert processes_below(tmp_path) == []


@pytest.mark.slow
@needs_beanstalkd
@pytest.mark.parametrize(("option", "answer"), [("-f0", "safe"), ("-F", "loses tasks")])
def test_a_power_cut_tells_a_server_that_syncs_from_one_that_does_not(
    option: str, answer: str, capsys: pytest.CaptureFixture[str]
) -> None:
    command = f"{servers.BeanstalkdDefault.peer.server} {option}"
    words = ["--server", command, "--model", "ext4", "--case", "L3-HANDOFF-001", "--json"]
    main(["conform", f"{servers.__name__}:BeanstalkdAlways", *words])
    assert json.loads(capsys.readouterr().out)["summary"]["power cut"].startswith(answer)


@pytest.mark.timed
@pytest.mark.parametrize(
    ("setup", "said"),
    [("sleep 600; true", "timed out"), ("sleep 600 & echo no room; exit 5", "code 5: 'no room'")],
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
    assert main(["conform", "nil", "--start-limit", "2", *server]) == 3
    assert said in capsys.readouterr().err
    deadline = time.monotonic() + 30
    while processes_below(tmp_path):  # A killed process takes a moment to disappear.
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_a_backend_that_does_not_exist_is_not_blamed_on_the_server(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["conform", "no_such_module:Store", "--server", listening("")]) == 3
    said = capsys.readouterr().err
    assert "cannot load no_such_module:Store" in said and "did not start" not in said
