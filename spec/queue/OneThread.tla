-------------------------------------- MODULE OneThread --------------------------------------
(********************************************************************************************)
(* This is the life of one thread of a worker, as the store and the tasks can observe it.   *)
(* Queue.tla refines this module for each of its threads.  The queue's machine reports each *)
(* call of the store and each run, which must be a step of this module.                     *)
(*                                                                                          *)
(* The module has no clock.  The steps of THE SURROUNDINGS say that a period has ended, and *)
(* Wait says in which states time may pass at all.                                          *)
(********************************************************************************************)
VARIABLES
  task,   \* how far the thread has got with its claim
  phase   \* "running", "stopping", "past grace", or "given up" if the store does not answer
vars == <<task, phase>>

\* A claimed task is "ready" to run, or is a "suspect" that must run alone, or its last claim was
\* "interrupted", or it is "unloadable" because this worker lacks its code or cannot read it.
Kinds    == {"ready", "suspect", "interrupted", "unloadable"}
Outcomes == {"done", "retry", "giveBack", "dead"}

NoTask        == [at |-> "idle"]
Running       == [at |-> "running"]
Claimed(kind) == [at |-> "claimed", kind |-> kind, inLease |-> TRUE]
Ran(outcome)  == [at |-> "ran", outcome |-> outcome]
Sent(outcome) == [at |-> "sent", outcome |-> outcome]

Init == task = NoTask /\ phase = "running"
Becomes(next) == task' = next /\ UNCHANGED phase
Has(kinds)    == task.at = "claimed" /\ task.kind \in kinds
IsPastGrace   == phase \in {"past grace", "given up"}

\* THE CLAIM.  A thread has one claim at most, so that no task waits behind another one.
Claim(kind) == task = NoTask /\ Becomes(Claimed(kind))
MarkAlone   == Has({"suspect"}) /\ Becomes(Claimed("ready"))

\* THE RUN.  None begins after a stop, or when the store may have given the task to another worker.
BeginRun        == task = Claimed("ready") /\ phase = "running" /\ Becomes(Running)
EndRun(outcome) == task = Running /\ outcome # "giveBack" /\ Becomes(Ran(outcome))

\* THE OUTCOME.  A run decides it, and a call that has failed is repeated with the same outcome.
MaySend(outcome) ==
  \/ task \in {Ran(outcome), Sent(outcome)}
  \/ outcome = "giveBack" /\ Has({"ready", "suspect", "interrupted"})
  \/ outcome = "giveBack" /\ task.at \in {"running", "ran"} /\ IsPastGrace
  \/ outcome = "dead" /\ Has({"interrupted", "unloadable"})
  \/ outcome = "retry" /\ Has({"unloadable"})
Send(outcome) == MaySend(outcome) /\ Becomes(Sent(outcome))
Finish        == task.at \in {"ran", "sent"} /\ Becomes(NoTask)
\* If the store refuses to write the value of a task, that task must become a dead task.
IsRefused     == (task.at = "sent" \/ Has({"suspect"})) /\ Becomes(Ran("dead"))

\* A worker leaves only after a stop, and with every outcome stored.
Leave == (phase = "given up" \/ (phase # "running" /\ task = NoTask)) /\ UNCHANGED vars
\* Time passes only while the thread is idle, runs its task, waits to be alone, or calls the store.
Wait  == (task.at \in {"idle", "running", "sent"} \/ Has({"suspect"})) /\ UNCHANGED vars

\* THE SURROUNDINGS.  A lease counts from the beginning of the call that has granted or renewed it.
EndLease == task.at = "claimed" /\ Becomes([task EXCEPT !.inLease = FALSE])
Stop     == phase = "running" /\ phase' = "stopping" /\ UNCHANGED task
EndGrace == ~IsPastGrace /\ phase' = "past grace" /\ UNCHANGED task
GiveUp   == phase' = "given up" /\ UNCHANGED task
Restart  == task' = NoTask /\ phase' = "running"

Step == \/ \E kind \in Kinds : Claim(kind)
        \/ \E outcome \in Outcomes : EndRun(outcome) \/ Send(outcome)
        \/ MarkAlone \/ BeginRun \/ Finish \/ IsRefused \/ Leave \/ Wait
        \/ EndLease \/ Stop \/ EndGrace \/ GiveUp
Next == Step \/ Restart
Spec == Init /\ [][Next]_vars
----------------------------------------------------------------------------------------------
TypeOK == /\ task \in [at : {"idle", "running"}] \cup [at : {"ran", "sent"}, outcome : Outcomes]
                      \cup [at : {"claimed"}, kind : Kinds, inLease : BOOLEAN]
          /\ phase \in {"running", "stopping", "past grace", "given up"}

\* The store forgets a task only after a run of that task has succeeded.
DoneFollowsASuccess == [][task' = Sent("done") => task \in {Ran("done"), Sent("done")}]_vars

THEOREM Spec => []TypeOK /\ DoneFollowsASuccess
==============================================================================================
