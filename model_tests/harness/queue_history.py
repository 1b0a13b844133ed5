"""Trace validation of a queue's history against the state graph of spec/queue/OneTask.tla.

A history shows runs and faults, but not the steps of the store. So the judge keeps, for each task,
every *guess* at its state that explains the history so far. Between two events, a guess may take
any *hidden* step of the graph for which the history has given a cause: a claim needs a worker, and
an interruption needs a fault. An event takes its own step, or drops the guesses that contradict
it. The history is rejected when a task has no guess left.

The judge does not check the order of tasks or how soon they run, and compares attempts modulo
the `Modulus` of the model. If the disk may have kept a task twice, the judge only checks that the
task is not lost and does not run early.

The graph is that of one task because no state graph contains a whole history, and starting TLC for
each history would be too slow for Hypothesis to shrink one.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache, lru_cache
from typing import Any, NamedTuple, assert_never

from lychgate_tools.tlc.values import mapping
from model_tests.harness import events as ev
from model_tests.harness import graph
from model_tests.harness.events import Event, Rules


class Rejected(AssertionError):
    """The specification allows no such history. `reason` is the first sentence of the message."""

    def __init__(self, reason: str, details: str = "") -> None:
        super().__init__(f"{reason}\n{details}")
        self.reason = reason


class TaskState(NamedTuple):
    """A state of OneTask.tla, which explains the fields."""

    place: str
    due: bool
    holdsKey: bool
    run: str
    attempts: int
    crashes: int
    alone: bool
    interrupted: bool
    dead: str


class Guess(NamedTuple):
    """A state of one task that is consistent with the history so far."""

    life: TaskState
    due: float  # The task does not become due before this time.
    worker: str | None = None  # This worker holds the claim.
    at_risk: bool = False  # The worker has been silent or was killed during this claim.
    run: int | None = None  # This run is under way under the claim.
    revivals: int = 0  # The current calls of `retry_dead` have revived the task this often.


class Causes(NamedTuple):
    """The facts from the history that decide which hidden steps a task may take now."""

    workers: frozenset[str]
    silent: frozenset[str]
    busy: frozenset[str]  # These workers run a task.
    past_grace: frozenset[str]  # These workers stop, and may give back a task that still runs.
    times_passed: frozenset[float]  # These due times of the task's guesses have come.
    retries: int  # This many overlapping calls of `retry_dead` have begun.
    unloadable: bool


@dataclass(frozen=True, eq=False)
class Model:
    """The state graph of OneTask.tla, which counts attempts modulo `modulus`."""

    initial: TaskState
    steps: dict[TaskState, list[tuple[str, TaskState]]]
    modulus: int
    max_crashes: int


@cache
def _model(rules: Rules) -> Model:
    """Return the graph of OneTask.tla, with its constants set to fit these rules."""
    module, config = graph.source_of("OneTask")
    max_crashes = max(2, rules.max_crashes)  # A task that has never crashed need not run alone.
    for name, value in (("CrashesMax", max_crashes), ("Atomic", rules.atomic)):
        config = re.sub(rf"{name} = \w+", f"{name} = {str(value).upper()}", config)
    states = graph.load(module, config)

    # The module has one variable, which is a record.
    records: list[Any] = [
        mapping(states.value(number, "life")) for number in range(len(states.states))
    ]
    lives = [TaskState(**record) for record in records]
    steps = {
        life: [(action, lives[target]) for action, target in edges]
        for life, edges in zip(lives, states.edges, strict=True)
    }
    modulus = 1 + max(life.attempts for life in lives)
    return Model(lives[states.initial[0]], steps, modulus, max_crashes)


def _hidden_steps(model: Model, guess: Guess, causes: Causes) -> Iterator[Guess]:
    """Yield the states that follow `guess` by one unobserved step that `causes` allows."""
    for action, life in model.steps[guess.life]:
        unclaimed = Guess(life, guess.due, revivals=guess.revivals)
        match action:
            case "Claim":
                for worker in causes.workers:
                    yield unclaimed._replace(worker=worker, at_risk=worker in causes.silent)
            case "Put" | "Forget" | "Postpone" | "GiveBack" | "CountCrash" | "MoveDead":
                yield unclaimed
            case "BecomeDue" if guess.due in causes.times_passed:
                yield unclaimed._replace(due=-math.inf)
            case "BreakClaim" if guess.at_risk:
                yield unclaimed._replace(due=-math.inf)
            case "Abandon" if guess.worker in causes.past_grace:
                yield unclaimed._replace(due=-math.inf)
            case "Revive" if guess.revivals < causes.retries:
                yield unclaimed._replace(revivals=guess.revivals + 1)
            case "MarkAlone" if guess.worker in causes.workers - causes.busy:
                yield guess._replace(life=life)
            case "MoveUnloadable" if causes.unloadable:
                yield unclaimed
            case "AddUnloadable" if causes.unloadable:
                yield guess._replace(life=life)
            case "AddDead":
                yield guess._replace(life=life)


@lru_cache(maxsize=4096)
def _after_hidden_steps(model: Model, first: frozenset[Guess], causes: Causes) -> frozenset[Guess]:
    """Return all states that any number of unobserved steps can reach from `first`."""
    found = set(first)
    todo = list(first)
    while todo:
        new = set(_hidden_steps(model, todo.pop(), causes)) - found
        found |= new
        todo += new
    return frozenset(found)


@dataclass
class Task:
    """What the history has shown of one task, and the states in which it may be."""

    call: ev.Enqueuing
    guesses: frozenset[Guess]
    began_at: int  # These two are positions in the history.
    added_at: float = math.inf
    retries_begun: int = 0  # These two count the calls of `retry_dead` that overlap.
    retries_ended: int = 0
    was_dead: bool = False  # The task was certainly dead when the first of those calls began.
    may_repeat: bool = False  # The guesses no longer apply, and the next field replaces them.
    must_run: bool = False  # No run has succeeded since the task was acknowledged.
    successes: int = 0
    successes_before_retry: int = 0
    # Hidden steps add nothing to these guesses under these causes, so the search can be skipped.
    closed_under: tuple[frozenset[Guess], Causes] | None = field(default=None, repr=False)


def judge(history: Sequence[Event], rules: Rules = Rules()) -> None:
    """Raise Rejected unless the specification allows the history, which may be unfinished."""
    Judge(history, rules).judge()


class Judge:
    """One pass over a history, which narrows down the possible states of each task."""

    def __init__(self, history: Sequence[Event], rules: Rules) -> None:
        self._history = history
        self._rules = rules
        self._model = _model(rules)
        self._suppressors = {
            event.task: event.suppressed_by for event in history if isinstance(event, ev.Enqueued)
        }
        self._position = 0
        self._now = self._latest = 0.0
        self._tasks: dict[str, Task] = {}
        self._runs: dict[int, ev.Began] = {}
        self._under_way: set[int] = set()
        self._workers: set[str] = set()
        self._silent: set[str] = set()
        self._grace_ends: dict[str, float] = {}

    def judge(self) -> None:
        for position, event in enumerate(self._history):
            self._position = position
            self._take_hidden_steps()
            self._take(event)

    def _take_hidden_steps(self) -> None:
        """Add to each task's possible states those that unobserved steps can reach now."""
        workers = frozenset(self._workers)
        silent = frozenset(self._silent)
        busy = frozenset(self._runs[run].worker for run in self._under_way)
        past_grace = frozenset(name for name, end in self._grace_ends.items() if end <= self._now)

        for task in self._tasks.values():
            if not task.guesses or task.may_repeat:
                continue
            passed = frozenset(guess.due for guess in task.guesses if guess.due <= self._now)
            causes = Causes(
                workers,
                silent,
                busy,
                past_grace,
                times_passed=passed | {-math.inf},  # A hidden step may make the task due at once.
                retries=task.retries_begun,
                unloadable=task.call.unloadable,
            )
            if task.closed_under != (task.guesses, causes):
                task.guesses = _after_hidden_steps(self._model, task.guesses, causes)
                task.closed_under = task.guesses, causes

    def _take(self, event: Event) -> None:  # noqa: C901  # Each kind of event is one case.
        """Apply an event to the possible states of the tasks, or raise Rejected."""
        match event:
            case ev.Time(now):
                self._set_time(now)
            case ev.Enqueuing():
                self._enqueuing(event)
            case ev.Enqueued(name, None):
                self._added(self._tasks[name])
            case ev.Enqueued(name, suppressor):
                self._not_added(self._tasks[name])
                reason = f"has suppressed {name}, although it was not stored"
                self._keep(self._task(suppressor), lambda guess: guess.life.place != "new", reason)
            case ev.NotEnqueued(name):
                self._not_added(self._tasks[name])
            case ev.Began():
                self._began(event)
            case ev.Ended():
                self._ended(event)
            case ev.Started(worker):
                self._workers.add(worker)
            case ev.Stopping(worker, grace):
                end = self._now + grace if grace else -math.inf
                self._grace_ends[worker] = min(end, self._grace_ends.get(worker, end))
            case ev.Stopped(worker):
                self._workers.discard(worker)
                reason = f"is still claimed by {worker}, which has stopped without a fault"
                for task in self._tasks.values():
                    self._keep(task, lambda guess: guess.worker != worker or guess.at_risk, reason)
            case ev.Killed(worker):
                self._workers.discard(worker)
                self._put_at_risk(worker)
            case ev.Silent(worker):
                self._silent.add(worker)
                self._put_at_risk(worker)
            case ev.Heard(worker):
                self._silent.discard(worker)
            case ev.MayRepeat(names):
                for name in self._tasks if names is None else names:
                    self._tasks[name].may_repeat = True
            case ev.Retrying(name):
                self._retrying(self._tasks[name])
            case ev.Retried(name, result):
                self._retried(self._tasks[name], result)
            case ev.Seen():
                for name in {*event.dead, *(event.stored or ())}:
                    self._task(name)  # This rejects a task that nobody has enqueued.
                for task in self._tasks.values():
                    self._seen(task, event)
            case ev.Drained():
                for task in self._tasks.values():
                    self._keep(
                        task, self._is_at_rest, "is lost or stuck: it should have run by now"
                    )
            case _:
                assert_never(event)

    def _set_time(self, now: float) -> None:
        # A delay counts from the moment at which it is stored. So if the clock goes back between a
        # failed run and that moment, the retry may be due earlier.
        if now < self._now:
            jump = self._now - now
            self._change(
                lambda guess: guess._replace(due=guess.due - jump),
                where=lambda guess: guess.life.run == "failed",
            )
        self._now = now
        self._latest = max(now, self._latest)

    def _enqueuing(self, call: ev.Enqueuing) -> None:
        """Begin to track a task. If it will be suppressed, check that another holds its key."""
        initial = Guess(self._model.initial, -math.inf if call.due is None else call.due)
        self._tasks[call.task] = Task(call, frozenset({initial}), self._position)

        suppressor = self._suppressors.get(call.task)
        if suppressor in self._tasks:
            holder = self._tasks[suppressor]
            reason = f"suppresses {call.task}, although it does not hold that key"
            if call.key is None or holder.call.key != call.key:
                raise self._rejection(holder, reason)
            self._keep(
                holder, lambda guess: guess.life.place == "new" or guess.life.holdsKey, reason
            )

    def _added(self, task: Task) -> None:
        """Check that an acknowledged task is stored, and that no earlier one holds its key."""
        self._keep(
            task, lambda guess: guess.life.place != "new", "was acknowledged, but is not stored"
        )
        task.must_run = not task.successes
        if task.call.key is not None:
            self._check_key_was_free(task)
        task.added_at = self._position

    def _check_key_was_free(self, task: Task) -> None:
        """Check that each task that was added earlier with the same key has given it up."""
        reason = f"still holds its key, so {task.call.task} should have been suppressed"
        for other in self._tasks.values():
            was_added = other.added_at < math.inf
            if other.call.key != task.call.key or not was_added:
                continue
            # If the two calls overlap, either of the tasks may have been the first.
            if other.added_at < task.began_at or all(guess.life.holdsKey for guess in task.guesses):
                self._keep(other, lambda guess: not guess.life.holdsKey, reason)

    def _not_added(self, task: Task) -> None:
        self._keep(task, lambda guess: guess.life.place == "new", "was not added, but it has run")
        task.guesses = frozenset()
        task.may_repeat = False

    def _began(self, run: ev.Began) -> None:
        """Check that the task may begin this run, and take the step BeginRun."""
        task = self._task(run.task)
        self._runs[run.run] = run
        self._under_way.add(run.run)
        if task.may_repeat:
            if task.call.due is not None and self._latest < task.call.due:
                raise self._rejection(task, "runs before it is due")
            return
        if not task.guesses:
            raise self._rejection(task, "runs, although it was not added")

        # The conditions are checked one by one, so that a rejection can name the one that fails.
        self._keep(task, lambda guess: guess.life.place != "gone", "runs again without a cause")
        self._keep(
            task,
            lambda guess: guess.life.due and guess.life.run != "failed",
            "runs before it is due",
        )
        self._keep(
            task,
            lambda guess: guess.worker == run.worker and guess.life.run == "none",
            f"runs without a claim of {run.worker}",
        )
        self._keep(
            task,
            lambda guess: (guess.life.attempts + 1 - run.attempt) % self._model.modulus == 0,
            f"cannot be at attempt {run.attempt}",
        )
        if run.crashes is not None:
            crashes = min(run.crashes, self._model.max_crashes - 1)  # OneTask counts no further.
            reason = f"cannot have crashed {run.crashes} times in a row"
            self._keep(task, lambda guess: guess.life.crashes == crashes, reason)
        self._keep(
            task,
            lambda guess: bool(self._step(guess, "BeginRun")),
            "runs although its crash was not counted, or it is a suspect and is not alone",
        )
        task.guesses = frozenset(
            guess._replace(life=life, run=run.run)
            for guess in task.guesses
            for life in self._step(guess, "BeginRun")
        )
        for other in self._tasks.values():
            if other is not task:
                reason = f"must run alone, but {run.task} begins next to it"
                self._keep(
                    other, lambda guess: guess.worker != run.worker or not guess.life.alone, reason
                )

    def _ended(self, end: ev.Ended) -> None:
        """End the run in each possible state in which it still has its claim."""
        run = self._runs[end.run]
        task = self._tasks[run.task]
        self._under_way.discard(end.run)

        due = -math.inf
        if not end.failed:
            action = "RunSucceeds"
            task.must_run = False
            task.successes += 1
        elif end.retry_in is None or run.attempt > task.call.max_retries:
            action = "RunFailsLast"
        else:
            action = "RunFails"
            if end.retry_in:
                due = self._now + end.retry_in

        guesses = set()
        for guess in task.guesses:
            if guess.run == end.run:
                life = self._step(guess, action)[0]
                guesses.add(guess._replace(life=life, due=due, run=None))
            else:
                guesses.add(guess)
        task.guesses = frozenset(guesses)

    def _retrying(self, task: Task) -> None:
        """Record that a call of `retry_dead` begins, and whether it may duplicate the task."""
        if not task.retries_begun:
            task.was_dead = all(guess.life.dead != "no" for guess in task.guesses)
            task.successes_before_retry = task.successes
        task.retries_begun += 1

        # A disk gets two copies from two callers, or if the task has not left the log yet.
        is_in_both = any(
            guess.life.dead == "early" and (guess.at_risk or guess.life.run != "exhausted")
            for guess in task.guesses
        )
        if not self._rules.atomic and (task.retries_begun > 1 or is_in_both):
            task.may_repeat |= any(guess.life.dead != "no" for guess in task.guesses)

    def _retried(self, task: Task, result: str) -> None:
        """Check the result of `retry_dead` against the possible states of the task."""
        if result == "retried":
            task.must_run = task.successes == task.successes_before_retry
            self._keep(
                task, lambda guess: guess.revivals > 0, "was retried, although it was not dead"
            )
        elif result == "not dead" and task.was_dead:
            # Only an overlapping call can have revived it first.
            self._keep(task, lambda guess: guess.revivals > 0 and task.retries_begun > 1, "is dead")
        elif result == "unknown" and not self._rules.atomic:
            task.may_repeat = True

        # The counts begin again when the last of the overlapping calls has ended.
        task.retries_ended += 1
        if task.retries_ended == task.retries_begun:
            task.retries_begun = task.retries_ended = 0
            task.guesses = frozenset(guess._replace(revivals=0) for guess in task.guesses)

    def _seen(self, task: Task, seen: ev.Seen) -> None:
        """Keep the states of a task that agree with a snapshot of the store."""
        name = task.call.task
        is_stored = None if seen.stored is None else name in seen.stored
        if task.may_repeat:
            if task.must_run and is_stored is False and name not in seen.dead:
                raise self._rejection(task, "is lost")
            return
        if not task.guesses and (is_stored or name in seen.dead):
            raise self._rejection(task, "is stored, although it was not added")

        if name in seen.dead:
            self._keep(task, lambda guess: guess.life.dead != "no", "is dead without a cause")
            attempts = seen.dead[name] % self._model.modulus
            self._keep(
                task,
                lambda guess: guess.life.dead == "early" or guess.life.attempts == attempts,
                f"cannot have died after {seen.dead[name]} attempts",
            )
        else:
            self._keep(
                task, lambda guess: guess.life.dead == "no", "is missing from the dead tasks"
            )

        if is_stored is not None:
            reason = "should have left the store" if is_stored else "is lost"
            self._keep(
                task, lambda guess: (guess.life.place not in ("new", "gone")) == is_stored, reason
            )

    def _is_at_rest(self, guess: Guess) -> bool:
        """Return True if the task is neither due nor claimed in this state."""
        if guess.life.place == "waiting":
            return not guess.life.due and self._now < guess.due
        return guess.life.place != "claimed"

    def _step(self, guess: Guess, action: str) -> list[TaskState]:
        return [life for name, life in self._model.steps[guess.life] if name == action]

    def _put_at_risk(self, worker: str) -> None:
        self._change(
            lambda guess: guess._replace(at_risk=True), lambda guess: guess.worker == worker
        )

    def _change(self, change: Callable[[Guess], Guess], where: Callable[[Guess], bool]) -> None:
        for task in self._tasks.values():
            task.guesses = frozenset(
                change(guess) if where(guess) else guess for guess in task.guesses
            )

    def _keep(self, task: Task, fits: Callable[[Guess], bool], reason: str) -> None:
        """Drop the guesses that do not fit. Reject the history if these were the last ones."""
        fitting = frozenset(filter(fits, task.guesses))
        if task.may_repeat or len(fitting) == len(task.guesses):
            return
        if not fitting:
            raise self._rejection(task, reason)
        task.guesses = fitting

    def _task(self, name: str | None) -> Task:
        if name not in self._tasks:
            raise Rejected(f"Task {name} appears in event {self._position}, before any enqueue.")
        return self._tasks[name]

    def _rejection(self, task: Task, reason: str) -> Rejected:
        """Return an error that lists the task's events and its last possible states."""
        name = task.call.task
        lines = ["These events concern it, and the specification does not allow the last one:"]
        now = 0.0
        for position, event in enumerate(self._history[: self._position + 1]):
            subject = self._runs[event.run] if isinstance(event, ev.Ended) else event
            if isinstance(event, ev.Time):
                now = event.now
            elif getattr(subject, "task", name) == name or position == self._position:
                lines.append(f"  {position:5}  at {now:.3f}  {str(event)[:200]}")

        states = sorted({_describe(guess) for guess in task.guesses})
        lines += ["The task could be in these states:", *states[:12]]
        if hidden := states[12:]:
            lines.append(f"  and {len(hidden)} more")
        return Rejected(f"Task {name} {reason}.", "\n".join(lines))


def _describe(guess: Guess) -> str:
    life = guess.life
    flags = [name for name, value in life._asdict().items() if value is True]
    place = life.place if guess.worker is None else f"claimed by {guess.worker} (run: {life.run})"
    counts = f"{life.attempts} attempts, {life.crashes} crashes, dead: {life.dead}"
    return "  " + ", ".join([place, counts, *flags])
