"""Random sequences of calls give the same results in the simulator and on Linux (F1)."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import hypothesis.strategies as st
import pytest
from hypothesis import example, given, settings

from lychgate.disk.os_fs import OsFs
from lychgate_conformance.powercut.state import (
    DIRECTORY,
    Content,
    Symlink,
    cached_state,
    crash_state_of,
)
from lychgate_core.fs import Fs, OpenMode, Status
from lychgate_core.posix import PosixFs
from lychgate_tools.simulator.fs import GuardedFs, SimFs
from lychgate_tools.simulator.machine import Machine
from model_tests.harness.profiles import scaled

NAMES = ("a", "b", "sub/a", "sub", "missing/a", "link", "loop")
PATHS = st.sampled_from(NAMES)
DATA = st.binary(max_size=20)
FDS = st.integers(0, 4)
WHO = st.integers(0, 1)

CALLS = st.one_of(
    st.tuples(st.just("open"), WHO, PATHS, st.sampled_from(OpenMode)),
    st.tuples(st.just("close"), WHO, FDS),
    st.tuples(st.just("read"), WHO, FDS, st.integers(0, 12), st.integers(0, 12)),
    st.tuples(st.just("append"), WHO, FDS, DATA),
    st.tuples(st.just("overwrite"), WHO, FDS, st.integers(0, 12), DATA),
    st.tuples(st.just("truncate"), WHO, FDS, st.integers(0, 24)),
    st.tuples(st.just("fsync"), WHO, FDS),
    st.tuples(st.just("status"), WHO, FDS),
    st.tuples(st.just("is_named"), WHO, FDS, PATHS),
    st.tuples(st.just("try_lock"), WHO, FDS),
    st.tuples(st.just("unlock"), WHO, FDS),
    st.tuples(st.just("fsync_dir"), WHO, PATHS),
    st.tuples(st.just("rename"), WHO, PATHS, PATHS),
    st.tuples(st.just("unlink"), WHO, PATHS),
    st.tuples(st.just("make_dir"), WHO, PATHS),
    st.tuples(st.just("list_dir"), WHO, PATHS),
)

WITH_FD = frozenset(
    (
        "close",
        "read",
        "append",
        "overwrite",
        "truncate",
        "fsync",
        "status",
        "is_named",
        "try_lock",
        "unlock",
    )
)


class Side:
    """One of the two systems: two processes, and the descriptors that they have opened."""

    def __init__(self, root: str, processes: list[Fs]) -> None:
        self.root = root
        self.processes = processes
        self.fds: list[list[int]] = [[], []]

    def do(self, name: str, who: int, *args: Any) -> object:
        """Make a call, and return its result or errno.

        Descriptors are numbered in order of opening.
        """
        fs, fds = self.processes[who], self.fds[who]
        words = list(args)
        if name in WITH_FD:
            if not fds:
                return "no such descriptor"
            words[0] = fds[words[0] % len(fds)]
        words = [f"{self.root}/{w}" if isinstance(w, str) else w for w in words]
        method: Callable[..., object] = getattr(fs, name)
        try:
            result = method(*words)
        except OSError as error:
            return f"errno {error.errno}"
        if name == "open":
            assert isinstance(result, int)
            fds.append(result)
            return "opened"
        if name == "close":
            fds.remove(words[0])
        if name == "status":
            assert isinstance(result, Status)
            is_directory = result.mode == 0o700
            return DIRECTORY if is_directory else (result.size, oct(result.mode))
        return result


def real_files(root: Path) -> dict[str, Content]:
    found: dict[str, Content] = {}
    for path in root.rglob("*"):
        name = str(path.relative_to(root))
        if path.is_symlink():
            found[name] = Symlink(os.readlink(path))
        else:
            found[name] = DIRECTORY if path.is_dir() else path.read_bytes()
    return found


@pytest.mark.parametrize(("simulated_fs", "real_fs"), [(SimFs, PosixFs), (GuardedFs, OsFs)])
@example([OpenMode.APPEND], [("rename", 0, "a", "b"), ("fsync", 0, 0)])
@example([OpenMode.APPEND] * 2, [("append", 1, 0, b"x"), ("fsync", 0, 0), ("truncate", 0, 0, 1)])
@example([], [("open", 0, "link", OpenMode.READ), ("is_named", 0, 0, "link"), ("read", 0, 0, 0, 1)])
@settings(max_examples=scaled(150))
@given(
    st.lists(st.sampled_from(OpenMode), min_size=2, max_size=4),
    st.lists(CALLS, min_size=10, max_size=30),
)
def test_the_simulator_behaves_as_linux_does(
    simulated_fs: type[SimFs],
    real_fs: type[PosixFs],
    modes: list[OpenMode],
    calls: list[tuple[Any, ...]],
) -> None:
    """Both systems give the same results and errors, and end with the same files (F1)."""
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        (root / "sub").mkdir(mode=0o700)
        (root / "a").write_bytes(b"first")
        (root / "a").chmod(0o600)
        (root / "link").symlink_to("sub")
        (root / "loop").symlink_to("loop")
        world = Machine(
            crash_state_of(
                {
                    "d/sub": DIRECTORY,
                    "d/a": b"first",
                    "d/link": Symlink("sub"),
                    "d/loop": Symlink("loop"),
                }
            )
        )
        real = Side(directory, [real_fs(), real_fs()])
        simulated = Side("/d", [simulated_fs(world), simulated_fs(world)])
        try:
            # Random calls alone seldom give one file several descriptors.
            opens = [("open", number % 2, "a", mode) for number, mode in enumerate(modes)]
            for call in [*opens, *calls]:
                expected = real.do(*call)
                if expected is not DIRECTORY:  # We do not simulate a directory's size and mode.
                    assert simulated.do(*call) == expected, call
            image = cached_state(world.disk)
            seen = dict(zip(image.paths, image.contents, strict=True))
            assert {path[2:]: c for path, c in seen.items() if path != "d"} == real_files(root)
        finally:
            for fs, fds in zip(real.processes, real.fds, strict=True):
                for fd in fds:
                    fs.close(fd)
