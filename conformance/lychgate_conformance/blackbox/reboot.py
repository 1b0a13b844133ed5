"""Simulates a reboot: the adapter runs in a mount namespace that shows another boot id."""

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
    """Return the prefix that runs a command as after `boot` reboots, or () if we cannot mount."""
    return _words(boot) if boot and can_reboot() else ()


def _words(boot: int) -> tuple[str, ...]:
    boot_id = f"{boot:08x}-0000-4000-8000-000000000000"
    return "unshare", "--mount", "sh", "-c", _REBOOT, "sh", boot_id, _BOOT_ID


@functools.cache
def can_reboot() -> bool:
    """Return True if this machine lets us give a process another boot id."""
    if shutil.which("unshare") is None or not os.path.exists(_BOOT_ID):
        return False
    tried = subprocess.run([*_words(0), "cat", _BOOT_ID], capture_output=True, text=True)
    return tried.stdout.startswith("00000000-")
