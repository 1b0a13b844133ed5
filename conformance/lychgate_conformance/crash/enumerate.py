"""Lists every state that a crash may leave after the first `upto` micro-ops of a recorded run.

If states are left out, `CrashStates.partial` says so. For example, a set that is larger than
`states_max` is replaced by a sample (see `bounded`). And if several files that are read together
may have a torn last write, only `torn_files_max` of them are torn at a time.

The states of a file are cached by the changes that produce them, so that runs which differ only in
other files share that work.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import combinations, product

from lychgate_conformance.crash.bounded import bounded_set, kill_set
from lychgate_conformance.crash.file_states import (
    DirState,
    FileState,
    Variants,
    count_free,
    free_bindings,
    free_variants,
)
from lychgate_conformance.crash.micro_ops import (
    EntryOp,
    OpKind,
    Recorder,
    Scope,
    SizeSet,
    Sync,
    SyncFailed,
    UnitWrite,
    entry_of,
)
from lychgate_conformance.crash.models import Model, Order
from lychgate_conformance.crash.ordered import read_log
from lychgate_conformance.crash.ordered_sets import ordered_set
from lychgate_conformance.crash.state_sets import (
    CrashStates,
    Family,
    SetLimits,
    Slot,
    Tree,
    family_of,
    fixed_slot,
    trees,
)


def crash_states_after(
    disk: Recorder, model: Model, upto: int | None = None, limits: SetLimits = SetLimits()
) -> CrashStates:
    """Return the states of a crash after `upto` micro-ops, or after all if `upto` is None."""
    return Enumerator(model, limits).at(disk, upto)


@dataclass(slots=True)
class FreeState:
    """Holds what is durable and what is pending for each inode, when nothing is ordered."""

    files: dict[int, FileState] = field(default_factory=dict)
    dirs: dict[int, DirState] = field(default_factory=dict)


class Enumerator:
    """Lists crash states under one file-system model, and caches the states of files across runs.

    `part_of` says which files are read together. The limits apply to each such part separately.
    """

    def __init__(
        self,
        model: Model,
        limits: SetLimits = SetLimits(),
        part_of: Callable[[str], int] = lambda _path: 0,
    ) -> None:
        self.model = model
        self.limits = limits
        self.part_of = part_of
        self._variants: dict[tuple[object, ...], Variants] = {}

    def at(self, disk: Recorder, upto: int | None = None) -> CrashStates:
        """Return the states of a crash after `upto` micro-ops."""
        end = len(disk.log) if upto is None else upto
        order = self.model.order
        if order is Order.ALL:
            return kill_set(disk, end, read_log(disk, end, self.model), self.model)
        if order is Order.FREE:
            found = self.unordered(disk, end)
        else:
            state = read_log(disk, end, self.model)
            found = ordered_set(disk, state, self.model, self.limits)
        return found or bounded_set(disk, read_log(disk, end, self.model), self.model, self.limits)

    # --- the free order -----------------------------------------------------------------------

    def unordered(self, disk: Recorder, upto: int) -> CrashStates | None:
        """Return all states of a crash after `upto` micro-ops, or None if there are too many."""
        state = read_free(disk, upto, self.model)
        limit = self.limits.states_max
        bindings: dict[int, list[dict[str, int]]] = {}
        choices = 1
        for number, directory in state.dirs.items():
            bindings[number], subsets = free_bindings(directory, number, self.model)
            choices *= subsets
        for file in state.files.values():
            count = count_free(file, disk.unit, self.model) if file.pending else 1
            if count > limit:
                return None
        found = {n: self._states(disk, n, file) for n, file in state.files.items()}
        families: list[Family] = []
        partial = {variants.partial for variants in found.values() if variants.partial}
        total = 0
        for tree in trees(bindings, disk.nodes):
            for family in self._torn_families(disk, tree, found, partial):
                total += family.work(self.part_of)
                families.append(family)
                if total > limit:
                    return None
        for variants in found.values():
            choices *= variants.choices
        return CrashStates(families, choices, "; ".join(sorted(partial)))

    def _states(self, disk: Recorder, number: int, file: FileState) -> Variants:
        key = (disk.unit, *file.key())
        known = self._variants.get(key)
        if known is None:
            known = free_variants(file, disk.unit, self.model, self.limits.torn_max)
            self._variants[key] = known
        return known

    def _torn_families(
        self, disk: Recorder, tree: Tree, found: dict[int, Variants], partial: set[str]
    ) -> Iterator[Family]:
        """Yield the tree with no file torn, then with one file torn, and so on up to the limit."""
        slots: dict[int, Slot] = {}
        torn: dict[int, dict[int, Slot]] = {}
        for path, inode in tree:
            fixed = fixed_slot(disk.nodes[inode])
            if fixed is not None:
                slots[inode] = fixed
                continue
            variants = found[inode]
            slots[inode] = Slot(tuple(variants.whole), variants.whole)
            if variants.torn:
                part = torn.setdefault(self.part_of(path), {})
                part[inode] = Slot(tuple(variants.torn), variants.torn)
        choices: list[list[dict[int, Slot]]] = []
        for files in torn.values():
            most = min(len(files), self.limits.torn_files_max)
            if most < len(files):
                partial.add(f"torn writes in {most} {'file' if most == 1 else 'files'} at a time")
            choices.append(
                [
                    {inode: files[inode] for inode in chosen}
                    for count in range(most + 1)
                    for chosen in combinations(files, count)
                ]
            )
        for chosen_per_part in product(*choices):
            together = dict(slots)
            for part in chosen_per_part:
                together.update(part)
            yield family_of(tree, together)


def read_free(disk: Recorder, upto: int, model: Model) -> FreeState:
    """Return what is durable and what is pending after `upto` micro-ops, without any order."""
    state = FreeState()
    for number, node in disk.nodes.items():
        if node.kind is OpKind.FILE:
            state.files[number] = FileState(node.base_raw, node.base_size)
        elif node.kind is OpKind.DIR:
            state.dirs[number] = DirState(dict(node.base_entries))
    log = disk.log[:upto]
    for op in log:
        if isinstance(op, UnitWrite):
            file = state.files[op.inode]
            file.pending.append(op)
            file.last_write = disk.writes.get(op.call, file.last_write)
        elif isinstance(op, SizeSet):
            state.files[op.inode].pending.append(op)
        elif isinstance(op, EntryOp):
            for parent in {op.parent, entry_of(op)[0]}:
                state.dirs[parent].pending.append(op)
        elif isinstance(op, Sync):
            if model.forces(op, log):
                _force(state, op, model, disk.unit)
        elif isinstance(op, SyncFailed):
            _lose(state, op)
    return state


def _force(state: FreeState, sync: Sync, model: Model, unit: int) -> None:
    if sync.inode in state.files and (sync.span, sync.began) != (None, None):
        state.files[sync.inode].force_span(sync, unit)
        return
    everything = sync.scope is Scope.ALL
    if everything or sync.scope is not Scope.DIR:
        for number in state.files if everything else (sync.inode,):
            state.files[number].force()
    if everything or sync.scope is Scope.DIR:
        for number in state.dirs if everything else (sync.inode,):
            state.dirs[number].force(number, model)


def _lose(state: FreeState, failed: SyncFailed) -> None:
    if failed.inode in state.files:
        file = state.files[failed.inode]
        if failed.reverted:
            file.revert()
        else:
            file.lose(failed.lost_units)
    else:
        state.dirs[failed.inode].lose(failed.lost_names)
