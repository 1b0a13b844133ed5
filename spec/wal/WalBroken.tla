------------------------------ MODULE WalBroken ------------------------------
(***************************************************************************)
(* These designs of the write-ahead log fail.  Each comment begins with    *)
(* the name of a definition in Wal.tla.  A configuration replaces that     *)
(* definition, and TLC then finds a counterexample.                        *)
(***************************************************************************)
EXTENDS Wal

\* Flush: `sync` returns without an fsync.
FlushNamesOnly == <<"FsyncName">>

\* Rewrite: the old log is deleted as soon as the copy is written.
RewriteUnlinkFirst(n) ==
  <<"Create", "Own", "Copy">> \o [k \in 1..n |-> "Unlink"] \o <<"FsyncCopy", "FsyncName">>

\* DeleteOld: the deletion of the old files is not made durable.
DeleteNoFsync(n) == [k \in 1..n |-> "Unlink"]

\* CanLock: a worker closes an old file before it unlinks it, so another one can lock it.
CanLockClosed(f) ==
  \/ IsOrphan(f)
  \/ f \in dir.now /\ \E w \in Workers : At(w, "Unlink") /\ f \in Members(me[w].held) \ {LogOf(w)}
\* CanLock: a worker never gets the lock of an orphan that has tasks.
CanLockEmpty(f) == IsOrphan(f) /\ file[f].now = {}

\* AfterError: a worker keeps using its log after a failed write, or after a failed fsync.
GoesOnAfter(step, m) == [m EXCEPT !.stale = ~(m.todo = <<step>>), !.flaw = Damage(Head(m.todo))]
GoesOnAfterWrite(m) == GoesOnAfter("Write", m)
GoesOnAfterFsync(m) == GoesOnAfter("Fsync", m)

\* IsReachable: the fsync of a deleted file succeeds, as it does in POSIX.
AlwaysReachable(f) == TRUE

\* No design can give this guarantee, which says that a removed task never comes back.
RemovedNeverReturns == Told({"gone"}) \cap AfterKill = {}
=============================================================================
