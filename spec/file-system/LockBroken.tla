----------------------------- MODULE LockBroken -----------------------------
(***************************************************************************)
(* These locks fail.  A configuration puts one of the definitions in the   *)
(* place of one in Lock.tla, and TLC must then find a counterexample.      *)
(***************************************************************************)
EXTENDS MCLock

\* A call deletes the lock file after it has unlocked it (D13).
LeaveAndUnlink == <<"Unlock", "UnlinkLock", "CloseLock">>
UnlinkLock(w, t) ==
  /\ pc[w][t] = "UnlinkLock" /\ GoNext(w, t) /\ fs' = FsUnlink(fs, "lock")
  /\ UNCHANGED <<lock, inherited, left, known>>
NextWithUnlink == Next \/ \E w \in Workers, t \in Threads : UnlinkLock(w, t)

\* Nobody checks that the path still leads to the locked file (D24).
EnterUnchecked == <<"OpenLock", "Lock">>

\* The lock file is deleted while a call holds the lock, and CheckLock cannot help (D24).
DeleteHeldLock == /\ FsExists(fs, "lock") /\ Spend("meddles") /\ fs' = FsUnlink(fs, "lock")
                  /\ UNCHANGED <<pc, job, lock, inherited, known>>

\* A forked child never closes its copy, so the lock of a parent that dies stays taken (D23).
KeepInherited == inherited # {} /\ UNCHANGED vars
=============================================================================
