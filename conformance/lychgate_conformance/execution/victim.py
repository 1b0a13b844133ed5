"""A victim, which is a worker whose system calls are numbered and get faults.

The `injector` holds each system call of such a worker, and most of them only go on. At the one that
a fault names, the victim raises `FaultIsDue`, and stays held while the runner lets others act. Then
`resume` lets that call proceed, fails it, shortens it, or kills the worker.

Worker 1 is a victim in the middle part of a scenario. During its last pause, another worker can be
the second victim.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple, assert_never

from lychgate_conformance.contract.linearizability import Call
from lychgate_conformance.contract.scenario import Fault, FaultKind
from lychgate_conformance.execution.commute import Pause
from lychgate_conformance.execution.injector import CONNECTION, Held, SystemCall
from lychgate_conformance.execution.run import InjectedFault
from lychgate_conformance.execution.target import BackendUnderTest


class FaultIsDue(Exception):
    """The signal that a victim is held before the system call of a fault."""

    def __init__(self, injected: InjectedFault) -> None:
        super().__init__(injected.fault)
        self.injected = injected


class Killed(Exception):
    """The signal that an injected fault must kill the victim."""


class _Hold(NamedTuple):
    """A system call that waits for `Victim.resume`, and the fault that it then gets."""

    held: Held
    injected: InjectedFault


class Victim:
    """Numbers the system calls that one worker makes on the store, and applies its faults."""

    def __init__(self, backend: BackendUnderTest, root: Path, faults: tuple[Fault, ...]) -> None:
        """Prepare the faults of a worker whose store is below `root`."""
        self.system_calls: list[SystemCall] = []
        """The system calls that the worker has made on the store while it was armed."""
        self.enclosing_calls: list[Call] = []
        """For each of those system calls, the call within which it was made."""
        self.same_pauses: list[int] = []
        """The numbers of other system calls at which its one pause would give the same run."""
        self.finds_same_pauses = False
        """Whether it fills `same_pauses`, for which it must take snapshots of the files."""
        self.lists_all = not faults
        """Whether it lists system calls even in a call that begins when no fault is left."""

        self._backend = backend
        self._root = root
        self._faults = faults

        self._faults_left = len(faults)
        self._is_armed = False
        self._hold: _Hold | None = None
        self._pause: Pause | None = None  # All system calls since this pause commute with it.
        self._failing_system_call = ""  # Every system call of this name fails.

    @property
    def is_held(self) -> bool:
        """Whether the worker waits before the system call of a fault."""
        return self._hold is not None

    @contextmanager
    def armed(self) -> Iterator[None]:
        """Number the worker's system calls during the block, and give them their faults."""
        self._is_armed = True
        yield
        self._is_armed = False

    def end_lasting_failure(self) -> None:
        """Let the system call that a fault has broken for good work again."""
        self._failing_system_call = ""

    def handler(self, call: Call) -> Callable[[Held], None]:
        """Return the function that answers the worker's system calls within this call."""
        if self._is_watching(call):
            return partial(self._on_system_call, call)
        return Held.go

    def resume(self) -> None:
        """Apply the fault at which the worker is held. Raise Killed if that is a kill."""
        assert self._hold is not None, "a fault is due"
        held, injected = self._hold
        self._hold = None

        if self._pause is not None:
            self._pause.resume()
        self._inject(injected.fault.kind, held, injected.system_call, injected.call)

    def _is_watching(self, call: Call) -> bool:
        """Tell whether to look at the system calls of a call, which is slower than to pass them."""
        if self._failing_system_call:  # A lasting failure must also meet the later calls.
            return True
        if not self._is_armed:
            return False

        # The call that has had the last fault is listed to its end, which `same_pauses` needs.
        is_partly_listed = self._last_system_call_of(call) is not None
        return self.lists_all or self._faults_left > 0 or is_partly_listed

    def _on_system_call(self, call: Call, held: Held) -> None:
        """Answer a held system call, or raise FaultIsDue if it has a fault."""
        system_call = self._describe(held, call)
        if system_call is None:
            held.go()
            return

        fault = self._fault_for(system_call, call) if self._is_armed else None
        if fault is None:
            self._inject(None, held, system_call, call)
            return

        # Snapshots of the files before and after a pause show which later pauses would repeat it.
        is_only_a_pause = len(self._faults) == 1 and fault.kind is FaultKind.PAUSE
        if self.finds_same_pauses and is_only_a_pause and system_call.path != CONNECTION:
            self._pause = Pause(self._root, held.thread)

        self._faults_left -= 1
        self._hold = _Hold(held, InjectedFault(fault, system_call, call))
        raise FaultIsDue(self._hold.injected)

    def _describe(self, held: Held, call: Call) -> SystemCall | None:
        """Describe a held system call within `call`, or return None if it can get no fault."""
        capabilities = self._backend.capabilities
        if not self._is_armed and held.name != self._failing_system_call:
            return None  # Only a lasting failure reaches beyond the middle part of a scenario.
        if call.method in self._backend.model.reads and not capabilities.passive_reads:
            return None  # This store changes its data in order to read it.
        if not capabilities.uses_path:
            return held.on_connection(previous=self._last_system_call_of(call))

        # Details are slow to find. A fault needs them, and so does a run without any, from which
        # the faults are chosen.
        fault_numbers = [fault.system_call_number for fault in self._faults]
        number = len(self.system_calls) + 1
        return held.on_files(self._root, in_detail=not fault_numbers or number in fault_numbers)

    def _last_system_call_of(self, call: Call) -> SystemCall | None:
        """Return the latest numbered system call within a running call, if it has made any."""
        if self.enclosing_calls and self.enclosing_calls[-1] is call:
            return self.system_calls[-1]
        return None

    def _fault_for(self, system_call: SystemCall, call: Call) -> Fault | None:
        """Record a system call, and return its fault, unless it has none or cannot have that."""
        number = len(self.system_calls) + 1
        self._note_if_same_pause(number, call)
        self.system_calls.append(system_call)
        self.enclosing_calls.append(call)

        for fault in self._faults:
            if fault.system_call_number == number and system_call.allows(fault.kind):
                return fault
        return None

    def _note_if_same_pause(self, number: int, call: Call) -> None:
        """Note if a pause at the system call `number` would only repeat this run's earlier pause.

        It would if the worker is still within the same call, and each of its system calls since
        that pause commutes with what the others did. The search then need not try it.
        """
        if self._pause is None:
            return

        is_same_call = call is self.enclosing_calls[-1]
        if is_same_call and self._pause.commutes_with(self.system_calls[-1]):
            self.same_pauses.append(number)
        else:
            self._pause = None

    def _inject(
        self, kind: FaultKind | None, held: Held, system_call: SystemCall, call: Call
    ) -> None:
        """Apply a fault or a lasting failure, if there is one. A pause is over by now."""
        keeps_failing = held.name == self._failing_system_call and system_call.can_fail
        if keeps_failing and kind in (None, FaultKind.PAUSE, FaultKind.STALL):
            kind = FaultKind.KEEP_FAILING
        if kind is None or kind is FaultKind.PAUSE or kind is FaultKind.STALL:
            held.go()
            return

        call.is_faulted = True
        has_files = self._backend.capabilities.uses_path
        match kind:
            case FaultKind.KILL:
                if not has_files:
                    held.wait_for_server()
                raise Killed  # The runner stops waiting for the reply, and kills the worker.
            case FaultKind.SHORT | FaultKind.ONE_BYTE_SHORT:
                held.shorten(kind)
            case FaultKind.FAIL | FaultKind.KEEP_FAILING:
                is_lasting = kind is FaultKind.KEEP_FAILING
                if is_lasting:
                    self._failing_system_call = held.name
                if has_files:
                    held.fail(is_lasting)
                else:
                    held.disconnect()
            case _:
                assert_never(kind)
