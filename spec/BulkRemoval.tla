----------------------------- MODULE BulkRemoval -----------------------------
(***************************************************************************)
(* Three ways to remove all records of a store in batches (D40):           *)
(*   "halves"   copy the file for each batch, which is half of what is     *)
(*              left (lychgate/queue/requeue.py)                           *)
(*   "records"  append a removal record for each batch of one, and copy    *)
(*              the file when half of it is dead                           *)
(*   "fixed"    copy the file for each batch of one, whatever is left      *)
(* The cell k is a record, and -k its removal.  The cost is counted in     *)
(* cells written and in fsyncs.  Locks and faults are left to DeadTasks.   *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS Size, Design, WrittenMax, FsyncsMax
VARIABLES fs, todo, left, written, fsyncs  \* todo: steps of this batch; 1..left: not yet removed
vars == <<fs, todo, left, written, fsyncs>>

INSTANCE FileSystem WITH
  Names <- {"live", "new"}, Inodes <- 1..2, Fds <- {"f"}, AtomicRename <- TRUE,
  HonestFsync <- TRUE, TornWrites <- FALSE, NulTails <- FALSE, StaleTails <- FALSE, FailModes <- {}

Cells(n) == [k \in 1..n |-> k]
Live(c) == {k \in 1..Size : (\E j \in DOMAIN c : c[j] = k) /\ \A j \in DOMAIN c : c[j] # -k}
After == IF Design = "halves" THEN left \div 2 ELSE left - 1

Begin ==
  /\ todo = << >> /\ left > 0
  /\ todo' = IF Design = "records" /\ 2 * After > Len(FsSeen(fs, "live"))
             THEN <<"append", "fsync">> ELSE <<"copy", "fsync", "rename", "fsync directory">>
  /\ UNCHANGED <<fs, left, written, fsyncs>>

\* The last step acknowledges the batch.
Do(step, result, cells, syncs) ==
  /\ todo # << >> /\ Head(todo) = step /\ todo' = Tail(todo)
  /\ fs' = result /\ written' = written + cells /\ fsyncs' = fsyncs + syncs
  /\ left' = IF Len(todo) = 1 THEN After ELSE left

Step == \/ Do("append", FsAppend(fs, "f", <<-left>>), 1, 0)
        \/ Do("copy", FsAppend(FsCreate(fs, "f", "new"), "f", Cells(After)), After, 0)
        \/ Do("fsync", FsSync(fs, "f"), 0, 1)
        \/ Do("rename", FsRename(fs, "new", "live"), 0, 0)
        \/ Do("fsync directory", FsSyncDir(fs), 0, 1)
Finished == left = 0 /\ UNCHANGED vars

Init == /\ fs = FsSyncDir(FsSync(FsAppend(FsCreate(FsEmpty, "f", "live"), "f", Cells(Size)), "f"))
        /\ todo = << >> /\ left = Size /\ written = 0 /\ fsyncs = 0
Next == Begin \/ Step \/ Finished

\* A power cut leaves the records of before the batch, or those of after it.
BatchIsAtomic ==
  \A c \in FsDurable(fs, "live") : Live(c) = 1..left \/ (todo # << >> /\ Live(c) = 1..After)
WithinCost == written <= WrittenMax /\ fsyncs <= FsyncsMax

THEOREM Init /\ [][Next]_vars => []BatchIsAtomic
THEOREM Init /\ [][Next]_vars /\ Design # "fixed" /\ WrittenMax >= 4 * Size /\ FsyncsMax >= 2 * Size
          => []WithinCost
=============================================================================
