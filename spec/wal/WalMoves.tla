------------------------------ MODULE WalMoves ------------------------------
(***************************************************************************)
(* DeadLetter sees the log as one variable, `wal`, which says where each   *)
(* task is, and which changes only in durable steps.  This module derives  *)
(* that variable from the files and the workers of Wal.  TLC checks that   *)
(* it then changes only as DeadLetter allows.  That is less than a         *)
(* refinement, because Wal has no dead-letter file, and so cannot say when *)
(* a task may be removed.                                                  *)
(*                                                                         *)
(* One fsync may cover many tasks, which DeadLetter enqueues one by one.   *)
(* So the workers pause until `wal` has caught up with them.               *)
(***************************************************************************)
EXTENDS WalBroken
ASSUME Workers \cap {"new", "orphaned", "removed"} = {}
VARIABLE wal

\* A task counts as enqueued once no power cut can take it, and as removed as soon as one may.
\* A removed task that comes back runs again, which DeadLetter does not see.
PlaceOf(t) ==
  LET owners == {w \in Workers : t \in me[w].waiting}
  IN  IF wal[t] = "removed" \/ \E w \in Workers : t \in me[w].removed THEN "removed"
      ELSE IF t \notin SurelyLeft THEN "new"
      ELSE IF wal[t] \in Workers \ owners THEN "orphaned"
      ELSE IF wal[t] \in owners \/ owners = {} THEN wal[t]
      ELSE CHOOSE w \in owners : TRUE

\* The tasks that go from one place to the same other place move together, unless they are new.
CatchUp(t) ==
  LET tasks == IF wal[t] = "new" THEN {t}
               ELSE {u \in Tasks : wal[u] = wal[t] /\ PlaceOf(u) = PlaceOf(t)}
  IN  /\ wal[t] # PlaceOf(t) /\ UNCHANGED vars
      /\ wal' = [u \in Tasks |-> IF u \in tasks THEN PlaceOf(t) ELSE wal[u]]
Proceed == (\A t \in Tasks : wal[t] = PlaceOf(t)) /\ Next /\ UNCHANGED wal
MappedSpec == /\ Init /\ wal = [t \in Tasks |-> "new"]
              /\ [][Proceed \/ \E t \in Tasks : CatchUp(t)]_<<vars, wal>>

\* The log does not touch the other variables of DeadLetter, so they are constants here.
Abstract == INSTANCE DeadLetter WITH
  Threads <- {}, up <- Workers, live <- 0, disk <- 0, fsyncFailed <- 0, old <- 0, copy <- 0,
  flock <- 0, dirty <- 0, todo <- 0, job <- 0, deleted <- 0

\* These are all the changes of `wal` in DeadLetter.  TakeOver changes it as Adopt does.
LogStep == \E w \in Workers :
  \/ \E t \in Tasks : Abstract!Enqueue(w, t)
  \/ \E tasks \in SUBSET Tasks : Abstract!Adopt(w, tasks)
  \/ \E t \in Tasks : Abstract!Move({t}, "removed")                     \* in RemoveFromWal
  \/ me[w] = Fresh /\ Abstract!Move(Abstract!TasksAt({w}), "orphaned")  \* in Die
MovesAreAllowed == [][LogStep]_wal

THEOREM "Meddle" \notin Faults /\ MappedSpec => MovesAreAllowed
=============================================================================
