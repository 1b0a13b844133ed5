"""The adapter for Rage makes only the calls that Rage makes.

CI has no copy of Rage, so a backend that only prints its calls takes its place here. These tests
say nothing about Rage itself, on which docs/reference/results.md was measured by hand.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from lychgate_conformance.contract.scenario import Json
from model_tests.harness.paths import EXAMPLES

pytestmark = pytest.mark.skipif(not shutil.which("ruby"), reason="ruby is not installed")

BACKEND = """
class Rage::Deferred::Backends::Disk
  def initialize(path:, prefix:, fsync_frequency:)
    Iodine.run_every(fsync_frequency) { puts "fsync" }
    Iodine.run_after(fsync_frequency) { puts "clean up" }
  end
  def pending_tasks = puts("read") || [["old", ["kept", 1.5], 2]]
  def addSUFFIX(task, publish_at:, task_id:) = puts("add #{task_id.inspect} #{publish_at}") || "new"
  def removeSUFFIX(id) = puts("remove #{id}")
end
"""
REQUESTS: list[Json] = [
    {"do": "open", "path": "store", "options": {"prefix": "p-", "fsync_frequency": 0.5}},
    {"do": "add_task", "task": 1, "publish_at": 6.25, "task_id": None},
    {"do": "add_task", "task": 1, "publish_at": 9, "task_id": "new"},
    {"do": "remove_task", "task_id": "unknown"},
    {"do": "remove_task", "task_id": "new"},
    {"do": "pending_tasks"},
    {"do": "list_dead_tasks", "limit": None, "offset": 0},
    {"do": "close"},
]


def serve(rage: Path) -> subprocess.CompletedProcess[str]:
    command = ["ruby", "--disable-gems", str(EXAMPLES / "rage_adapter.rb"), str(rage)]
    lines = "".join(f"{json.dumps(request | {'id': 1, 'store': 1})}\n" for request in REQUESTS)
    return subprocess.run(command, input=lines, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("suffix", ["", "_task"])
def test_the_log_is_read_once_and_only_held_tasks_are_removed(suffix: str, tmp_path: Path) -> None:
    file = tmp_path / "lib/rage/deferred/backends/disk.rb"
    file.parent.mkdir(parents=True)
    file.write_text(BACKEND.replace("SUFFIX", suffix))
    done = serve(tmp_path)
    calls = done.stderr.splitlines()
    assert calls == ["read", "add nil 7", 'add "new" 9', "remove new", "fsync", "clean up"]
    *_, pending, dead, _ = map(json.loads, done.stdout.splitlines())
    assert pending["ok"] == [{"task_id": "old", "task": "kept", "publish_at": 1.5}]
    assert dead["error"]["code"] == "unsupported"


def test_a_directory_without_rage_gets_advice(tmp_path: Path) -> None:
    done = serve(tmp_path)
    assert done.returncode == 1 and "the directory of your copy of Rage" in done.stderr
