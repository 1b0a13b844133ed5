"""Another boot, as far as an adapter can tell: in mounts of its own it finds another boot id."""

from __future__ import annotations

import functools
import os
import shutil
import subprocess

_BOOT_ID = "/proc/sys/kernel/random/boot_id"
_REBOOT = """id=$(mktemp) && echo "$1" > "$id" && mount --bind "$id" "$2"
failed=$?; rm "$id"; shift 2; [ $failed = 0 ] && exec "$@"
"""


def reboot_words(boot: int) -> tuple[str, ...]:
    """Words that run a command after so many reboots; none where mounts are not allowed."""
    return _words(boot) if boot and can_reboot() else ()


def _words(boot: int) -> tuple[str, ...]:
    boot_id = f"{boot:08x}-0000-4000-8000-000000000000"
    return "unshare", "--mount", "sh", "-c", _REBOOT, "sh", boot_id, _BOOT_ID


@functools.cache
def can_reboot() -> bool:
    """Whether processes with another boot id can be had here."""
    if shutil.which("unshare") is None or not os.path.exists(_BOOT_ID):
        return False
    tried = subprocess.run([*_words(0), "cat", _BOOT_ID], capture_output=True, text=True)
    return tried.stdout.startswith("00000000-")
