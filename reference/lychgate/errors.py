"""The errors that the engine raises on purpose share one root, and each message says what to do.

After a failure, a caller needs to know `definite`. If it is True, the call has had no effect, and
may be repeated as it is. If it is False, the change may have happened, so a caller that repeats the
call must allow for a duplicate.
"""

from __future__ import annotations

import errno as _errno


class LychgateError(Exception):
    """All errors of lychgate derive from this one. `definite` means that nothing was changed."""

    definite: bool = True


def had_no_effect(error: BaseException) -> bool:
    """Return True if the call that raised this error, which may be foreign, changed nothing."""
    return getattr(error, "definite", False) is True


class ConfigError(LychgateError, ValueError):
    """An option or a declaration is invalid, and nothing was changed. Correct it."""


class UnsupportedPlatform(LychgateError):
    """The system lacks `flock` or the fsync of directories. Use Linux."""


class ClosedError(LychgateError):
    """The backend was closed. Open a new one."""


class Refused(LychgateError, ValueError):
    """An argument is invalid, too large or not encodable. Nothing was written; change it."""


class DeadTasksLockTimeout(LychgateError, TimeoutError):
    """The dead-letter store stayed locked for 5 s. Nothing was changed, so call again."""


class StorageError(LychgateError, OSError):
    """A system call on the store's files has failed.

    `action` says what the engine was doing, `cause` and `errno` give the system's reason, and
    `filename` is the file. If `definite` is False, the change may have been made all the same.
    `remedy` says what to do, and by default follows from `errno`.
    """

    def __init__(
        self, action: str, cause: OSError, path: str, definite: bool, remedy: str = ""
    ) -> None:
        code = cause.errno or 0
        what = "nothing was changed" if definite else "the change may or may not have happened"
        remedy = remedy or _REMEDIES.get(code, "fix the cause and call again")
        reason = cause.strerror or str(cause)
        where = f" at {path!r}" if path else ""
        message = f"{action} failed{where} ({reason}): {what}; {remedy}"

        super().__init__(code, message, path)
        self.action = action
        self.cause = OSError(code, reason)
        self.definite = definite
        self.remedy = remedy

    def __str__(self) -> str:
        return str(self.strerror)  # OSError would add the number, and name the file a second time.

    def __reduce__(self) -> tuple[object, ...]:  # The error must survive pickling.
        return type(self), (self.action, self.cause, self.filename, self.definite, self.remedy)


_REMEDIES = {
    _errno.ENOSPC: "free space on the device and call again",
    _errno.EDQUOT: "raise the quota or free space and call again",
    _errno.EMFILE: "raise the limit of open files (ulimit -n) and call again",
    _errno.ENFILE: "raise the system's limit of open files and call again",
    _errno.EACCES: "give this user access to the path (chown -R for its own store) and call again",
    _errno.EPERM: "remove what another user put there, or give it to this user (chown)",
    _errno.EROFS: "make the file system writable and call again",
    _errno.EIO: "look for a failed device in the kernel log; acknowledged records are kept",
    _errno.ENOENT: "create the directory again, or open a new backend",
    _errno.ESTALE: "call again, and keep clean-up jobs and other programs out of the directory",
    _errno.EDEADLK: "let a signal handler set a flag, or call from another thread",
    _errno.ENOTDIR: "a file is in the place of a directory, so move it away or choose another path",
    _errno.EISDIR: "a directory is in the place of a file, so move it away",
    _errno.ELOOP: "a symlink is in the place of a file, so move it away or create it as this user",
    _errno.EMLINK: "remove the other name, or put a copy in the file's place",
    _errno.ENXIO: "a FIFO, socket or device is in the place of a file, so move it away",
}
