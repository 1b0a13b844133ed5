--------------------------------------- MODULE Backend ---------------------------------------
(* What the callers of a task store may rely on.  A call begins, takes effect, becomes      *)
(* durable, and returns.  It may also fail at any stage, and its caller cannot tell at      *)
(* which.  Callers see only the calls that begin, return and fail, and the power cuts.      *)
(* The module knows only whether a record is there.  README.md says what that leaves out.   *)
CONSTANTS Callers, Tasks,
          AtomicHandoff  \* The add of a dead task also removes the pending one.
ASSUME Callers # {} /\ Tasks # {} /\ AtomicHandoff \in BOOLEAN

Records == {"pending", "dead"} \X Tasks
Ops     == {"add", "remove", "find", "give_up"}
Stages  == {"begun", "halfway", "visible", "durable", "returned"}
Calls   == [stage : Stages, op : Ops, record : Records, found : BOOLEAN]
Idle    == [stage |-> "idle"]

VARIABLES visible,  \* the records that a call finds now
          images,   \* the sets of records that a power cut can leave
          call      \* for each caller: its call, or Idle
vars == <<visible, images, call>>

TypeOK == /\ visible \in images /\ images \subseteq SUBSET Records
          /\ call \in [Callers -> Calls \cup {Idle}]

Init == visible = {} /\ images = {{}} /\ call = [c \in Callers |-> Idle]

\* A caller makes one call at a time.  A store without the atomic handoff has the ordered one.
Begin(c, op, r) ==
  /\ call[c] = Idle
  /\ op = "give_up" => ~AtomicHandoff /\ r[1] = "dead"
  /\ call' = [call EXCEPT ![c] = [stage |-> "begun", op |-> op, record |-> r, found |-> FALSE]]
  /\ UNCHANGED <<visible, images>>

IsHandoff(c) == call[c].op = "give_up" \/ (AtomicHandoff /\ call[c].op = "add")
Added(c)   == IF call[c].op \in {"add", "give_up"} THEN {call[c].record} ELSE {}
Removed(c) == IF call[c].op = "remove" THEN {call[c].record}
              ELSE {"pending"} \X {t \in Tasks : IsHandoff(c) /\ <<"dead", t>> \in Added(c)}
Changed(c, records) == (records \ Removed(c)) \cup Added(c)

\* A call takes effect in one step.  Others see its change, but a power cut may still undo it.
\* It undoes all of the change or nothing, so it never leaves half of an atomic handoff.
TakeEffect(c) ==
  /\ call[c].stage = "begun" /\ call[c].op # "give_up"
  /\ call' = [call EXCEPT ![c].stage = "visible", ![c].found = call[c].record \in visible]
  /\ visible' = Changed(c, visible)
  /\ images' = images \cup {Changed(c, image) : image \in images}

\* THE ORDERED HANDOFF takes effect in two steps.  A power cut that keeps the second also keeps
\* the first.  So after any fault the task is pending, or dead, or both, and never neither,
\* unless somebody has removed the dead task on purpose.
AddDead(c) ==
  /\ call[c].stage = "begun" /\ call[c].op = "give_up"
  /\ call' = [call EXCEPT ![c].stage = "halfway"]
  /\ visible' = visible \cup Added(c)
  /\ images' = images \cup {image \cup Added(c) : image \in images}
RemovePending(c) ==
  /\ call[c].stage = "halfway"
  /\ call' = [call EXCEPT ![c].stage = "visible"]
  /\ visible' = visible \ Removed(c)
  /\ LET withDead == {image \in images : call[c].record \in visible => call[c].record \in image}
     IN  images' = images \cup {image \ Removed(c) : image \in withDead}
\* If the task is not pending, the call may instead act like a removal that has found nothing.
Ignore(c) ==
  /\ call[c].stage = "begun" /\ call[c].op = "give_up" /\ Removed(c) \cap visible = {}
  /\ call' = [call EXCEPT ![c].stage = "visible", ![c].op = "remove", ![c].record[1] = "pending"]
  /\ UNCHANGED <<visible, images>>

\* An add or a removal makes its records durable, even if it has changed nothing.  A find does
\* not: a record whose add was never acknowledged can be found, and vanish at a power cut.
Persist(c) ==
  /\ call[c].stage = "visible"
  /\ call' = [call EXCEPT ![c].stage = "durable"]
  /\ LET settled == Added(c) \cup Removed(c)
     IN  images' = {image \in images : image \cap settled = visible \cap settled}
  /\ UNCHANGED visible

\* Only a durable call is acknowledged.  So an acknowledged add stays until a removal takes
\* effect, and an acknowledged removal stays until an add does.
Return(c) ==
  /\ call[c].stage = "durable"
  /\ call' = [call EXCEPT ![c].stage = "returned"]
  /\ UNCHANGED <<visible, images>>

\* The calls of `cs` end, and do nothing afterwards.  One that has not returned has failed: it
\* has raised an error, or its process has died.
End(cs) ==
  /\ call' = [c \in Callers |-> IF c \in cs THEN Idle ELSE call[c]]
  /\ UNCHANGED <<visible, images>>

\* A power cut ends all calls, and decides each change that was in doubt.
PowerCut ==
  /\ visible' \in images
  /\ images' = {visible'}
  /\ call' = [c \in Callers |-> Idle]

Next == \/ \E c \in Callers, op \in Ops, r \in Records : Begin(c, op, r)
        \/ \E c \in Callers : TakeEffect(c) \/ Persist(c) \/ Return(c)
        \/ \E c \in Callers : AddDead(c) \/ RemovePending(c) \/ Ignore(c)
        \/ \E cs \in SUBSET Callers : End(cs)
        \/ PowerCut
Spec == Init /\ [][Next]_vars

THEOREM Spec => []TypeOK
==============================================================================================
