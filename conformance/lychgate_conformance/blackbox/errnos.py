"""Lists the errors that each call can return, on a local file system and on a connection (level 4).

An error is listed if a correct program must expect it, because it comes from the device, the space,
the quota, a limit, a permission, a lock or a signal. Errors that only a wrong argument causes
(EBADF, EINVAL, EFAULT) are not listed. The sources are man-pages 6 and POSIX.1-2024. A file that is
already open gets EROFS if the file system has made itself read-only after an error of its own, as
ext4 does with `errors=remount-ro` or an aborted journal.

If there is no time for all errors of a call, the first ones are tried. EINTR and EAGAIN are
injected only once, because a program may rightly retry them for ever. Any other error of a send or
a receive ends the connection, so `injector` really shuts it down.

These errors are left out:
  * Errors of `close`, because Linux frees the descriptor even then, whereas an injected error would
    leave it open. Local file systems report no error there.
  * EAGAIN of `read` and `write`, because regular files never return it.
  * Short reads and writes, because an injected count would move no bytes. `faults` makes real ones.
  * EINTR of `connect`, because the kernel would go on connecting, and an injected error would not.
"""

from __future__ import annotations

from dataclasses import dataclass

from lychgate_conformance.powercut.strace import Syscall
from lychgate_conformance.powercut.syscalls import RECEIVES, SENDS


@dataclass(frozen=True, slots=True)
class Errno:
    """Describes one error of one kind of call."""

    name: str
    reason: str
    passing: bool = False
    """This says whether the error is transient, so that it is never injected for a whole run."""
    gives: str = ""
    """What the call returns in place of an error: a number, or `all` that was to be sent."""
    ends: bool = False
    """This says whether the error ends its connection."""


_EIO = Errno("EIO", "the device failed")
_ENOSPC = Errno("ENOSPC", "no space is left")
_EDQUOT = Errno("EDQUOT", "the quota is used up")
_EROFS = Errno("EROFS", "the file system made itself read-only")
_EACCES = Errno("EACCES", "permissions were changed")
_EPERM = Errno("EPERM", "this user is not allowed to do it")
_EINTR = Errno("EINTR", "a signal arrived", passing=True)
_EMFILE = Errno("EMFILE", "the process has too many descriptors")
_ENFILE = Errno("ENFILE", "the system has too many open files")
_ENOMEM = Errno("ENOMEM", "the kernel has no memory")
_ENOLCK = Errno("ENOLCK", "the kernel has no memory for locks")
_EAGAIN = Errno("EAGAIN", "another process holds the lock", passing=True)
_EMLINK = Errno("EMLINK", "the file has too many names")
_EOPNOTSUPP = Errno("EOPNOTSUPP", "the file system does not support this call")
_EXDEV = Errno("EXDEV", "the kernel does not copy between these files")

# Programs have separate code for EINTR, so that error is among the first to be tried.
_WRITE = (_ENOSPC, _EINTR, _EIO, _EDQUOT, _EROFS)
_READ = (_EIO, _EINTR)
_NAME = (_EIO, _ENOSPC, _EACCES, _EROFS, _EDQUOT)
_GONE = (_EIO, _EACCES, _EROFS)
_LOOK = (_EACCES, _EIO, _ENOMEM)
_OPEN = (_EMFILE, _EACCES, _EIO, _ENFILE, _EINTR)
_MAKE = (_ENOSPC, _EMFILE, _EACCES, _EROFS, _EDQUOT, _EIO, _ENFILE, _EINTR)
_SYNC = (_EIO, _ENOSPC, _EDQUOT, _EROFS)
_OWNER = (_EPERM, _EIO, _EROFS)

_REFUSED = Errno("ECONNREFUSED", "no server listens")
_NO_SOCKET = Errno("ENOENT", "the server's socket is gone")
_BUSY = Errno("EAGAIN", "too many clients wait for the server", passing=True)
_UNREACHABLE = Errno("ENETUNREACH", "there is no route to the server")
_SLOW = Errno("ETIMEDOUT", "the server's host does not respond")
_ENOBUFS = Errno("ENOBUFS", "the kernel has no memory")
_ENOTCONN = Errno("ENOTCONN", "the server has gone already")
_SEVERED = (
    Errno("ECONNRESET", "the server has broken the connection off", ends=True),
    Errno("ETIMEDOUT", "nothing comes from the server any more", ends=True),
)
_LOST = Errno("lost", "it was sent, and never arrives", gives="all", ends=True)
_EPIPE = Errno("EPIPE", "the server has closed the connection", ends=True)
_END = Errno("end", "the server has closed the connection", gives="0", ends=True)

_BY_CALL: dict[str, tuple[Errno, ...]] = {
    **dict.fromkeys(("write", "writev", "pwrite64", "pwritev", "pwritev2"), _WRITE),
    "sendfile": (_ENOSPC, _EIO, _EDQUOT, _ENOMEM),
    "copy_file_range": (_ENOSPC, _EIO, _EDQUOT, _EOPNOTSUPP, _EXDEV),
    "fallocate": (_ENOSPC, _EOPNOTSUPP, _EIO, _EDQUOT, _EINTR),
    **dict.fromkeys(("ftruncate", "truncate"), (_EIO, _EROFS, _ENOSPC, _EINTR)),
    **dict.fromkeys(("fsync", "fdatasync", "syncfs"), _SYNC),
    **dict.fromkeys(("rename", "renameat", "renameat2"), _NAME),
    **dict.fromkeys(("link", "linkat"), (*_NAME, _EMLINK)),
    **dict.fromkeys(("symlink", "symlinkat", "mkdir", "mkdirat"), _NAME),
    **dict.fromkeys(("unlink", "unlinkat", "rmdir"), _GONE),
    **dict.fromkeys(("read", "readv", "pread64", "preadv", "preadv2"), _READ),
    **dict.fromkeys(("getdents64", "getdents"), (_EIO,)),
    **dict.fromkeys(("stat", "lstat", "newfstatat", "statx"), _LOOK),
    "fstat": (_ENOMEM, _EIO),
    **dict.fromkeys(("access", "faccessat", "faccessat2"), _LOOK),
    **dict.fromkeys(("readlink", "readlinkat"), _LOOK),
    **dict.fromkeys(("chmod", "fchmod", "fchmodat", "chown", "fchown", "fchownat"), _OWNER),
    "mmap": (_ENOMEM,),
}

OPENS = ("open", "openat", "openat2", "creat")
_RECORD_LOCKS = ("F_SETLK", "F_SETLKW", "F_OFD_SETLK", "F_OFD_SETLKW")

FAILING = (*_BY_CALL, *OPENS, "flock", "fcntl")
"""Errors are listed for these calls on files."""

_ON_CONNECTION: dict[str, tuple[Errno, ...]] = {
    "socket": (_EMFILE, _ENFILE, _ENOBUFS),
    **dict.fromkeys(SENDS, (_LOST, _EPIPE, *_SEVERED, _EINTR)),
    **dict.fromkeys(RECEIVES, (_SEVERED[0], _END, _SEVERED[1], _EINTR)),
    "shutdown": (_ENOTCONN,),
}

FAILING_ON_CONNECTIONS = (*_ON_CONNECTION, "connect")

STAYING = frozenset(
    (
        "pwrite64",
        "pwritev",
        "pwritev2",
        "ftruncate",
        "truncate",
        "fallocate",
        "fsync",
        "fdatasync",
        "rename",
        "renameat",
        "renameat2",
        "link",
        "linkat",
        "symlink",
        "symlinkat",
        "mkdir",
        "mkdirat",
        "unlink",
        "unlinkat",
        "rmdir",
        "flock",
    )
)
"""These calls are also tried with an error that lasts until the end of the script."""


def errnos_of(call: Syscall, connected: bool = False) -> tuple[Errno, ...]:
    """Return the errors that a call can have. `connected` says that it is on a connection."""
    text = " ".join(call.args)
    if connected and call.name == "connect":
        other = (_NO_SOCKET, _BUSY) if "AF_UNIX" in text else (_SLOW, _UNREACHABLE)
        return (_REFUSED, *other)
    if connected:
        return _ON_CONNECTION.get(call.name, ())
    if call.name in OPENS:
        return _MAKE if call.name == "creat" or "O_CREAT" in text else _OPEN
    if call.name == "flock":
        if "LOCK_UN" in text:
            return ()  # Unlocking cannot fail.
        return (_EAGAIN, _ENOLCK, _EINTR) if "LOCK_NB" in text else (_ENOLCK, _EINTR)
    if call.name == "fcntl":
        if call.args[1] not in _RECORD_LOCKS or "F_UNLCK" in text:
            return ()
        return (_ENOLCK, _EINTR) if call.args[1].endswith("W") else (_EAGAIN, _ENOLCK, _EINTR)
    return _BY_CALL.get(call.name, ())
