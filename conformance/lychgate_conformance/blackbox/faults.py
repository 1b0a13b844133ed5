"""Faults: where calls of a script can be made to fail, how, and which are tried first.

Rules of this file
  * Sites come from a run without a fault: every call on a file of the store or on a connection to
    it, whether it worked or not, with its number among those of its name in the whole process.
  * `injector` makes a call fail, and ends its connection. A short write has to write in
    earnest, which an injected count does not. The limit on the size of files (RLIMIT_FSIZE, with
    SIGXFSZ ignored) does it, and any user may lower and raise it for a process of theirs: the write
    ends at the limit, the next one gets EFBIG as it would get ENOSPC from a full disk. A limit
    reaches regular files only, so answers still come; it also is how everything that writes fails
    from one moment on.
  * The same for descriptors: RLIMIT_NOFILE lets every open fail with EMFILE.
  * The order is one of a seed: first of every kind of site its first error, then the rest.
"""

from __future__ import annotations

import random
import resource
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain

from lychgate_conformance.blackbox.calls import MUTATING
from lychgate_conformance.blackbox.descriptors import MAKERS
from lychgate_conformance.blackbox.errnos import OPENS, STAYING, errnos_of
from lychgate_conformance.blackbox.injector import SHORT_READS, Strike
from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.blackbox.scope import CONNECTION, About
from lychgate_conformance.blackbox.strace import Event, Syscall, data_of, descriptor_of
from lychgate_conformance.crash.micro_ops import SizeSet
from lychgate_conformance.verdict import FAILED, SHORT_WRITE

DESCRIPTORS = 3
"""The limit under which every open fails; waiting for three descriptors still works."""

_SYNCS = ("fsync", "fdatasync", "syncfs")
WRITES = ("write", "writev", "pwrite64", "pwritev", "pwritev2")


@dataclass(frozen=True, slots=True)
class Site:
    """One call about the store, in a run without a fault."""

    call: Syscall
    when: int
    """Its number among the calls of this name."""
    word: int
    role: str
    """What it is about: the name of its file without numbers, or the connection."""
    verb: str
    """What the word is."""
    connects: int = 0
    """How many connections the process has made so far, or tried to."""
    place: int = 0
    """Which one of its word, on a connection: there the order alone tells what a call is for."""

    @property
    def kind(self) -> tuple[str, ...]:
        """Equal for calls that do the same to the same file for the same purpose."""
        verb = f"{self.verb} {self.place}" if self.place else self.verb
        return verb, self.call.name, self.role


@dataclass(frozen=True, slots=True)
class Limit:
    """A limit of the system: which resource, and how much of it."""

    resource: int
    value: int


@dataclass(frozen=True, slots=True)
class Fault:
    """What goes wrong in one run."""

    text: str
    kind: tuple[str, ...]
    """Equal for faults that do the same to the same file."""
    word: int
    rank: int = 0
    """How far down it stands among the faults of its site."""
    strikes: tuple[Strike, ...] = ()
    limit: Limit | None = None
    """With a strike, the limit is gone after the call that is struck."""
    stays: bool = False
    """Whether it stays until the script is done; else it is over with its call (its word)."""
    error: str = ""
    """The error by which its limit shows. Without one, it shows by a write that wrote a part."""
    file: str = ""
    """For a short write or an injected error: the name of its file, without numbers."""
    recovers: bool = False
    """Whether the caller answers an error with `recover`, and not by opening the queue again."""

    def __str__(self) -> str:
        return self.text

    @property
    def cause(self) -> str:
        """What a store has to handle, whatever the file and the error."""
        if self.limit is None:
            strike = self.strikes[0]
            return "a short read" if strike.reads else FAILED + strike.name
        return {"EFBIG": "a failed write", "EMFILE": "a failed openat", "": SHORT_WRITE}[self.error]


def sites(events: Sequence[Event], about: About, stdout: str, verbs: Sequence[str]) -> list[Site]:
    """Every call about the store that has a row in the table, in order."""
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
    """Whether a call ends a line of the adapter's output."""
    if call.name not in ("write", "writev") or descriptor_of(call.args[0]).path != stdout:
        return False
    return data_of(call).endswith(b"\n")


_FAILS = {"0": "gives nothing", "all": "is lost"}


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
    """Each call with each error that it can have: once, or from then on."""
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
    """A call on a connection with each error that it can have, which mostly is the connection's
    end; with `stays` nobody can connect from then on, until the script is done."""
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
    """Each write that makes a file longer, cut: in its middle, before its end, at its beginning.

    With `resumes` the next write works, as after a signal; else it does not, as on a full disk.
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
            then = "the rest" if resumes else "none"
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
    """The size that a write gave to its file; None when the file did not grow."""
    sizes = [op.size for op in ops if isinstance(op, SizeSet)]
    return sizes[-1] if sizes else None


def used_up(found: Sequence[Site], recording: Recording) -> Iterator[Fault]:
    """From one word on nothing can be written, or nothing can be opened; where somebody tries."""
    for word in sorted({site.word for site in found}):
        later = {site.call.name for site in found if site.word >= word}
        if not later.isdisjoint(WRITES):
            yield Fault(
                f"from word {word + 1} on no file can grow: the disk is full",
                ("full",),
                word,
                limit=Limit(resource.RLIMIT_FSIZE, 0),
                stays=True,
                error="EFBIG",
            )
        if not later.isdisjoint(OPENS):
            yield Fault(
                f"from word {word + 1} on no file can be opened: there are too many",
                ("descriptors",),
                word,
                limit=Limit(resource.RLIMIT_NOFILE, DESCRIPTORS),
                stays=True,
                error="EMFILE",
            )


def ordered(faults: Iterable[Fault], seed: int) -> list[Fault]:
    """Order faults so that every beginning of the list is an even sample.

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
    """The events, where an answer that has been read counts as written: strace may have been let
    go before it could say so."""
    for event in events:
        if isinstance(event, Syscall) and event.result is None and answers(event, stdout):
            event.result = len(data_of(event))
    return events


def struck(events: Sequence[Event], fault: Fault, about: About, stdout: str) -> int | None:
    """The word in which the limit of a fault showed first on the store; None when it did not."""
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
    """Whether a call that worked wrote a part of what it was given."""
    if call.name not in WRITES or not call.result:
        return False
    return call.result < len(data_of(call))
