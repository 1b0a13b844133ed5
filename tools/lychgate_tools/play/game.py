"""A game is one run of the simulator, in which a person makes the choices.

The simulator decides who can take a step, what a power cut may leave, and whether a guarantee is
broken. So `lychgate replay` can repeat a game. To take a move back, we play all earlier moves
again, which is simpler than undoing one.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from lychgate_conformance.crash.state import CrashState, cached_state
from lychgate_tools.simulator.plan import RunPhase, RunPlan, Setting
from lychgate_tools.simulator.recovery import RecoveryOutcome
from lychgate_tools.simulator.replay import Playback, command
from lychgate_tools.simulator.workload import parse_workload

END = "end"
"""This move ends every process without a power cut, and lets a new process open the store."""

Move = int | str
"""A move is the index of a choice, END, or the digest of the state that a power cut leaves."""

PHASES_MAX = 3


@dataclass(frozen=True, slots=True)
class Choice:
    """A step that a worker can take now, or a kill of that worker."""

    worker: int
    call: str
    """The step belongs to this call of the backend, such as `add:a`."""
    step: str
    """This names the step and its file. It is empty if the call has not begun."""
    killed: bool = False
    keeps: int = 0
    """A killed worker leaves this many bytes of its write."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What the next process sees after a power cut. Many crash states can have one outcome."""

    state: CrashState
    """This is the simplest crash state that has the outcome."""
    states: int
    seen: RecoveryOutcome
    broken: str
    """This says which guarantee is broken. It is empty if all of them hold."""


class Game(Playback):
    """Only `play` and `take_back` change a game. The other methods read it."""

    def __init__(self, target: str, workload: str, model: str = "portable", kills: int = 1) -> None:
        self._start(RunPlan(parse_workload(workload), target, model, setting=Setting(kills)))

    def _start(self, plan: RunPlan) -> None:
        self.target = plan.engine()
        self.moves: list[Move] = []
        with self.target.constants():
            super().__init__(plan, self.target)

    # --- moves ------------------------------------------------------------------------------------

    @property
    def is_over(self) -> bool:
        return bool(self.broken) or len(self.plan.phases) == self.run.depth

    def choices(self) -> list[Choice]:
        """Return the steps that workers can take now, and then the ways to kill the first one."""
        if self.is_over:
            return []
        able = self.run.enabled()
        found = []
        for thread in able:
            call = thread.call if thread.calls is not None else None
            name = f"{call.kind}:{call.key}".rstrip(":") if call else str(thread.steps[0][1])
            found.append(Choice(thread.worker.number, name, str(thread.step or "")))
        if able:
            for keeps in self.run.kinds_of_kill(able[0]):
                found.append(replace(found[0], killed=True, keeps=keeps))
        return found

    def play(self, move: Move) -> None:
        """Make a move, or raise `ValueError` if it is not possible."""
        if self.is_over:
            raise ValueError("the game is over")
        with self.target.constants():
            if isinstance(move, int):
                if not 0 <= move < len(self.choices()):
                    raise ValueError(f"there is no choice {move + 1}")
                self.take(move)
                self.check_end()
            else:
                state = None if move == END else self.find(move)
                self.end(state)
                if state and not self.broken and self.run.depth < PHASES_MAX:
                    self.reboot(state)
        self.moves.append(move)

    def take_back(self) -> None:
        """Take the last move back, or raise `ValueError` if there is none."""
        if not self.moves:
            raise ValueError("there is no move to take back")
        moves = self.moves[:-1]
        self.close()
        self._start(self.plan)
        for move in moves:
            self.play(move)

    # --- looking ----------------------------------------------------------------------------------

    def cache(self) -> CrashState:
        """Return the files as every process sees them now."""
        return cached_state(self.run.machine.disk)

    def states(self) -> tuple[list[CrashState], str]:
        """Return the states that a power cut may leave now, and a note on any that are left out."""
        found = self.enumerator.at(self.run.machine.disk)
        return list(found.states()), found.partial

    def durability(self) -> tuple[CrashState, frozenset[CrashState]]:
        """Return the files in the cache, and the states that a power cut may leave."""
        return self.cache(), frozenset(self.states()[0])

    def outcomes(self) -> list[Outcome]:
        """Return the outcomes of a power cut, sorted by what the next process sees.

        The order must not depend on the verdicts, because it would then give the solution away.
        """
        oracle = self.run.oracle.clone()
        oracle.crash()
        groups: dict[tuple[RecoveryOutcome, str], list[CrashState]] = {}
        with self.target.constants():
            for state in self.states()[0]:
                groups.setdefault(self.recover(state, oracle), []).append(state)
        found = []
        for (outcome, broken), states in groups.items():
            example = min(states, key=_complexity)
            found.append(Outcome(example, len(states), outcome, broken))
        return sorted(
            found, key=lambda it: (-len(it.seen.dead), -len(it.seen.tasks), repr(it.seen))
        )

    def command(self) -> str:
        """Return the command that replays the game so far."""
        is_open = self.taken or not self.plan.phases
        return command(self.plan.then(RunPhase(tuple(self.taken))) if is_open else self.plan)


def _complexity(state: CrashState) -> tuple[int, bool, int]:
    """Rank crash states so that those with whole lines and with small files come first."""
    contents = state.files().values()
    torn = sum(not content.endswith(b"\n") for content in contents if content)
    return torn, bool(state.hidden), sum(map(len, contents))
