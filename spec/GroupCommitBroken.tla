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
  /\ UNCHANGED <<queue, group, disk, waits, faults>>

\* A leader that is interrupted after the write puts the others back: they are written again.
InterruptAnywhere ==
  /\ pc \in {"write", "sync"} /\ faults < FaultMax /\ faults' = faults + 1
  /\ told' = [told EXCEPT ![Leader] = IF pc = "write" THEN "failed" ELSE "open"]
  /\ \E back \in Orders(group \ {Leader}) : queue' = back \o Tail(queue)
  /\ group' = {} /\ pc' = "none"
  /\ UNCHANGED <<cache, disk, waits>>

\* An interrupted leader forgets whom it has taken along.
InterruptForgets ==
  /\ pc = "write" /\ faults < FaultMax /\ faults' = faults + 1
  /\ told' = [told EXCEPT ![Leader] = "failed"]
  /\ queue' = Tail(queue)
  /\ pc' = "none" /\ UNCHANGED <<group, cache, disk, waits>>

\* A failed write counts as definite, however many items it had.
AnyWriteIsDefinite == pc = "write"

\* Nobody takes anybody along: a queue without group commit, where the last one waits for all.
LeadAlone ==
  /\ pc = "none" /\ queue # << >>
  /\ group' = {Leader}
  /\ pc' = "write"
  /\ UNCHANGED <<queue, told, cache, disk, waits, faults>>
=============================================================================
