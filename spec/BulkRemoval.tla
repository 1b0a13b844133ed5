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

CONSTANTS Stored, Design, WrittenMax, FsyncsMax
VARIABLES fs, todo, rest, written, fsyncs  \* todo: steps of this batch; 1..rest: not yet removed
vars == <<fs, todo, rest, written, fsyncs>>

INSTANCE FileSystem WITH
  Names <- {"live", "new"}, Inodes <- 1..2, Fds <- {"f"}, AtomicRename <- TRUE,
  HonestFsync <- TRUE, TornWrites <- FALSE, NulTails <- FALSE, StaleTails <- FALSE, FailModes <- {}

UpTo(n) == [k \in 1..n |-> k]
Remaining(c) == {k \in 1..Stored : (\E j \in DOMAIN c : c[j] = k) /\ \A j \in DOMAIN c : c[j] # -k}
After == IF Design = "halves" THEN rest \div 2 ELSE rest - 1

Begin ==
  /\ todo = << >> /\ rest > 0
  /\ todo' = IF Design = "records" /\ 2 * After > Len(FsSeen(fs, "live"))
             THEN <<"append", "fsync">> ELSE <<"copy", "fsync", "rename", "fsync directory">>
  /\ UNCHANGED <<fs, rest, written, fsyncs>>

\* The last step acknowledges the batch.
Do(step, result, cells, syncs) ==
  /\ todo # << >> /\ Head(todo) = step /\ todo' = Tail(todo)
  /\ fs' = result /\ written' = written + cells /\ fsyncs' = fsyncs + syncs
  /\ rest' = IF Len(todo) = 1 THEN After ELSE rest

Step == \/ Do("append", FsAppend(fs, "f", <<-rest>>), 1, 0)
        \/ Do("copy", FsAppend(FsCreate(fs, "f", "new"), "f", UpTo(After)), After, 0)
        \/ Do("fsync", FsSync(fs, "f"), 0, 1)
        \/ Do("rename", FsRename(fs, "new", "live"), 0, 0)
        \/ Do("fsync directory", FsSyncDir(fs), 0, 1)
Finished == rest = 0 /\ UNCHANGED vars

Init == /\ fs = FsSyncDir(FsSync(FsAppend(FsCreate(FsEmpty, "f", "live"), "f", UpTo(Stored)), "f"))
        /\ todo = << >> /\ rest = Stored /\ written = 0 /\ fsyncs = 0
Next == Begin \/ Step \/ Finished

\* A power cut leaves the records of before the batch, or those of after it.
BatchIsAtomic ==
  \A c \in FsDurable(fs, "live") :
    Remaining(c) = 1..rest \/ (todo # << >> /\ Remaining(c) = 1..After)
WithinCost == written <= WrittenMax /\ fsyncs <= FsyncsMax

\* Between batches at most half of the file is dead, and the next batch can begin.
ReadyForNext ==
  todo = << >> => /\ Len(FsSeen(fs, "live")) <= 2 * rest
                  /\ rest > 0 => ENABLED (Begin /\ todo' # << >>)

\* Each cell that appears is counted, and so is the fsync that ends a batch.
CostIsCounted ==
  [][/\ \A i \in 1..2 : Len(fs'.ino[i].mem) - Len(fs.ino[i].mem) <= written' - written
     /\ rest' < rest => fsyncs' = fsyncs + 1]_vars

THEOREM Init /\ [][Next]_vars => [](BatchIsAtomic /\ ReadyForNext) /\ CostIsCounted
THEOREM Init /\ [][Next]_vars /\ Design # "fixed"
          /\ WrittenMax >= 4 * Stored /\ FsyncsMax >= 2 * Stored => []WithinCost
=============================================================================
