"""The exit codes, errors, verdicts, tables and progress lines that all commands share.

A mistake of the user or a problem of the machine raises `UserError`, which becomes one line on
stderr that says what to do. So a traceback always means a bug in this program.

Only the result goes to stdout, so that a script can read it. Progress goes to stderr. Words say
everything that a colour says, because output must also be readable in a pipe and with NO_COLOR.
A result is a label and a value (`labelled`), and the last line is the `verdict`.
"""

from __future__ import annotations

import argparse
import difflib
import io
import json
import os
import shutil
import sys
import textwrap
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, IntEnum
from typing import TextIO, TypeAlias, TypeVar

T = TypeVar("T")

Subparsers: TypeAlias = "argparse._SubParsersAction[argparse.ArgumentParser]"
"""The type of a parser's subcommands, for which argparse has no public name."""


class ExitCode(IntEnum):
    """The exit codes of every subcommand."""

    OK = 0  # Every check passed.
    FAILED = 1  # A check failed.
    INCONCLUSIVE = 2  # The check could not be made on this machine.
    FAULT = 3  # An adapter, a tool or the environment failed.
    USAGE = 4  # The command line is wrong.
    INTERRUPTED = 130


class UserError(Exception):
    """Ends the command with one line and an exit code. The message says what to do."""

    def __init__(self, message: str, code: int = ExitCode.FAULT) -> None:
        super().__init__(message)
        self.message = message
        self.code = int(code)


def nearest(name: str, known: Iterable[str]) -> str:
    """Return a suggestion such as `; did you mean X?`, or nothing if no known name is close."""
    names = sorted(known)

    # A few names that begin with what was typed are a better guess than a similar spelling.
    suggestions = [candidate for candidate in names if candidate.startswith(name)]
    if not 1 <= len(suggestions) <= 3:
        suggestions = difflib.get_close_matches(name, names, n=1, cutoff=0.5)

    if not suggestions:
        return ""
    return f"; did you mean {' or '.join(suggestions)}?"


def unknown(kind: str, name: str, known: Iterable[str]) -> UserError:
    """Return the error for an unknown name. It suggests close names, or else lists all names."""
    names = sorted(known)
    hint = nearest(name, names) or f"; there are: {', '.join(names) or 'none'}"
    return UserError(f"no {kind} named {name!r}{hint}", ExitCode.USAGE)


def named(kind: str, name: str, known: Mapping[str, T]) -> T:
    """Return the thing that the user has named, or raise the error of `unknown`."""
    if name not in known:
        raise unknown(kind, name, known)
    return known[name]


def add_command(
    subparsers: Subparsers, name: str, summary: str, example: str
) -> argparse.ArgumentParser:
    """Add the parser of a subcommand, with `--json` and with an example at the end of its help."""
    parser = subparsers.add_parser(
        name,
        help=summary,
        description=summary,
        epilog=f"example:\n  {example}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    # A default would override a `--json` that comes before an action, as in `dead --json list`.
    parser.add_argument(
        "--json", action="store_true", default=argparse.SUPPRESS, help="print the result as JSON"
    )
    return parser


def counted(number: int, noun: str) -> str:
    """Return a number with its noun, such as `1 model` or `1,200 models`."""
    return f"{number:,} {noun}" if number == 1 else f"{number:,} {noun}s"


def print_json(value: object) -> None:
    """Print JSON. Unless stdout takes UTF-8, use JSON's escapes, because Python's are invalid."""
    is_utf8 = (sys.stdout.encoding or "").lower() == "utf-8"
    print(json.dumps(value, indent=2, ensure_ascii=not is_utf8))


def typed_lines() -> Iterator[str]:
    """Yield the lines of stdin. A byte that is no character becomes a replacement character."""
    if isinstance(sys.stdin, io.TextIOWrapper):
        sys.stdin.reconfigure(errors="replace")
    yield from sys.stdin


# --- colour and tables ------------------------------------------------------------------------

_COLOURS = {"good": "32", "bad": "31", "note": "33"}


def colour(text: str, kind: str, stream: TextIO | None = None) -> str:
    """Return `text` in the colour of `kind` if the stream is a terminal that allows colours."""
    out = sys.stdout if stream is None else stream
    wanted = out.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
    return f"\x1b[{_COLOURS[kind]}m{text}\x1b[0m" if wanted else text


def width(stream: TextIO | None = None) -> int:
    """Return the number of columns of the terminal or of COLUMNS, or 200 if neither is known."""
    return terminal_columns(stream) or 200


def terminal_columns(stream: TextIO | None = None) -> int | None:
    """Return the number of columns of the terminal or of COLUMNS, or None for a pipe."""
    out = sys.stdout if stream is None else stream
    if out.isatty() or os.environ.get("COLUMNS", "").isdigit():
        return max(20, shutil.get_terminal_size().columns)
    return None


def plain(text: str) -> str:
    """Escape newlines and control characters, so that a terminal cannot act on the text."""
    return "".join(
        char if char.isprintable() else char.encode("unicode_escape").decode("ascii")
        for char in text
    )


def wrapped(
    text: str, first: str = "", rest: str = "", columns: int = 0, stream: TextIO | None = None
) -> list[str]:
    """Break a text into lines that fit the terminal. A pipe has no width, and gets one line.

    `first` begins the first line, and `rest` the others. `columns`, unless 0, overrides the width.
    """
    limit = columns or terminal_columns(stream)
    if limit is None or len(first) + len(text) <= limit:
        return [first + text]
    # A path stays in one piece, so that it can be copied.
    return textwrap.wrap(
        text,
        limit,
        initial_indent=first,
        subsequent_indent=rest,
        break_on_hyphens=False,
        break_long_words=False,
    )


def shortened(text: str) -> str:
    """Cut a text at a word so that it fits one line of the terminal. A pipe gets all of it."""
    limit = terminal_columns()
    if limit is None or len(text) <= limit:
        return text
    return textwrap.wrap(text, limit, max_lines=1, placeholder=" ...", break_on_hyphens=False)[0]


def labelled(rows: Sequence[tuple[str, str]], indent: str = "") -> list[str]:
    """Return `label: value` lines, with the values aligned and wrapped in one column.

    A row with an empty label adds another value to the row above it.
    """
    label_width = max((len(label) for label, _ in rows), default=0) + len(": ")
    margin = indent + " " * label_width

    lines = []
    for label, value in rows:
        start = margin
        if label:
            start = indent + f"{label}:".ljust(label_width)
        lines += wrapped(value, start, margin)
    return lines


def table(headers: Sequence[str], rows: Iterable[Sequence[object]], columns: int = 0) -> str:
    """Return a table. If it is too wide, each row becomes a block of `header: value` lines.

    Numbers are aligned to the right. The first column must name the row, because it heads a block.
    """
    cells = [[_cell(value) for value in row] for row in rows]
    assert all(len(row) == len(headers) for row in cells), "a row needs one cell per header"

    gap = "  "
    limit = columns or width()
    widths = [max(map(len, column)) for column in zip(headers, *cells, strict=True)]
    if sum(widths) + len(gap) * (len(widths) - 1) > limit:
        return "\n".join(_block(headers, row, limit) for row in cells)

    padded_columns = []
    for index, size in enumerate(widths):
        values = [row[index] for row in cells]
        pad = str.rjust if all(map(_is_number, values)) else str.ljust
        column = [headers[index], "-" * size, *values]
        padded_columns.append([pad(text, size) for text in column])
    return "\n".join(gap.join(line).rstrip() for line in zip(*padded_columns, strict=True))


def _cell(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, int):
        return f"{value:,}"
    return "-" if value is None else str(value)


def _is_number(text: str) -> bool:
    return text == "-" or text.replace(",", "").replace(".", "", 1).rstrip("%").isdigit()


def _block(headers: Sequence[str], row: Sequence[str], limit: int) -> str:
    """Return a row as a heading and `header: value` lines, wrapped to `limit` columns."""
    lines = wrapped(row[0], columns=limit)
    for head, text in zip(headers[1:], row[1:], strict=True):
        if text not in ("", "-"):
            lines += wrapped(f"{head}: {text}", "  ", "    ", limit)
    return "\n".join(lines)


# --- verdicts ---------------------------------------------------------------------------------


class Status(Enum):
    """The word for the result of a command, or of one row of its output."""

    OK = "ok"
    FAILED = "FAILED"
    NOT_TESTED = "not tested"
    INCONCLUSIVE = "inconclusive"  # The check has run, but could not decide.

    @classmethod
    def of(cls, code: int) -> Status:
        """Return the word for an exit code."""
        if code == ExitCode.OK:
            return cls.OK
        if code in (ExitCode.INCONCLUSIVE, ExitCode.INTERRUPTED):
            return cls.NOT_TESTED
        return cls.FAILED

    def coloured(self, columns: int = 0) -> str:
        """Return the word in its colour, padded to a width of `columns`."""
        kinds = {Status.OK: "good", Status.FAILED: "bad"}
        padding = " " * (columns - len(self.value))
        return colour(self.value, kinds.get(self, "note")) + padding


def verdict(status: Status, scope: str) -> str:
    """Return the last line of a command, such as `ok: 2 models as expected`."""
    # The colour is added after the wrapping, because its escape codes take up no columns.
    text = "\n".join(wrapped(scope, f"{status.value}: ", "  "))
    return status.coloured() + text.removeprefix(status.value)


# --- progress ---------------------------------------------------------------------------------


class Progress:
    """Shows on stderr how far the work is, and the time left, once it has taken two seconds.

    On a terminal, one line with a bar is rewritten. Elsewhere, a line appears every 30 seconds.
    Several threads may call it. Use it in a `with` block, which clears the line at the end.
    """

    _BAR_WIDTH = 12
    _QUIET_S = 2.0
    _TTY_EVERY_S = 0.2
    _PLAIN_EVERY_S = 30.0

    def __init__(
        self, what: str, total: float = 0, unit: str = "", stream: TextIO | None = None
    ) -> None:
        """Prepare a line with the label `what`. A `total` of 0 means that it is not known."""
        self.what = what
        self.total = total
        self.unit = unit
        self._out = sys.stderr if stream is None else stream
        self._tty = self._out.isatty()
        self._start = time.monotonic()
        self._shown_at: float | None = None
        self._shown_length = 0  # The next line must overwrite this many characters.
        self._lock = threading.RLock()

    def __enter__(self) -> Progress:
        return self

    def __exit__(self, *_: object) -> None:
        self.clear()

    def update(
        self, done: float, note: str = "", share: float = 0.0, at_once: bool = False
    ) -> None:
        """Report that `done` units are finished. `note` names the work that is in progress.

        If the units differ in length, `share` (0 to 1) says how much of the whole time is over.
        Most updates are not shown, so the last one before a long wait needs `at_once`.
        """
        now = time.monotonic()
        with self._lock:
            elapsed_s = now - self._start
            interval_s = self._TTY_EVERY_S if self._tty else self._PLAIN_EVERY_S
            is_quick = elapsed_s < self._QUIET_S  # Quick work needs no progress line.
            is_too_soon = self._shown_at is not None and now - self._shown_at < interval_s
            if (is_quick or is_too_soon) and not at_once:
                return

            self._shown_at = now
            self._show(self.line(done, elapsed_s, note, share))

    def line(self, done: float, elapsed: float, note: str = "", share: float = 0.0) -> str:
        """Return a line such as `TLC  [###---------]  5/20 models  0.5/s  30 s left  NOTE`.

        `share` is the part of the whole time that is over. If it is 0, all units count alike.
        This method reads no clock, so that a test can call it.
        """
        if not share and self.total:
            share = done / self.total

        parts = [self.what]
        if self.total > 0 and self._tty:
            filled = "#" * int(share * self._BAR_WIDTH)
            parts.append(f"[{filled.ljust(self._BAR_WIDTH, '-')}]")

        unit = f" {self.unit}" if self.unit else ""
        if self.total > 0:
            parts.append(f"{done:,.0f}/{self.total:,.0f}{unit}")
        else:
            parts.append(f"{done:,.0f}{unit}")

        rate = done / elapsed if elapsed > 0 else 0.0
        if rate > 0:
            parts.append(f"{rate:,.0f}/s" if rate >= 10 else f"{rate:.1f}/s")
            if 0 < share < 1:
                parts.append(f"{seconds(elapsed * (1 - share) / share)} left")

        if note:
            parts.append(note)
        return "  ".join(parts)

    def message(self, text: str) -> None:
        """Print a line that the progress line will not overwrite."""
        with self._lock:
            self.clear()
            print(text, file=self._out, flush=True)

    def clear(self) -> None:
        """Erase the line before something is written to stdout. The next update shows it again."""
        with self._lock:
            if self._shown_length:
                blanks = " " * (self._shown_length + len("^C"))
                print("\r" + blanks, end="\r", file=self._out, flush=True)
                self._shown_length = 0

    def _show(self, text: str) -> None:
        """Overwrite the previous progress line on a terminal, and print a new line elsewhere."""
        if not self._tty:
            print(text, file=self._out, flush=True)
            return

        # If the echo of Ctrl-C wrapped the line, `clear` could no longer erase it.
        room = shutil.get_terminal_size().columns - len("^C") - 1
        text = text[: max(10, room)]
        self._out.write("\r" + text.ljust(self._shown_length))
        self._out.flush()
        self._shown_length = len(text)


def seconds(value: float) -> str:
    """Return a duration for a person: `0.8 s`, `42 s`, `3 min 5 s`, `2 h 10 min`."""
    if value < 10:
        return f"{value:.1f} s"
    whole = round(value)
    if whole < 60:
        return f"{whole} s"
    minutes, rest = divmod(whole, 60)
    if minutes < 60:
        return f"{minutes} min {rest} s"
    return f"{minutes // 60} h {minutes % 60} min"
