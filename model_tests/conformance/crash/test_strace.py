"""Parse strace's output, including calls that are split, killed or malformed."""

from __future__ import annotations

import pytest

from lychgate_conformance.linux.strace import (
    Gone,
    Syscall,
    TraceError,
    bytes_of,
    descriptor_of,
    parse,
    split_args,
    vectors_of,
)

T0 = "1700000000.000000000"
T1 = "1700000000.000005000"


def one(*lines: str) -> Syscall:
    """Parse these lines, and return the only call in them."""
    (call,) = [it for it in parse(lines) if isinstance(it, Syscall)]
    return call


def test_a_call_on_one_line() -> None:
    call = one(f'7  {T0} write(3<\\x2f\\x61>, "\\x68\\x0a\\x22", 3) = 3 <0.000004000>')
    assert (call.pid, call.name, call.result, call.error) == (7, "write", 3, "")
    assert call.left - call.entered == 4000
    assert descriptor_of(call.args[0]).path == "/a"
    assert bytes_of(call.args[1]) == b'h\n"'


def test_a_call_in_two_parts_with_another_between() -> None:
    found = list(
        parse(
            [
                f'7  {T0} write(3<\\x2f\\x61>, "\\x61", 1 <unfinished ...>',
                f"8  {T0} fsync(4<\\x2f\\x62>) = 0 <0.000001000>",
                f"7  {T1} <... write resumed>) = 1 <0.000005000>",
            ]
        )
    )
    assert [(it.pid, it.name) for it in found if isinstance(it, Syscall)] == [
        (8, "fsync"),
        (7, "write"),
    ]
    assert isinstance(found[1], Syscall)
    assert found[1].args == ("3<\\x2f\\x61>", '"\\x61"', "1")
    assert found[1].left - found[1].entered == 5000


def test_arguments_that_come_with_the_resumption() -> None:
    call = one(
        f"7  {T0} fcntl(3 <unfinished ...>", f"7  {T1} <... fcntl resumed>, F_GETFD) = 0 <0.1>"
    )
    assert call.args == ("3", "F_GETFD")


def test_a_call_within_which_its_thread_was_killed() -> None:
    found = list(
        parse(
            [
                f'7  {T0} write(3<\\x2f\\x61>, "\\x61", 1 <unfinished ...>',
                f"7  {T1} +++ killed by SIGKILL +++",
            ]
        )
    )
    assert isinstance(found[0], Syscall) and found[0].result is None and not found[0].worked
    assert found[1] == Gone(7, "killed by SIGKILL", 1_700_000_000_000_005_000, 2)


@pytest.mark.parametrize("text", ["???( <unfinished ...>", "???() = ?", "<... ??? resumed>) = ?"])
def test_a_call_whose_thread_was_killed_on_entering_it_was_never_made(text: str) -> None:
    found = list(parse([f"7  {T0} {text}", f"7  {T1} +++ exited with 0 +++"]))
    assert [type(it) for it in found] == [Gone]


def test_a_call_without_a_name_that_has_returned_is_an_error() -> None:
    with pytest.raises(TraceError):
        list(parse([f"7  {T0} ???( <unfinished ...>", f"7  {T1} <... ??? resumed>) = 1"]))


def test_a_call_that_never_returns() -> None:
    call = one(f"7  {T0} exit_group(0) = ?")
    assert call.result is None and not call.worked


def test_failure_injection_and_signal() -> None:
    call = one(f"7  {T0} fsync(3<\\x2f\\x61>) = -1 EIO (Input/output error) (INJECTED) <0.1>")
    assert (call.result, call.error, call.injected, call.worked) == (-1, "EIO", True, False)
    found = list(parse([f"7  {T0} --- SIGCHLD {{si_signo=SIGCHLD, si_code=CLD_EXITED}} ---"]))
    assert found == []


def test_a_result_in_hexadecimal() -> None:
    assert one(f"7  {T0} read(0x3, 0x7ffd, 0x1000) = 0x40 <0.000001000>").result == 64


@pytest.mark.parametrize(
    "line", ["", "strace: out of memory", f"7  {T0} what", f"7  {T0} <... write resumed>) = 1"]
)
def test_strange_lines_are_errors(line: str) -> None:
    """The parser skips no line, because a skipped line might have been a write."""
    with pytest.raises(TraceError):
        list(parse([line]))


def test_arguments_are_split_at_the_top_level_only() -> None:
    text = '4<\\x2f>, [{iov_base="\\x61", iov_len=1}, {iov_base="\\x62", iov_len=1}], 2) = 2'
    args, end = split_args(text)
    assert args[0] == "4<\\x2f>" and args[2] == "2" and text[end:] == " = 2"
    assert vectors_of(args[1]) == b"ab"


def test_a_string_that_was_cut_is_an_error() -> None:
    with pytest.raises(TraceError):
        bytes_of('"\\x61"...')


def test_descriptors_of_deleted_files_and_of_the_working_directory() -> None:
    assert descriptor_of("4<\\x2f\\x61>(deleted)").deleted
    assert descriptor_of("AT_FDCWD<\\x2f\\x61>").number == -100
    assert descriptor_of("5").path == ""
