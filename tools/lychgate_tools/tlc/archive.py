"""Makes a class-data archive of TLC, with which Java starts faster.

Java maps the archive and does not have to load about 900 classes, which saves a sixth of the time
of a small model. The archive is made once for each jar and each Java, in the user's cache. If it
cannot be made, for example before Java 13 or in a read-only cache, TLC starts without it.

A bad archive is never used. Its name contains a digest of the paths, sizes and times of the jar and
the Java, and its own SHA-256, so an old or damaged file is made again. It gets that name only after
TLC has checked a small model with it, and by a rename, so several commands may make one at once.
Java itself also ignores an archive of another Java or another jar (-Xshare:auto).
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path

from lychgate_tools.tlc.java import run

SPEC = r"""---- MODULE Archive ----
EXTENDS Naturals, Sequences, FiniteSets, TLC
CONSTANT Workers
VARIABLES log, one
vars == <<log, one>>
Init == log = << >> /\ one = [w \in Workers |-> [at |-> 0, had |-> {}]]
Take(w) ==
  /\ one[w].at < 2
  /\ one' = [one EXCEPT ![w].at = @ + 1, ![w].had = @ \cup {one[w].at}]
  /\ log' = Append(log, w)
Done == (\A w \in Workers : one[w].at = 2) /\ UNCHANGED vars
Next == (\E w \in Workers : Take(w)) \/ Done
Spec == Init /\ [][Next]_vars /\ \A w \in Workers : WF_vars(Take(w)) /\ SF_vars(Take(w))
Fits == \A w \in Workers : Cardinality(one[w].had) <= Len(log) /\ one[w].at \in 0..2
Grows == [][Len(log') >= Len(log)]_vars
Ends == \A w \in Workers : one[w].at = 0 ~> one[w].at = 2
====
"""
CONFIG = "SPECIFICATION Spec\nCONSTANT Workers = {u, v}\nINVARIANT Fits\nPROPERTIES Grows Ends\n"
_SUCCESS = b"Model checking completed. No error has been found."
_TIMEOUT_S = 60


def flags(archive: Path | None) -> list[str]:
    """Return Java's options for an archive. Its log is off, because it would mix with TLC's."""
    if archive is None:
        return []
    return [f"-XX:SharedArchiveFile={archive}", "-Xshare:auto", "-Xlog:disable"]


def find(jar: Path, java: Path, cache: Path, env: Mapping[str, str]) -> Path | None:
    """Return the archive for this jar and this Java, and make it first if it is missing.

    Return None if it cannot be made. Java runs with the environment `env`.
    """
    try:
        cache.mkdir(parents=True, exist_ok=True)
        key = _key(jar, java)
        for known in sorted(cache.glob(f"tlc-{key}-*.jsa")):
            if known.stem.endswith(_digest(known)):
                return known
            known.unlink(missing_ok=True)
        none = cache / f"tlc-{key}-none"  # This file says that an earlier attempt has failed.
        if none.exists() or os.pathsep in str(cache):  # Java would read that path as two archives.
            return None
        temporary = Path(tempfile.mkdtemp(prefix="fetch-", dir=cache))
    except OSError:
        return None
    try:
        made = temporary / "tlc.jsa"
        making = [f"-XX:ArchiveClassesAtExit={made}", "-Xlog:disable"]
        for options in (making, flags(made)):
            if not _works([str(java), *options], jar, temporary, env) or not made.is_file():
                none.touch()
                return None
        named = cache / f"tlc-{key}-{_digest(made)}.jsa"
        os.replace(made, named)
        return named
    except (OSError, subprocess.TimeoutExpired):
        return None
    finally:
        shutil.rmtree(temporary, ignore_errors=True)


def _key(jar: Path, java: Path) -> str:
    parts: list[object] = []
    for path in (jar.resolve(), java.resolve()):
        facts = path.stat()
        parts += [path, facts.st_size, facts.st_mtime_ns]
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:12]


def _digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:16]


def _works(java: list[str], jar: Path, temporary: Path, env: Mapping[str, str]) -> bool:
    """Return True if TLC checks SPEC successfully when this Java command runs it."""
    private = Path(tempfile.mkdtemp(dir=temporary))
    (private / "Archive.tla").write_text(SPEC, encoding="utf-8")
    (private / "Archive.cfg").write_text(CONFIG, encoding="utf-8")
    options = [*java, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    tlc = ["tlc2.TLC", "-tool", "-coverage", "1", "-fp", "0", "-workers", "1", "Archive.tla"]
    done = run(options, jar, private, tlc, env, _TIMEOUT_S)
    return done.returncode == 0 and _SUCCESS in done.stdout
