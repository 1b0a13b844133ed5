"""This module defines cases and keeps the registry of all of them.

An id is `L{level}-{area}-{number}`. It never changes and is never given to another case, because
users keep lists of known failures. A case writes the capabilities that it needs as `stores`, `not
stores` or `duplicates=kept`.
"""

from __future__ import annotations

import functools
import hashlib
import inspect
import pkgutil
import re
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

from lychgate_conformance import cases
from lychgate_conformance.capabilities import Capabilities, as_mapping, capability_names
from lychgate_conformance.harness.context import Context

Function = Callable[..., None]

BATCH_S = 3600.0
"""With this `fsync_frequency`, nothing is fsynced unless a case asks for it."""

_ID = re.compile(r"L([0-9])-([A-Z]+)-[0-9]{3}")

LEVELS = {
    0: "contract",
    1: "processes and restarts",
    2: "process kill at every call",
    3: "power cut, every crash state",
    4: "injected errors at every call",
    5: "schedules, a worker paused at every call",
}


SHOULD = frozenset(
    (
        *("L0-FILE-003", "L0-FILE-004", "L0-FILE-010", "L0-FILE-012", "L0-FILE-016"),
        *("L0-FILE-008", "L0-FILE-017", "L1-MEM-001", "L1-MEM-002"),
        # The designs that we follow find their logs by a glob, and reject a long reason.
        *("L0-FILE-005", "L0-FILE-006", "L0-FILE-018", "L1-PFX-001", "L0-QROOM-003"),
    )
)
"""These cases are recommendations. The report shows a failure, but the run does not fail."""


QUICK = frozenset(
    (
        *("L0-ADD-001", "L0-ADD-005", "L0-REM-001", "L0-DEAD-001", "L0-SEQ-001"),
        *("L1-OPEN-001", "L1-KILL-001", "L1-KILL-002", "L1-RACE-001"),
        *("L2-CUT-004", "L3-HANDOFF-001", "L4-MOVE-001", "L5-ADD-001", "L5-WAL-004"),
        *("L0-QPUT-001", "L0-QCLAIM-001", "L0-QEND-001", "L1-QOPEN-001", "L1-QKILL-001"),
        *("L2-QCUT-001", "L3-QCRASH-001", "L4-QWORK-001"),
    )
)
"""`--quick` runs these cheap cases, which together cover every guarantee."""


@dataclass(frozen=True, slots=True)
class Case:
    """A case tests one guarantee."""

    id: str
    level: int
    title: str
    requires: tuple[str, ...]
    needs: tuple[str, ...]
    function: Callable[[Context], None]
    limit_s: float
    profile: str = "tasks"
    crashes_servers: bool = False
    """If this is true, the case can also use the files of a server that the suite starts."""

    @property
    def must(self) -> bool:
        """Tell whether a backend that has the needed capabilities must pass this case."""
        return self.id not in SHOULD

    @property
    def weight(self) -> str:
        """Return `MUST` or `SHOULD`, in the sense of RFC 2119."""
        return "MUST" if self.must else "SHOULD"

    def as_json(self) -> dict[str, object]:
        """Return the case as reports and lists show it."""
        named = {"id": self.id, "level": self.level, "title": self.title, "must": self.must}
        return {**named, "requires": list(self.requires), "needs": list(self.needs)}

    def __reduce__(self) -> tuple[Callable[[str], Case], tuple[str]]:
        """Pickle only the id, because the other process has the same cases."""
        return case_of, (self.id,)

    def unmet(self, capabilities: Capabilities) -> str | None:
        """Return a message about the first capability that is lacking, or None if none is."""
        if self.profile != capabilities.profile:
            return f"not supported: profile={self.profile}"
        values = as_mapping(capabilities)
        for need in self.needs:
            negative = need.startswith("not ")
            name, _, word = need.removeprefix("not ").partition("=")
            met = values[name] == word if word else bool(values[name])
            if met == negative:
                return f"not supported: {need}"
        return None


_registry: dict[str, Case] = {}

_ARGUMENTS: dict[str, Callable[[Context], object]] = {
    "context": lambda context: context,
    "store": Context.open,
    "queue": Context.open_queue,
    "worker": Context.worker,
}


@dataclass(frozen=True, slots=True)
class CaseGroup:
    """A group registers cases of one profile that need the same capabilities."""

    needs: str = "stores"
    profile: str = "tasks"
    limit_s: float = 60.0
    crashes_servers: bool = False

    def __call__(
        self, case_id: str, title: str, requires: str, needs: str = "", limit_s: float = 0.0
    ) -> Callable[[Function], None]:
        """Register a function as a case. `requires` and further `needs` are comma-separated.

        As in pytest, the names of its parameters say what it gets: see `_ARGUMENTS`.
        """
        match = _ID.fullmatch(case_id)
        assert match is not None, case_id
        assert case_id not in _registry, f"{case_id} is taken"
        limit_s = limit_s or self.limit_s
        level = int(match.group(1))
        cited = tuple(word.strip() for word in requires.split(","))
        needed = tuple(word.strip() for word in f"{self.needs},{needs}".split(",") if word.strip())
        for need in needed:
            assert need.removeprefix("not ").partition("=")[0] in capability_names(self.profile), (
                need
            )

        def register(function: Function) -> None:
            arguments = [_ARGUMENTS[name] for name in inspect.signature(function).parameters]

            @functools.wraps(function)
            def run(context: Context) -> None:
                function(*(it(context) for it in arguments))

            about = case_id, level, title, cited, needed
            _registry[case_id] = Case(*about, run, limit_s, self.profile, self.crashes_servers)

        return register

    def add(
        self,
        case_id: str,
        title: str,
        requires: str,
        play: Function,
        *args: object,
        needs: str = "",
        **options: object,
    ) -> None:
        """Register a case that calls `play` with the context and these arguments."""
        self(case_id, title, requires, needs)(lambda context: play(context, *args, **options))


@functools.cache
def all_cases() -> tuple[Case, ...]:
    """Return every case, in the order of the ids."""
    for module in pkgutil.iter_modules(cases.__path__):
        import_module(f"{cases.__name__}.{module.name}")
    return tuple(_registry[case_id] for case_id in sorted(_registry))


def case_of(case_id: str) -> Case:
    """Return the case with this id, which must exist."""
    return next(it for it in all_cases() if it.id == case_id)


@functools.cache
def suite_digest() -> str:
    """Return the SHA-256 of the files of this package, which identifies the suite in reports."""
    root = Path(__file__).parents[1]
    digest = hashlib.sha256()
    files = [it for it in root.rglob("*") if it.suffix in (".py", ".txt", ".json", ".toml")]
    for path in sorted(files, key=lambda it: it.relative_to(root).as_posix()):
        digest.update(path.relative_to(root).as_posix().encode() + b"\0")
        digest.update(path.read_bytes() + b"\0")
    return digest.hexdigest()
