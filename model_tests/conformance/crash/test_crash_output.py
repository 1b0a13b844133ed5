"""`lychgate crash` misses no report, whichever system call puts it on standard output.

A report that is missed or seen late would let a program pass that prints before it syncs.
"""

from __future__ import annotations

import os
import re
import socket
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lychgate_conformance.crash_tester.record import ProgramRun, run_command
from lychgate_conformance.errors import NotTested
from lychgate_conformance.powercut.cuts import Cut
from model_tests.harness.needs import needs_injector, needs_strace

pytestmark = needs_strace

PREAMBLE = """
import ctypes, os, sys
os.chdir(sys.argv[1])
libc = ctypes.CDLL(None)
line = b"saved\\n"
vector = (ctypes.c_char_p * 4)(line, len(line), None, 0)
receipt = os.open("../receipt", os.O_RDWR)
pipe, sink = os.pipe()
os.write(sink, line)
"""


def _run(tmp_path: Path, program: str, success: str = r"\S", maps: bool = False) -> ProgramRun:
    """Record a program that finds `saved` in a string, an I/O vector, a file and a pipe."""
    files = tmp_path / "files"
    files.mkdir()
    (files / "f").write_text("old")
    (tmp_path / "receipt").write_text("saved\n")

    command = [sys.executable, "-S", "-c", PREAMBLE + program, str(files)]
    run = run_command(command, files, len, reports=re.compile(success), follows_maps=maps)
    assert run.exit_code == 0
    return run


def _reported(run: ProgramRun) -> list[tuple[bytes, object]]:
    """Return each printed line, with what the file `f` held at that moment."""
    return [
        (printed.line, run.replay.files(Cut(printed.at)).by_path()["f"])
        for printed in run.recording.output_lines
    ]


@pytest.mark.parametrize(
    "call",
    [
        "libc.writev(1, vector, 2)",
        "libc.pwrite(1, line, 6, 0)",
        "libc.pwritev(1, vector, 2, 0)",
        "libc.pwritev2(1, vector, 2, ctypes.c_long(-1), 0)",
        "libc.sendfile(1, receipt, None, 6)",
        "libc.sendfile(1, receipt, (ctypes.c_long * 1)(0), 6)",
        "libc.copy_file_range(receipt, None, 1, None, 6, 0)",
        "libc.splice(pipe, None, 1, None, 6, 0)",
        "libc.tee(pipe, 1, 6, 0)",
        "libc.vmsplice(1, vector, 1, 0)",
        "libc.send(1, line, 6, 0)",
        "libc.write(libc.open(b'/dev/stdout', os.O_WRONLY), line, 6)",
    ],
)
def test_a_call_is_a_report_or_fails(call: str, tmp_path: Path) -> None:
    run = _run(tmp_path, f"if {call} < 0: os.write(1, line)\nos.truncate('f', 0)")
    assert _reported(run) == [(b"saved", b"old")]


def test_an_empty_write_does_not_delay_the_last_report(tmp_path: Path) -> None:
    run = _run(tmp_path, "os.write(1, b'saved'); os.truncate('f', 0); os.write(1, b'')")
    assert _reported(run) == [(b"saved", b"old")]


@needs_injector
def test_a_report_covers_what_was_written_to_a_map_before_it(tmp_path: Path) -> None:
    program = """
import mmap
mapped = mmap.mmap(os.open("f", os.O_RDWR), 0)
mapped[:] = b"new"
if libc.sendfile(1, receipt, None, 6) < 0: os.write(1, line)
mapped.flush()
"""
    assert _reported(_run(tmp_path, program, maps=True)) == [(b"saved", b"new")]


def test_a_program_may_let_its_terminal_change_the_output(tmp_path: Path) -> None:
    run = _run(tmp_path, r"os.system('stty opost onlcr tab3 <&1'); os.write(1, b'\t' + line)")
    assert _reported(run) == [(b"\tsaved", b"old")]


@pytest.mark.parametrize(
    "program",
    [
        "os.sendfile(1, receipt, 0, 6); os.unlink('../receipt')",
        "os.sendfile(1, receipt, 0, 6); os.write(receipt, b' ' * 6)",
        # The first terminal that a new session opens becomes its /dev/tty.
        "os.setsid(); os.open(os.ttyname(1), os.O_RDWR)\n"
        "os.write(os.open('/dev/tty', os.O_WRONLY), line)",
    ],
)
def test_output_that_the_trace_does_not_show_is_not_measured(program: str, tmp_path: Path) -> None:
    with pytest.raises(NotTested, match=r"has printed from .*receipt|report may have been missed"):
        _run(tmp_path, program)


def test_output_of_a_process_that_is_not_traced_is_not_measured(tmp_path: Path) -> None:
    """The program passes its standard output to a server, as ssh does on a shared connection."""
    address = f"\0lychgate-{uuid.uuid4()}"
    program = f"""
import socket
client = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
client.connect({address!r})
socket.send_fds(client, [line], [1])
"""

    def print_for_the_client() -> None:
        line, (fd,), _, _ = socket.recv_fds(server, bufsize=100, maxfds=1)
        os.write(fd, line)
        os.close(fd)

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as server, ThreadPoolExecutor() as pool:
        server.bind(address)
        server.settimeout(60)
        pool.submit(print_for_the_client)
        with pytest.raises(NotTested, match="report may have been missed"):
            _run(tmp_path, program)


def test_a_report_is_quoted_as_the_user_saw_it(tmp_path: Path) -> None:
    """A checker still gets the text that was overwritten, because that may be a report too."""
    seen_of = {
        "\r\x1b[Kstep 1\r\x1b[Kstep 2\r\x1b[Ksaved": "saved",
        "50%\x1b[2K\x1b[1Gsaved\r": "saved",
        "[ .. ] saved\r[ ok ]": "[ ok ] saved",
        "working\r       \rsaved": "saved",
        "saving |\b/\bdone": "saving done",
        "saving 10%\x1b[3Ddone": "saving done",
        "saved\x1b[9G[ok]": "saved   [ok]",
        "saved\r     \r": "saved     ",
    }
    output = "".join(f"{line}\n" for line in seen_of)
    run = _run(tmp_path, f"os.write(1, {output.encode()!r})")

    moments = [printed.at + 1 for printed in run.recording.output_lines]
    assert [run.last_report(at) for at in moments] == list(seen_of.values())
    assert run.reports(moments[0]) == ("step 1step 2saved",)


def test_no_terminal_code_hides_a_report(tmp_path: Path) -> None:
    codes = [
        *("\x1b[?1h\x1b=", "\x1b(B\x1b[m", "\x1b7", "\ufeff"),
        *("\x1b]0;title\a", "\x1b]8;;file:f\x1b\\", "\x1bP+q544e\x1b\\"),
        *("50%\r", "50%\x1b[2K\x1b[1G", "|\b", "|\x1b[1D"),
    ]
    output = "".join(f"{code}saved\n{code}not saved\n" for code in codes)
    run = _run(tmp_path, f"os.write(1, {output.encode()!r})", success="^saved$")
    assert [line for line, _ in _reported(run)] == [f"{code}saved".encode() for code in codes]
