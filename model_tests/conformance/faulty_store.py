"""These small key-value stores have known bugs, which differ from those of the suite's mutants."""

import mmap
import os
from contextlib import suppress
from pathlib import Path


def fsync(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


class Spool:
    """This correct store has one file for each key, and survives every crash."""

    claims = {"survives_host_crash": True}

    def __init__(self, path: str) -> None:
        self.home = Path(path)
        self.home.mkdir(exist_ok=True)
        fsync(self.home.parent)
        fsync(self.home)

    def file(self, key: str) -> Path:
        return self.home / f"{key.encode().hex()}.job"

    def save(self, file: Path, text: str) -> None:
        temporary = self.home / f"{os.urandom(8).hex()}.new"
        temporary.write_text(text)
        fsync(temporary)
        temporary.rename(file)
        fsync(self.home)

    def put(self, key: str, text: str) -> None:
        self.save(self.file(key), text)

    def get(self, key: str) -> str:
        return self.file(key).read_text()

    def delete(self, key: str) -> None:
        self.file(key).unlink(missing_ok=True)
        fsync(self.home)

    def is_job(self, name: str) -> bool:
        return name.endswith(".job")

    def list(self) -> list[str]:
        return [bytes.fromhex(it[:-4]).decode() for it in os.listdir(self.home) if self.is_job(it)]


class TwoRenames(Spool):
    """This store has two bugs of one kind: neither method fsyncs the directory after its rename."""

    def save(self, file: Path, text: str) -> None:
        (self.home / "new").write_text(text)
        fsync(self.home / "new")
        (self.home / "new").rename(file)

    def delete(self, key: str) -> None:
        with suppress(FileNotFoundError):
            self.file(key).rename(self.home / "done")


class InPlace(Spool):
    def save(self, file: Path, text: str) -> None:
        file.write_text(text)
        fsync(file)
        fsync(self.home)


class ForgetsItsParent(Spool):
    def __init__(self, path: str) -> None:
        self.home = Path(path)
        self.home.mkdir(exist_ok=True)


class HidesOne(Spool):
    """This store omits one key from its list, even without any crash or error."""

    def list(self) -> list[str]:
        return sorted(super().list())[1:]


class Buffered(Spool):
    """New values stay in memory until the store is closed."""

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self.buffer: dict[str, str] = {}

    def put(self, key: str, text: str) -> None:
        self.buffer[key] = text

    def delete(self, key: str) -> None:
        self.close()
        super().delete(key)

    def list(self) -> list[str]:
        self.close()
        return super().list()

    def close(self) -> None:
        while self.buffer:
            super().put(*self.buffer.popitem())


class HidesAll(InPlace):
    """This store adds a second bug: it moves its directory away while it deletes a file."""

    def delete(self, key: str) -> None:
        away = self.home.rename(f"{self.home}.away")
        away.rename(self.home)
        fsync(self.home.parent)
        super().delete(key)


class Careless(Spool):
    """This store has two bugs: it ignores the errors of a rename and of an unlink."""

    def put(self, key: str, text: str) -> None:
        self.save(self.home / "next", text)
        with suppress(OSError):
            (self.home / "next").rename(self.file(key))
        fsync(self.home)

    def delete(self, key: str) -> None:
        with suppress(OSError):
            self.file(key).unlink()
        fsync(self.home)


class SharedName(TwoRenames):
    """All processes write to one temporary file."""

    claims = {"multi_process": True}

    def put(self, key: str, text: str) -> None:
        """Add a second bug by writing the other keys back, with the values that were read."""
        for name, value in {**{it: self.get(it) for it in self.list()}, key: text}.items():
            super().put(name, value)


class MapsItsLock(Spool):
    """This store is correct. Like LMDB, it maps a file that it creates at every open."""

    def __init__(self, path: str) -> None:
        super().__init__(path)
        with (self.home / "readers").open("w+b") as file:
            file.truncate(8)
            with mmap.mmap(file.fileno(), 8) as memory:
                memory[0] = 1


class TrustsItsDirectory(Spool):
    """This store fsyncs its directory's name only when it creates it, and that fsync may fail."""

    def __init__(self, path: str) -> None:
        self.home = Path(path)
        with suppress(FileExistsError):
            self.home.mkdir()
            fsync(self.home.parent)
