-------------------------- MODULE GroupCommitBroken --------------------------
(***************************************************************************)
(* Group commits that break a promise.  Each definition replaces the one   *)
(* of GroupCommit.tla that a model's configuration names.                  *)
(***************************************************************************)
EXTENDS GroupCommit

\* The others are acknowledged when their items are written; only the leader waits for the fsync.
WriteTells ==
  /\ pc = "write"
  /\ cache' = [c \in Callers |-> cache[c] + (IF c \in group THEN 1 ELSE 0)]
  /\ Tell(group \ {Leader}, "durable")
  /\ pc' = "sync"
  /\ UNCHANGED <<queue, group, unsure, disk, waits, faults>>

\* A leader that is interrupted after the write puts the others back: they are written again.
InterruptAnywhere ==
  /\ pc \in {"write", "sync"} /\ Fault /\ HandOver
  /\ Tell({Leader}, "open") /\ unsure' = unsure \cup group
  /\ UNCHANGED <<cache, disk, waits>>

\* An interrupted leader forgets whom it has taken along: they go on waiting for it.
InterruptForgets ==
  /\ pc = "write" /\ Fault /\ group # {Leader}
  /\ Tell({Leader}, "open") /\ queue' = Tail(queue) /\ pc' = "gone"
  /\ UNCHANGED <<group, unsure, cache, disk, waits>>

\* A failed write counts as definite, however many items it had.
AnyWriteIsDefinite == pc = "write"

\* Nobody takes anybody along: a queue without group commit, where the last one waits for all.
LeadAlone ==
  /\ pc = "none" /\ queue # << >> /\ told[Leader] = "nothing"
  /\ group' = {Leader}
  /\ pc' = "write"
  /\ UNCHANGED <<queue, told, unsure, cache, disk, waits, faults>>
=============================================================================
