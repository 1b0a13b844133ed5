----------------------------- MODULE GroupCommit -----------------------------
(***************************************************************************)
(* Threads of one process that wait at the same time share one write and   *)
(* one fsync.  The code is lychgate/disk/group_commit.py.                  *)
(*                                                                         *)
(* Each caller has one item.  While one batch is being written, the next   *)
(* one collects the items of all callers that arrive.  The first of them   *)
(* is the leader of that batch, and gives it its name.  The others are     *)
(* followers, who wait until the leader has left, and get its result.      *)
(*                                                                         *)
(* A write or an fsync may fail, a leader may time out, and an interrupt   *)
(* such as Ctrl-C may end any caller.  What a write does to the files, and *)
(* what a crash leaves of it, is the subject of DeadLetter and Wal.        *)
(***************************************************************************)
EXTENDS Naturals

CONSTANT Callers
ASSUME Callers # {}

VARIABLES
  pc,      \* pc[c] is the next step of caller c.
  batch,   \* batch[c] is the leader of the batch that c has joined last.
  state,   \* state[l] says how far the batch of leader l has come.
  told,    \* told[c] is the result that c has got.
  copies,  \* copies[c] counts how often the item of c is in the file.
  durable  \* These callers' items survive a power cut.
vars == <<pc, batch, state, told, copies, durable>>

Init ==
  /\ pc = [c \in Callers |-> "join"]
  /\ batch = [c \in Callers |-> c]
  /\ state = [c \in Callers |-> "unused"]
  /\ told = [c \in Callers |-> "nothing"]
  /\ copies = [c \in Callers |-> 0]
  /\ durable = {}

Goto(c, step) == pc' = [pc EXCEPT ![c] = step]
Mark(l, new) == state' = [state EXCEPT ![l] = new]

\* The result is "durable", "absent" (a definite error) or "unknown" (an indefinite one).
Return(c, result) == Goto(c, "done") /\ told' = [told EXCEPT ![c] = result]
TurnIsTaken == \E l \in Callers : pc[l] \in {"write", "fsync"}
TakesItems(l) == state[l] = "collecting"

-----------------------------------------------------------------------------
\* A caller joins the batch that is collecting, or else begins one.
Join(c) ==
  /\ pc[c] = "join"
  /\ IF \E l \in Callers : TakesItems(l)
     THEN /\ batch' = [batch EXCEPT ![c] = CHOOSE l \in Callers : TakesItems(l)]
          /\ Goto(c, "follow") /\ UNCHANGED state
     ELSE /\ batch' = [batch EXCEPT ![c] = c]
          /\ Goto(c, "begin") /\ Mark(c, "collecting")
  /\ UNCHANGED <<told, copies, durable>>

\* The leader gets the turn, and closes its batch.
Begin(c) ==
  /\ pc[c] = "begin" /\ ~TurnIsTaken
  /\ Goto(c, "write") /\ Mark(c, "writing")
  /\ UNCHANGED <<batch, told, copies, durable>>

Write(c) ==
  /\ pc[c] = "write"
  /\ copies' = [d \in Callers |-> IF batch[d] = c THEN copies[d] + 1 ELSE copies[d]]
  /\ Goto(c, "fsync")
  /\ UNCHANGED <<batch, state, told, durable>>

Fsync(c) ==
  /\ pc[c] = "fsync"
  /\ durable' = {d \in Callers : copies[d] > 0}
  /\ Return(c, "durable") /\ Mark(c, "ended")
  /\ UNCHANGED <<batch, copies>>

LeaderHasLeft(c) == pc[batch[c]] = "done"

\* The items of these batches are certainly not in the file, so their followers may try again.
Unwritten == {"collecting", "abandoned"}

\* A follower shares the result of its leader, which is "unknown" after an interrupt.
Wake(c) ==
  /\ pc[c] = "follow" /\ LeaderHasLeft(c)
  /\ IF state[batch[c]] \in Unwritten
     THEN Goto(c, "join") /\ Mark(batch[c], "abandoned") /\ UNCHANGED told
     ELSE /\ Return(c, IF told[batch[c]] = "nothing" THEN "durable" ELSE told[batch[c]])
          /\ UNCHANGED state
  /\ UNCHANGED <<batch, copies, durable>>

-----------------------------------------------------------------------------
\* The store says whether its error is definite.  Here a write fails without any effect.
Fail(c) ==
  /\ pc[c] \in {"write", "fsync"}
  /\ Return(c, IF pc[c] = "write" THEN "absent" ELSE "unknown") /\ Mark(c, "ended")
  /\ UNCHANGED <<batch, copies, durable>>

TimeOut(c) ==
  /\ pc[c] = "begin" /\ TurnIsTaken
  /\ Return(c, "absent") /\ Mark(c, "ended")
  /\ UNCHANGED <<batch, copies, durable>>

\* An interrupted caller tells nobody, and its item stays in the batch.
Interrupt(c) ==
  /\ pc[c] \in {"begin", "write", "fsync", "follow"}
  /\ Return(c, "unknown")
  /\ UNCHANGED <<batch, state, copies, durable>>

\* This step lets TLC report every other state without a successor as a deadlock.
Done == (\A c \in Callers : pc[c] = "done") /\ UNCHANGED vars

Work(c) == Join(c) \/ Begin(c) \/ Write(c) \/ Fsync(c) \/ Wake(c)
Next == Done \/ \E c \in Callers : Work(c) \/ Fail(c) \/ TimeOut(c) \/ Interrupt(c)
Spec == Init /\ [][Next]_vars /\ \A c \in Callers : WF_vars(Work(c))

-----------------------------------------------------------------------------
TypeOK ==
  /\ pc \in [Callers -> {"join", "begin", "write", "fsync", "follow", "done"}]
  /\ \A c \in Callers : pc[c] \notin {"join", "done"} => batch[c] \in Callers
  /\ state \in [Callers -> {"unused", "collecting", "writing", "ended", "abandoned"}]
  /\ \A c \in Callers : pc[c] = "done" <=> told[c] \in {"durable", "absent", "unknown"}
  /\ \A c \in durable : copies[c] > 0

\* A caller can rely on its result, and no item is stored twice.
AcknowledgedIsDurable == \A c \in Callers : told[c] = "durable" => c \in durable
FailedIsAbsent == \A c \in Callers : told[c] = "absent" => copies[c] = 0
WrittenOnce == \A c \in Callers : copies[c] <= 1

\* One leader writes and one waits, so nobody waits for more than one other write.
TwoBatchesAtMost ==
  \A steps \in {{"begin"}, {"write", "fsync"}} :
    \A c, d \in Callers : pc[c] \in steps /\ pc[d] \in steps => c = d

\* Each fault can happen, and a caller gets an indefinite error only if no better result is known.
FaultsAreTold ==
  \A c \in Callers :
    /\ pc[c] = "write" => ENABLED (Fail(c) /\ told'[c] = "absent")
    /\ pc[c] = "begin" => (ENABLED TimeOut(c) <=> \E l \in Callers : pc[l] \in {"write", "fsync"})
    /\ pc[c] \notin {"join", "done"} => ENABLED (Interrupt(c) /\ told'[c] = "unknown")
    /\ pc[c] = "follow" /\ pc[batch[c]] = "done" /\ state[batch[c]] = "collecting" =>
         ENABLED (Wake(c) /\ pc'[c] = "join")

EveryoneIsTold == <>(\A c \in Callers : pc[c] = "done")

THEOREM Spec => [](TypeOK /\ AcknowledgedIsDurable /\ FailedIsAbsent /\ WrittenOnce)
THEOREM Spec => [](TwoBatchesAtMost /\ FaultsAreTold) /\ EveryoneIsTold
=============================================================================
