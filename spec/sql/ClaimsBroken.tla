------------------------------------ MODULE ClaimsBroken -------------------------------------
(* The sweep of the SQL design as it was published.  It looks for stale rows in the table   *)
(* of workers, frees their tasks, and deletes these rows.  A slow worker that was swept has *)
(* no row until its next heartbeat.  If it claims before that and dies, no sweep finds its  *)
(* tasks.  The design is repaired if a claim also writes the worker's row.                  *)
EXTENDS Claims
CONSTANT ClaimRegisters
VARIABLE registered  \* the workers that have a row
allVars == <<vars, registered>>

Enqueue(w, t)    == status[t] = "absent" /\ Add(w, t, "past") /\ UNCHANGED registered
FallSilent(w)    == BecomeStale(w) /\ UNCHANGED registered
SendHeartbeat(w) == Heartbeat(w) /\ registered' = registered \cup {w}
SweepRow(w)      == w \in registered /\ Sweep(w) /\ registered' = registered \ {w}
ClaimBatch(w, ts) == /\ Claim(w, ts)
                     /\ registered' = IF ClaimRegisters THEN registered \cup {w} ELSE registered

TableNext == \E w \in Workers : \/ FallSilent(w) \/ SendHeartbeat(w) \/ SweepRow(w)
                                \/ \E t \in Tasks : Enqueue(w, t)
                                \/ \E ts \in SUBSET Tasks : ClaimBatch(w, ts)
FairTableSpec == /\ Init /\ registered = Workers /\ [][TableNext]_allVars
                 /\ \A w \in Workers : WF_allVars(SweepRow(w))

THEOREM Redelivers /\ ClaimRegisters => (FairTableSpec => StaleTasksComeBack)
==============================================================================================
