"""A real file system on a loop device, whose block file logs every write."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from lychgate_conformance.powercut.state import CrashState
from lychgate_dev.real_disks import kernel, real
from lychgate_dev.real_disks.blocklog import Blocks, Entry
from lychgate_dev.real_disks.filesystems import FileSystem, run_mkfs
from lychgate_dev.real_disks.fuse import BlockServer, Device
from lychgate_tools.litmus.program import Litmus

FRESH_FROM_MKFS = "made"
"""The name of the device's snapshot that has an empty file system."""


class LoopDisk:
    """A file system that can be mounted, recorded, and reset to any crash image."""

    def __init__(self, system: FileSystem, place: Path) -> None:
        """Set up a loop device that logs its writes, in the empty directory `place`."""
        self.system = system
        self.place = place
        self.mounted_at = place / "mnt"
        self.device = Device(system.size)
        self._cleanup = ExitStack()
        self._cleanup.callback(self.device.end)
        self._cleanup.callback(_remove, place)

        try:
            # Our files lie on a tmpfs in a private namespace, so they vanish with this process.
            kernel.own_mounts()
            kernel.mount("lychgate-litmus", str(place), "tmpfs", 0, "size=1m")
            self._cleanup.callback(_unmount, place)
            (place / "disk").touch()
            self.mounted_at.mkdir()

            # FUSE serves the file `disk`, and the loop device makes a block device of that file.
            self.device.mount(str(place / "disk"))
            self._cleanup.callback(_unmount, place / "disk")
            self.loop = kernel.Loop(str(place / "disk"), str(place / "loop"))
            self._cleanup.callback(self.loop.close)
        except BaseException:
            self._cleanup.close()
            raise

    def close(self) -> None:
        self._cleanup.close()

    def make(self) -> None:
        """Run mkfs. Raise RuntimeError with its message if it fails."""
        process = run_mkfs(self.system, *self.system.mkfs[1:], self.loop.node)
        if process.returncode != 0:
            raise RuntimeError(f"{self.system.mkfs[0]} failed: {process.stderr.strip()[-300:]}")
        self.loop.forget_cache()
        self.device.ask(BlockServer.keep, FRESH_FROM_MKFS)

    @contextmanager
    def mounted(self, flags: int = 0) -> Iterator[Path]:
        """Mount the file system and yield its root. Drop the kernel's cache of it afterwards."""
        options = self.system.options
        kernel.mount(self.loop.node, str(self.mounted_at), self.system.name, flags, options)
        try:
            yield self.mounted_at
        finally:
            _unmount(self.mounted_at)
            self.loop.forget_cache()

    def record(self, litmus: Litmus, variant: str, seed: int) -> list[Entry]:
        """Run a program on the device's snapshot of the same name, and return the block log."""
        self.device.ask(BlockServer.use, litmus.name)
        self.device.ask(BlockServer.record)
        force_write_back = real.between(variant, self.system, f"{seed} {litmus.name}")

        with self.mounted() as root, closing(real.MountedDirectory(root)) as directory:
            directory.other_fsync()  # This flushes what the mount itself has written.
            directory.sync_all()

            # The marks in the log say how many steps had returned at the time of each write.
            self.device.ask(BlockServer.mark, 0)
            for steps_done, step in enumerate(litmus.program(), 1):
                directory.take(step)
                self.device.ask(BlockServer.mark, steps_done)
                force_write_back(directory)

            directory.sync_all()  # The log must also have the writes that are still in the cache.
            return self.device.ask(BlockServer.end_log)

    def state(self, blocks: Blocks) -> CrashState | str:
        """Return the files in an image, or the reason why the file system cannot read it."""
        self.device.ask(BlockServer.load, blocks)
        try:
            with self.mounted(kernel.RDONLY) as root:
                return real.read(root)
        except OSError as error:
            return f"{error.filename or 'mount'}: {error.strerror}".replace(f"{self.place}/", "")


def _remove(place: Path) -> None:
    """Remove the directory that everything was mounted in, if it is empty."""
    with suppress(OSError):
        place.rmdir()


def _unmount(place: Path) -> None:
    try:
        kernel.unmount(str(place))
    # The file system is in use or has shut down, so we detach it and let its last user free it.
    except OSError:
        with suppress(OSError):
            kernel.unmount(str(place), lazily=True)
