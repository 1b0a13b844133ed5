"""A FUSE server for one block file in memory, which logs every write and every flush.

The kernel sends FUSE requests through a descriptor. Each has a header and a body, and gets a reply.
A file system that is a single file needs only a dozen kinds of request, so this module implements
them without a library. There is then nothing to install, and no thread or buffer stands between
the log and the kernel. The root of this file system *is* the file, so it is mounted on a file.

Requests are served one at a time, so the log has the order in which the device was written. The
kernel caches nothing (FOPEN_DIRECT_IO), so a reader sees exactly the blocks that were loaded. A
block that nobody has written reads as `OLD`, as on a used disk, so that we notice when a file
system exposes old content.

The server is a process of its own, because a process that waits for this file cannot also serve it.
It runs outside the driver's mount namespace, and ends when the file is unmounted.
"""

from __future__ import annotations

import errno
import os
import select
import signal
import stat
import struct
import time
from collections.abc import Callable
from enum import IntEnum
from multiprocessing.connection import Connection, Pipe
from typing import Concatenate, ParamSpec, TypeVar, cast

from lychgate_dev.real_disks import kernel
from lychgate_dev.real_disks.blocklog import (
    BLOCK_BYTES,
    Blocks,
    Entry,
    Flush,
    Mark,
    Write,
    pieces,
    put,
)

P = ParamSpec("P")
R = TypeVar("R")

OLD = b"z" * BLOCK_BYTES
_WRITE_MAX_BYTES = 1 << 20
_FOREVER_S = 3600
_END_S = 10


class _Opcode(IntEnum):
    """The numbers of the requests, as in the kernel's <linux/fuse.h>."""

    FORGET = 2
    GETATTR = 3
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    FLUSH = 25
    INIT = 26
    INTERRUPT = 36
    DESTROY = 38
    BATCH_FORGET = 42


_NO_REPLY = {_Opcode.FORGET, _Opcode.BATCH_FORGET, _Opcode.INTERRUPT}
# The fields are length, request, unique, node, uid, gid, pid, extra, pad.
_HEADER = struct.Struct("<IIQQIIIHH")
_REPLY = struct.Struct("<IiQ")  # The fields are length, -errno, unique.
# The fields are handle, offset, size, flags, lock owner, flags, pad.
_RANGE = struct.Struct("<QQIIQII")
_MINOR_MAX = 31
_ASYNC_READ = 1
_BIG_WRITES = 1 << 5
_MAX_PAGES = 1 << 22
_OPEN_DIRECT_IO = 1


def _init_reply(request: bytes) -> bytes:
    """Return a `struct fuse_init_out`, which settles the protocol's version and its limits."""
    _, kernel_minor = struct.unpack_from("<II", request)
    fields = {
        "major": 7,
        "minor": min(kernel_minor, _MINOR_MAX),
        "max_readahead": _WRITE_MAX_BYTES,
        "flags": _ASYNC_READ | _BIG_WRITES | _MAX_PAGES,
        "max_background": 16,
        "congestion_threshold": 12,
        "max_write": _WRITE_MAX_BYTES,
        "time_gran": 1,
        "max_pages": _WRITE_MAX_BYTES // 4096,
    }
    return struct.pack("<IIIIHHIIH34x", *fields.values())  # The remaining fields are zero.


def _attributes_reply(size: int) -> bytes:
    """Return a `struct fuse_attr_out` for a regular file of `size` bytes that belongs to root."""
    fields = {
        "attr_valid": _FOREVER_S,
        "ino": 1,
        "size": size,
        "blocks": size // 512,
        "mode": stat.S_IFREG | 0o600,
        "nlink": 1,
        "blksize": BLOCK_BYTES,
    }
    # Each `x` is a zero byte of a field that we do not need, such as a time or the owner.
    return struct.pack("<Q8xQQQ36xII12xI4x", *fields.values())


class BlockServer:
    """The block file and its log. The driver calls the methods above `answer`."""

    def __init__(self, size: int) -> None:
        assert size % BLOCK_BYTES == 0, "whole blocks"
        self.size = size
        self.recording = False
        self.log: list[Entry] = []

        self._base: Blocks = {}
        """The content with which the device starts."""
        self._over: Blocks = {}
        """The blocks that were written or loaded since, which hide those of `_base`."""
        self._kept: dict[str, Blocks] = {}
        """Snapshots of the device, by name."""

        self._watched: frozenset[int] = frozenset()
        """The blocks in which crash images differ."""
        self._written: set[int] = set()
        """The blocks that were overwritten in full since an image was loaded."""
        self._read: set[int] = set()
        """The watched blocks that were read while they still had the image's content."""

        self._rejected: bytes | None = None
        """A write that contains these bytes fails."""

    def reject(self, data: bytes | None) -> None:
        """Let each write that contains these bytes fail with EIO. None ends that."""
        self._rejected = data

    def record(self) -> None:
        """Begin an empty log."""
        self.recording = True
        self.log = []

    def mark(self, done: int) -> None:
        """Note in the log that `done` steps have returned."""
        self.log.append(Mark(done))

    def end_log(self) -> list[Entry]:
        self.recording = False
        return self.log

    def keep(self, name: str) -> None:
        """Save the content of the device under a name."""
        self._kept[name] = {**self._base, **self._over}

    def use(self, name: str) -> None:
        """Restore the content that `keep` saved under a name."""
        self._base = self._kept[name]
        self._over = {}

    def under(self, blocks: Blocks, watched: frozenset[int]) -> None:
        """Put blocks beneath all that is loaded from now on, and note reads of `watched` blocks."""
        self._base = {**self._base, **blocks}
        self._watched = watched

    def load(self, blocks: Blocks) -> None:
        """Replace all that was written by these blocks."""
        self._over = dict(blocks)
        self._written = set()
        self._read = set()

    def reads(self) -> frozenset[int]:
        """Return the watched blocks that were read since `load`, before anything overwrote them."""
        return frozenset(self._read)

    def block(self, number: int) -> bytes:
        """Return a block as it was before anything was written or loaded over it."""
        return self._base.get(number, OLD)

    def answer(self, request: bytes) -> bytes | None:
        """Return the reply to a request of the kernel, or None if the request needs no reply."""
        _, opcode, unique, *_ = _HEADER.unpack_from(request)
        if opcode in _NO_REPLY:
            return None

        # A reply begins with its length, a negative errno or 0, and the request's id `unique`.
        # A test injects a disk error by naming bytes that no write may contain.
        if opcode == _Opcode.WRITE and self._rejected and self._rejected in request:
            return _REPLY.pack(_REPLY.size, -errno.EIO, unique)

        body = self._answer(opcode, request[_HEADER.size :])
        if body is None:  # The kernel manages without the requests that we do not implement.
            return _REPLY.pack(_REPLY.size, -errno.ENOSYS, unique)
        return _REPLY.pack(_REPLY.size + len(body), 0, unique) + body

    def _answer(self, opcode: int, body: bytes) -> bytes | None:
        """Carry out a FUSE request. Return the body of its reply, or None if it is unknown."""
        match opcode:
            case _Opcode.READ:
                _, offset, size, *_ = _RANGE.unpack_from(body)
                return self.read(offset, size)
            case _Opcode.WRITE:
                _, offset, size, *_ = _RANGE.unpack_from(body)
                self.write(offset, body[_RANGE.size : _RANGE.size + size])
                return struct.pack("<I4x", size)
            case _Opcode.FSYNC:  # The loop device turns each flush of the disk into an fsync.
                if self.recording:
                    self.log.append(Flush())
                return b""
            case _Opcode.INIT:
                return _init_reply(body)
            case _Opcode.GETATTR:
                return _attributes_reply(self.size)
            case _Opcode.OPEN:
                file_handle = 1
                return struct.pack("<QI4x", file_handle, _OPEN_DIRECT_IO)
            case _Opcode.STATFS:  # Its counts of blocks and files are all zero.
                name_max = 255
                return struct.pack("<40xIII28x", BLOCK_BYTES, name_max, BLOCK_BYTES)
            case _Opcode.FLUSH | _Opcode.RELEASE | _Opcode.DESTROY:  # FLUSH only reports a close.
                return b""
        return None

    def read(self, offset: int, size: int) -> bytes:
        """Return bytes of the file, and note which watched blocks they came from."""
        end = min(offset + size, self.size)
        chunks = []
        while offset < end:
            number, start = divmod(offset, BLOCK_BYTES)
            stop = min(BLOCK_BYTES, start + end - offset)
            # A block that was written or loaded hides the one with which the device started.
            block = self._over.get(number) or self.block(number)
            chunks.append(block[start:stop])
            offset += stop - start

            # The search needs to know on which blocks of a crash image a mount depends. A block
            # that the mount itself has overwritten is not one of them.
            if number in self._watched and number not in self._written:
                self._read.add(number)
        return b"".join(chunks)

    def write(self, offset: int, data: bytes) -> None:
        """Change bytes of the file, and log the write if a recording is under way."""
        written = Write(offset, data)
        if self.recording:
            self.log.append(written)

        parts = list(pieces(written))
        put(parts, self._over, self.block)
        # Once a block is overwritten in full, reading it reveals nothing of the crash image.
        self._written.update(part.block for part in parts if len(part.data) == BLOCK_BYTES)


def serve(server: BlockServer, fuse_fd: int, driver: Connection) -> None:
    """Serve the kernel and the driver until the file is unmounted.

    Also return if the driver ends before it has mounted the file.
    """
    waiting = select.poll()
    waiting.register(driver.fileno(), select.POLLIN)
    mounted = False
    while True:
        for ready, _ in waiting.poll():
            if ready == fuse_fd:
                if not _serve_kernel(server, fuse_fd):
                    return
                continue

            try:
                message = driver.recv()
            except EOFError:  # The driver has ended, so the kernel will soon unmount the file.
                if not mounted:
                    return
                waiting.unregister(ready)
                continue

            # The FUSE descriptor can be polled only after the mount. Any other message is a call
            # of one of the server's methods.
            if message == "mounted":
                mounted = True
                waiting.register(fuse_fd, select.POLLIN)
            else:
                method, args, kwargs = message
                driver.send(method(server, *args, **kwargs))


def _serve_kernel(server: BlockServer, fuse_fd: int) -> bool:
    """Serve one request. Return False if the file has been unmounted."""
    try:
        reply = server.answer(os.read(fuse_fd, _WRITE_MAX_BYTES + BLOCK_BYTES))
        if reply is not None:
            os.write(fuse_fd, reply)
    except OSError as error:
        if error.errno == errno.ENODEV:
            return False
        # These errors only mean that the kernel has withdrawn the request.
        if error.errno not in (errno.ENOENT, errno.EINTR, errno.EAGAIN):
            raise
    return True


class Device:
    """The driver's handle for mounting the block file, and for calling its server."""

    def __init__(self, size: int) -> None:
        """Start the server. Call this before the driver gets a mount namespace of its own."""
        self._fuse_fd = os.open("/dev/fuse", os.O_RDWR | os.O_CLOEXEC)
        self._server, theirs = Pipe()
        self._process = os.fork()
        if self._process == 0:
            self._server.close()
            _server_process(size, self._fuse_fd, theirs)
        theirs.close()

    def mount(self, path: str) -> None:
        """Mount the file on the file `path`."""
        options = f"fd={self._fuse_fd},rootmode=100600,user_id=0,group_id=0"
        kernel.mount("lychgate-litmus", path, "fuse", 0, options)
        os.close(self._fuse_fd)
        self._fuse_fd = -1
        self._server.send("mounted")

    def ask(
        self, method: Callable[Concatenate[BlockServer, P], R], *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """Call a method of the server, in its process."""
        self._server.send((method, args, kwargs))
        return cast(R, self._server.recv())

    def end(self) -> None:
        """Wait for the server to end after the unmount, and kill it if it does not."""
        if self._fuse_fd >= 0:
            os.close(self._fuse_fd)
        self._server.close()

        still_running = (0, 0)
        deadline = time.monotonic() + _END_S
        while os.waitpid(self._process, os.WNOHANG) == still_running:
            if time.monotonic() > deadline:
                os.kill(self._process, signal.SIGKILL)  # Users of the file now get errors.
                os.waitpid(self._process, 0)
                return
            time.sleep(0.005)


def _server_process(size: int, fuse_fd: int, driver: Connection) -> None:
    """Run the server in the forked process. This function never returns."""
    code = 1
    try:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)  # The server ends when the file is unmounted.
        nothing = os.open(os.devnull, os.O_RDWR)
        os.dup2(nothing, 0)
        os.dup2(nothing, 1)  # Otherwise the server would keep the driver's pipes open.
        serve(BlockServer(size), fuse_fd, driver)
        code = 0
    finally:
        os._exit(code)
