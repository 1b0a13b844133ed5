"""`--keep` saves every call of a finding, the workers' output and the files, for its owner only."""

from __future__ import annotations

import errno
import json
import os
import threading
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from lychgate_conformance import Finding, Options, Target, UsageError, run
from lychgate_conformance.mutants import catalogue
from lychgate_conformance.powercut.state import CrashState
from lychgate_conformance.report.data import as_json
from lychgate_conformance.report.finding_text import finding_text
from lychgate_conformance.suite import Interrupted
from model_tests.conformance.inner_pytest import run_pytest
from model_tests.conformance.job_table import JobTable, ListsTwice
from model_tests.conformance.small_stores import Dies, Folder, ForgetsTheDirectory, KeepsRemoved
from model_tests.harness.needs import needs_injector, needs_strace
from model_tests.harness.programs import main

REMOVAL = Options(["calls"], "task:a done:a")


def kept(target: Target, options: Options, directory: Path) -> tuple[Finding, Path]:
    """Return the one finding of a run, and its folder."""
    [finding] = run(target, replace(options, keep=directory)).findings
    assert finding.kept is not None and finding.kept.folder is not None
    return finding, finding.kept.folder


def messages_in(folder: Path) -> list[Any]:
    return list(map(json.loads, (folder / "history.jsonl").read_text().splitlines()))


class RemovesTooMuch(Folder):
    """The removal of `x7` takes `a` with it, which no abridged history shows."""

    def remove_task(self, task_id: str) -> None:
        print(f"removing {task_id}")
        super().remove_task(task_id)
        if task_id == "x7":
            super().remove_task("a")


def test_the_folder_has_the_calls_that_the_report_omits(tmp_path: Path) -> None:
    others = " ".join(f"task:x{number} done:x{number}" for number in range(120))
    options = Options(["calls"], f"task:a task:b*5000 {others}", shrinks=False)
    [plain] = run(Target(RemovesTooMuch), options).findings
    assert "remove_task('x7')" not in finding_text(plain) and "--keep DIR" in finding_text(plain)

    finding, folder = kept(Target(RemovesTooMuch), options, tmp_path)
    assert str(folder) in finding_text(finding) and "--keep" not in finding_text(finding)
    assert (folder / "history.txt").read_text().count("remove_task(") == 120
    assert "in remove_task('x7')\nremoving x7\n" in (folder / "output.txt").read_text()
    assert finding.command in (folder / "finding.txt").read_text()

    [file] = (folder / "files/store").iterdir()
    [wrong] = (message for message in messages_in(folder) if message["is_wrong"])
    [task] = wrong["reply"]["ok"]
    assert json.loads(file.read_text())[:2] == ["b", task["task"]]


def test_a_short_finding_does_not_name_the_option() -> None:
    [finding] = run(Target(KeepsRemoved), REMOVAL).findings
    assert "--keep" not in finding_text(finding)


def test_only_the_owner_may_read_it_and_nothing_is_overwritten(tmp_path: Path) -> None:
    umask = os.umask(0)
    try:
        _, first = kept(Target(KeepsRemoved), REMOVAL, tmp_path / "new")
    finally:
        os.umask(umask)
    assert all(path.stat().st_mode & 0o077 == 0 for path in tmp_path.rglob("*"))

    (first / "history.txt").write_text("my notes")
    _, second = kept(Target(KeepsRemoved), REMOVAL, tmp_path / "new")
    assert second != first and (first / "history.txt").read_text() == "my notes"


def test_a_known_failure_gets_no_folder(tmp_path: Path) -> None:
    [finding] = run(Target(KeepsRemoved), REMOVAL).findings
    options = replace(REMOVAL, known={finding.signature: ""}, keep=tmp_path)
    assert run(Target(KeepsRemoved), options).exit_code == 0 and not any(tmp_path.iterdir())


def test_the_history_hides_a_password_even_in_a_result(tmp_path: Path) -> None:
    class Leaks(Folder):
        def pending_tasks(self) -> list[Any]:
            task = {"from": ["db://me:hunter2@host"], "db://you:hunter2@host": 1}
            return [("a", task, None)] * len(super().pending_tasks())

    _, folder = kept(Target(Leaks), Options(["calls"], "task:b"), tmp_path)
    assert "db://me:***@host" in (folder / "history.jsonl").read_text()
    assert all("hunter2" not in file.read_text() for file in folder.glob("history.*"))


def test_the_last_words_of_a_worker_that_dies_are_kept(tmp_path: Path) -> None:
    _, folder = kept(Target(Dies), REMOVAL, tmp_path)
    assert "out of luck" in (folder / "output.txt").read_text()


@needs_strace
@needs_injector
def test_after_a_power_cut_the_files_are_those_before_the_recovery(tmp_path: Path) -> None:
    class SaysHello(ForgetsTheDirectory):
        def __init__(self, path: str, prefix: str, fsync_frequency: float) -> None:
            super().__init__(path, prefix, fsync_frequency)
            print("opened")

    options = Options(["power-cut"], "open | task:a |", fail_fast=True)
    finding, folder = kept(Target(SaysHello), options, tmp_path)
    assert finding.fix is not None

    # The run has left the task's file, and the recovery adds another.
    assert (folder / "files/store").is_dir() and not any(folder.glob("files/store/*task*"))
    for name, word in ("history.txt", "opens the store"), ("output.txt", "opened"):
        before, after = (folder / name).read_text().split("power cut")
        assert word in before and word in after


@pytest.mark.slow
def test_after_damage_the_files_are_the_damaged_copy(tmp_path: Path) -> None:
    with catalogue()["queue-new-without-a-manifest"].running() as queue:
        finding, folder = kept(Target(queue), Options(["damage"], "missing-file"), tmp_path)

    deleted = finding.text.partition("deletes the file ")[2].partition(". ")[0]
    names = [file.name for file in (folder / "files/store").iterdir()]
    assert deleted and names and deleted not in names
    assert "claim(" in (folder / "history.txt").read_text().partition("deletes the file")[2]


@needs_injector
def test_the_calls_of_threads_are_kept_and_replayed(tmp_path: Path) -> None:
    class ForMainThread(Folder):
        def put(self, file: Path, text: str) -> None:
            if threading.current_thread() is threading.main_thread():
                super().put(file, text)

    target = Target(ForMainThread, {"multi_thread": True})
    _, folder = kept(target, Options(["threads"]), tmp_path)
    assert "caller 2: " in (folder / "history.txt").read_text() and (folder / "files").is_dir()


@needs_injector
def test_overlapping_calls_of_threads_keep_their_results_and_the_mark(tmp_path: Path) -> None:
    class ClaimsOnlyInMainThread(JobTable):
        def pending_tasks(self) -> Any:
            if threading.current_thread() is not threading.main_thread():
                raise RuntimeError("this connection belongs to another thread")
            return super().pending_tasks()

    target = Target(ClaimsOnlyInMainThread, {"multi_thread": True})
    _, folder = kept(target, Options(["threads"], fail_fast=True), tmp_path)
    history = (folder / "history.txt").read_text()
    assert "<-" in history and "in progress" not in history


def test_a_finding_that_does_not_recur_keeps_its_history_but_no_files(tmp_path: Path) -> None:
    class FailsOnce(Folder):
        def remove_task(self, task_id: str) -> None:
            if (tmp_path / "failed").exists():
                super().remove_task(task_id)
            (tmp_path / "failed").touch()

    finding, folder = kept(Target(FailsOnce), REMOVAL, tmp_path)
    assert "no files of the store, because the finding did not recur" in finding_text(finding)
    assert "<- 'a'" in (folder / "history.txt").read_text() and not (folder / "files").exists()


def test_a_store_on_a_server_has_no_files(tmp_path: Path) -> None:
    report = run(Target(ListsTwice, {"uses_path": False}), replace(REMOVAL, keep=tmp_path))
    [finding] = as_json(report)["findings"]
    assert "on a server" in finding["kept"]["lacks"]
    assert not Path(finding["kept"]["folder"], "files").exists()


def test_ctrl_c_still_keeps_the_history(tmp_path: Path) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    with pytest.raises(Interrupted) as interrupted:
        run(Target(KeepsRemoved), replace(REMOVAL, keep=tmp_path), interrupt)
    [finding] = interrupted.value.report.findings
    assert "was not replayed" in finding_text(finding) and any(tmp_path.glob("*/history.txt"))


def test_a_bad_directory_is_refused_before_the_run(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(UsageError, match="no finding can be kept in"):
        run(Target("no_such_module:Store"), Options(keep=tmp_path / "file"))


def test_a_full_disk_does_not_cost_the_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_to = CrashState.write_to

    def fail_below_the_folder(files: CrashState, directory: Path) -> None:
        if directory.is_relative_to(tmp_path):
            raise OSError(errno.ENOSPC, "No space left")
        write_to(files, directory)

    monkeypatch.setattr(CrashState, "write_to", fail_below_the_folder)
    finding, _ = kept(Target(KeepsRemoved), REMOVAL, tmp_path)
    assert "not all could be written: No space left" in finding_text(finding)


@pytest.mark.slow
def test_pytest_keeps_a_finding_or_names_its_own_option(tmp_path: Path) -> None:
    words = ["--lychgate-backend=model_tests.conformance.small_stores:Untidy", "-k", "files"]
    assert "--lychgate-keep DIR" in run_pytest(tmp_path, *words).stdout

    done = run_pytest(tmp_path, *words, "--lychgate-keep=kept")
    assert "kept/files-names-wrong-result-1" in done.stdout
    assert (tmp_path / "kept/files-names-wrong-result-1/files/store/history").is_file()


def test_a_directory_without_a_name_is_refused(capsys) -> None:
    assert main(["conform", "minimal", "--scenario", "task:a", "--keep", ""]) == 4
    assert "has no name" in capsys.readouterr().err
