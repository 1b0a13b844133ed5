"""Making the storage directory durable (D22)."""

from __future__ import annotations

import errno
from posixpath import dirname

from lychgate.delivery.programs.io import is_missing
from lychgate.delivery.programs.op import StepError
from lychgate.delivery.programs.steps import FsyncParent, MakeDir

_NOT_OURS = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL, errno.ENOTSUP)
"""Errors by which a directory that we have not made cannot be synced, and need not be: it is
somebody else's, or on a file system that does not change or has no such call."""


async def make_directory(path: str) -> None:
    """Make `path` (absolute) and whatever is missing above it, each durable in its parent.

    A directory that exists may have been made by somebody who died or failed before syncing it,
    ourselves included, so every level is synced. One that others own may not be ours to open; it
    was not made by us either.
    """
    made = await _make(path)
    while path != "/":
        parent = dirname(path)
        try:
            await FsyncParent(parent)
        except StepError as error:
            if path in made or error.cause.errno not in _NOT_OURS:
                raise
        path = parent


async def _make(path: str, parents: bool = True) -> set[str]:
    """The directories that had to be made."""
    try:
        await MakeDir(path)
        return {path}
    except StepError as error:
        if error.cause.errno in (errno.EEXIST, errno.EISDIR):
            return set()
        if not (is_missing(error) and parents and path != "/"):
            raise
    return await _make(dirname(path)) | await _make(path, parents=False)
