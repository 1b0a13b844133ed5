"""Model-based tests of the methods of `Disk` for waiting tasks against spec/wal/Wal.tla.

There is a rule for each action and an invariant for each guarantee. TLC's state graph says which
steps are allowed, and which state follows. A rule takes the same step in `Disk`, on a simulated
file system, which must then be in that state. Nothing here models the protocol again.
harness/spec_machine.py explains `@action`.
"""

from __future__ import annotations

from itertools import combinations

import pytest
from hypothesis.stateful import invariant

from model_tests.derived.wal.support.system import FIRST_CALL, Members, System
from model_tests.harness.profiles import scaled
from model_tests.harness.spec_machine import SpecMachine, action, expect
from model_tests.harness.walk import run_examples, walk_every_edge


class Wal(SpecMachine):
    sets = {
        "worker": "Workers",
        "task": "Tasks",
        "file": "Files",
        "is_full": "BOOLEAN",
        "names": "SUBSET Files",
        "left": "SUBSET (Files \\X Tasks)",
    }

    def set_up(self) -> None:
        self.system = System(self)

    # THE CALLS. Each begins a call of `Disk`, which stops before its first step.

    @action
    def add(self, worker: str, task: str, is_full: bool) -> None:
        self.system.add(worker, task, is_full)

    @action
    def remove(self, worker: str, task: str, is_full: bool) -> None:
        self.system.remove(worker, task, is_full)

    @action
    def sync(self, worker: str) -> None:
        self.system.workers[worker].sync()

    @action
    def close(self, worker: str) -> None:
        caller = self.system.workers[worker]
        caller.begin(caller.disk.close)

    @action
    def go_on(self, worker: str) -> None:
        """Expect no error from the last step. The call already stands before its next one."""
        self.system.workers[worker].must_raise = False

    @action
    def adopt(self, worker: str, file: int) -> None:
        self.system.adopt(worker, file)

    # 1. APPEND. Here and below, `step` lets the code run until its next step begins.

    @action
    def write(self, worker: str) -> None:
        writer = self.system.workers[worker]
        assert writer.next_call is not None
        writer.appended_bytes += len(writer.next_call.arguments[1])
        writer.step()

    @action
    def fsync(self, worker: str) -> None:
        self.system.workers[worker].step()

    # 2. THE REWRITE.

    @action
    def create(self, worker: str) -> None:
        self.system.workers[worker].step()
        self.system.number_new_file(self.state["me"][worker]["new"])

    @action
    def own(self, worker: str) -> None:
        self.system.workers[worker].step()

    @action
    def copy(self, worker: str) -> None:
        self.system.workers[worker].step()

    @action
    def fsync_copy(self, worker: str) -> None:
        self.system.workers[worker].step()

    @action
    def fsync_name(self, worker: str) -> None:
        self.system.workers[worker].appended_bytes = 0
        self.system.workers[worker].step()

    # 3. DELETION.

    @action
    def unlink(self, worker: str) -> None:
        self.system.workers[worker].step()

    @action
    def fsync_deletion(self, worker: str) -> None:
        self.system.workers[worker].step()

    @action
    def discard(self, worker: str) -> None:
        self.system.workers[worker].step()

    # 4. ADOPTION.

    @action
    def claim(self, worker: str) -> None:
        self.system.workers[worker].step()

    @action
    def merge(self, worker: str) -> None:
        self.system.workers[worker].step()

    @action
    def fsync_merge(self, worker: str) -> None:
        self.system.workers[worker].step()

    # THE FAULTS.

    @action
    def fail(self, worker: str) -> None:
        caller = self.system.workers[worker]
        me = self.before["me"][worker]
        # A call does not raise if it has done its work and only fails to delete a file.
        # Neither does it raise for an orphan that another worker has deleted.
        is_orphan_gone = me["job"]["orphan"] not in self.state["dir"]["now"]
        has_adopted = me["job"]["call"] == "adopt" and is_orphan_gone
        caller.must_raise |= not has_adopted and me["todo"][0] != "Discard"
        caller.fail(is_injected=self.state["faults"] > self.before["faults"])

    @action
    def kill(self, worker: str) -> None:
        self.system.kill(worker)

    @action
    def power_cut(self, names: frozenset[int], left: frozenset[tuple[int, str]]) -> None:
        self.system.power_cut(
            {name: {task for file, task in left if file == name} for name in names}
        )

    @action
    def meddle(self, worker: str) -> None:
        """Let another program delete the worker's current log."""
        self.system.delete(self.state["me"][worker]["held"][-1])

    # THE CODE IS IN THE STATE OF THE SPECIFICATION.

    @invariant()
    def workers_match_their_memory(self) -> None:
        for name, worker in self.system.workers.items():
            me = self.state["me"][name]
            step = me["todo"][0] if me["todo"] else None
            call = worker.next_call and worker.next_call.name
            if step is None and me["later"]:
                assert call is not None, f"{name} returns in place of calling {me['later'][0]}"
            else:
                assert call == FIRST_CALL.get(step or ""), f"{name} calls {call} in place of {step}"

            expect(worker.waiting(), me["waiting"], f"{name} has other tasks")
            if call is None:
                expect(worker.wal.needs_rewrite, me["stale"], f"stale of {name} differs")
            log = self.system.path(me["held"][-1]) if me["held"] else None
            expect(worker.wal.own_path, log, f"{name} appends to another file")

            # In the specification, the file 0 stands for none.
            opened = {*me["held"], me["job"]["orphan"], me["new"]} - {0}
            unlocked = {me["new"], me["job"]["orphan"] if step == "Claim" else 0}
            expect(self.system.locked_by(name), opened - unlocked, f"the locks of {name} differ")
            expect(self.system.opened_by(name), opened, f"the open files of {name} differ")

    @invariant()
    def files_match_the_variables(self) -> None:
        disk = self.system.logs()
        names = Members(**self.state["dir"])
        if not _fits(disk.dir, names):
            self.compare("dir", disk.dir, names)
        for file, tasks in disk.file.items():
            if not _fits(tasks, self._specified(file)):
                self.compare(f"file[{file}]", tasks, self._specified(file))

    @invariant()
    def readers_get_the_tasks_of_all_logs(self) -> None:
        """Count the tasks in every state, and recover them in a sample of the states."""
        random = self.random_for_check()
        tasks = {task for file in self.state["dir"]["now"] for task in self._specified(file).now}
        depth = next(iter(self.system.workers.values())).disk.depth()
        expect(depth[:2], self.system.depth(tasks), "depth is wrong")
        if tasks and random.randrange(16) == 0:
            self.system.check_recovery(tasks, random)

    # THE GUARANTEES. They inspect the code, and take only the acknowledgements from the graph.

    @invariant()
    def added_survives_kill(self) -> None:
        added = self._acknowledged("added", "synced")
        lost = added - self._tasks("now")
        assert not lost, f"AddedSurvivesKill is violated: no log has {lost}"

    @invariant()
    def synced_survives_power_cut(self) -> None:
        synced = self._acknowledged("synced")
        lost = synced - self._tasks("least")
        assert not lost, f"SyncedSurvivesPowerCut is violated: a power cut may lose {lost}"

    @invariant()
    def no_resurrection(self) -> None:
        back_now = self._acknowledged("removed") & self._tasks("now")
        back_after_power_cut = self._acknowledged("gone") & self._tasks("most")
        back = (back_now | back_after_power_cut) - self.state["twins"]
        assert not back, f"NoResurrection is violated: {back} may come back"

    @invariant()
    def one_owner(self) -> None:
        for first, second in combinations(self.system.workers.values(), 2):
            shared = (first.waiting() & second.waiting()) - self.state["twins"]
            assert not shared, f"OneOwner is violated: two workers have {shared}"
            files = [{file.path for file in worker.wal._files} for worker in (first, second)]
            assert not files[0] & files[1], f"OneOwner is violated: two workers have {files}"

    @invariant()
    def log_matches_memory(self) -> None:
        disk = self.system.logs()
        for name, worker in self.system.workers.items():
            if worker.call is None and not worker.wal.needs_rewrite:
                logs = self.system.locked_by(name)
                expect(len(logs), 1, "LogMatchesMemory is violated")
                for log in logs & disk.dir.now:
                    expect(disk.file[log].now, worker.waiting(), "LogMatchesMemory is violated")

    def _specified(self, file: int) -> Members:
        return Members(**self.state["file"][file - 1])

    def _acknowledged(self, *statuses: str) -> set[str]:
        """Return the tasks whose latest acknowledgement is one of these."""
        return {task for task, status in self.state["told"].items() if status in statuses}

    def _tasks(self, when: str) -> set[str]:
        """Return the tasks in all logs.

        `when` is "now", or "least" for the tasks that survive every power cut, or "most" for those
        that survive some power cut.
        """
        disk = self.system.logs()
        return {task for file in getattr(disk.dir, when) for task in getattr(disk.file[file], when)}


def _fits(real: Members, specified: Members) -> bool:
    """Return True if both agree now, and a power cut can leave only what is specified."""
    return (
        real.now == specified.now and specified.least <= real.least <= real.most <= specified.most
    )


@pytest.mark.parametrize(
    "model",
    [
        "Wal",
        pytest.param("WalRace", marks=pytest.mark.weekly),
        pytest.param("WalTasks", marks=pytest.mark.weekly),
    ],
)
def test_every_edge(model: str) -> None:
    walk_every_edge(Wal, model)


@pytest.mark.weekly
@pytest.mark.hypothesis
def test_random_behaviours_with_two_faults() -> None:
    run_examples(Wal, "WalTwoFaults", examples=scaled(300))


@pytest.mark.hypothesis
@pytest.mark.parametrize("model", ["WalRace", pytest.param("WalTasks", marks=pytest.mark.slow)])
def test_random_behaviours(model: str) -> None:
    run_examples(Wal, model, examples=scaled(100))
