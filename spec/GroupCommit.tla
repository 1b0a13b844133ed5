----------------------------- MODULE GroupCommit -----------------------------
(***************************************************************************)
(* Group commit (D41): callers of one process that wait at the same time   *)
(* share one write and one fsync (lychgate/disk/turns.py).                 *)
(*                                                                         *)
(* Callers stand in a queue.  The first one leads: it takes the items of   *)
(* the others along, writes all of them, syncs the file once, and only     *)
(* then is every one of them acknowledged.  What the leader does with the  *)
(* file is one call of DeadStore.add or Wal.append, whose steps DeadTasks  *)
(* and Wal have; here they are two, Write and Sync.  So the file is        *)
(* what the system shows (cache) and what a crash of the host leaves       *)
(* (disk), each as the number of copies of each caller's item.             *)
(*                                                                         *)
(* A batch (add_tasks) is as many callers that come together: they are in  *)
(* the same group, so that one sync is for all.  An interrupt of the batch *)
(* is Interrupt, and GiveUp of the others.                                 *)
(*                                                                         *)
(* The leader may fail, be interrupted (a cancelled asyncio task, Ctrl-C)  *)
(* or time out, and the host may crash, between any two steps.             *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS Callers, FaultMax

VARIABLES
  queue,   \* callers whose turn has not come or not ended, the first one has the turn
  group,   \* callers whose items the leader has taken, itself included
  pc,      \* of the leader: "none", "write", "sync", "told"
  told,    \* per caller: what it knows
  cache, disk,
  waits,   \* per caller: syncs that ended while it stood in the queue
  faults
vars == <<queue, group, pc, told, cache, disk, waits, faults>>

Waiting == {queue[k] : k \in 1..Len(queue)}
Without(q, cs) == SelectSeq(q, LAMBDA c : c \notin cs)
Leader == Head(queue)
Zero == [c \in Callers |-> 0]

Init ==
  /\ queue = << >> /\ group = {} /\ pc = "none" /\ faults = 0
  /\ told = [c \in Callers |-> "nothing"]
  /\ cache = Zero /\ disk = Zero /\ waits = Zero

Arrive(c) ==
  /\ told[c] = "nothing" /\ c \notin Waiting \cup group
  /\ queue' = Append(queue, c)
  /\ UNCHANGED <<group, pc, told, cache, disk, waits, faults>>

\* A caller that nobody has taken along may give up, after a time-out or an interrupt.
GiveUp(c) ==
  /\ c \in Waiting \ group /\ faults < FaultMax /\ faults' = faults + 1
  /\ queue' = Without(queue, {c})
  /\ told' = [told EXCEPT ![c] = "failed"]
  /\ UNCHANGED <<group, pc, cache, disk, waits>>

\* The leader stays first in the queue, so that nobody else leads; the others leave it.
Lead ==
  /\ pc = "none" /\ queue # << >>
  /\ group' = Waiting
  /\ queue' = <<Leader>>
  /\ pc' = "write"
  /\ UNCHANGED <<told, cache, disk, waits, faults>>

Write ==
  /\ pc = "write"
  /\ cache' = [c \in Callers |-> cache[c] + (IF c \in group THEN 1 ELSE 0)]
  /\ pc' = "sync"
  /\ UNCHANGED <<queue, group, told, disk, waits, faults>>

Tell(cs, what) == told' = [c \in Callers |-> IF c \in cs /\ told[c] = "nothing" THEN what
                                             ELSE told[c]]

\* One fsync, and as many acknowledgements as there are items.
Sync ==
  /\ pc = "sync"
  /\ disk' = cache
  /\ Tell(group, "durable")
  /\ waits' = [c \in Callers |-> IF c \in Waiting \ group THEN waits[c] + 1 ELSE waits[c]]
  /\ pc' = "told"
  /\ UNCHANGED <<queue, group, cache, faults>>

\* The leader leaves, and the next one in the queue has the turn.
HandOver ==
  /\ pc = "told"
  /\ queue' = Tail(queue) /\ group' = {} /\ pc' = "none"
  /\ UNCHANGED <<told, cache, disk, waits, faults>>

(***************************************************************************)
(* A write that fails may have completed all items but one.  So it is      *)
(* definite only for a caller that is alone.  A failed fsync leaves the    *)
(* question open.  All callers of the group get the same answer.           *)
(***************************************************************************)
IsDefinite == pc = "write" /\ group = {Leader}
Fail ==
  /\ pc \in {"write", "sync"} /\ faults < FaultMax /\ faults' = faults + 1
  /\ Tell(group, IF IsDefinite THEN "failed" ELSE "open")
  /\ \E whole \in (SUBSET group) \ {group} :
       cache' = [c \in Callers |-> IF c \in whole THEN 1 ELSE cache[c]]
  /\ pc' = "told"
  /\ UNCHANGED <<queue, group, disk, waits>>

(***************************************************************************)
(* An interrupt is the leader's alone.  Before the write the others go     *)
(* back to the front of the queue, in any order here.  After it their      *)
(* items are in the file, so the leader syncs before it ends.              *)
(***************************************************************************)
Orders(cs) == {s \in [1..Cardinality(cs) -> cs] : \A k, l \in DOMAIN s : k # l => s[k] # s[l]}
Interrupt ==
  /\ pc = "write" /\ faults < FaultMax /\ faults' = faults + 1
  /\ told' = [told EXCEPT ![Leader] = "failed"]
  /\ \E back \in Orders(group \ {Leader}) : queue' = back \o Tail(queue)
  /\ group' = {} /\ pc' = "none"
  /\ UNCHANGED <<cache, disk, waits>>

\* What was not synced may be there or not, item by item.
HostCrash ==
  /\ faults < FaultMax /\ faults' = faults + 1
  /\ \E kept \in SUBSET Callers :
       disk' = [c \in Callers |-> IF c \in kept THEN cache[c] ELSE disk[c]]
  /\ cache' = disk'
  /\ Tell(Waiting \cup group, "open")
  /\ queue' = << >> /\ group' = {} /\ pc' = "none"
  /\ UNCHANGED waits

\* Nothing is left to do; keeps deadlock checking on.
Done == queue = << >> /\ (\A c \in Callers : told[c] # "nothing") /\ UNCHANGED vars

Work == Lead \/ Write \/ Sync \/ HandOver
Next == \/ \E c \in Callers : Arrive(c) \/ GiveUp(c)
        \/ Work \/ Fail \/ Interrupt \/ HostCrash \/ Done
Spec == Init /\ [][Next]_vars /\ WF_vars(Work)

-----------------------------------------------------------------------------
TypeOK ==
  /\ Waiting \cup group \subseteq Callers /\ Len(queue) = Cardinality(Waiting)
  /\ told \in [Callers -> {"nothing", "durable", "failed", "open"}]
  /\ IF pc = "none" THEN group = {} ELSE queue # << >> /\ Leader \in group
  /\ faults <= FaultMax

\* D17, D41: acknowledged means durable, for each of them.
AcknowledgedIsDurable == \A c \in Callers : told[c] = "durable" => disk[c] = 1

\* What a caller was told had failed has not happened, and nothing is written twice.
FailedIsAbsent == \A c \in Callers : told[c] = "failed" => cache[c] = 0 /\ disk[c] = 0
WrittenOnce == \A c \in Callers : cache[c] <= 1

\* D14: nobody who waits sees more than one sync go by, the one under way when it came.
Fair == \A c \in Callers : waits[c] <= 1

\* Every caller in the queue is told something in the end.
EveryoneIsTold == \A c \in Callers : c \in Waiting ~> told[c] # "nothing"

\* Every caller can join the queue.  None leaves it without an answer, and an answer is final.  If a
\* write for one caller fails, it is definite.
Joins ==
  \A c \in Callers : told[c] = "nothing" /\ c \notin Waiting \cup group =>
                        ENABLED (Arrive(c) /\ c \in Waiting')
Answers ==
  [][\A c \in Callers :
       IF told[c] # "nothing" THEN told'[c] = told[c]
       ELSE /\ c \in Waiting \cup group /\ c \notin Waiting' \cup group' => told'[c] # "nothing"
            /\ told'[c] = "open" /\ pc' = "told" => cache[c] = 1 \/ group # {c}]_vars

\* Only a write changes what is in the file, and a crash.
OnlyWrites == [][cache' # cache => pc = "write" \/ cache' = disk']_vars

THEOREM Spec => [](TypeOK /\ AcknowledgedIsDurable /\ FailedIsAbsent /\ WrittenOnce)
THEOREM Spec => [](Fair /\ Joins) /\ Answers /\ OnlyWrites /\ EveryoneIsTold
=============================================================================
