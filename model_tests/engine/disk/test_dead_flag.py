"""The dirty flag in the lock file makes the next call repair an unfinished change.

See requirements D19, D29 and D32.
"""

from __future__ import annotations

from model_tests.engine.faults import Store


def healed(store: Store) -> bool:
    return "Rename" in store.trace


def test_a_partly_written_flag_is_not_clean(store: Store) -> None:
    """A clean flag that was only partly written counts as dirty (D32)."""
    store.add_dead("a")
    overwrite = store.fs.overwrite
    for size in (0, 1, len("clean "), len(f"clean {store.fs.boot()}") - 1):

        def short(fd: int, offset: int, data: bytes, size: int = size) -> int:
            if data.startswith(b"clean"):
                data = data[:size]
            return overwrite(fd, offset, data)

        store.fs.overwrite = short  # type: ignore[method-assign]  # This injects an error.
        store.add_dead("b")
        store.fs.overwrite = overwrite  # type: ignore[method-assign]  # The errors end here.
        store.add_dead("b")
        assert healed(store)
