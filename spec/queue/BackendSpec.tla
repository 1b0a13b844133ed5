----------------------------- MODULE BackendSpec -----------------------------
(***************************************************************************)
(* This module says what a caller can rely on in every backend, however it *)
(* stores its waiting tasks and its dead tasks.  The conformance suite     *)
(* tests these guarantees.                                                 *)
(*                                                                         *)
(* Each task has an entry with two fields.  `now` says whether a reader    *)
(* finds the task, and `disk` is the set of values that `now` may have     *)
(* after a power cut.  In a database, a change is durable as soon as it is *)
(* visible, so that set never has two members.                             *)
(*                                                                         *)
(* A call that has begun or failed may already be visible, and may or may  *)
(* not survive a power cut.  It is therefore the same step as a call that  *)
(* succeeds.  Only an acknowledgement adds the id to `promised`, which is  *)
(* the set of ids that the backend must not lose.                          *)
(*                                                                         *)
(* The death of a process has no action here, because it changes nothing   *)
(* that a caller can rely on (W3, W8).  The module leaves out payloads,    *)
(* times, order, which worker holds a task, and the calls that only read.  *)
(***************************************************************************)
EXTENDS FiniteSets

CONSTANT Ids
VARIABLES
  task,     \* tasks waiting to run
  dead,     \* dead tasks
  promised  \* the ids that every crash must leave in one of the two (D17, U3)

vars == <<task, dead, promised>>

Absent == [now |-> FALSE, disk |-> {FALSE}]
Entries == [now : BOOLEAN, disk : SUBSET BOOLEAN \ {{}}]

\* After Show or Hide, a power cut may keep the change or undo it.  Firm makes it durable.
Show(e) == [now |-> TRUE, disk |-> e.disk \cup {TRUE}]
Hide(e) == [now |-> FALSE, disk |-> e.disk \cup {FALSE}]
Firm(e) == [e EXCEPT !.disk = {e.now}]

\* An id is safe if every power cut leaves it among the waiting tasks or the dead tasks.
Safe(i) == task[i].disk = {TRUE} \/ dead[i].disk = {TRUE}

TypeOK == task \in [Ids -> Entries] /\ dead \in [Ids -> Entries] /\ promised \subseteq Ids

\* This is the guarantee on which callers rely.
Promise == \A i \in promised : Safe(i)

-----------------------------------------------------------------------------
Init ==
  /\ task = [i \in Ids |-> Absent]
  /\ dead = [i \in Ids |-> Absent]
  /\ promised = {}

\* add_task returns when the kernel has the task.  Adding an id that is there changes nothing.
AddTask(i) ==
  /\ task' = [task EXCEPT ![i] = IF @.now THEN @ ELSE Show(@)]
  /\ UNCHANGED <<dead, promised>>

\* remove_task ends the guarantee for an id, unless that id is a durable dead task.
RemoveTask(i) ==
  /\ task' = [task EXCEPT ![i] = Hide(@)]
  /\ promised' = IF dead[i].disk = {TRUE} THEN promised ELSE promised \ {i}
  /\ UNCHANGED dead

\* sync, or the kernel's own write-back, makes the entries `is` durable.  From then on, the
\* guarantee covers the ids in `vouched`, for which a caller has waited.
Sync(is, vouched) ==
  /\ task' = [i \in Ids |-> IF i \in is THEN Firm(task[i]) ELSE task[i]]
  /\ vouched \subseteq {i \in is : task[i].now}
  /\ promised' = promised \cup vouched
  /\ UNCHANGED dead

\* This is an add_dead_task that is still running, or that has failed half way (D19).
TryDead(i) ==
  /\ dead' = [dead EXCEPT ![i] = Show(@)]
  /\ UNCHANGED <<task, promised>>

\* When add_dead_task returns, the dead task is durable (D17).
AddDead(i) ==
  /\ dead' = [dead EXCEPT ![i] = Firm(Show(@))]
  /\ promised' = promised \cup {i}
  /\ UNCHANGED task

\* remove_dead_tasks ends the guarantee for its ids as soon as it changes anything.
DropDead(is) ==
  /\ dead' \in {[i \in Ids |-> IF i \notin is THEN dead[i] ELSE IF firm THEN Firm(Hide(dead[i]))
                               ELSE Hide(dead[i])] : firm \in BOOLEAN}
  /\ promised' = {i \in promised : i \notin is \/ task[i].disk = {TRUE}}
  /\ UNCHANGED task

\* The next writer makes durable whatever an interrupted call has left visible (D32).
SettleDead(is) ==
  /\ dead' = [i \in Ids |-> IF i \in is THEN Firm(dead[i]) ELSE dead[i]]
  /\ UNCHANGED <<task, promised>>

\* A database transaction makes several changes at once, and they are durable when they are visible.
Transact(adds, moves, removes) ==
  /\ adds \cap (moves \cup removes) = {} /\ moves \cap removes = {}
  /\ task' = [i \in Ids |-> IF i \in adds THEN Firm(Show(task[i]))
                           ELSE IF i \in moves \cup removes THEN Firm(Hide(task[i])) ELSE task[i]]
  /\ dead' = [i \in Ids |-> IF i \in moves THEN Firm(Show(dead[i])) ELSE dead[i]]
  /\ promised' = (promised \cup adds \cup moves) \ {i \in removes : dead[i].disk # {TRUE}}

\* A power cut chooses one of the possible values for each entry.
Fixed(b) == [now |-> b, disk |-> {b}]
HostCrash ==
  /\ \E t, d \in [Ids -> BOOLEAN] :
       /\ \A i \in Ids : t[i] \in task[i].disk /\ d[i] \in dead[i].disk
       /\ task' = [i \in Ids |-> Fixed(t[i])]
       /\ dead' = [i \in Ids |-> Fixed(d[i])]
  /\ UNCHANGED promised

Next ==
  \/ \E i \in Ids : AddTask(i) \/ RemoveTask(i) \/ TryDead(i) \/ AddDead(i)
  \/ \E is \in SUBSET Ids : DropDead(is) \/ SettleDead(is)
  \/ \E is, vouched \in SUBSET Ids : Sync(is, vouched)
  \/ \E adds, moves, removes \in SUBSET Ids : Transact(adds, moves, removes)
  \/ HostCrash

Spec == Init /\ [][Next]_vars

\* Each call can be made at any time, is visible at once, and gives its guarantee.  A transaction
\* does only one thing to each task.
CallsWork ==
  \A i \in Ids :
    /\ ENABLED (AddTask(i) /\ task'[i].now) /\ ENABLED (RemoveTask(i) /\ ~task'[i].now)
    /\ task[i].now => ENABLED (Sync({i}, {i}) /\ i \in promised')
    /\ ENABLED (AddDead(i) /\ dead'[i].now /\ i \in promised')
    /\ ENABLED (DropDead({i}) /\ dead'[i] = Absent)
    /\ ENABLED (Transact({i}, {}, {}) /\ task'[i].now /\ dead' = dead /\ i \in promised')
    /\ ENABLED (Transact({}, {i}, {}) /\ task'[i] = Absent /\ dead'[i].now /\ i \in promised')
    /\ ENABLED (Transact({}, {}, {i}) /\ task'[i] = Absent)
    /\ ~ENABLED (Transact({i}, {i}, {}) \/ Transact({i}, {}, {i}) \/ Transact({}, {i}, {i}))

\* An interrupted call may leave an entry in doubt, until the next writer or a crash settles it.
\* The handoff keeps the guarantee for a task that is a durable dead task.
IsSettled(e) == e.disk = {e.now}
DoubtsAreSettled ==
  \A i \in Ids :
    /\ ENABLED (TryDead(i) /\ dead'[i].now /\ TRUE \in dead'[i].disk)
    /\ dead[i].disk = {TRUE} => ENABLED (DropDead({i}) /\ TRUE \in dead'[i].disk)
    /\ ENABLED (SettleDead({i}) /\ IsSettled(dead'[i]))
    /\ ENABLED (HostCrash /\ IsSettled(task'[i]) /\ IsSettled(dead'[i]))
    /\ i \in promised /\ dead[i].disk = {TRUE} => ENABLED (RemoveTask(i) /\ i \in promised')

THEOREM Spec => [](TypeOK /\ Promise /\ CallsWork /\ DoubtsAreSettled)
=============================================================================
