"""Each file name belongs to at most one store (D6, D7)."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import assume, example, given
from hypothesis import strategies as st

from lychgate import ConfigError, Disk
from lychgate.disk.names import check_prefix

parts = st.sampled_from(
    [
        "a",
        "-",
        "0",
        "a-",
        "0-",
        "20260101",
        "-1-",
        "0123456789abcdef",
        "dead_tasks",
        "*",
        "é",
        " ",
        "?",
        "[a]",
        "dead_tasks-0",
        ".lock",
        ".tmp",
        "\n",
        "%",
        "\udc80",
    ]
)
prefixes = st.lists(parts, max_size=6).map("".join)


@given(prefixes, prefixes)
@example("a-", "a-0-20260101-1-")
@example("", "0")
def test_two_prefixes_never_share_a_file(first: str, second: str) -> None:
    """A store neither adopts nor changes a file that a store with another prefix has left (D7)."""
    assume(first != second)
    with TemporaryDirectory() as directory:
        with Disk(directory, first) as disk:
            disk.add_task("task")
            disk.add_dead_task("dead", None, ValueError(), "Job", 1)
        files = {path: path.read_bytes() for path in Path(directory).iterdir()}
        with Disk(directory, second) as disk:
            assert disk.pending_tasks() == [] and disk.list_dead_tasks() == []
        assert {path: path.read_bytes() for path in files} == files


@pytest.mark.parametrize(
    "name",
    [
        "p-0-20260101-1-0123456789abcdef\n",
        "p-0-20260101-1-0123456789ABCDEF",
        "p-0-20260101-1-0123456789abcde",
        "p-0-2026010-1-0123456789abcdef",
        "p-0-20260101--0123456789abcdef",
        "p-0-20260101-1-0123456789abcdef.tmp",
        "p-1-20260101-1-0123456789abcdef",
        "P-0-20260101-1-0123456789abcdef",
        "p-0-٢0260101-1-0123456789abcdef",
    ],
)
def test_a_wal_name_is_a_full_match(name: str, tmp_path: Path) -> None:
    """A partial match does not count, and neither does another format version (D6, D7)."""
    with Disk(tmp_path, "p-") as reader:
        with Disk(tmp_path, "p-") as writer:
            writer.add_task("task")
        [log] = tmp_path.glob("p-0-*")
        log.rename(tmp_path / name)
        assert reader.pending_tasks() == []
        (tmp_path / name).rename(log)
        assert len(reader.pending_tasks()) == 1


@pytest.mark.parametrize("prefix", ["a/b", "/", "a\0", "x" * 300, "é" * 100, "\ud800", 3, None])
def test_a_prefix_that_can_start_no_file_name_is_refused(prefix: object, tmp_path: Path) -> None:
    """The backend rejects the prefix before it creates any file (D7)."""
    with pytest.raises(ConfigError):
        Disk(tmp_path / "storage", prefix)  # type: ignore[arg-type]  # It is wrong on purpose.
    assert not (tmp_path / "storage").exists()


@pytest.mark.parametrize(
    "prefix", ["", "a-", "a-0-", "*", "[ab]?", "with space ", "déjà-", "x" * 190]
)
def test_backends_with_any_prefixes_share_a_directory(prefix: str, tmp_path: Path) -> None:
    """Neither backend sees what the other one stores (D7)."""
    check_prefix(prefix)
    with Disk(tmp_path, prefix) as one, Disk(tmp_path, prefix + "b") as other:
        task_id = one.add_task("one")
        one.add_dead_task("dead", None, ValueError(), "Job", 1)
        assert other.pending_tasks() == [] and other.list_dead_tasks() == []
    with Disk(tmp_path, prefix + "b") as other:
        assert other.pending_tasks() == [] and other.list_dead_tasks() == []
    with Disk(tmp_path, prefix) as one:
        assert [found[0] for found in one.pending_tasks()] == [task_id]
        assert [dead.task_id for dead in one.list_dead_tasks()] == ["dead"]
