--------------------------- MODULE DeadTasksBroken ---------------------------
(***************************************************************************)
(* These designs of the dead-letter store fail.  A configuration puts some *)
(* of the definitions in the place of those in DeadTasks.tla or Lock.tla,  *)
(* and TLC must then find a counterexample.                                *)
(***************************************************************************)
EXTENDS MCDeadTasks

\* Each of these programs lacks one step.
PublishWithoutFsyncDir == <<"FsyncCopy", "SetFlag", "Rename", "CloseCopy">>
MeasuringWithoutReadTail == <<"OpenLive", "StatLive">>

\* Nobody looks at the dirty flag, so nobody heals the store (D19, D29, D32).
AlwaysClean(w, t) == TRUE

\* Tail repair goes back one line too far (D11).
RepairTooFar(w, t) ==
  pc[w][t] = "Repair" /\ Perform(w, t, FsTruncate(fs, LiveFd(w, t), Max(0, job[w][t].end - 2)))

(***************************************************************************)
(* This design writes to a ghost inode, which is a file without a name     *)
(* (D20).  It has no lock file, and so no flag.  A thread opens the live   *)
(* file once, and uses that descriptor both to lock and to write.  After   *)
(* another worker's rename, no name leads to that file.                    *)
(***************************************************************************)
EnterByLiveFile == <<"OpenLock", "Lock">>
LeaveOpen == <<"Unlock">>
OpenLiveAsLock(w, t) ==
  /\ pc[w][t] = "OpenLock" /\ GoNext(w, t)
  /\ IF lock[w][t] # None THEN UNCHANGED <<fs, lock>>
     ELSE fs' = FsOpen(fs, NextLockFd, "live") /\ lock' = [lock EXCEPT ![w][t] = NextLockFd]
  /\ UNCHANGED <<inherited, left, known>>
OpenedAsLock(w, t) == [fs EXCEPT !.fd[LiveFd(w, t)] = fs.fd[lock[w][t]]]
NotFlagged(w, t, c) == fs

\* A removal truncates the live file and writes it again (D20).
DroppingInPlace == <<"OpenLive", "StatLive", "ReadLive", "Copy", "Fsync", "CloseLive">>
RewriteInPlace(w, t) ==
  /\ pc[w][t] = "Copy"
  /\ Perform(w, t, FsAppend(FsTruncate(fs, LiveFd(w, t), 0), LiveFd(w, t), job[w][t].buf))

\* The leftover copy of a dead worker is overwritten, and not replaced (D29).
ReuseCopy(w, t) ==
  /\ pc[w][t] = "CreateCopy"
  /\ Perform(w, t, IF FsExists(fs, "tmp") THEN FsOpen(fs, CopyFd(w, t), "tmp")
                   ELSE FsCreate(fs, CopyFd(w, t), "tmp"))
OverwriteCopy(w, t) ==
  pc[w][t] = "Copy" /\ Perform(w, t, FsWrite(fs, CopyFd(w, t), 0, job[w][t].buf))

\* Somebody restores an old lock file with its clean flag (D24).
RestoreLock ==
  /\ FsExists(fs, "lock") /\ fs.lk = {} /\ Spend("meddles")
  /\ fs' = [fs EXCEPT !.ino[fs.dir["lock"]] = Stored(Clean)]
  /\ UNCHANGED <<pc, job, lock, inherited, known>>

\* A reader assumes that every record which it has seen is durable (D34).
ReaderBelieves(j) ==
  IF j.op = "list" THEN [r \in Records |-> IF r \in SetOf(j.there) THEN "present" ELSE known[r]]
  ELSE known
=============================================================================
