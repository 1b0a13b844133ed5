"""A counterexample of TLC as a document.

Modules over `FileSystem.tla` have files: their variable `fs` says what the cache shows and what a
crash may leave, so that lanes are read off it, and outcomes (`tlc_crashes`). Modules without files
(Queue, Sql) are shown by what changes in their variables.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lychgate_tools.check.manifest import TlcModel
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.check.trace_text import differences
from lychgate_tools.page import file_contents as shown
from lychgate_tools.page import tlc_crashes
from lychgate_tools.page.calls import call_of, is_step, kind_of
from lychgate_tools.page.document import (
    BROKEN,
    HOLDS,
    SHOWN_MAX,
    UNKNOWN,
    Builder,
    Document,
    Lanes,
    PageStep,
    Piece,
    piece,
)
from lychgate_tools.page.tlc_crashes import entries, ordered
from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.output import TlcVerdict, TraceState
from lychgate_tools.tlc.values import Fn, mapping, render

_CHANGES_MAX = 8
_DIRECTORY = "dir"


def document(spec: Spec, model: TlcModel, verdict: TlcVerdict) -> Document:
    """The document of a model's counterexample."""
    return builder(spec, model, verdict).document()


def builder(spec: Spec, model: TlcModel, verdict: TlcVerdict, config: str = "") -> Builder:
    """The builder with all steps in it, for callers that add a lesson. `config` is the model file
    where it is not the model's own."""
    config = config or spec.config(model.config)
    assert verdict.trace, "a counterexample has states"
    words = f"{verdict.violated} is broken after {len(verdict.trace) - 1} steps."
    if verdict.loop_to is not None:
        rest = f"goes on from step {verdict.loop_to - 1} again" if verdict.loop_to else "stays so"
        words = f"{verdict.violated} is broken: the trace {rest} for ever."
    made = Builder(
        spec,
        title=model.name,
        verdict=words,
        holds=False,
        source="tlc",
        name=model.name,
        about=model.about,
        command=f"lychgate check --trace {model.name}",
    )
    modules = made.sources.modules
    for name in cfg.parse(config).checked:
        if made.sources.definition(name, modules):
            made.invariant(name, name, name, *modules)
    recovers = model.module in ("Journal", "JournalBroken") and "Seen <- LiveSeen" not in config
    before: Mapping[str, Any] = {}
    for state in verdict.trace:
        _add(made, before, state, verdict.violated if state is verdict.trace[-1] else "", recovers)
        before = state.values
    outcomes = made.steps[-1].get("crash", {}).get("outcomes", [])
    lost = next((it["verdict"] for it in outcomes if it["holds"] is False), "")
    if lost:
        made.meta["verdict"] = f"{words.rstrip('.')}: {lost}."
    return made


def _add(
    made: Builder, before: Mapping[str, Any], state: TraceState, broken: str, recovers: bool
) -> None:
    worker = _worker(made, before, state.values)
    planned = _pc_at(before, worker)
    action, variant = state.action, ""
    if state.action == "Initial predicate":
        action = "Begin"
    elif planned and planned != state.action and is_step(planned) and not is_step(state.action):
        if kind_of(state.action) == "other":
            action, variant = planned, state.action
    kind = "begin" if action == "Begin" else kind_of(action)
    if action == "Finished":
        kind = "other"
    checked = [it["name"] for it in made.invariants]
    others = UNKNOWN if broken in checked else HOLDS
    verdicts = [BROKEN if it == broken else others for it in checked]
    fs = state.values.get("fs")
    lanes = _lanes(made, state.values) if isinstance(fs, Fn) else {}
    says = _says(before, state.values, worker, kind, bool(lanes))
    step = PageStep(action, kind, worker, call_of(action), says, variant, verdicts=verdicts)
    step.next = _next(state.values)
    if isinstance(fs, Fn):
        happened = before.get("fs") if kind == "crash" and before else None
        taken = fs if happened else None
        step.crash = tlc_crashes.crash(happened or fs, state.values, taken, recovers)
    links = made.sources.links(variant or action, state.module) if kind != "begin" else {}
    step.links = made.sources.links(action) | links if variant else links
    made.add(step, lanes)


# --- who, and what is said --------------------------------------------------------------------


def _positions(values: Mapping[str, Any]) -> dict[str, tuple[Any, Any, str]]:
    """Everybody with a program counter: worker, fiber, next step; by `w1`, or `w1.f2` where
    workers have several fibers."""
    pc = values.get("pc")
    if isinstance(pc, str):
        return {"w": ("", "", pc)}
    found: dict[str, tuple[Any, Any, str]] = {}
    if not isinstance(pc, Fn):
        return found
    for who in ordered(pc):
        fibers = pc[who] if isinstance(pc[who], Fn) else Fn([("", pc[who])])
        for fiber in ordered(fibers):
            label = _word(who) if len(fibers) < 2 else f"{_word(who)}.{_word(fiber)}"
            found[label] = who, fiber, _word(fibers[fiber])
    return found


def _word(value: Any) -> str:
    if isinstance(value, tuple):
        return ".".join(_word(it) for it in value)
    return value if isinstance(value, str) else render(value)


def _worker(made: Builder, before: Mapping[str, Any], after: Mapping[str, Any]) -> str:
    """Whose program counter has moved; the first of those that moved together."""
    now, then = _positions(after), _positions(before)
    for label in now:
        made.worker(label, "the worker" if label == "w" else label)
    if list(now) == ["w"]:
        return "w" if before else ""
    moved = [it for it, (_, _, at) in now.items() if it in then and then[it][2] != at]
    owners = {_word(now[it][0]) for it in moved}
    return moved[0] if len(owners) == 1 else ""


def _pc_at(values: Mapping[str, Any], worker: str) -> str:
    return _positions(values).get(worker, ("", "", ""))[2]


def _next(values: Mapping[str, Any]) -> list[tuple[str, str]]:
    """The steps that the program counters are at, and the faults that are left."""
    words = {"idle": "a call", "down": "Restart"}
    found = [(it, words.get(at, at)) for it, (_, _, at) in _positions(values).items()]
    left = values.get("left")
    if isinstance(left, Fn):
        faults = (("kills", "a kill"), ("crashes", "a host crash"), ("fails", "a fault"))
        for name, action in faults:
            if left.get(name, 0) and left.get("faults", 1):
                found.append(("", action))
    return found


def _says(
    before: Mapping[str, Any], after: Mapping[str, Any], worker: str, kind: str, has_files: bool
) -> str:
    """In words: calls, returns, what a caller knows now; without files, whatever changes."""
    if not before:
        return ""
    found = []
    old, new = _job(before, worker), _job(after, worker)
    if new.get("op") and not old.get("op"):
        found.append(f"calls {new['op']}({new.get('rec', '')})".replace("()", ""))
    known, was = after.get("known"), before.get("known")
    if isinstance(known, Fn) and isinstance(was, Fn):
        words = {
            "present": "is acknowledged",
            "absent": "is promised to be absent",
            "adding": "may be there",
            "removing": "may be gone",
        }
        for record in sorted(known):
            if known[record] != was[record]:
                found.append(f"{record} {words.get(known[record], known[record])}")
    if old.get("op") and not new.get("op") and kind not in ("kill", "crash"):
        found.insert(0, f"{old['op']} returns")
    if not has_files:
        parts = [
            f"{name}{path}: {render(left)} -> {render(right)}"
            for name in sorted(after)
            for path, left, right in differences(before.get(name), after[name])
            if name != "pc"
        ]
        found += parts[:_CHANGES_MAX]
    return "; ".join(found)


def _job(values: Mapping[str, Any], worker: str) -> Mapping[str, Any]:
    """The locals of `worker`."""
    job: Any = values.get("job")
    who, fiber, _ = _positions(values).get(worker, ("", "", ""))
    for key in (who, fiber):
        job = job[key] if isinstance(job, Fn) and key in job else job
    return job if isinstance(job, Fn) and "op" in job else {}


# --- lanes ------------------------------------------------------------------------------------


def _lanes(made: Builder, values: Mapping[str, Any]) -> dict[str, Lanes]:
    fs = values["fs"]
    made.object(_DIRECTORY, "directory", "directory")
    names = [_entries(fs["dir"]), *(_entries(it) for it in ordered(fs["dirs"]))]
    found = {_DIRECTORY: Lanes((), names[0], tuple(names[1:]))}
    named = {number for it in (fs["dir"], *fs["dirs"]) for _, number in entries(it)}
    inodes = fs["ino"]
    handles = _handles(values)
    for number, inode in mapping(inodes).items():
        held = handles.get(number, [])
        if number not in named and not held:
            continue
        name = made.object(f"i{number}", "file", f"inode {number}")
        cache = shown.of_cells(inode["mem"])
        locks = [it for it in held if it["kind"] == "lock"]
        disk = [shown.of_cells(state[0]) for state in ordered(inode["disk"])]
        distinct = [it for n, it in enumerate(disk) if it not in disk[:n]]
        memory = [it for it in held if it["kind"] != "lock"]
        memory += _buffered(values, number)
        found[name] = Lanes(
            tuple(memory),
            cache + locks,
            tuple(distinct[:SHOWN_MAX]),
            max(0, len(distinct) - SHOWN_MAX),
        )
    return found


def _entries(directory: Any) -> list[Piece]:
    return shown.names_of([(name, f"i{number}") for name, number in entries(directory)])


def _handles(values: Mapping[str, Any]) -> dict[int, list[Piece]]:
    """Per inode, who has it open, and who holds its lock."""
    fs, found = values["fs"], dict[int, list[Piece]]()
    if "fd" not in fs:
        return found
    for fd in sorted(fs["fd"]):
        number = fs["fd"][fd]
        if number:
            owners = _owners(values, fd)
            found.setdefault(number, []).append(piece("handle", owners, f"description {fd}"))
            if fd in fs["lk"]:
                found[number].append(piece("lock", owners))
    return found


def _owners(values: Mapping[str, Any], fd: str) -> str:
    lock, owners = values.get("lock"), []
    if isinstance(lock, Fn):  # A worker has one descriptor of the lock file, or one for each fiber.
        for who in sorted(lock):
            held = lock[who].values() if isinstance(lock[who], Fn) else [lock[who]]
            if fd in held or fd.startswith(who):
                owners.append(who)
    owner, dot, _ = fd.partition(".")
    return " and ".join(owners) or (owner if dot else "w")


def _buffered(values: Mapping[str, Any], number: int) -> list[Piece]:
    """What a worker is about to write to an inode."""
    fs, job, pc = values["fs"], values.get("job"), values.get("pc")
    found: list[Piece] = []
    if isinstance(pc, str) and isinstance(job, Fn):
        if fs["fd"].get("s" if pc == "JWrite" else "d") == number and pc in (
            "JWrite",
            "JCut",
            "JFill",
        ):
            found += _as_buffer(job["fill"])
    elif isinstance(pc, Fn) and isinstance(job, Fn):
        for who in sorted(pc):
            for fiber in sorted(pc[who]) if isinstance(pc[who], Fn) else []:
                at, call = pc[who][fiber], job[who][fiber]
                if at == "Copy" and fs["fd"].get(f"{who}{fiber}s") == number:
                    found += _as_buffer(call["buf"][call["sent"] :])
                elif at == "Write" and fs["fd"].get(f"{who}{fiber}d") == number:
                    found += _as_buffer((f"{call['rec']}<", f"{call['rec']}>")[call["sent"] :])
    return found


def _as_buffer(cells: Any) -> list[Piece]:
    return [piece("buffer", it["text"]) for it in shown.of_cells(cells)]
