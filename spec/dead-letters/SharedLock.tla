----------------------------- MODULE SharedLock -----------------------------
(***************************************************************************)
(* This is the lock of the original design, in the Ruby framework Rage.  A *)
(* worker opens the lock file once, and all its fibers use that            *)
(* descriptor.  flock cannot tell them apart, so a flag in the worker's    *)
(* memory must exclude them (D15).  The engine does not work like this:    *)
(* Lock.tla opens a descriptor for each call, and needs no such flag.      *)
(***************************************************************************)
EXTENDS Lines

CONSTANTS Workers, Fibers

VARIABLES
  fs,    \* the file system of FileSystem.tla
  pc,    \* per fiber: its next step
  lock,  \* per worker: its descriptor of the lock file, or None
  busy   \* per worker: whether one of its fibers holds the lock

vars == <<fs, pc, lock, busy>>

AllNames == {"lock"}
AllFds == {Id(<<w, "k">>) : w \in Workers}
OneInode == 1..1

Init == /\ fs = FsEmpty /\ pc = [w \in Workers |-> [f \in Fibers |-> "OpenLock"]]
        /\ lock = [w \in Workers |-> None] /\ busy = [w \in Workers |-> FALSE]

Begins(w, d) == /\ lock[w] = None /\ lock' = [lock EXCEPT ![w] = d]
                /\ pc' = [pc EXCEPT ![w] = [f \in Fibers |-> "Lock"]] /\ UNCHANGED busy

OpenLock(w) ==
  /\ Begins(w, Id(<<w, "k">>))
  /\ fs' = FsCreate(fs, Id(<<w, "k">>), "lock")

\* A fiber waits until this holds.  flock succeeds on a descriptor that has the lock already.
MayLock(w) == ~busy[w] /\ FsLockFree(fs, lock[w])

Lock(w, f) ==
  /\ pc[w][f] = "Lock" /\ MayLock(w)
  /\ fs' = FsLock(fs, lock[w]) /\ busy' = [busy EXCEPT ![w] = TRUE]
  /\ pc' = [pc EXCEPT ![w][f] = "Unlock"] /\ UNCHANGED lock

Unlock(w, f) ==
  /\ pc[w][f] = "Unlock"
  /\ fs' = FsUnlock(fs, lock[w]) /\ busy' = [busy EXCEPT ![w] = FALSE]
  /\ pc' = [pc EXCEPT ![w][f] = "Lock"] /\ UNCHANGED lock

Next == \E w \in Workers : OpenLock(w) \/ \E f \in Fibers : Lock(w, f) \/ Unlock(w, f)
Spec == Init /\ [][Next]_vars

MutualExclusion ==
  \A w, v \in Workers, f, g \in Fibers :
    pc[w][f] = "Unlock" /\ pc[v][g] = "Unlock" => w = v /\ f = g

THEOREM Spec => []MutualExclusion

-----------------------------------------------------------------------------
\* Without the flag, two fibers of one worker hold the lock (the model LockNoFlag).
MayLockWithoutFlag(w) == FsLockFree(fs, lock[w])

\* A forked child that keeps using its parent's descriptor has a flag of its own, so both processes
\* can hold the lock (D23, the model LockForkShares).
ForkSharing(w, v) == lock[w] # None /\ ~busy[w] /\ Begins(v, lock[w]) /\ UNCHANGED fs
NextWithFork == Next \/ \E w, v \in Workers : ForkSharing(w, v)
=============================================================================
