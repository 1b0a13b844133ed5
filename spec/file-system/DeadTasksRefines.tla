-------------------------- MODULE DeadTasksRefines --------------------------
(***************************************************************************)
(* DeadTasks.tla refines DeadLetter.tla.  The two run side by side, and    *)
(* Agree says when their states tell the same story.  After a detailed     *)
(* step that breaks the agreement, one step of DeadLetter must restore it. *)
(* This is a forward simulation, so the guarantees of DeadLetter hold for  *)
(* the detailed files as well.                                             *)
(*                                                                         *)
(* DeadLetter has no listing, no fork, no Remount, no other program that   *)
(* deletes files, and no fsync whose failure changes what readers see.     *)
(* Only the guarantees in DeadTasks.tla cover those.                       *)
(***************************************************************************)
EXTENDS MCDeadTasks

VARIABLES wal, live, disk, spoiled, old, copy, flock, dirty, up, todo, task, deleted,
          faulted   \* The last detailed step was a fault, so DeadLetter may take a fault too.
Brief == INSTANCE DeadLetter WITH Tasks <- Records, job <- task
brief == <<wal, live, disk, spoiled, old, copy, flock, dirty, up, todo, task, deleted>>

\* These system calls are steps of DeadLetter.  Its Copy and Repair stand for several each.
Shared == {"ReadFlag", "SetFlag", "ClearFlag", "Write", "Fsync", "FsyncCopy", "Rename", "FsyncDir",
          "Unlock"}

\* This is the step that DeadLetter must take next, or "" if the call is over.
Position(w, t) ==
  LET j == job[w][t]
      next == Head(SelectSeq(<<pc[w][t]>> \o j.todo, LAMBDA step : step \in Shared))
  IN  IF "Unlock" \notin Pending(w, t) THEN ""
      ELSE IF ~Holds(w, t) THEN "Lock"
      ELSE IF j.outcome = "error" \/ next = pc[w][t] THEN next
      ELSE IF next = "FsyncCopy" \/ pc[w][t] = "UnlinkCopy" THEN "Copy"
      ELSE IF next = "Write" THEN "Repair"
      ELSE next

AsJob(j) == [add  |-> IF j.op = "add" /\ j.outcome = "ok" THEN {j.rec} ELSE {},
              drop |-> IF j.op = "remove" /\ j.outcome = "ok" THEN {j.rec} ELSE {}]

\* A torn tail is not compared under a dirty flag, because healing will drop it.  Nor is it compared
\* after a short write, because the call is about to complete the line.
Agree ==
  /\ \A w \in Workers, t \in Threads :
       IF Position(w, t) = "" THEN ~Brief!Has(<<w, t>>, "Unlock")
       ELSE Brief!At(<<w, t>>, Position(w, t)) /\ task[w, t] = AsJob(job[w][t])
  /\ dirty = (FsSeen(fs, "lock") # Clean)
  /\ live.recs = Seen
  /\ \/ live.torn = Torn(FsSeen(fs, "live"))
     \/ dirty
     \/ \E w \in Workers, t \in Threads : job[w][t].sent > 0
  /\ Durable \subseteq {file.recs : file \in Brief!AfterPowerCut}

\* Callers behave as DeadLetter says: they open the store first, and give up only their own tasks.
BothCall(w, t) ==
  /\ Call(w, t) /\ todo[w, t] = << >>
  /\ LET j == job'[w][t]
     IN  CASE j.op = "prepare" -> Brief!Start(<<w, t>>)
           [] j.op = "add" -> Brief!GiveUp(<<w, t>>, j.rec)
           [] j.op = "remove" -> Brief!Delete(<<w, t>>, j.rec)
\* The WAL is not part of DeadTasks.
WalStep == /\ \/ \E p \in Brief!Callers : Brief!Release(p) \/ Brief!TakeOver(p)
              \/ \E w \in Workers, r \in Records : ~IsRunning(w) /\ Brief!Enqueue(w, r)
           /\ UNCHANGED vars
DetailedStep == DeadNext /\ left'.calls = left.calls /\ UNCHANGED brief
IsFault == \/ left'.faults < left.faults
           \/ \E w \in Workers, t \in Threads :
                job[w][t].outcome = "ok" /\ job'[w][t].outcome = "timeout"

Follow == /\ (\E p \in Brief!Callers : Brief!Step(p)) \/ (faulted /\ Brief!Fault)
          /\ UNCHANGED vars /\ faulted' = FALSE /\ Agree'

BothInit == DeadInit /\ Brief!Init /\ faulted = FALSE
BothNext ==
  IF ~Agree THEN Follow
  ELSE /\ (\E w \in Workers, t \in Threads : BothCall(w, t)) \/ WalStep \/ DetailedStep
       /\ faulted' = (IsFault /\ ~Agree')

DeadLetterFollows == Agree \/ ENABLED Follow

THEOREM Trusted /\ BothInit /\ [][BothNext]_<<vars, brief, faulted>> => []DeadLetterFollows

-----------------------------------------------------------------------------
\* These are the calls that the models make.  A worker that was killed must open the store again.
Again == {Adds("b"), Removes("a"), Prepare}
PlanOneThread == <<{Prepare}, {Adds("a"), Prepare}, Again, Again>>
PlanTwoThreads == <<{Prepare}, {Adds("a"), Prepare}, {Removes("a"), Prepare}>>

\* A store that overlooks a dirty flag must fail this check.
NeverHeals(w, t) == FsExists(fs, "live")
=============================================================================
