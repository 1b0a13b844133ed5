"""Applies each recorded system call to the recorder of the simulated disk.

Rules of this file
  * A call that failed has no effect, but for the fsync of a file: what it was to make durable is
    lost until it is written anew, and the cache shows it as clean (F2). A failed fsync of a
    directory makes nothing durable, and the next one that works does: see `_lose`.
  * Whatever changes a file of the world and is not listed here, or is listed and cannot be followed
    (bytes that strace does not show, a writable shared mapping), raises `NotUnderstood` with the
    name of the call. SQLite's `-shm` is excepted: it is rebuilt on opening.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from lychgate_conformance.blackbox import data_calls
from lychgate_conformance.blackbox.descriptors import MAKERS
from lychgate_conformance.blackbox.effects import Effects, NotUnderstood
from lychgate_conformance.blackbox.strace import Syscall, TraceError, descriptor_of, path_of
from lychgate_conformance.crash.micro_ops import Ack, EntryAdd, OpKind, Rename, Scope, Sync
from lychgate_conformance.crash.paths import dirty_units


def apply(effects: Effects, call: Syscall) -> None:
    """Do what a call did. NotUnderstood when that is not known."""
    if not call.worked:
        if call.name in ("fsync", "fdatasync") and call.error in LOSES:
            _lose(effects, call)
        return
    handler = _HANDLERS.get(call.name)
    if handler is None:
        raise NotUnderstood(call, "an unknown call")
    try:
        handler(effects, call)
    except TraceError as error:
        raise NotUnderstood(call, error.args[0]) from error
    except OSError as error:
        what = f"it worked, and by the trace it should not: {error}"
        raise NotUnderstood(call, what) from error


# --- names ------------------------------------------------------------------------------------


def _rename_or_link(effects: Effects, call: Syscall) -> None:
    old, new = effects.paths(call)
    if old is None and new is None:
        return
    if old is None or new is None:
        raise NotUnderstood(call, "a name moves across the border of the store's directory")
    if call.name == "renameat2" and call.args[4] not in ("0", "RENAME_NOREPLACE"):
        raise NotUnderstood(call, f"the flags {call.args[4]}")
    if call.name.startswith("rename"):
        effects.machine.rename(old, new)
        return
    node = effects.machine.look_up(old)
    assert node is not None, "the call worked"
    effects.disk.link(*effects.machine.parent_of(new), node.number)


def _unlink(effects: Effects, call: Syscall) -> None:
    (path,) = effects.paths(call)
    if path is None:
        return
    if call.name == "rmdir" or (call.name == "unlinkat" and "AT_REMOVEDIR" in call.args[2]):
        effects.disk.unlink(*effects.machine.parent_of(path))
        effects.machine.forget_paths()
    else:
        effects.machine.unlink(path)


def _mkdir(effects: Effects, call: Syscall) -> None:
    (path,) = effects.paths(call)
    if path is not None:
        effects.machine.make_dir(path)


def _symlink(effects: Effects, call: Syscall) -> None:
    (path,) = effects.paths(call)
    if path is None:
        return
    target = path_of(call.args[0])
    if os.path.isabs(target):
        raise NotUnderstood(call, "a symlink to an absolute path")
    parent, last = effects.machine.parent_of(path)
    effects.disk.create(parent, last, OpKind.LINK, target)


def _mknod(effects: Effects, call: Syscall) -> None:
    (path,) = effects.paths(call)
    if path is not None:
        raise NotUnderstood(call, "a special file")


# --- syncs, mappings, processes ---------------------------------------------------------------


def _fsync(effects: Effects, call: Syscall) -> None:
    opened = effects.opened(call, call.args[0])
    if opened is None:
        return
    if effects.disk.nodes[opened.inode].kind is OpKind.DIR:
        effects.disk.sync(Scope.DIR, opened.inode, _is_hollow(effects, opened.inode))
        return
    effects.disk.sync(Scope.DATA if call.name == "fdatasync" else Scope.FILE, opened.inode)


def _is_hollow(effects: Effects, directory: int) -> bool:
    """Whether this fsync would return 0 on btrfs, and make nothing durable: after one that failed,
    when nothing was changed since. Measured with `./dev litmus`' device, some writes of which
    failed. What was fsynced under its new name is durable there, and where a file was fsynced and
    then renamed, the second fsync of the directory fails, too."""
    log, failed = effects.disk.log, effects.failed.get(directory)
    if failed is None or not all(isinstance(it, (Ack, Sync)) for it in log[failed:]):
        return False
    syncs = [it for it in log[:failed] if isinstance(it, Sync)]
    durable = [it.index for it in syncs if it.inode == directory or it.scope is Scope.ALL]
    last = max(durable, default=-1)
    synced = {it.inode for it in syncs if it.index > last}
    added = [it.inode for it in log[last + 1 : failed] if isinstance(it, (EntryAdd, Rename))]
    return synced.isdisjoint(added)


LOSES = frozenset(("EIO", "ENOSPC", "EDQUOT", "EROFS"))
"""Errors of a sync after which the kernel tries no more."""


def _lose(effects: Effects, call: Syscall) -> None:
    """The pages of a file are lost; the entries of a directory are only not durable.

    On Linux 7.3, ext4, xfs and btrfs allow no change after the failed fsync of a directory, and on
    the first two every later fsync fails. A run that goes on is a state of none of them: no blame.
    """
    opened = effects.opened(call, call.args[0])
    if opened is None:
        return
    if effects.disk.nodes[opened.inode].kind is OpKind.DIR:
        effects.failed[opened.inode] = len(effects.disk.log)
        return
    units = frozenset(dirty_units(effects.disk, opened.inode))
    effects.disk.sync_failed(opened.inode, lost_units=units)


def _sync(effects: Effects, call: Syscall) -> None:
    if call.name == "sync" or effects.opened(call, call.args[0]) is not None:
        effects.disk.sync(Scope.ALL)


def _mmap(effects: Effects, call: Syscall) -> None:
    if "PROT_WRITE" not in call.args[2] or "MAP_SHARED" not in call.args[3]:
        return
    where = descriptor_of(call.args[4])
    opened = None if where.number < 0 else effects.opened(call, call.args[4])
    if opened is not None and not where.path.endswith(effects.rebuilt):
        raise NotUnderstood(call, f"a writable shared mapping of {where.path}")


def _ioctl(effects: Effects, call: Syscall) -> None:
    if len(call.args) > 1 and call.args[1] in ("FIOCLEX", "FIONCLEX"):
        effects.close_on_exec(call, call.args[1] == "FIOCLEX")
    elif len(call.args) > 1 and call.args[1] in ("FICLONE", "FICLONERANGE", "FIDEDUPERANGE"):
        if effects.opened(call, call.args[0]) is not None:
            raise NotUnderstood(call, f"{call.args[1]} into the store")


def _chdir(effects: Effects, call: Syscall) -> None:
    place = effects.processes.thread(call.pid).place
    if call.name == "fchdir":
        place.directory = descriptor_of(call.args[0]).path
    else:
        place.directory = os.path.normpath(os.path.join(place.directory, path_of(call.args[0])))


def _ring(effects: Effects, call: Syscall) -> None:
    if call.name == "io_uring_setup" and "IORING_SETUP_SQPOLL" not in " ".join(call.args):
        return  # made by many runtimes and used by few; io_uring_enter is what counts
    raise NotUnderstood(call, "writes that no call shows")


def _stranger(effects: Effects, call: Syscall) -> None:
    raise NotUnderstood(call, "files are no longer where paths say")


_HANDLERS: dict[str, Callable[[Effects, Syscall], None]] = {
    "open": data_calls.open_,
    "openat": data_calls.open_,
    "openat2": data_calls.open_,
    "creat": data_calls.open_,
    "close": data_calls.close,
    "close_range": data_calls.close_range,
    "dup": data_calls.dup,
    "dup2": data_calls.dup,
    "dup3": data_calls.dup,
    "fcntl": data_calls.fcntl,
    "read": data_calls.read,
    "readv": data_calls.read,
    "lseek": data_calls.lseek,
    "write": data_calls.write,
    "writev": data_calls.write,
    "pwrite64": data_calls.write,
    "pwritev": data_calls.write,
    "pwritev2": data_calls.write,
    "sendfile": data_calls.copy,
    "copy_file_range": data_calls.copy,
    "splice": data_calls.splice,
    "ftruncate": data_calls.ftruncate,
    "truncate": data_calls.truncate,
    "fallocate": data_calls.fallocate,
    **dict.fromkeys(("rename", "renameat", "renameat2", "link", "linkat"), _rename_or_link),
    "unlink": _unlink,
    "unlinkat": _unlink,
    "rmdir": _unlink,
    "mkdir": _mkdir,
    "mkdirat": _mkdir,
    "symlink": _symlink,
    "symlinkat": _symlink,
    "mknod": _mknod,
    "mknodat": _mknod,
    "fsync": _fsync,
    "fdatasync": _fsync,
    "sync": _sync,
    "syncfs": _sync,
    "mmap": _mmap,
    "ioctl": _ioctl,
    "chdir": _chdir,
    "fchdir": _chdir,
    "io_uring_setup": _ring,
    "io_uring_enter": _ring,
    "io_submit": _ring,
    "open_by_handle_at": _ring,
    "pidfd_getfd": _ring,
    "chroot": _stranger,
    "pivot_root": _stranger,
    "mount": _stranger,
    "umount2": _stranger,
    **dict.fromkeys(MAKERS, lambda it, call: it.processes.made(call)),
    **dict.fromkeys(("execve", "execveat"), lambda it, call: it.processes.executed(call.pid)),
}

RECORDED = tuple(_HANDLERS)
"""The calls that a recording asks strace for."""

RAW = ("read", "readv")
"""Calls of which only descriptor and result matter: the bytes stay out of the trace."""

MUTATING = frozenset(
    (
        "open",
        "openat",
        "openat2",
        "creat",
        "write",
        "writev",
        "pwrite64",
        "pwritev",
        "pwritev2",
        "sendfile",
        "copy_file_range",
        "ftruncate",
        "truncate",
        "fallocate",
        "rename",
        "renameat",
        "renameat2",
        "link",
        "linkat",
        "unlink",
        "unlinkat",
        "rmdir",
        "mkdir",
        "mkdirat",
        "symlink",
        "symlinkat",
        "fsync",
        "fdatasync",
        "sync",
        "syncfs",
    )
)
"""Calls that change what a crash may leave, where they touch the store."""
