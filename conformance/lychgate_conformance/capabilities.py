"""A backend declares its capabilities, which tell the suite what to expect of it.

A Python backend declares them in the attribute `claims` of its factory or its objects, as a mapping
of the names below or as a `Capabilities`. A name that it leaves out keeps its value in `STORE`: the
store keeps what it has acknowledged, serves several processes, and promises nothing about its
files. Each case names the capabilities that it needs. If the backend lacks one, the verdict is "not
supported".

The profile is `tasks` for a task store with the seven methods, or `delivery` for a queue with
leases. Each profile has its own cases and its own subset of the capabilities.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields, replace

from lychgate_conformance.verdict import UsageError

SHARED_MEMORY = "-shm"
"""SQLite names the index of its WAL with this suffix. It maps the file, and rebuilds it on opening.
"""
REBUILT = (SHARED_MEMORY,)


@dataclass(frozen=True, slots=True)
class Capabilities:
    """Each field is one capability. `_WORDS` lists the values of those that are not booleans."""

    profile: str = "tasks"
    """The backend has the methods of a task store, or those of a delivery queue."""

    stores: bool = True
    """The backend keeps tasks. This is false if it accepts everything and stores nothing (D4)."""

    survives_restart: bool = True
    """A later process finds what an earlier one acknowledged before it exited normally."""

    survives_process_kill: bool = True
    """A later process finds what an earlier one acknowledged, even after a kill (W3, W8, D17)."""

    survives_host_crash: bool = False
    """Acknowledged changes survive even a power cut. Levels 3 and 4 test this."""

    fsync_policy: str = "batched"
    """An acknowledged task is durable at once, within `fsync_frequency`, or never."""

    multi_process: bool = True
    """Several processes may use one store at once (D13, W2, D31)."""

    multi_thread: bool = True
    """Several threads, asyncio tasks and backend objects may use one store at once (D15, D31)."""

    fork_safe: bool = True
    """A backend that was opened before a fork works in parent and child (D23, W13)."""

    caller_ids: bool = True
    """`add_task` takes an id from its caller, and replaces a task that has the same id (U2)."""

    pending_scope: str = "owned_all"
    """This says which tasks `pending_tasks` returns. `_WORDS` explains the values (W7, Q11)."""

    list_order: str = "file"
    """Dead tasks are listed in the order in which they were added, or in any order (D16)."""

    duplicates: str = "kept"
    """If several dead records have one id, all of them are listed, or only the newest (D26)."""

    any_text: bool = True
    """The backend stores any text, even NUL, newlines, lone surrogates and 16 MB (D25)."""

    exact_numbers: bool = True
    """Every JSON number comes back as it was: integers beyond 2**53, and 1.0 is not 1 (D30)."""

    passive_reads: bool = True
    """Reading the store changes nothing, so the suite may interrupt a read like any other call."""

    uses_path: bool = False
    """The backend keeps all its state in files below `path` whose names begin with `prefix`."""

    rebuilds: str = ""
    """The backend rebuilds files with these suffixes by itself. Spaces separate the suffixes.

    The content of such a file (`lock.mdb`) need not survive a crash, and the backend may write it
    through a shared mapping.
    """

    reclaims_space: bool = True
    """The files shrink again, so that finished tasks do not stay in them for ever (W5)."""

    disk_layout: bool = False
    """The backend has the file names, line formats and lock file of the disk backend (D6, D8, W1).
    """

    exclusive: bool = True
    """While a queue is open, no process can open its directory a second time (L3)."""

    claim_order: str = "number"
    """`claim` returns the available item with the lowest number, or any available item (L1)."""

    receipts: bool = True
    """Each claim has a new receipt. A call with an older receipt returns CLAIM_LOST."""

    dense_numbers: bool = True
    """Item numbers have no gaps, so a rejected item uses no number (L6)."""

    attempts: str = "claims"
    """The `attempts` of an item count all its claims, or only its retries."""

    limits: bool = False
    """The queue takes the options for limits, and obeys them (L6, L8, L9)."""

    disk_bound: bool = False
    """The log files of the queue stay within twice `segments_max * segment_bytes` (L12)."""

    @property
    def rebuilt(self) -> tuple[str, ...]:
        """Return the suffixes of all rebuilt files, which always include SQLite's shared memory."""
        return (*REBUILT, *self.rebuilds.split())


_WORDS = {
    "fsync_policy": ("always", "batched", "never"),
    # `owned_all` means the tasks of this process, including those that it has adopted from dead
    # processes (W2). `all` means every task of the store. `due_unclaimed` means a batch of due
    # tasks that no worker holds (Q11).
    "pending_scope": ("owned_all", "all", "due_unclaimed"),
    "list_order": ("file", "any"),
    "profile": ("tasks", "delivery"),
    "claim_order": ("number", "any"),
    "attempts": ("claims", "retries"),
    "duplicates": ("kept", "newest"),
}

_TEXTS = frozenset(("rebuilds",))

STORE = Capabilities()
DISK = Capabilities(survives_host_crash=True, uses_path=True, disk_layout=True)
STDIO = Capabilities(multi_thread=False, fork_safe=False)
"""These are the defaults of an adapter, because threads and forks need optional requests."""
NIL = Capabilities(
    stores=False,
    survives_restart=False,
    survives_process_kill=False,
    fsync_policy="never",
    multi_process=False,
    multi_thread=False,
    fork_safe=False,
    caller_ids=False,
    any_text=False,
    exact_numbers=False,
    reclaims_space=False,
)

QUEUE = Capabilities(profile="delivery")
"""These are the defaults of a delivery queue."""
PROFILES = {"tasks": STORE, "delivery": QUEUE}

_NAMES = tuple(field.name for field in fields(Capabilities))
_OF_QUEUES = frozenset(
    ("exclusive", "claim_order", "receipts", "dense_numbers", "attempts", "limits", "disk_bound")
)
_OF_BOTH = frozenset(
    (
        "profile",
        "survives_restart",
        "survives_process_kill",
        "survives_host_crash",
        "uses_path",
        "rebuilds",
        "reclaims_space",
    )
)


def capability_names(profile: str | None = None) -> tuple[str, ...]:
    """Return the names of the capabilities of one profile, or of all, in the order of the class."""
    if profile is None:
        return _NAMES
    queue = profile == "delivery"
    return tuple(it for it in _NAMES if it in _OF_BOTH or (it in _OF_QUEUES) == queue)


def as_mapping(capabilities: Capabilities) -> dict[str, bool | str]:
    """Return the capabilities that belong to the backend's profile, as plain values for reports."""
    values = asdict(capabilities)
    return {name: values[name] for name in capability_names(capabilities.profile)}


def as_word(value: object) -> str:
    """Return the value of a capability as it is written on a command line."""
    return ("yes" if value else "no") if isinstance(value, bool) else str(value)


def merge(base: Capabilities, declared: Mapping[str, object]) -> Capabilities:
    """Return `base` with the declared values. Raise UsageError for an unknown name or value."""
    profile = str(_value("profile", declared.get("profile", base.profile)))
    if profile != base.profile:
        base = PROFILES[profile]
    names = capability_names(profile)
    values: dict[str, bool | str] = {}
    for name, value in declared.items():
        if name not in names:
            raise UsageError(f"no capability named {name!r}; choose from: {', '.join(names)}")
        values[name] = _value(name, value)
    return replace(base, **values)  # type: ignore[arg-type]  # checked value by value above


def _value(name: str, value: object) -> bool | str:
    if name in _WORDS:
        if value not in _WORDS[name]:
            raise UsageError(f"{name} must be one of {', '.join(_WORDS[name])}, not {value!r}")
        return str(value)
    if name in _TEXTS and isinstance(value, str):
        return value
    if isinstance(value, bool) and name not in _TEXTS:
        return value
    kind = "a string" if name in _TEXTS else "yes or no"
    raise UsageError(f"{name} must be {kind}, not {value!r}")


def parse(text: str) -> dict[str, object]:
    """Parse `name=value` from a command line. A name without a value means yes."""
    name, equals, word = text.partition("=")
    if name in _WORDS or name in _TEXTS:
        return {name: word}
    is_yes = not equals or word.lower() in ("yes", "true", "1")
    if not is_yes and word.lower() not in ("no", "false", "0"):
        raise UsageError(f"{name} must be yes or no, not {word!r}")
    return {name: is_yes}
