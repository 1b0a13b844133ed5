--------------------------- MODULE DeadTasksBroken ---------------------------
(***************************************************************************)
(* These designs of the dead-letter store fail.  A configuration puts some *)
(* of the definitions in the place of those in DeadTasks.tla or Lock.tla,  *)
(* and TLC must then find a counterexample.                                *)
(***************************************************************************)
EXTENDS MCDeadTasks

\* Each of these programs lacks one step.
PublishWithoutFsyncCopy == <<"SetFlag", "Rename", "FsyncDir", "CloseCopy">>
PublishWithoutSetFlag   == <<"FsyncCopy", "Rename", "FsyncDir", "CloseCopy">>
PublishWithoutFsyncDir  == <<"FsyncCopy", "SetFlag", "Rename", "CloseCopy">>
AppendWithoutRepair  == <<"OpenLive", "Write", "SetFlag", "Fsync", "CloseLive">>
AppendWithoutSetFlag == <<"OpenLive", "StatLive", "ReadTail", "Repair", "Write", "Fsync",
                          "CloseLive">>
AppendWithoutFsync   == <<"OpenLive", "StatLive", "ReadTail", "Repair", "Write", "CloseLive">>
MeasuringWithoutReadTail == <<"OpenLive", "StatLive">>

\* An add writes its line again after the fsync, as a retry loop in the wrong place would.
AppendTwice == <<"OpenLive", "StatLive", "ReadTail", "Repair", "Write", "SetFlag", "Fsync", "Write",
                 "Fsync", "CloseLive">>

\* A removal replaces the file although it has found nothing to remove (D19).
AlwaysPublish(j, steps) == steps

\* Nobody looks at the dirty flag, so nobody heals the store (D19, D29, D32).
AlwaysClean(w, f) == TRUE

\* Tail repair goes back one line too far (D11).
RepairTooFar(w, f) ==
  pc[w][f] = "Repair" /\ Perform(w, f, FsTruncate(fs, LiveFd(w, f), Max(0, job[w][f].end - 2)))

\* A fiber keeps its descriptor of the live file from one call to the next (D13).
OpenedOnce(w, f) == IF IsOpen(LiveFd(w, f)) THEN fs ELSE FsOpen(fs, LiveFd(w, f), "live")
NeverClosed(w, f) == fs

(***************************************************************************)
(* This design writes to a ghost inode, which is a file without a name     *)
(* (D20).  It has no lock file, and so no flag.  A fiber opens the live    *)
(* file once, and uses that descriptor both to lock and to write.  After   *)
(* another worker's rename, no name leads to that file.                    *)
(***************************************************************************)
EnterByLiveFile == <<"OpenLock", "Lock">>
LeaveOpen == <<"Unlock">>
OpenLiveAsLock(w, f) ==
  /\ pc[w][f] = "OpenLock" /\ GoNext(w, f)
  /\ IF lock[w][f] # None THEN UNCHANGED <<fs, lock>>
     ELSE fs' = FsOpen(fs, NextLockFd, "live") /\ lock' = [lock EXCEPT ![w][f] = NextLockFd]
  /\ UNCHANGED <<inherited, left, known>>
OpenedAsLock(w, f) == [fs EXCEPT !.fd[LiveFd(w, f)] = fs.fd[lock[w][f]]]
NotFlagged(w, f, c) == fs

\* A removal truncates the live file and writes it again (D20).
DroppingInPlace == <<"OpenLive", "StatLive", "ReadLive", "Copy", "Fsync", "CloseLive">>
RewriteInPlace(w, f) ==
  /\ pc[w][f] = "Copy"
  /\ Perform(w, f, FsAppend(FsTruncate(fs, LiveFd(w, f), 0), LiveFd(w, f), job[w][f].buf))

\* The leftover copy of a dead worker is overwritten, and not replaced (D29).
ReuseCopy(w, f) ==
  /\ pc[w][f] = "CreateCopy"
  /\ Perform(w, f, IF FsExists(fs, "tmp") THEN FsOpen(fs, CopyFd(w, f), "tmp")
                   ELSE FsCreate(fs, CopyFd(w, f), "tmp"))
OverwriteCopy(w, f) ==
  pc[w][f] = "Copy" /\ Perform(w, f, FsWrite(fs, CopyFd(w, f), 0, job[w][f].buf))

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
