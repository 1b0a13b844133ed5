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
(* The next write waits until the callers of the last one have left.  So   *)
(* those that call again at once are part of it.                           *)
(*                                                                         *)
(* Any caller may time out or be interrupted (a cancelled asyncio task,    *)
(* Ctrl-C), the leader may fail, and the host may crash.                   *)
(*                                                                         *)
(* Left out: batches (add_tasks), and an interrupted leader that cannot    *)
(* sync what it has written.  The next one then writes those items again.  *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS Callers, FaultMax

VARIABLES
  queue,   \* callers whose turn has not come or not ended, the first one has the turn
  group,   \* callers whose items the leader has taken, itself included
  pc,      \* of the leader: "none", "write", "sync"
  told,    \* per caller: what it knows
  unsure,  \* callers whose leader was interrupted: they cannot know what it wrote
  cache, disk,
  waits,   \* per caller: syncs that ended while it stood in the queue
  faults
vars == <<queue, group, pc, told, unsure, cache, disk, waits, faults>>

Waiting == {queue[k] : k \in 1..Len(queue)}
Without(q, cs) == SelectSeq(q, LAMBDA c : c \notin cs)
Leader == Head(queue)
Unanswered == SelectSeq(queue, LAMBDA c : told[c] = "nothing")
Zero == [c \in Callers |-> 0]

Init ==
  /\ queue = << >> /\ group = {} /\ pc = "none" /\ unsure = {} /\ faults = 0
  /\ told = [c \in Callers |-> "nothing"]
  /\ cache = Zero /\ disk = Zero /\ waits = Zero

Fault == faults < FaultMax /\ faults' = faults + 1
Tell(cs, what) == told' = [c \in Callers |-> IF c \in cs /\ told[c] = "nothing" THEN what
                                             ELSE told[c]]
Rejection(c) == IF c \in unsure THEN "open" ELSE "failed"

-----------------------------------------------------------------------------
\* What any caller may do.
Arrive(c) ==
  /\ told[c] = "nothing" /\ c \notin Waiting
  /\ queue' = Append(queue, c)
  /\ UNCHANGED <<group, pc, told, unsure, cache, disk, waits, faults>>

\* A caller that waits times out.  Once it is taken along, only an interrupt ends its wait.
GiveUp(c) ==
  /\ \E k \in 2..Len(Unanswered) : Unanswered[k] = c
  /\ Fault
  /\ queue' = Without(queue, {c})
  /\ Tell({c}, IF c \in group THEN "open" ELSE Rejection(c))
  /\ UNCHANGED <<group, pc, unsure, cache, disk, waits>>

\* If the caller is held up, the next one takes it out of the queue.  So this step is fair.
Leave(c) ==
  /\ c \in Waiting /\ told[c] # "nothing"
  /\ queue' = Without(queue, {c})
  /\ UNCHANGED <<group, pc, told, unsure, cache, disk, waits, faults>>

-----------------------------------------------------------------------------
\* The leader: Lead, Write, Sync.  However it ends, it leaves, and the others keep their places.
HandOver == queue' = Tail(queue) /\ group' = {} /\ pc' = "none"

Lead ==
  /\ pc = "none" /\ queue # << >> /\ told[Leader] = "nothing"
  /\ group' = Waiting
  /\ pc' = "write"
  /\ UNCHANGED <<queue, told, unsure, cache, disk, waits, faults>>

Write ==
  /\ pc = "write"
  /\ cache' = [c \in Callers |-> cache[c] + (IF c \in group THEN 1 ELSE 0)]
  /\ pc' = "sync"
  /\ UNCHANGED <<queue, group, told, unsure, disk, waits, faults>>

\* One fsync, and as many acknowledgements as there are items.
Synced ==
  /\ pc = "sync" /\ HandOver
  /\ disk' = cache
  /\ waits' = [c \in Callers |-> IF c \in Waiting \ group THEN waits[c] + 1 ELSE waits[c]]
  /\ UNCHANGED <<unsure, cache>>
Sync == Synced /\ Tell(group, "durable") /\ UNCHANGED faults

(***************************************************************************)
(* A write that fails may have completed its first items, here the         *)
(* leader's.  So it is definite only for a caller that is alone.  A failed *)
(* fsync leaves the question open.                                         *)
(***************************************************************************)
IsDefinite == pc = "write" /\ group = {Leader}
Fail ==
  /\ pc \in {"write", "sync"} /\ Fault /\ HandOver
  /\ Tell(group, IF IsDefinite THEN Rejection(Leader) ELSE "open")
  /\ \E whole \in {{}, {Leader}} \ {group} :
       cache' = [c \in Callers |-> IF c \in whole THEN 1 ELSE cache[c]]
  /\ UNCHANGED <<unsure, disk, waits>>

\* A time-out or an interrupt is the leader's alone.  Here, another process has kept the lock.
TimeOut ==
  /\ pc = "write" /\ Fault /\ HandOver
  /\ Tell({Leader}, Rejection(Leader))
  /\ UNCHANGED <<unsure, cache, disk, waits>>

Interrupt ==
  /\ pc = "write" /\ Fault /\ HandOver
  /\ Tell({Leader}, "open") /\ unsure' = unsure \cup group
  /\ UNCHANGED <<cache, disk, waits>>

\* After the write the items of the others are in the file, so the leader syncs before it ends.
InterruptSync ==
  /\ Synced /\ Fault
  /\ told' = [c \in Callers |-> IF c = Leader THEN "open"
                                ELSE IF c \in group \cap Waiting THEN "durable" ELSE told[c]]

-----------------------------------------------------------------------------
\* What was not synced may be there or not, item by item.
HostCrash ==
  /\ Fault
  /\ \E kept \in SUBSET Callers :
       disk' = [c \in Callers |-> IF c \in kept THEN cache[c] ELSE disk[c]]
  /\ cache' = disk'
  /\ Tell(Waiting, "open")
  /\ queue' = << >> /\ group' = {} /\ pc' = "none"
  /\ UNCHANGED <<unsure, waits>>

\* Nothing is left to do; keeps deadlock checking on.
Done == queue = << >> /\ (\A c \in Callers : told[c] # "nothing") /\ UNCHANGED vars

Work == Lead \/ Write \/ Sync \/ \E c \in Callers : Leave(c)
Next == \/ \E c \in Callers : Arrive(c) \/ GiveUp(c)
        \/ Work \/ Fail \/ TimeOut \/ Interrupt \/ InterruptSync \/ HostCrash \/ Done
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

\* Every caller in the queue is told something in the end, and leaves.
EveryoneIsTold == \A c \in Callers : c \in Waiting ~> told[c] # "nothing" /\ c \notin Waiting

\* Every caller can join the queue.  None leaves it without an answer, and an answer is final.  If a
\* write for one caller fails, it is definite.
Joins ==
  \A c \in Callers : told[c] = "nothing" /\ c \notin Waiting =>
                        ENABLED (Arrive(c) /\ c \in Waiting')
Answers ==
  [][\A c \in Callers :
       IF told[c] # "nothing" THEN told'[c] = told[c]
       ELSE /\ c \in Waiting \ Waiting' => told'[c] # "nothing"
            \* A caller that was taken along is acknowledged by the sync of its item.
            /\ disk'[c] > disk[c] /\ c \in Waiting' => told'[c] = "durable"
            \* A leader's time-out is its own: nobody who goes on waiting is refused.
            /\ told'[c] = "failed" => c \notin Waiting'
            /\ told'[c] = "open" /\ queue' # << >> =>
                 cache[c] = 1 \/ c \in unsure' \/ (c \in group /\ group # {c})]_vars

\* A leader hands over as soon as its write has ended.  A caller whose leader was interrupted is
\* never told that nothing has happened.
HandsOver == [][pc # "none" /\ pc' = "none" => Leader \notin Waiting']_vars
UnsureStaysOpen == \A c \in unsure : told[c] # "failed"

\* Only a write changes what is in the file, and a crash.
OnlyWrites == [][cache' # cache => pc = "write" \/ cache' = disk']_vars

THEOREM Spec => [](TypeOK /\ AcknowledgedIsDurable /\ FailedIsAbsent /\ WrittenOnce)
THEOREM Spec => []UnsureStaysOpen /\ HandsOver
THEOREM Spec => [](Fair /\ Joins) /\ Answers /\ OnlyWrites /\ EveryoneIsTold
=============================================================================
