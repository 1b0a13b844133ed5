"""Plans injected errors: which calls of a script can fail, how, and which are tried first.

A run without errors reveals the sites. A site is a call on a file of the store or on a connection
to it, whether it succeeded or not. A `Fault` describes one error that is injected at a site.

`injector` makes a call fail. It cannot make a short write, because an injected count would write no
bytes. For that we lower the limit on the size of files (RLIMIT_FSIZE, with SIGXFSZ ignored), which
any user may do for their own processes. The write then ends at the limit, and the next one gets
EFBIG, much as it would get ENOSPC from a full disk. The limit applies only to regular files, so the
adapter can still reply. A limit of 0 makes every write fail from one word on. In the same way,
RLIMIT_NOFILE makes every open fail with EMFILE.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

import random
import resource
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain

from lychgate_conformance.blackbox.errnos import OPENS, STAYING, errnos_of
from lychgate_conformance.blackbox.injector import SHORT_READS, Strike
from lychgate_conformance.blackbox.scope import CONNECTION, About
from lychgate_conformance.powercut.calls import MUTATING
from lychgate_conformance.powercut.descriptors import MAKERS
from lychgate_conformance.powercut.micro_ops import SizeSet
from lychgate_conformance.powercut.recording import Recording
from lychgate_conformance.powercut.strace import Event, Syscall, data_of, descriptor_of
from lychgate_conformance.verdict import FAILED, SHORT_WRITE

DESCRIPTORS = 3
"""Under this limit every open fails, but a poll of three descriptors still works."""

_SYNCS = ("fsync", "fdatasync", "syncfs")
WRITES = ("write", "writev", "pwrite64", "pwritev", "pwritev2")


@dataclass(frozen=True, slots=True)
class Site:
    """Describes one call about the store, in a run without injected errors."""

    call: Syscall
    when: int
    """This is the number of the call among the calls of this name."""
    word: int
    role: str
    """This is the name of the call's file without numbers, or `CONNECTION`."""
    verb: str
    """The call is made during a word of this kind."""
    connects: int = 0
    """This is the number of connections that the process has tried to make so far."""
    place: int = 0
    """This is the call's position within its word. On a connection, nothing else identifies it."""

    @property
    def kind(self) -> tuple[str, ...]:
        """Return a key that is equal for calls with the same name, file and purpose."""
        verb = f"{self.verb} {self.place}" if self.place else self.verb
        return verb, self.call.name, self.role


@dataclass(frozen=True, slots=True)
class Limit:
    """Describes a resource limit of a process."""

    resource: int
    value: int


@dataclass(frozen=True, slots=True)
class Fault:
    """Describes the error that is injected into one run."""

    text: str
    kind: tuple[str, ...]
    """This key is equal for errors that do the same to the same file."""
    word: int
    rank: int = 0
    """This is the error's position among those of its site. The first is the most important."""
    strikes: tuple[Strike, ...] = ()
    limit: Limit | None = None
    """If there is also a strike, the limit is lifted after the call that is struck."""
    stays: bool = False
    """If this is true, the error lasts until the script is done, and not for one call or word."""
    error: str = ""
    """The limit causes this error. If this is empty, the limit causes a short write."""
    file: str = ""
    """This names the file, without numbers, that a short write or an injected error hits."""
    recovers: bool = False
    """If this is true, the caller reacts to an error with `recover`, and not by reopening."""

    def __str__(self) -> str:
        return self.text

    @property
    def cause(self) -> str:
        """Return what a store has to handle, in words that do not depend on file or errno."""
        if self.limit is None:
            strike = self.strikes[0]
            return "a short read" if strike.reads else FAILED + strike.name
        return {"EFBIG": "a failed write", "EMFILE": "a failed openat", "": SHORT_WRITE}[self.error]


def sites(events: Sequence[Event], about: About, stdout: str, verbs: Sequence[str]) -> list[Site]:
    """Return every call about the store for which `errnos` lists an error, in order."""
    counts: Counter[str] = Counter()
    found: list[Site] = []
    word = place = 0
    for event in events:
        if not isinstance(event, Syscall) or event.name in MAKERS or word == len(verbs):
            continue
        role = about(event)
        counts[event.name] += role is not None
        if answers(event, stdout):
            word, place = word + 1, 0
        elif role is not None and errnos_of(event, role == CONNECTION):
            when = counts[event.name]
            connects = counts["connect"]
            place += role == CONNECTION
            found.append(Site(event, when, word, role, verbs[word], connects, place))
    return found


def answers(call: Syscall, stdout: str) -> bool:
    """Return True if a call writes the end of a line to the adapter's output."""
    if call.name not in ("write", "writev") or descriptor_of(call.args[0]).path != stdout:
        return False
    return data_of(call).endswith(b"\n")


_FAILS = {"0": "returns 0", "all": "is lost"}


# --- plans --------------------------------------------------------------------------------------


def errors(found: Sequence[Site], recording: Recording) -> Iterator[Fault]:
    return failing(found)


def lasting_errors(found: Sequence[Site], recording: Recording) -> Iterator[Fault]:
    return failing(found, stays=True)


def failed_syncs(found: Sequence[Site], recording: Recording) -> Iterator[Fault]:
    return failing(it for it in found if it.call.name in _SYNCS)


def failed_changes(found: Sequence[Site], recording: Recording) -> Iterator[Fault]:
    return failing(it for it in found if it.call.name in MUTATING and it.call.name not in _SYNCS)


def failed_changes_and_syncs(found: Sequence[Site], recording: Recording) -> Iterator[Fault]:
    return chain(failed_syncs(found, recording), failed_changes(found, recording))


def failing(found: Iterable[Site], stays: bool = False) -> Iterator[Fault]:
    """Yield each error of each call. With `stays`, all later calls of that name fail too."""
    for site in found:
        name = site.call.name
        if site.role == CONNECTION:
            yield from _losing(site, stays)
        elif not stays or name in STAYING:
            for rank, errno in enumerate(errnos_of(site.call)):
                if stays and errno.passing:
                    continue
                how = f"{name} {site.when}" + (" and every later one" if stays else "")
                yield Fault(
                    f"{how} ({site.role or 'the directory'}) fails with {errno.name}: "
                    f"{errno.reason}",
                    (*site.kind, errno.name),
                    site.word,
                    rank,
                    strikes=(Strike(name, site.when, errno.name, stays=stays),),
                    stays=stays,
                    file=site.role,
                )


def _losing(site: Site, stays: bool) -> Iterator[Fault]:
    """Yield each error of a call on a connection. Most of these errors end the connection.

    With `stays`, no new connection can be made until the script is done.
    """
    name = site.call.name
    for rank, errno in enumerate(errnos_of(site.call, connected=True)):
        if stays and (errno.passing or not (errno.ends or name == "connect")):
            continue
        done = max(0, site.call.result or 0) if errno.gives == "all" else 0
        error, lasting = "" if errno.gives else errno.name, stays and not errno.ends
        strikes = [Strike(name, site.when, error, done, lasting, errno.ends)]
        if stays and errno.ends:
            strikes.append(Strike("connect", site.connects + 1, "ECONNREFUSED", stays=True))
        fails = _FAILS.get(errno.gives, f"fails with {errno.name}")
        then = "; from then on no server listens" if stays else ""
        yield Fault(
            f"{name} {site.when} ({site.role}) {fails}: {errno.reason}{then}",
            (*site.kind, errno.name),
            site.word,
            rank,
            strikes=tuple(strikes),
            stays=stays,
        )


def short_writes(
    found: Iterable[Site], recording: Recording, resumes: bool = False
) -> Iterator[Fault]:
    """Yield up to three short writes for each write that makes a file longer.

    They end in the middle, before the last byte, and near the start. With `resumes` the next write
    succeeds, as after a signal. Otherwise it fails, as on a full disk.
    """
    steps = ((it.call.line, recording.disk.log[it.begin : it.end]) for it in recording.steps)
    grown = {line: _end_of(ops) for line, ops in steps}
    for site in found:
        end, name = grown.get(site.call.line), site.call.name
        if name not in WRITES or end is None or not site.call.result:
            continue
        size = site.call.result
        cuts = dict.fromkeys((size // 2, size - 1, 9))
        for rank, cut in enumerate(it for it in cuts if 0 < it < size):
            then = "the rest" if resumes else "nothing more"
            yield Fault(
                f"{name} {site.when} ({site.role}) writes {cut} of {size} bytes, then {then}",
                (*site.kind, "short"),
                site.word,
                rank,
                strikes=(Strike(name, site.when),) if resumes else (),
                limit=Limit(resource.RLIMIT_FSIZE, end - size + cut),
                file=site.role,
            )


def short_reads(found: Sequence[Site], recording: Recording) -> Iterator[Fault]:
    """Yield each read of a file, cut short: in its middle, before its last byte, after its first.

    POSIX allows that when a signal arrives. The next read returns the rest.
    """
    for site in found:
        name, size = site.call.name, site.call.result or 0
        if name in SHORT_READS:
            cuts = [it for it in dict.fromkeys((size // 2, size - 1, 1)) if 0 < it < size]
            for rank, cut in enumerate(cuts):
                yield Fault(
                    f"{name} {site.when} ({site.role}) reads {cut} of {size} bytes",
                    (*site.kind, "short"),
                    site.word,
                    rank,
                    strikes=(Strike(name, site.when, reads=cut),),
                )


def _end_of(ops: Sequence[object]) -> int | None:
    """Return the size that a write gave to its file, or None if the file did not grow."""
    sizes = [op.size for op in ops if isinstance(op, SizeSet)]
    return sizes[-1] if sizes else None


def used_up(found: Sequence[Site], recording: Recording) -> Iterator[Fault]:
    """Yield for each word a full disk and a lack of descriptors, if later calls would notice."""
    for word in sorted({site.word for site in found}):
        later = {site.call.name for site in found if site.word >= word}
        if not later.isdisjoint(WRITES):
            yield Fault(
                f"from operation {word + 1} on, no file can grow: the disk is full",
                ("full",),
                word,
                limit=Limit(resource.RLIMIT_FSIZE, 0),
                stays=True,
                error="EFBIG",
            )
        if not later.isdisjoint(OPENS):
            yield Fault(
                f"from operation {word + 1} on, no file can be opened: too many are open",
                ("descriptors",),
                word,
                limit=Limit(resource.RLIMIT_NOFILE, DESCRIPTORS),
                stays=True,
                error="EMFILE",
            )


def ordered(faults: Iterable[Fault], seed: int) -> list[Fault]:
    """Order injected errors so that every prefix of the list is an even sample.

    The first error of every kind of site comes first, then the second one, and so on. Within each
    such round the words of the script take turns.
    """
    chance = random.Random(seed)
    seen: Counter[tuple[str, ...]] = Counter()
    rounds = []
    for fault in faults:
        rounds.append((fault.rank + seen[fault.kind], fault))
        seen[fault.kind] += 1
    chance.shuffle(rounds)
    turns: Counter[tuple[int, int]] = Counter()
    ranked = []
    for number, fault in rounds:
        turns[number, fault.word] += 1
        ranked.append((number, turns[number, fault.word], fault))
    return [it[2] for it in sorted(ranked, key=lambda it: it[:2])]


# --- what a trace shows --------------------------------------------------------------------------


def settled(events: list[Event], stdout: str) -> list[Event]:
    """Return the events, with each reply that we have read counted as written.

    strace may have been detached before it could record the end of that write.
    """
    for event in events:
        if isinstance(event, Syscall) and event.result is None and answers(event, stdout):
            event.result = len(data_of(event))
    return events


def struck(events: Sequence[Event], fault: Fault, about: About, stdout: str) -> int | None:
    """Return the number of the word in which a limit first hit the store, or None."""
    word = 0
    for event in events:
        if not isinstance(event, Syscall):
            continue
        if answers(event, stdout):
            word += 1
        elif about(event) is not None:
            if event.error == fault.error and (fault.error or _is_short(event)):
                return word
    return None


def _is_short(call: Syscall) -> bool:
    """Return True if a write succeeded, but wrote only a part of its bytes."""
    if call.name not in WRITES or not call.result:
        return False
    return call.result < len(data_of(call))
