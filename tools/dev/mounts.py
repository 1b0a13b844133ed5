"""Finds the mount of a path in /proc/self/mountinfo (proc(5)). On other systems it is unknown."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass

_OCTAL = re.compile(r"\\([0-7]{3})")


@dataclass(frozen=True, slots=True)
class Mount:
    """Holds a mounted file system, as one line of mountinfo describes it."""

    point: str
    kind: str
    source: str
    options: str
    device: str  # The form is "major:minor".


def parse_mountinfo(lines: Iterable[str]) -> list[Mount]:
    """Return the mounts in the order of their lines. Skip a line that is not of this form:

    36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw,errors=continue
    """
    found: list[Mount] = []
    for line in lines:
        left, separator, right = line.rstrip("\n").partition(" - ")
        before, after = left.split(" "), right.split(" ")
        if separator and len(before) >= 6 and len(after) >= 2:
            options = _joined(before[5], after[2] if len(after) > 2 else "")
            found.append(Mount(_plain(before[4]), after[0], _plain(after[1]), options, before[2]))
    return found


def _joined(of_mount: str, of_super: str) -> str:
    """Join the options of the mount and of its superblock, without duplicates."""
    return ",".join(dict.fromkeys(filter(None, [*of_mount.split(","), *of_super.split(",")])))


def _plain(field: str) -> str:
    r"""Decode the octal escapes that mountinfo uses, such as \040 for a space."""
    return _OCTAL.sub(lambda match: chr(int(match.group(1), 8)), field)


def mount_of(path: str) -> Mount | None:
    """Return the mount that contains an existing path, or None if the system does not say."""
    try:
        with open("/proc/self/mountinfo", encoding="utf-8", errors="surrogateescape") as file:
            mounts = parse_mountinfo(file)
        device = os.stat(path).st_dev
    except OSError:
        return None
    real = os.path.realpath(path)
    above = [mount for mount in mounts if _is_above(mount.point, real)]
    # We prefer the path's own device, and then the longest mount point.
    same = [mount for mount in above if mount.device == f"{os.major(device)}:{os.minor(device)}"]
    # The sort is stable, so the later of two mounts on one point wins, as it does in the kernel.
    nearest = sorted(same or above, key=lambda mount: len(mount.point))
    return nearest[-1] if nearest else None


def _is_above(point: str, path: str) -> bool:
    return point == "/" or path == point or path.startswith(point + "/")
