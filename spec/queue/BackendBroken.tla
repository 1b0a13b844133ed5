---------------------------- MODULE BackendBroken ----------------------------
(* This backend breaks its guarantee.  The model uses RemoveFirst in place of RemoveTask. *)
EXTENDS BackendSpec

\* The caller removes a task in the belief that it is a durable dead task, which it is not yet.
RemoveFirst(i) ==
  /\ task' = [task EXCEPT ![i] = Hide(@)]
  /\ UNCHANGED <<dead, promised>>
=============================================================================
