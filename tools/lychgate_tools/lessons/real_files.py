"""The calls of a lesson on real files, so that the reader need not trust the simulator.

flock tells open files apart, and not processes. So one process can play all actors.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

from lychgate_tools.lessons.lesson import Lesson
from lychgate_tools.litmus.on_disk import RealDirectory
from lychgate_tools.litmus.program import bytes_of, start_of, step_of


def run(lesson: Lesson, directory: Path) -> Iterator[str]:
    """Run the program in an empty directory, and yield a line for each call that it has made."""
    start_of(lesson.files).write_to(directory)
    fds: dict[str, int] = {}  # Each actor uses the descriptor that it has opened last.

    with ExitStack() as opened, closing(RealDirectory(directory)) as real:
        for call in lesson.program():
            actor = call.actor
            remark = ""
            match call.text.split():
                case ["failed-fsync", _]:
                    remark = " (left out, because a real disk does not fail on request)"
                case ["open", name]:
                    flags = os.O_RDWR | os.O_CREAT | os.O_APPEND
                    fds[actor] = os.open(directory / name, flags, 0o600)
                    opened.callback(os.close, fds[actor])
                case ["lock"]:
                    remark = " (granted)" if _try_lock(fds[actor]) else " (refused)"
                case ["unlock"]:
                    fcntl.flock(fds[actor], fcntl.LOCK_UN)
                case ["append", content]:
                    os.write(fds[actor], bytes_of(content))
                case ["copy", name]:
                    size = os.fstat(fds[actor]).st_size
                    (directory / name).write_bytes(os.pread(fds[actor], size, 0))
                case ["fork" | "thread", child]:
                    fds[child] = fds[actor]  # The child shares the open file, and so its lock.
                case _:  # This is a call on a path, such as `rename f g`.
                    real.take(step_of(call.text))
            yield f"{call}{remark}"


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
