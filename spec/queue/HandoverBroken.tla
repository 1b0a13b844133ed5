--------------------------- MODULE HandoverBroken ---------------------------
(***************************************************************************)
(* Other ways from a producer to a worker.  Each definition replaces the   *)
(* one of Handover.tla that a model's configuration names.                 *)
(***************************************************************************)
EXTENDS Handover

\* Version 0.1.0: a task stays with its producer until that process ends.
MustLeaveNever(p) == FALSE

\* A worker whose every thread is busy takes tasks over as well.
MustLookBusy(w) == w \in up /\ since[w] >= Interval

\* One inbox for all producers, a file like the dead-letter store: a task is there at once.
EnqueueInbox(p, t) ==
  /\ p \in up /\ t \notin Added
  /\ orphans' = orphans \cup {{t}}
  /\ UNCHANGED <<up, has, running, done, since, waited, kills>>

\* The protocol of that store has the lock for each call.  So a worker lists the inbox, copies a
\* task into its own file, and removes it from the inbox by another call.
LookInbox(w) ==
  /\ \/ /\ MustLook(w) /\ orphans # {}
        /\ \E file \in orphans : has' = [has EXCEPT ![w] = file]
        /\ UNCHANGED <<orphans, since>>
     \/ /\ MustLook(w) /\ orphans = {}
        /\ since' = [since EXCEPT ![w] = 0] /\ UNCHANGED <<has, orphans>>
     \/ /\ has[w] \in orphans
        /\ orphans' = orphans \ {has[w]}
        /\ UNCHANGED <<has, since>>
  /\ UNCHANGED <<up, running, done, waited, kills>>
=============================================================================
