--------------------------- MODULE HandoverBroken ---------------------------
(***************************************************************************)
(* These are other ways to get a task from a producer to a worker.  A      *)
(* configuration puts them in the place of definitions in Handover.tla.    *)
(***************************************************************************)
EXTENDS Handover

\* A task stays with its producer until that process ends.
MustLeaveNever(p) == FALSE

\* A worker adopts tasks although all its threads are busy.
MustLookBusy(w) == w \in up /\ since[w] >= Interval

\* All producers write to one inbox, which works like the dead-letter store.  Workers can see a task
\* there at once.
EnqueueInbox(p, t) ==
  /\ p \in up /\ t \notin Added
  /\ orphans' = orphans \cup {{t}}
  /\ UNCHANGED <<up, has, running, done, since, waited, kills>>

\* That store holds its lock for only one call.  So a worker lists the inbox, copies a task to its
\* own file, and needs a second call to remove the task from the inbox.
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
