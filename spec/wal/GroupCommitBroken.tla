-------------------------- MODULE GroupCommitBroken --------------------------
(***************************************************************************)
(* These group commits break a guarantee.  Each definition replaces the    *)
(* one of GroupCommit.tla that a model's configuration names.              *)
(***************************************************************************)
EXTENDS GroupCommit

\* A follower is acknowledged as soon as its item is written.
LeaderHasWritten(c) == pc[batch[c]] \in {"fsync", "done"}

\* A batch takes further items while it is being written.
TakesItemsToTheEnd(l) == pc[l] \in {"begin", "write", "fsync"}

\* The followers of an interrupted leader try again, although it may have written their items.
Unfinished == {"collecting", "abandoned", "writing"}
=============================================================================
