"""The dirty flag in the lock file makes the next call repair an unfinished change.

See requirements D19, D29 and D32.
"""

from __future__ import annotations

import errno

import pytest

from engine.faults import Fault, Store, stop_after
from lychgate import StorageError


def healed(store: Store) -> bool:
    return "Rename" in store.trace


@pytest.mark.parametrize("step", ["Fsync", "FsyncCopy", "FsyncDir"])
@pytest.mark.parametrize("then", ["add", "remove", "remove nothing", "open"])
def test_a_failed_fsync_is_healed_by_the_next_change(store: Store, step: str, then: str) -> None:
    """The next change rewrites the file, even if it is a removal that finds nothing.

    Repeating the fsync would prove nothing, because the kernel may have dropped the pages (F2, W9,
    D19, D32).
    """
    store.add_dead("a")
    store.add_dead("b")
    name, first = ("fsync_dir", 0) if step == "FsyncDir" else ("fsync", 0)
    store.fs.arm(Fault(first, OSError(errno.EIO, "io"), only=name))
    with pytest.raises(StorageError) as raised:
        store.add_dead("c") if step == "Fsync" else store.remove_dead("a")
    store.fs.arm(None)
    assert not raised.value.definite
    store.check_clean()
    assert not store.temporary_file().exists()
    visible = store.dead()
    assert (
        visible
        == {
            "Fsync": ["a", "b", "c"],
            "FsyncCopy": ["a", "b"],
            "FsyncDir": ["b"],
        }[step]
    )
    match then:
        case "add":
            store.add_dead("d")
            visible = [*visible, "d"]
        case "remove":
            assert store.remove_dead("b") == 1
            visible = [name for name in visible if name != "b"]
        case "remove nothing":
            assert store.remove_dead("x") == 0
        case "open":
            store.kill()
            store = Store(store.path).open()
    assert healed(store) or step == "FsyncCopy", "only that failure leaves the flag clean"
    assert store.dead() == visible
    store.add_dead("z")
    assert not healed(store)
    store.kill()


def test_a_failed_copy_leaves_no_temporary_file(store: Store) -> None:
    """The next append may need the space (F2)."""
    for name in "abc":
        store.add_dead(name)
    store.fs.arm(Fault(0, OSError(errno.ENOSPC, "full"), only="append"))
    with pytest.raises(StorageError, match="free space"):
        store.remove_dead("a")
    assert not store.temporary_file().exists()
    store.add_dead("d")
    assert not healed(store) and store.dead() == ["a", "b", "c", "d"]


def test_a_flag_that_cannot_be_cleared_costs_a_copy_and_no_error(store: Store) -> None:
    """The record is durable, so the call succeeds.

    The next holder cannot know that, and rewrites the file (D32).
    """
    store.add_dead("a")
    fault = Fault(0, OSError(errno.EIO, "io"), only="overwrite")
    stop_after(store.fs, "Fsync", lambda: store.fs.arm(fault))
    store.add_dead("b")
    store.add_dead("c")
    assert healed(store) and store.dead() == ["a", "b", "c"]


def test_a_partly_written_flag_is_not_clean(store: Store) -> None:
    """A clean flag that was only partly written counts as dirty (D32)."""
    store.add_dead("a")
    overwrite = store.fs.overwrite
    for size in (0, 1, 6, 41):

        def short(fd: int, offset: int, data: bytes, size: int = size) -> int:
            if data.startswith(b"clean"):
                data = data[:size]
            return overwrite(fd, offset, data)

        store.fs.overwrite = short  # type: ignore[method-assign]  # This injects an error.
        store.add_dead("b")
        store.fs.overwrite = overwrite  # type: ignore[method-assign]  # The errors end here.
        store.add_dead("b")
        assert healed(store)


def test_a_new_boot_is_healed_once(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store does not trust a clean flag that was written before the last boot.

    See requirements D28, D29 and D32.
    """
    store.add_dead("a")
    monkeypatch.setattr(store.fs, "boot", lambda: "another")
    store.add_dead("b")
    assert healed(store)
    store.add_dead("c")
    assert not healed(store) and store.dead() == ["a", "b", "c"]
