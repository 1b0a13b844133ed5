"""Model-based tests of the delivery queue's files against spec/delivery/Delivery.tla.

Each rule lets `DeliveryQueue` make one system call. The call, its file and its bytes must be those
of the specification. After a power cut, the specification says which cells survive, and the test
builds the files from the bytes that the queue really wrote. harness/spec_machine.py explains
`@action`, and support/system.py explains cells. The queue has such small limits that it compacts
by itself.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis.stateful import invariant

from lychgate import StorageError
from lychgate.delivery.errors import DeliveryCorrupt, DeliveryPoisoned, Result
from lychgate.delivery.queue import DeliveryQueue
from lychgate.delivery.recovery import Truncation
from lychgate.delivery.results import Enqueued
from lychgate.delivery.segments import LOCK
from lychgate_core.lock import clean_flag
from model_tests.derived.delivery.support.system import REASONS, System, file_name
from model_tests.harness.host import STORE, any_errno
from model_tests.harness.profiles import scaled
from model_tests.harness.spec_machine import SpecMachine, State, action, expect, load
from model_tests.harness.walk import run_examples, walk_every_edge

READING = ("ListQueue", "ReadMeta", "ReadSegment")
BETWEEN_CALLS = ("down", "idle", "poisoned", "corrupt")


class Delivery(SpecMachine):
    sets = {
        "out": "Outcomes",
        "write": "Writes",
        "item": "Seqs",
        "to": "States",
        "hurt": "Hurts",
        "name": "Segments",
    }

    def set_up(self) -> None:
        self.system = System(self)
        self.clean_up.callback(self.system.host.close)
        # This maps each inode to the bytes of its cells.
        self.written: dict[int, list[bytes]] = defaultdict(list)
        self.last_clean_flag = b""
        self.torn: Truncation | None = None  # The last recovery had to drop this record.
        self.flipped: dict[str, bytes] = {}  # Another program has changed a bit of these files.

    @property
    def queue(self) -> DeliveryQueue:
        assert self.system.queue is not None, "the open has not returned"
        return self.system.queue

    # OPENING AND RECOVERY.

    @action
    def read_flag(self) -> None:
        self.system.begin(self.system.open)
        self._step("read", LOCK)

    @action
    def set_flag(self) -> None:
        self._step("overwrite", LOCK)

    @action
    def list_queue(self) -> None:
        if self.before["pc"] == "poisoned" and self.system.queue:
            self.system.begin(self.queue.recover)
        elif self.before["pc"] == "poisoned":  # A failed open leaves no queue object to recover.
            self.system.begin(self.system.open)
            self._step("read", LOCK)
            self._step("overwrite", LOCK)
        self._read()

    @action
    def read_meta(self) -> None:
        self._read()

    @action
    def read_segment(self) -> None:
        me = self.state["me"]
        self.torn = None
        if me["segs"]:
            name = f"gen{me['gen']}seg{me['segs']}"
            cells = self.written[_inodes(self.state)[name]]
            valid = sum(map(len, cells[: 2 * me["last"]]))  # Each whole record has two cells.
            rest = len(self._specified_files()[file_name(name)]) - valid
            if rest:
                self.torn = Truncation(f"{STORE}/{file_name(name)}", valid, rest)
        self._read()

    def _read(self) -> None:
        """Let the queue read everything at the last reading step, since reads change nothing."""
        if self.state["pc"] not in READING:
            self._step("list_dir", "")

    # CHANGES AND COMPACTION.

    @action
    def create_segment(self, out: str, next_state: int) -> None:
        me = self.state["me"]
        if self.before["pc"] == "copy.CreateSegment":  # A compaction fills the next generation.
            name = f"gen{me['new']}seg{me['n']}"
        else:
            self._begin_change_that_needs_room()
            name = f"gen{me['gen']}seg{self.before['me']['segs'] + 1}"
        self._step("open", file_name(name), out)

    @action
    def append_event(self, item: int, to: str, write: str) -> None:
        self._begin_change(item, to)
        self._write("seg", write)

    @action
    def copy_items(self, out: str) -> None:
        self._write("new", out)

    @action
    def fsync_segment(self, out: str, next_state: int) -> None:
        role = "seg" if self.before["pc"] == "FsyncSegment" else "new"
        self._step("fsync", self._file_of(role), out)

    @action
    def unlink_segment(self, out: str, next_state: int) -> None:
        self._begin_change_that_needs_room()
        active = f"gen{self.before['me']['gen']}"
        segments = [name for name in _inodes(self.before) if name.startswith("gen")]
        old = [name for name in segments if not name.startswith(active)]
        self._step("unlink", file_name(min(old)), out)

    @action
    def fsync_queue_dir(self, out: str, next_state: int) -> None:
        self._begin_change_that_needs_room()
        self._step("fsync_dir", "", out)

    # THE MANIFEST, THE FORMAT MARKER, AND CLOSING.

    @action
    def unlink_meta(self, out: str) -> None:
        self._step("unlink", self._temporary(), out)

    @action
    def create_meta(self, out: str) -> None:
        self._begin(lambda: self.queue.close())
        self._step("open", self._temporary(), out)

    @action
    def write_meta(self, out: str) -> None:
        self._write("meta", out)

    @action
    def fsync_meta(self, out: str, next_state: int) -> None:
        self._step("fsync", self._temporary(), out)

    @action
    def rename_meta(self, out: str) -> None:
        self._step("rename", self._temporary(), out)

    @action
    def clear_flag(self) -> None:
        self._begin(lambda: self.queue.close())
        self._step("overwrite", LOCK)
        self.last_clean_flag = self.system.host.files()[LOCK]

    # THE FAULTS.

    @action
    def kill(self) -> None:
        if self.before["pc"] == "poisoned" and self.system.queue:
            self.queue.close()  # Closing a poisoned queue must leave the same files as a kill.
        self.system.kill()

    @action
    def kill_in_write(self, item: int, to: str) -> None:
        self._begin_change(item, to)
        self._write("seg", "killed")
        self.system.kill()

    @action
    def power_cut(self, next_state: int) -> None:
        """Cut the power. The dirty flag is never fsynced, so its last clean value comes back."""
        files = self._specified_files() | {LOCK: self.last_clean_flag}
        self.system.host.power_cut(files)
        self.system.kill()

    @action
    def foreign(self, hurt: str) -> None:
        """Let another program damage the files in the way that `hurt` names."""
        if hurt == "tail":
            for name, inode in _inodes(self.before).items():
                self.written[inode][len(_cells(self.before, name)) :] = [b"garbage"]
        elif hurt in ("middle", "last"):  # The lost cell stands for any damage to its record.
            for name, inode in _inodes(self.before).items():
                if _cells(self.state, name) != _cells(self.before, name):
                    data = bytearray(self.system.host.files()[file_name(name)])
                    back = _cells(self.state, name).index("0")
                    start = sum(map(len, self.written[inode][: back - 1]))
                    end = sum(map(len, self.written[inode][: back + 1]))
                    data[self.random.randrange(start, end)] ^= 1 << self.random.randrange(8)
                    self.flipped[file_name(name)] = bytes(data)
        self._mount_in_same_boot()

    @action
    def delete_segment(self, name: str) -> None:
        self._mount_in_same_boot()

    def _mount_in_same_boot(self) -> None:
        flag = self.system.host.files()[LOCK]
        self.system.host.tamper(self._specified_files() | {LOCK: flag})
        self.system.kill()

    # THE QUEUE IS IN THE STATE OF THE SPECIFICATION.

    @invariant()
    def files_match(self) -> None:
        files = self.system.host.files()
        is_clean = files.pop(LOCK, None) == clean_flag(self.system.host.machine.boot)
        expect(is_clean, self.state["flag"] == "clean", "the dirty flag differs")
        expect(files, self._specified_files(), "the files are wrong")

    @invariant()
    def poisoned_matches(self) -> None:
        if self.system.queue and self.state["pc"] == "poisoned":
            with pytest.raises(DeliveryPoisoned):
                self.queue.items()
        elif self.system.queue and self.state["me"]["why"] not in ("open", "confirm"):
            assert not self.queue.stats()["poisoned"], "the queue is poisoned"

    @invariant()
    def memory_matches(self) -> None:
        if self.state["pc"] != "idle":
            return
        me = self.state["me"]
        stats = self.queue.stats()
        items = self.system.consumer.states(self.queue)
        items |= {view.sequence: REASONS[view.reason] for view in self.queue.items() if view.reason}
        wanted = {number: st for number, st in enumerate(me["st"], 1) if st != "absent"}
        expect(items, wanted, "the items differ")
        for number in items:
            expect(self.queue.read(number).payload, b"%d" % number, "a payload differs")

        expect(stats["sequence_high"], me["high"], "the highest number differs")
        log = stats["generation"], stats["segments"]
        expect(log, (me["gen"], me["segs"]), "the generation or the segments differ")
        expect(self.queue.truncation, self.torn, "the truncation differs")
        opened = self.system.process.fs.open_descriptors()
        needed = 1 + me["segs"]
        assert opened <= needed, f"{opened} files are open, but the lock and the log need {needed}"

    @invariant()
    def corruption_is_reported_again(self) -> None:
        if self.state["pc"] == "corrupt":
            with pytest.raises(DeliveryCorrupt):
                self.system.open()

    # TAKING A STEP.

    def _begin(self, function: Callable[[], object]) -> None:
        """Begin a call of the queue, unless this step belongs to a call in progress."""
        if self.before["pc"] == "idle":
            self.system.begin(function)

    def _begin_change_that_needs_room(self) -> None:
        """Begin the change for which the queue must add a segment, or compact its log."""
        if self.before["pc"] != "idle":
            return
        edge = self.taken[-1]
        if edge.arguments["out"] != "ok":  # The specification forgets a change that fails at once.
            others = self.model.allowed(self.before.number, edge.rule)
            edge = self.random.choice([other for other in others if other.arguments["out"] == "ok"])
        item, to = State(self.model.graph, edge.target)["me"]["ev"]
        self._begin_change(item, to)

    def _begin_change(self, item: int, to: str) -> None:
        """Begin the call that moves an item to the state `to`."""

        def change() -> None:
            if to == "pending":
                enqueued = self.queue.enqueue(b"%d" % item)
                expect(enqueued, Enqueued(Result.OK, item), "enqueue has another result")
            elif to == "claimed":
                self.system.consumer.claim(self.queue, item)
            elif to == "delayed":
                self.system.consumer.retry(self.queue, item)
            elif to == "absent":
                expect(self.queue.ack(item), Result.OK, "ack has another result")
            else:
                result = self.queue.quarantine(item, to[0])
                expect(result, Result.OK, "quarantine has another result")

        self._begin(change)

    def _write(self, role: str, out: str) -> None:
        """Let the queue append to a file. An interrupted write stores one cell or none."""
        file = self._file_of(role)
        inode = self.before["fs"]["fd"][role]
        self._expect("append", file)
        call = self.system.next_call
        assert call is not None

        # These are the file's cells in the specification, before and after this step.
        old = self.before["fs"]["ino"][inode - 1]["mem"]
        new = self.state["fs"]["ino"][inode - 1]["mem"]
        cells = self.system.cells(call)
        if out != "ok":
            cells = cells[: len(new) - len(old)]
        names = [name for name, _ in cells]
        assert (*old, *names) == new, f"the queue writes {names} in place of {new[len(old) :]}"
        self.written[inode][len(old) :] = [data for _, data in cells]

        if out in ("part", "killed"):
            fd = call.arguments[0]
            _, first_cell = cells[0]
            self.system.process.fs.append(fd, first_cell)
        if out != "killed":
            self._step("append", file, out)

    def _expect(self, name: str, file: str) -> None:
        """Check that the queue's next system call is `name`, on this file."""
        call = self.system.next_call
        real = f"{call.name}({call.path.removeprefix(STORE).lstrip('/')})" if call else "nothing"
        assert real == f"{name}({file})", f"the queue calls {real} in place of {name}({file})"

    def _step(self, name: str, file: str, out: str = "ok") -> None:
        """Make the next system call or inject an error, and check how the queue's call ends."""
        self._expect(name, file)
        call = self.system.call
        pc = self.state["pc"]
        assert call is not None
        call.step(None if out == "ok" else OSError(any_errno(self.random), "injected"))
        if call.next_call is not None:
            is_opening = file == LOCK and self.before["pc"] == "poisoned"
            assert pc not in BETWEEN_CALLS or is_opening, f"the call goes on, but pc = {pc} ends it"
            return

        error = call.error
        wanted = {"poisoned": StorageError, "corrupt": DeliveryCorrupt}.get(pc, type(None))
        ended = f"the call ends with {error!r}, but the specification has {wanted} and pc = {pc}"
        assert pc in BETWEEN_CALLS and isinstance(error, wanted), ended
        if isinstance(error, StorageError) and self.system.queue:
            assert not error.definite, "the error says that nothing has happened"

        # The process ends after a close, and after an open that has failed.
        if pc == "down" or not self.system.queue:
            assert not self.system.process.fs.open_descriptors(), "a file stays open"
            self.system.kill()

    def _temporary(self) -> str:
        return file_name("format.tmp" if self.before["pc"].startswith("fmt.") else "manifest.tmp")

    def _file_of(self, role: str) -> str:
        inode = self.before["fs"]["fd"][role]
        return next(
            file_name(name) for name, number in _inodes(self.before).items() if number == inode
        )

    def _specified_files(self) -> dict[str, bytes]:
        """Return the files that the specification expects.

        A cell "0" becomes NUL bytes, and every other cell becomes the bytes that the queue wrote.
        """
        files = {}
        for name, inode in _inodes(self.state).items():
            cells = zip(_cells(self.state, name), self.written[inode], strict=False)
            parts = (bytes(len(data)) if cell == "0" else data for cell, data in cells)
            files[file_name(name)] = b"".join(parts)
        return files | self.flipped


def _inodes(state: State) -> dict[str, int]:
    return {name: inode for name, inode in state["fs"]["dir"].items() if inode}


def _cells(state: State, name: str) -> Any:
    """Return the cells of a file as programs see them. TLA+ numbers the inodes from 1."""
    return state["fs"]["ino"][state["fs"]["dir"][name] - 1]["mem"]


QUICK_MODELS = ["DeliveryTinyFaultKill", "DeliveryTinyTwo", "DeliveryTinyHurt", "DeliveryTorn"]
WEEKLY_MODELS = [
    "DeliveryTinyCrash",
    "DeliveryTinyTwice",
    "DeliveryTinyKill",
    "DeliveryTinyFault",
    "Delivery",
    "DeliveryClose",
    "DeliveryEnds",
    "DeliveryDeleted",
]


@pytest.mark.parametrize(
    "model",
    [*QUICK_MODELS, *(pytest.param(name, marks=pytest.mark.weekly) for name in WEEKLY_MODELS)],
)
def test_every_edge(model: str) -> None:
    walk_every_edge(Delivery, model)


def test_the_quick_models_take_every_action() -> None:
    models = [load(Delivery, name) for name in QUICK_MODELS]
    assert {rule for model in models for rule in model.states_by_rule} == set(models[0].rules)


@pytest.mark.hypothesis
@pytest.mark.parametrize(
    "model", ["DeliveryTinyTwo", pytest.param("DeliveryCloseFault", marks=pytest.mark.slow)]
)
def test_random_behaviours(model: str) -> None:
    run_examples(Delivery, model, examples=scaled(50))
