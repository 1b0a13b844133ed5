"""Reads a MariaDB option file, such as ~/.my.cnf, by the rules of the program `mariadb`.

Such a file only looks like an INI file. Groups and options may repeat, and the last value wins. A
comment may follow a value, a value may have quotes and escapes, and `!include` reads other files.
PyMySQL knows none of this, so it never sees the file.

No message quotes a line, because any line may have a password. Source: "Configuring MariaDB with
Option Files" in MariaDB's manual.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from string import whitespace
from typing import NamedTuple

from lychgate.errors import ConfigError

_GROUPS_OF_ALL_CLIENTS = ("client", "client-server", "client-mariadb")
_GROUPS_OF_THE_PROGRAM = ("mysql", "mariadb-client")
_INCLUDES_DEPTH_MAX = 10
_NOT_FOR_US = (errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.ELOOP, errno.EACCES, errno.EPERM)
"""We skip an include that is missing or forbidden, such as a file for the server alone."""

_TEXTS = (
    *("host", "port", "socket", "protocol", "bind-address", "user", "password", "init-command"),
    *("ssl-ca", "ssl-capath", "ssl-cert", "ssl-key", "ssl-password", "ssl-cipher"),
)
_SWITCHES = ("ssl", "ssl-verify-server-cert")
_OBEYED = (*_TEXTS, *_SWITCHES)
"""We refuse any other option about TLS, and skip the rest, which are about a person's session."""

_IS_ON = {"1": True, "on": True, "true": True, "0": False, "off": False, "false": False}
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "s": " ", '"': '"', "'": "'", "\\": "\\"}
_BEFORE_COMMENT = re.compile(r"""(?:[^#"']|"(?:\\.|[^"])*"?|'(?:\\.|[^'])*'?)*""")


class Option(NamedTuple):
    """One line of an option file. `value` is None if it has no `=`, and `place` is for messages."""

    group: str
    name: str
    value: str | None
    place: str


def client_options(path: Path, own_group: str = "") -> dict[str, str]:
    """Return the options that say how to connect. A switch is "on" or "off".

    `own_group` replaces the groups of the program `mariadb`, and wins over those of all clients.
    Raises ConfigError for a file that we cannot obey.
    """
    found = list(options_in(path))
    if own_group:
        own = [option for option in found if option.group == own_group.lower()]
        if not own:
            raise ConfigError(f"{path} has no option in the group that read_default_group names")
        chosen = [option for option in found if option.group in _GROUPS_OF_ALL_CLIENTS] + own
    else:
        groups = _GROUPS_OF_ALL_CLIENTS + _GROUPS_OF_THE_PROGRAM
        chosen = [option for option in found if option.group in groups]

    settings: dict[str, str] = {}
    for option in chosen:
        settings.update(_meaning(option))
    return settings


def _meaning(option: Option) -> dict[str, str]:
    """Return the settings that one line makes."""
    written = option.name.lower().replace("_", "-")
    spelled = written.removeprefix("loose-")  # With this prefix, `mariadb` skips any line.
    if not re.fullmatch(r"[a-z0-9][a-z0-9.-]*|loose-.*", written):
        raise ConfigError(
            f"{option.place}: write NAME=VALUE, and check for a colon or a no-break space"
        )

    prefix, _, rest = spelled.partition("-")
    is_negated = prefix in ("skip", "disable")
    name = _full_name(rest if is_negated or prefix == "enable" else spelled, option.place)

    if name in _SWITCHES:
        is_on = _IS_ON.get("on" if option.value is None else option.value.lower())
        if is_on is None:
            raise ConfigError(f"{option.place}: {name} must be on or off")
        return {name: "on" if is_on != is_negated else "off"}

    asks_for_password = name == "password" and option.value is None and not is_negated
    prepares_a_shell = name == "init-command" and option.group in _GROUPS_OF_THE_PROGRAM
    if asks_for_password or prepares_a_shell:  # Both are meant for a person at a terminal.
        return {}

    if name in _TEXTS:
        if is_negated:
            return {name: ""}
        if option.value is None:
            raise ConfigError(f"{option.place}: {name} has no value; write {name}=VALUE")
        if name.startswith("ssl-"):
            return {name: option.value, "ssl": "on"}
        return {name: option.value}

    if name.startswith(("ssl-", "tls-")):  # To skip it could mean to trust a server too much.
        supported = ", ".join(it for it in _OBEYED if it.startswith("ssl"))
        raise ConfigError(f"{option.place}: lychgate cannot obey {name}; it knows {supported}")
    return {}


def _full_name(name: str, place: str) -> str:
    """Return the option that a name stands for, since any unique beginning of one will do."""
    candidates = [known for known in _OBEYED if known.startswith(name)]
    if name in _OBEYED or not candidates:
        return name
    if len(candidates) > 1:
        raise ConfigError(f"{place}: the name of this option is ambiguous; write it in full")
    return candidates[0]


def options_in(path: Path, depth: int = 0) -> Iterator[Option]:
    """Yield the options of all groups in their order, with those of the included files."""
    group = None
    text = _text_of(path, is_included=depth > 0)
    for number, whole_line in enumerate(re.split(r"\r\n?|\n", text), start=1):
        line = whole_line.strip(whitespace)
        place = f"{path}, line {number}"
        if not line or line.startswith(("#", ";")):
            continue

        if line.startswith(("!", "?")):
            if depth == _INCLUDES_DEPTH_MAX:
                raise ConfigError(f"{place}: the files include each other too deeply")
            for included in _included(line, place):
                yield from options_in(included, depth + 1)
        elif line.startswith("["):
            name, bracket, _ = line[1:].partition("]")
            if not bracket:
                raise ConfigError(f"{place}: the name of the group lacks its ]")
            group = name.rstrip(whitespace).lower()
        elif group is None:
            raise ConfigError(f"{place}: this option is in no group; put [client] above it")
        else:
            yield Option(group, *_name_and_value(line), place)


def _text_of(path: Path, is_included: bool) -> str:
    """Return a file's text. Bytes that are not UTF-8 survive, since a password may have any."""
    try:
        mode = path.stat().st_mode
        data = _read_pipe(path) if stat.S_ISFIFO(mode) else path.read_bytes()
    except OSError as error:
        if is_included and error.errno in _NOT_FOR_US:
            return ""
        raise ConfigError(f"the option file {path} cannot be read: {error.strerror}") from error

    if stat.S_ISREG(mode) and mode & stat.S_IWOTH:
        raise ConfigError(f"MariaDB ignores {path}, because every user may write it; chmod o-w it")
    if b"\0" in data:
        raise ConfigError(f"{path} has null bytes, as UTF-16 does; save it as UTF-8")
    return data.decode("utf-8-sig", "surrogateescape")


@cache
def _read_pipe(path: Path) -> bytes:
    """Read a pipe such as /dev/stdin, and keep its bytes for the next connection."""
    return path.read_bytes()


def _included(line: str, place: str) -> list[Path]:
    """Return the files that `!include` or `!includedir` names.

    With `?` in place of `!`, MariaDB skips what it may not read. We always do that.
    """
    directive = re.fullmatch(r"[!?]\s*(include|includedir)\s+(.+)", line)
    if directive is None:
        raise ConfigError(f"{place}: write !include FILE or !includedir DIRECTORY")

    # As in `mariadb`, `..` removes the name before it, even if that is a link or is missing.
    named = Path(os.path.normpath(os.path.expanduser(directive[2])))
    if directive[1] == "include":
        return [named]

    try:
        return sorted(file for file in named.iterdir() if file.name.endswith(".cnf"))
    except OSError as error:
        if error.errno in _NOT_FOR_US:
            return []
        raise ConfigError(f"{place}: {named} cannot be read: {error.strerror}") from error


def _name_and_value(line: str) -> tuple[str, str | None]:
    """Split an option at its `=`, and remove the comment, the quotes and the escapes."""
    before_comment = _BEFORE_COMMENT.match(line)
    assert before_comment is not None, "the pattern matches the empty text"
    name, equals, value = (part.strip(whitespace) for part in before_comment[0].partition("="))
    if not equals:
        return name, None

    if len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
        value = value[1:-1]
    return name, re.sub(r"\\(.)", lambda escape: _ESCAPES.get(escape[1], escape[0]), value)
