"""Checks the place of a store: its directory, its file system, the free space and the boot id."""

from __future__ import annotations

import grp
import os
import pwd
import shlex
import stat
import sys
from dataclasses import dataclass

from lychgate_tools.operate.doctor.check import FAILS, NOTE, OK, UNKNOWN, WARNING, Check
from lychgate_tools.operate.doctor.mounts import Mount, mount_of

_LOCAL = frozenset(
    "ext3 ext4 xfs btrfs f2fs zfs bcachefs jfs nilfs2 apfs hfs ufs ffs hammer2".split()
)
_NETWORK = frozenset(
    "nfs nfs4 cifs smb3 smbfs smb2 9p afs ceph glusterfs lustre gpfs ocfs2 gfs2 beegfs "
    "virtiofs vboxsf vmhgfs prl_fs drvfs davfs orangefs pvfs2".split()
)
_MEMORY = frozenset(("tmpfs", "ramfs", "devtmpfs", "rootfs"))
_FAT = frozenset(("vfat", "msdos", "exfat", "fat"))
_NO_BARRIER = frozenset(("nobarrier", "barrier=0", "barrier=none"))
_FREES_EARLY = "data=writeback"

_FREE_BYTES_MIN = 100 * 1024 * 1024
_FREE_INODES_MIN = 1000

_MOVE = "keep the store on a local disk with ext4, XFS or Btrfs"
_VOLUME = "mount a volume into the container, and keep the store there"
_ROOM = "free some space, or give the store a volume of its own"
_USER = "run this as the user of the program, or give the directory to that user"
_NAME = "name a directory, or a path at which one can be created"

_BOOT_ID = "/proc/sys/kernel/random/boot_id"


@dataclass(frozen=True, slots=True)
class StorePlace:
    """Describes the directory, or the nearest one above it that exists."""

    directory: str
    exists: bool


def find_place(path: str) -> tuple[StorePlace | None, list[Check]]:
    """Find the directory to examine. Return None and a failed check if no store can be there."""
    if not path or "\0" in path:
        return None, [Check("path", FAILS, "the path is empty or contains a NUL", _NAME)]
    real = os.path.realpath(path)
    here = real
    while True:
        try:
            found = os.stat(here)
            break
        except FileNotFoundError:
            here = os.path.dirname(here)
        except OSError as error:
            return None, [Check("path", FAILS, f"{here}: {error.strerror}", _NAME)]
    if not stat.S_ISDIR(found.st_mode):
        return None, [Check("path", FAILS, f"{here} is not a directory", _NAME)]
    if here == real:
        text = real if real == os.path.abspath(path) else f"{real} (through a symlink)"
        return StorePlace(here, True), [Check("path", OK, text)]
    text = f"{real} does not exist; the store will create it below {here}, with mode 0700"
    return StorePlace(here, False), [Check("path", OK, text)]


def look(place: StorePlace) -> list[Check]:
    """Run the checks that do not need to write."""
    return [
        *_file_system(place.directory),
        *_room(place.directory),
        *_permissions(place),
        _boot_id(),
    ]


# --- file system ------------------------------------------------------------------------------


def _file_system(directory: str) -> list[Check]:
    mount = mount_of(directory)
    if mount is None:
        state = NOTE if sys.platform == "darwin" else UNKNOWN
        text = "its type is unknown, because /proc/self/mountinfo does not list it"
        return [Check("file system", state, text, "make sure that it is a local file system")]
    checks = [judge_mount(mount)]
    if "ro" in mount.options.split(","):
        text = f"{mount.point} is mounted read-only"
        fix = f"mount -o remount,rw {shlex.quote(mount.point)}"
        checks.append(Check("mount", FAILS, text, fix))
    return checks


def judge_mount(mount: Mount) -> Check:
    """Say whether the guarantees hold on this type of file system, with these options."""
    state, text, fix = _judge_kind(mount)
    return Check("file system", state, f"{mount.kind} on {mount.point}: {text}", fix)


def _judge_kind(mount: Mount) -> tuple[str, str, str]:
    kind, options = mount.kind, frozenset(mount.options.split(","))
    if kind in _MEMORY:
        return FAILS, "it is in memory, so nothing survives a power cut", _MOVE
    if kind in _FAT:
        return FAILS, "it has no journal, so a crash during a rename may leave neither file", _MOVE
    if options & _NO_BARRIER:
        text = "it is mounted without barriers, so an fsync may not reach the disk"
        return FAILS, text, "mount it with barriers, which is the default"
    if _FREES_EARLY in options:
        text = f"with {_FREES_EARLY}, a power cut may bring back a replaced file, with damage"
        return FAILS, text, "mount it with data=ordered, which is the default"
    if kind == "overlay":
        if "volatile" in options:
            return FAILS, "it is mounted with `volatile`, which ignores every fsync", _VOLUME
        text = "it is probably a container's own layer, which is deleted with the container"
        return UNKNOWN, text, _VOLUME
    if kind in _NETWORK:
        text = "it is shared, so locks, renames and fsyncs depend on its server"
        return UNKNOWN, text, _MOVE
    if kind == "fuse" or kind.startswith("fuse"):
        return UNKNOWN, "it runs in user space, so its program decides what an fsync does", _MOVE
    if kind in _LOCAL:
        return OK, "it is a local file system", ""
    return UNKNOWN, "lychgate does not know this type of file system", _MOVE


# --- room, permissions, boot ------------------------------------------------------------------


def _room(directory: str) -> list[Check]:
    try:
        found = os.statvfs(directory)
    except OSError as error:
        return [Check("room", UNKNOWN, f"statvfs failed: {error.strerror}", "check it with df")]
    free = found.f_bavail * found.f_frsize
    inodes = f"{found.f_favail:,} inodes" if found.f_files else "inodes as needed"
    text = f"{free // 1_000_000:,} MB and {inodes} free"
    if free == 0 or (found.f_files and found.f_favail == 0):
        return [Check("room", FAILS, f"{text}, so no task can be added", _ROOM)]
    if free < _FREE_BYTES_MIN or (found.f_files and found.f_favail < _FREE_INODES_MIN):
        more = "a compaction needs room for a second copy of the dead tasks"
        return [Check("room", WARNING, f"{text}, which is little; {more}", _ROOM)]
    return [Check("room", OK, text)]


def _others_may_write(found: os.stat_result) -> bool:
    """Return True if a user other than the owner and root may write, also through the group."""
    if not found.st_mode & stat.S_IWGRP or found.st_mode & stat.S_IWOTH:
        return bool(found.st_mode & stat.S_IWOTH)
    users = pwd.getpwall()
    members = {user.pw_name for user in users if user.pw_gid == found.st_gid}
    members |= {
        name for group in grp.getgrall() if group.gr_gid == found.st_gid for name in group.gr_mem
    }
    return bool(members - {user.pw_name for user in users if user.pw_uid in (0, found.st_uid)})


def _permissions(place: StorePlace) -> list[Check]:
    try:
        found = os.stat(place.directory)
    except OSError as error:
        return [Check("permissions", UNKNOWN, f"stat failed: {error.strerror}", _USER)]
    if not os.access(place.directory, os.R_OK | os.W_OK | os.X_OK):
        text = f"this user may not read and write {place.directory}"
        return [Check("permissions", FAILS, text, _USER)]
    mode = stat.S_IMODE(found.st_mode)
    # Other users could add a link or delete a file (D38).
    if place.exists and _others_may_write(found):
        text = f"with mode {mode:04o}, other users can add and delete files in the directory"
        return [Check("permissions", FAILS, text, f"chmod go-w {shlex.quote(place.directory)}")]
    return [Check("permissions", OK, f"this user may read and write (mode {mode:04o})")]


def _boot_id() -> Check:
    try:
        with open(_BOOT_ID, encoding="ascii") as file:
            known = bool(file.read().strip())
    except OSError:
        known = False
    if known:
        return Check("boot id", OK, "it is readable, so a worker can tell that the host restarted")
    text = "there is none, so the dead-letter file is copied whenever another process changes it"
    return Check("boot id", WARNING, text, "none is needed, because this costs only time")
