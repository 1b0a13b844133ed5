"""Creates the directory of a store so that it survives a power cut."""

from __future__ import annotations

import errno
from posixpath import dirname

from lychgate_core.fs import Fs

_NOT_OURS = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL, errno.ENOTSUP)
"""With these errors a directory that we did not create needs no fsync. It belongs to somebody else,
or lies on a file system that never changes or has no such call."""


def make_directory(fs: Fs, path: str) -> None:
    """Create an absolute path and its missing parents, and fsync each into its own parent.

    We also fsync the levels that exist already, because their creator may have died before it did.
    """
    created = _create(fs, path)
    while path != "/":
        try:
            fs.fsync_dir(dirname(path))
        except OSError as error:
            # An existing level may belong to somebody else, or lie on a read-only file system.
            if path in created or error.errno not in _NOT_OURS:
                raise
        path = dirname(path)


def _create(fs: Fs, path: str, with_parents: bool = True) -> set[str]:
    """Create a directory unless it exists, and return the paths of all that were created."""
    try:
        fs.make_dir(path)
    except (FileExistsError, IsADirectoryError):
        return set()
    except NotADirectoryError as error:  # The message must name the file that is in the way.
        _create(fs, dirname(path))  # This raises if that file is further up.
        raise NotADirectoryError(error.errno, error.strerror, dirname(path)) from error
    except FileNotFoundError:
        if not with_parents or path == "/":
            raise
        created_parents = _create(fs, dirname(path))
        return created_parents | _create(fs, path, with_parents=False)
    return {path}
