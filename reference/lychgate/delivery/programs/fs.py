"""The port of the delivery queue's steps, which is that of the disk backend."""

from __future__ import annotations

from lychgate.disk.os_fs import ResolvingFs

Fs = ResolvingFs

Facts = ResolvingFs
"""A program gets the port under this name for the methods that are no step, such as `now`."""
