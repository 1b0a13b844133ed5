"""No acknowledged task is out of the reach of the user who owns the store (W2)."""

import ctypes
import errno
import os
import pickle
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from lychgate import Disk, StorageError
from model_tests.harness.needs import needs_other_users

pytestmark = needs_other_users

ROOT, SERVICE, OTHER = 0, 61001, 61002
GROUP = 61003
PR_SET_DUMPABLE = 4
LIVE = "deferred-dead_tasks-0"


@contextmanager
def as_user(uid):
    os.setegid(GROUP)
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(ROOT)
        os.setegid(ROOT)
        # A change of user closes /proc/PID of this process and of its later forks, so that the
        # tests which inject faults could look there only with CAP_SYS_PTRACE.
        ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)


@pytest.fixture
def home():
    """Yield a directory that every user may write, unlike those of pytest."""
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o777)
        yield Path(directory)


def add(path, uid, task_id):
    with as_user(uid), Disk(path) as disk:
        disk.add_task({}, task_id=task_id)


def adopt(path, uid):
    with as_user(uid), Disk(path) as disk:
        return sorted(task_id for task_id, _, _ in disk.pending_tasks())


def share_with_group(path):
    for file in (path, *path.iterdir()):
        os.chown(file, -1, GROUP)
        file.chmod(0o770 if file == path else 0o660)


def move_and_link(path, target, owner):
    (path / LIVE).rename(target)
    (path / LIVE).symlink_to(target)
    os.chown(target, owner, -1)


def refuse(*_):
    raise OSError(errno.EPERM, "not permitted")


@pytest.mark.parametrize("is_linked", [False, True])
def test_the_service_gets_the_tasks_that_root_has_added_or_adopted(home, is_linked, monkeypatch):
    store = home / "store"
    add(store, SERVICE, "own")
    if is_linked:
        move_and_link(store, store / "moved", SERVICE)
    monkeypatch.setattr(os, "fchmod", refuse)  # So do some mounts, and so it is without CAP_FOWNER.

    add(store, ROOT, "added")
    assert adopt(store, SERVICE) == ["added", "own"]
    assert adopt(store, ROOT) == ["added", "own"]
    assert adopt(store, SERVICE) == ["added", "own"]


@pytest.mark.parametrize("fchown", [refuse, lambda *_: None])
def test_root_is_refused_if_it_cannot_give_its_log_away(home, fchown, monkeypatch):
    store = home / "store"
    add(store, SERVICE, "own")
    files = set(store.iterdir())
    monkeypatch.setattr(os, "fchown", fchown)

    with Disk(store) as disk:
        for call in (lambda: disk.add_task({}), disk.pending_tasks):
            with pytest.raises(StorageError, match=f"run as user {SERVICE}") as raised:
                call()
            assert raised.value.definite
            assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)
            assert set(store.iterdir()) == files
        assert disk.depth().waiting == 1

    assert adopt(store, SERVICE) == ["own"]


@pytest.mark.parametrize(
    ("mode", "capability", "is_refused"),
    [(0o700, "-fowner", False), (0o1770, "+fowner", False), (0o1770, "-fowner", True)],
)
def test_root_gives_away_only_a_log_that_it_can_delete(home, mode, capability, is_refused):
    store = home / "store"
    add(store, SERVICE, "own")
    store.chmod(mode)

    program = f"import lychgate; lychgate.Disk({str(store)!r}).add_task(1, task_id='added')"
    command = ["setpriv", f"--bounding-set={capability}", "--inh-caps=-all", sys.executable, "-c"]
    ended = subprocess.run([*command, program], capture_output=True, text=True)

    assert (f"run as user {SERVICE}" in ended.stderr) == is_refused
    assert adopt(store, SERVICE) == (["own"] if is_refused else ["added", "own"])


def test_a_third_user_is_refused_until_the_store_is_given_to_that_user(home):
    store = home / "store"
    assert adopt(store, SERVICE) == []
    share_with_group(store)

    with as_user(OTHER):
        disk = Disk(store)
        with pytest.raises(StorageError, match="chown -R"):
            disk.add_task({}, task_id="refused")

    for file in (store, *store.iterdir()):
        os.chown(file, OTHER, -1)
    with as_user(OTHER), disk:
        disk.add_task({}, task_id="added")
    assert adopt(store, OTHER) == ["added"]


def test_a_store_that_root_has_created_for_a_group_serves_a_member(home):
    store = home / "store"
    assert adopt(store, ROOT) == []
    share_with_group(store)

    add(store, SERVICE, "own")
    assert adopt(store, SERVICE) == ["own"]


@pytest.mark.parametrize(
    ("file_mode", "directory_mode", "owner"),
    [(0o660, 0o770, SERVICE), (0o664, 0o755, SERVICE), (0o600, 0o770, ROOT), (0o660, 0o1770, ROOT)],
)
def test_root_that_was_first_gives_its_log_to_the_owner_of_a_shared_directory(
    home, file_mode, directory_mode, owner
):
    store = home / "store"
    assert adopt(store, ROOT) == []
    share_with_group(store)
    os.chown(store, SERVICE, -1)
    store.chmod(directory_mode)
    (store / LIVE).chmod(file_mode)

    add(store, ROOT, "added")
    [log] = store.glob("deferred-0-*")
    assert (log.stat().st_uid, log.stat().st_mode & 0o777) == (owner, 0o600)
    assert adopt(store, owner) == ["added"]


@pytest.mark.parametrize("capabilities", ["-chown", "-dac_override,-dac_read_search"])
def test_root_that_was_first_keeps_a_log_that_it_cannot_share(home, capabilities):
    store = home / "store"
    assert adopt(store, ROOT) == []
    os.chown(store, SERVICE, ROOT)
    store.chmod(0o770)
    (store / LIVE).chmod(0o660)

    program = f"import lychgate; lychgate.Disk({str(store)!r}).add_task(1, task_id='added')"
    command = ["setpriv", f"--bounding-set={capabilities}", "--inh-caps=-all", sys.executable]
    subprocess.run([*command, "-c", program], check=True)

    [log] = store.glob("deferred-0-*")
    assert log.stat().st_uid == ROOT
    assert adopt(store, ROOT) == ["added"]


def test_a_link_names_the_owner_of_a_directory_that_root_shares(home):
    store, volume = home / "store", home / "volume"
    assert adopt(store, ROOT) == []
    share_with_group(store)
    volume.mkdir(0o755)
    os.chown(volume, SERVICE, -1)
    move_and_link(store, volume / "dead", SERVICE)

    add(store, ROOT, "added")
    assert adopt(store, SERVICE) == ["added"]


@pytest.mark.parametrize("user", [ROOT, SERVICE])
def test_the_only_user_of_a_store_keeps_its_logs(home, user):
    """The dead-letter file lies on a mount that shows another owner for every file."""
    store, mount = home / "store", home / "mount"
    assert adopt(store, user) == []
    mount.mkdir(0o755)
    move_and_link(store, mount / "dead", OTHER)
    (mount / "dead").chmod(0o666)

    add(store, user, "own")
    [log] = store.glob("deferred-0-*")
    assert log.stat().st_uid == user


def test_root_gives_no_log_to_a_user_who_has_planted_the_dead_letter_file(home):
    store = home / "store"
    assert adopt(store, SERVICE) == []
    share_with_group(store)

    with Disk(store) as disk:
        os.chown(store / LIVE, OTHER, -1)
        with pytest.raises(StorageError, match=f"belongs to user {OTHER}"):
            disk.add_task({})
    assert list(store.glob("deferred-0-*")) == []
