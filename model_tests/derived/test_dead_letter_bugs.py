"""The twin of DeadLetter.tla notices deliberate bugs in the core, each at the step that has it."""

from __future__ import annotations

import inspect
import textwrap
from typing import Any, NamedTuple

import pytest

from derived.harness import Model, run_examples, walk_every_edge
from derived.test_dead_letter import DeadLetter
from lychgate.core import handoff, lines
from lychgate.core.dead_letters import DeadLetters
from lychgate.core.lock import LockFile
from lychgate_tools.check.spec_dir import own_spec
from lychgate_tools.ui import UserError

pytestmark = pytest.mark.slow


class Bug(NamedTuple):
    """A change of the source of one function, the step that then fails, and the message."""

    owner: object
    function: str
    old: str
    new: str
    step: str
    message: str

    def plant(self, monkeypatch: pytest.MonkeyPatch) -> None:
        function = getattr(self.owner, self.function)
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(self.old) == 1
        changed: dict[str, Any] = {}
        exec(source.replace(self.old, self.new), function.__globals__, changed)
        monkeypatch.setattr(self.owner, self.function, changed[self.function])


BUGS = {
    "no flock": Bug(
        LockFile, "try_take", "self._fs.try_lock(self._fd) and ", "", "lock", "holder of flock"
    ),
    "flag without the boot": Bug(
        LockFile,
        "is_clean",
        " == clean_flag(self._fs.boot())",
        ".startswith(b'clean')",
        "read_flag",
        "'Unlock'}, and not at .*'Copy'",
    ),
    "idle removal publishes": Bug(
        DeadLetters,
        "remove",
        "removal.chosen == 0",
        "False",
        "copy",
        "'FsyncCopy'}, and not at .*'Unlock'",
    ),
    "no tail repair": Bug(
        DeadLetters, "_repair_tail", "end < size", "False", "repair", "live is .*torn [|]-> TRUE"
    ),
    "short read taken for all": Bug(
        lines,
        "chunks",
        "read_exactly(fs, ",
        "fs.read(",
        "unlock|kill|power_cut",
        "a reader sees another file",
    ),
    "no fsync": Bug(
        DeadLetters,
        "add",
        "self._fs.fsync(live)",
        "pass",
        "set_flag",
        "'ClearFlag'}, and not at .*'Fsync'",
    ),
    "fsync of the wrong directory": Bug(
        DeadLetters,
        "_publish",
        "dirname(self._live_path)",
        "'/'",
        "rename|fsync_dir",
        "a power cut may also leave",
    ),
    "removal ignores the flag": Bug(
        DeadLetters, "remove", " and was_clean", "", "copy", "'Unlock'}, and not at .*'FsyncCopy'"
    ),
    "a removal returns too high a count": Bug(
        DeadLetters,
        "_copy_except",
        "len(valid) - len(kept)",
        "2 * (len(valid) - len(kept))",
        "unlock",
        "the call has returned",
    ),
    "owner and group swapped": Bug(
        DeadLetters,
        "_copy_all",
        "copy, mode, uid, gid",
        "copy, mode, gid, uid",
        "rename",
        "permissions",
    ),
    "release first": Bug(
        handoff,
        "give_up",
        "store.add_dead_task(",
        "store.remove_task(task_id); store.add_dead_task(",
        "give_up",
        "'Release'}, and not at .*'Lock'",
    ),
}


@pytest.mark.parametrize("bug", BUGS.values(), ids=BUGS)
def test_the_walk_finds_a_bug(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    bug.plant(monkeypatch)
    with pytest.raises(AssertionError, match=rf"(?s){bug.message}.*\n  ({bug.step})\([^\n]*\Z"):
        walk_every_edge(DeadLetter, "DeadLetterAlone")


def test_hypothesis_shrinks_a_failure_to_readable_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    bug = BUGS["no tail repair"]
    bug.plant(monkeypatch)
    with pytest.raises(AssertionError, match=bug.message) as failure:
        run_examples(DeadLetter, "DeadLetterAlone", 500, derandomize=True)
    steps = "\n".join(failure.value.__notes__)
    print(steps)
    assert "give_up(caller=('A', 1), task='x')" in steps
    assert "write_fails(caller=" in steps or "kill_in_write(caller=" in steps
    assert "repair(caller=('A', 1))" in steps.splitlines()[-2]


def test_an_action_without_a_rule_is_an_error() -> None:
    """Otherwise, a new action of the specification would never be tested."""

    class WithoutKill(DeadLetter):
        def kill(self, *arguments: Any, **keywords: Any) -> None:
            """Hide the rule of this name behind a plain method."""

    with pytest.raises(UserError, match="a step of Kill"):
        Model(WithoutKill, own_spec(), "DeadLetterAlone")
