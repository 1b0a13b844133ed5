------------------------------ MODULE SqlBroken ------------------------------
(***************************************************************************)
(* These designs fail.  A model puts one of the definitions in the place   *)
(* of the correct one, as in `PassesFence <- FenceWithoutToken`.           *)
(***************************************************************************)
EXTENDS Sql

\* A call that commits late ends the next claim that the same worker has on the task.
FenceWithoutToken(row, s, claim) == WorkerOf(row.slot) = WorkerOf(s)

\* A thread that repeats a claim gets a second task, and nobody runs the first.
NoClaimsToReturn(d, s) == {}

\* After an outage, the first worker that reports back takes the tasks of all others.
InterruptAtOnce(row) == TRUE

\* Nobody sweeps, as if each short-lived worker waited an interval before its first sweep.
NeverInterrupt(row) == FALSE

\* The waiting task runs before the application's transaction commits, and misses its changes.
NothingLocked == {}

\* The second operator adds the successor again, after it has run.
AddsUnlessStored(t) == Successor(t) \notin RowIds(db)
=============================================================================
