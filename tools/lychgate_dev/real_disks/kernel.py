"""The system calls that Python lacks: mount, unshare, prctl, syncfs and loop devices.

They work only on Linux. Every function raises OSError if its call fails.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import stat
import struct

RDONLY = 1
_REC_PRIVATE = 0x4000 | 0x40000
_CLONE_NEWNS = 0x20000
_DETACH = 2
_PR_SET_PDEATHSIG = 1
_SYNC_RANGE_ALL = 1 | 2 | 4  # The flags mean: wait before, write, and wait after.

_LOOP_CTL_GET_FREE = 0x4C82
_LOOP_CONFIGURE = 0x4C0A
_LOOP_MAJOR = 7
_LO_AUTOCLEAR = 4
_LO_DIRECT_IO = 16
_LOOP_CONFIG_BYTES = 304
_LOOP_CONFIG_FD_OFFSET = 0
_LOOP_CONFIG_FLAGS_OFFSET = 60
_LOOP_TRIES = 20
_BLKFLSBUF = 0x1261

_BTRFS_START_SYNC = 0x80089418
_BTRFS_WAIT_SYNC = 0x40089416

_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, what: str) -> None:
    if result != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code), what)


def mount(source: str, target: str, kind: str, flags: int = 0, data: str = "") -> None:
    """Call mount(2)."""
    result = _libc.mount(
        os.fsencode(source),
        os.fsencode(target),
        kind.encode(),
        ctypes.c_ulong(flags),
        data.encode() or None,
    )
    _check(result, target)


def unmount(target: str, lazily: bool = False) -> None:
    """Call umount2(2). With `lazily`, detach the file system even if it is still in use."""
    _check(_libc.umount2(os.fsencode(target), _DETACH if lazily else 0), target)


def own_mounts() -> None:
    """Give this process its own mount namespace, so that nobody else sees or keeps its mounts."""
    _check(_libc.unshare(_CLONE_NEWNS), "a mount namespace")
    mount("none", "/", "none", _REC_PRIVATE)


def die_with_parent(signal_number: int) -> None:
    """Have the kernel send this process a signal when its parent ends, however it ends."""
    _check(_libc.prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal_number), 0, 0, 0), "prctl")


def sync_filesystem(descriptor: int) -> None:
    """Call syncfs(2), which makes everything on this one file system durable."""
    _check(_libc.syncfs(descriptor), "syncfs")


def write_back(descriptor: int) -> None:
    """Call sync_file_range(2), which writes the dirty pages of a file but not its metadata."""
    zero = ctypes.c_int64(0)
    _check(_libc.sync_file_range(descriptor, zero, zero, _SYNC_RANGE_ALL), "sync_file_range")


def btrfs_commit(descriptor: int) -> None:
    """Commit the running transaction without writing data first, as the timer of btrfs does."""
    transaction = bytearray(8)
    fcntl.ioctl(descriptor, _BTRFS_START_SYNC, transaction)
    fcntl.ioctl(descriptor, _BTRFS_WAIT_SYNC, bytes(transaction))


class Loop:
    """A loop device on a file. The device detaches when its last user closes it."""

    def __init__(self, backing: str, node: str) -> None:
        """Create the device node at the path `node`. Raise OSError if no loop device is free."""
        self.node = node
        self._fd = -1
        control = os.open("/dev/loop-control", os.O_RDWR | os.O_CLOEXEC)
        try:
            for tries_left in reversed(range(_LOOP_TRIES)):
                number = fcntl.ioctl(control, _LOOP_CTL_GET_FREE)
                os.mknod(node, stat.S_IFBLK | 0o600, os.makedev(_LOOP_MAJOR, number))
                try:
                    self._attach(backing)
                    return
                except OSError as error:
                    self.close()
                    # EBUSY means that another process has taken this device first.
                    if error.errno != errno.EBUSY or not tries_left:
                        raise
        finally:
            os.close(control)

    def _attach(self, backing: str) -> None:
        """Open the loop device, and let it keep its blocks in the file `backing`."""
        self._fd = os.open(self.node, os.O_RDWR | os.O_CLOEXEC)
        file = os.open(backing, os.O_RDWR | os.O_CLOEXEC)
        try:
            # The device detaches at its last close, and bypasses the page cache of the file.
            flags = _LO_AUTOCLEAR | _LO_DIRECT_IO
            config = bytearray(_LOOP_CONFIG_BYTES)  # See `struct loop_config` in <linux/loop.h>.
            struct.pack_into("<I", config, _LOOP_CONFIG_FD_OFFSET, file)
            struct.pack_into("<I", config, _LOOP_CONFIG_FLAGS_OFFSET, flags)
            fcntl.ioctl(self._fd, _LOOP_CONFIGURE, bytes(config))
        finally:
            os.close(file)

    def forget_cache(self) -> None:
        """Write back and drop the kernel's cache of the device."""
        fcntl.ioctl(self._fd, _BLKFLSBUF, 0)

    def close(self) -> None:
        """Close the device. It detaches now, unless a file system is mounted on it."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
        if os.path.lexists(self.node):
            os.unlink(self.node)
