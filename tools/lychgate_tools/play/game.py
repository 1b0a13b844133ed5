"""The game of `lychgate play`: one run of the simulator, with a person in the place of chance.

Rules of this file
  * A game is its moves: a choice of the run (an integer), END (every process ends and another one
    opens the store), or the digest of the state that a crash of the host leaves. Taking one back
    plays the others again, so nothing here needs to be undone.
  * The simulator does all of it: who can go, what a crash may leave, what a new process sees, and
    the verdict. A game can be given away as a plan (`lychgate replay`).
  * What a crash may leave is grouped by what a new process then sees; of each group the state that
    hides least is offered.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from lychgate_conformance.crash.state import CrashState, cached_state
from lychgate_tools.simulator.plan import RunPhase, RunPlan, Setting
from lychgate_tools.simulator.recovery import RecoveryOutcome
from lychgate_tools.simulator.replay import Playback, command
from lychgate_tools.simulator.workload import parse_workload

END = "end"
"""The move that ends every process, without a crash of the host."""

Move = int | str
PHASES_MAX = 3


@dataclass(frozen=True, slots=True)
class Choice:
    """A step that somebody can take now."""

    worker: int
    call: str
    """The facade call that it belongs to."""
    step: str
    """The step with its arguments; empty where the call has not begun."""
    killed: bool = False
    keeps: int = 0
    """How many bytes of its write a killed worker leaves."""


@dataclass(frozen=True, slots=True)
class Left:
    """Something that a crash of the host may leave."""

    state: CrashState
    images: int
    """How many crash states a new process sees alike."""
    outcome: RecoveryOutcome
    broken: str
    """What is wrong with it; empty when nothing is."""


class Game(Playback):
    """One game. Every method but `play` and `take_back` only looks."""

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
        """Who can take a step, and who can be killed before or within it."""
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
        """Make a move. ValueError when it cannot be made."""
        if self.is_over:
            raise ValueError("the game is over")
        with self.target.constants():
            if isinstance(move, int):
                if not 0 <= move < len(self.choices()):
                    raise ValueError(f"there is no choice {move}")
                self.take(move)
                self.check_end()
            else:
                state = None if move == END else self.find(move)
                self.end(state)
                if state and not self.broken and self.run.depth < PHASES_MAX:
                    self.reboot(state)
        self.moves.append(move)

    def take_back(self) -> None:
        """The last move has not been made. ValueError when there is none."""
        if not self.moves:
            raise ValueError("there is no move to take back")
        moves = self.moves[:-1]
        self.close()
        self._start(self.plan)
        for move in moves:
            self.play(move)

    # --- looking ----------------------------------------------------------------------------------

    def cache(self) -> CrashState:
        """What every process sees now."""
        return cached_state(self.run.machine.disk)

    def states(self) -> tuple[list[CrashState], str]:
        """What a crash of the host may leave now, and what was left out, if anything."""
        found = self.enumerator.at(self.run.machine.disk)
        return list(found.states()), found.partial

    def durability(self) -> tuple[CrashState, frozenset[CrashState]]:
        """What stands in the files now, and what a crash of the host may leave of it."""
        return self.cache(), frozenset(self.states()[0])

    def left(self) -> list[Left]:
        """The same, one for each thing that a new process sees; sound ones first."""
        oracle = self.run.oracle.clone()
        oracle.crash()
        groups: dict[tuple[RecoveryOutcome, str], list[CrashState]] = {}
        with self.target.constants():
            for state in self.states()[0]:
                groups.setdefault(self.recover(state, oracle), []).append(state)
        found = []
        for (outcome, broken), images in groups.items():
            example = min(images, key=lambda it: (bool(it.hidden), _size(it)))
            found.append(Left(example, len(images), outcome, broken))
        return sorted(found, key=lambda it: (bool(it.broken), -it.images, it.state.paths))

    def command(self) -> str:
        """The command that replays the game so far."""
        is_open = self.taken or not self.plan.phases
        return command(self.plan.then(RunPhase(tuple(self.taken))) if is_open else self.plan)


def _size(state: CrashState) -> int:
    return sum(map(len, state.files().values()))
