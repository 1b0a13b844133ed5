"""Keep passwords out of reports, which CI keeps and users paste into public bug reports.

A password in an adapter's command can take any form, such as `-pSECRET` or a bare word. So we do
not look for it. We show only the words that we know to be something else, and treat all others as
secret, also where the adapter repeats them in an error.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from urllib.parse import unquote

from lychgate_conformance.errors import UsageError

HIDDEN = "***"

_LAUNCHERS = ("run", "exec", "-m", "-jar", "-cp")
"""The words after which a command names its real program, as in `bundle exec ruby`."""
_NAME = re.compile(r"[\w./][\w./+-]*")
_SCRIPT = re.compile(r"[\w./][\w./-]*\.(py|m?js|ts|rb|sh|php|pl|lua|exs|jar)")
_OPTION = re.compile(r"-[A-Za-z]|--[a-z-]*")
_PIECE = re.compile(r"[^\W_]+")
_PIECE_LENGTH_MIN = 4
"""A shorter piece of a secret would also match ordinary words."""

# A password may contain any character if somebody has forgotten to encode it, even "/" and "@".
_PASSWORD_IN_URL = re.compile(r"(://[^\s:/]*:)(\S+)(?=@)")
_PASSWORD_AS_PARAMETER = re.compile(r"(?i)(password=)('[^']*'|[^\s&]+)")

# These match in a command whose words are joined by NUL. A word may itself be a line of the shell.
_TELLING_NAME = r"(?:^|[\0 ])(?:[\w.-]*(?:pass|pwd|secret|token)[\w-]*|--auth(?!=))"
_NAMED_PASSWORD = re.compile(rf"(?i){_TELLING_NAME}(?:[=\0]([^\0]+)| +([^\0 ]+))")


def shown_command(command: Sequence[str]) -> list[str]:
    """Return the words of a command, with `***` for all but programs, paths and options' names."""
    shown = []
    for index, word in enumerate(command):
        name, _, value = word.partition("=")
        if _OPTION.fullmatch(word) or _is_path(word) or _names_the_program(command, index):
            shown.append(word)
        elif _OPTION.fullmatch(name):
            shown.append(word if _is_path(value) else f"{name}={HIDDEN}")
        else:
            shown.append(HIDDEN)
    return shown


def _is_path(word: str) -> bool:
    """Tell whether a word is a path. A password such as `test` may name a directory by chance."""
    return ("." in word or "/" in word) and os.path.exists(word)


def _names_the_program(command: Sequence[str], index: int) -> bool:
    """Tell whether the word at `index` says what to run. That need not exist, as after a typo."""
    word = command[index]
    if word in _LAUNCHERS or (index == 1 and _SCRIPT.fullmatch(word)):
        return True
    if index > 0 and command[index - 1] == "-m":  # Other programs have other uses for it.
        return bool(_NAME.fullmatch(word)) and any("python" in each for each in command[:index])
    if index == 0 or command[index - 1] in _LAUNCHERS:
        return bool(_NAME.fullmatch(word))
    return command[index - 1].endswith("python_adapter.py")  # Ours takes `module:factory`.


def secrets_in(command: Sequence[str]) -> list[str]:
    """Return the texts that `shown_command` hides, also as a URL's parser or JSON spells them."""
    secrets = []
    for word, shown in zip(command, shown_command(command), strict=True):
        if shown != word:
            secret = word.removeprefix(shown.removesuffix(HIDDEN))
            secrets += [match[2] for match in _PASSWORD_IN_URL.finditer(secret)]  # It may be short.
            secrets += [secret, unquote(secret), json.dumps(secret)[1:-1]]
    return secrets


def secrets_of_server(command: Sequence[str]) -> list[str]:
    """Return the values in a server's command whose names tell that they are passwords.

    Its other values are settings such as `--appendfsync always`, which a finding must show.
    """
    values = [match[1] or match[2] for match in _NAMED_PASSWORD.finditer("\0".join(command))]
    return [value for value in values if not _is_path(value)]


def shown_server_command(command: Sequence[str]) -> list[str]:
    """Return the words of a server's command, with `***` for each of its secrets."""

    def shown(match: re.Match[str]) -> str:
        value = match[1] or match[2]
        return match[0] if _is_path(value) else match[0].removesuffix(value) + HIDDEN

    return _NAMED_PASSWORD.sub(shown, "\0".join(command)).split("\0")


def refuse_hidden(command: Sequence[str]) -> None:
    """Raise UsageError if the user has copied a command from a report, with `***` still in it."""
    if any(part == HIDDEN for word in command for part in re.split("[= ]", word)):
        raise UsageError(f"replace each {HIDDEN} with the argument that the report has hidden")


def without_passwords(text: str, secrets: Sequence[str] = ()) -> str:
    """Hide each word of a backend's text that has a piece of a secret.

    A URL may also have come from the environment, which we cannot search, so its password goes too.
    """

    def shown(match: re.Match[str]) -> str:
        return HIDDEN if _has_a_piece(match[0], secrets) else match[0]

    text = _PASSWORD_IN_URL.sub(rf"\1{HIDDEN}", text)
    text = _PASSWORD_AS_PARAMETER.sub(rf"\1{HIDDEN}", text)
    return re.sub(r"\S+", shown, text) if secrets else text


def _has_a_piece(word: str, secrets: Sequence[str]) -> bool:
    """Tell whether a word is a secret, or it or a run of its letters and digits is part of one."""
    value = word.partition("=")[2]
    unquoted = [text.strip("\"'`()[]{}<>.,:;") for text in (word, value)]
    for piece in filter(None, [*unquoted, *_PIECE.findall(word)]):
        is_long = len(piece) >= _PIECE_LENGTH_MIN
        if piece in secrets or (is_long and any(piece in secret for secret in secrets)):
            return True
    return False
