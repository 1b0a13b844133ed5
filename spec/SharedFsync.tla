----------------------------- MODULE SharedFsync -----------------------------
(***************************************************************************)
(* Can several processes share an fsync (D41)?  Each appends its record    *)
(* under the lock, which is one step here, and syncs after the release.    *)
(* The engine does not do this: docs/decisions.md has the costs.           *)
(*                                                                         *)
(* A failed fsync may drop the records of all writers, and only its caller *)
(* need hear of it.  So a successful fsync proves nothing unless all that  *)
(* began before it are known to have succeeded.                            *)
(*                                                                         *)
(* Left out: the copy that makes a dirty store clean, and compaction.      *)
(***************************************************************************)
EXTENDS Naturals, Sequences

CONSTANTS Writers, Program  \* one of those below
VARIABLES
  fs,
  pc,      \* per writer: its next step, or how its call has ended
  dirty,   \* the flag in the lock file
  synced,  \* next to the flag: how many records are durable
  upTo     \* per writer: where its record ends, then how far its fsync will reach
vars == <<fs, pc, dirty, synced, upTo>>

INSTANCE FileSystem WITH
  Names <- {"live"}, Inodes <- {1}, Fds <- {"f"}, AtomicRename <- TRUE, HonestFsync <- TRUE,
  TornWrites <- TRUE, NulTails <- TRUE, StaleTails <- FALSE, FailModes <- {"keep", "drop", "revert"}

\* Each step, and the one after it.
Trusting   == [append |-> "fsync", fsync |-> "acknowledged"]
Checking   == [append |-> "fsync", fsync |-> "check", check |-> "acknowledged"]
SecondLock == [append |-> "lock", lock |-> "fsync", fsync |-> "unlock", unlock |-> "acknowledged"]

Goto(w, step) == pc' = [pc EXCEPT ![w] = step]
GoOn(w) == Goto(w, Program[pc[w]])
Ended(w) == pc[w] \in {"acknowledged", "failed"}
Size == Len(FsContent(fs, "f"))

Add(w) ==
  /\ pc[w] = "append" /\ GoOn(w)
  /\ fs' = FsAppend(fs, "f", <<w>>) /\ upTo' = [upTo EXCEPT ![w] = Size + 1]
  /\ UNCHANGED <<dirty, synced>>

\* One fsync at a time, and the flag is dirty before it.  An earlier one may cover this record.
TakeSecondLock(w) ==
  /\ pc[w] = "lock" /\ \A v \in Writers : pc[v] \notin {"fsync", "unlock"}
  /\ IF upTo[w] <= synced THEN Goto(w, "acknowledged") /\ UNCHANGED <<dirty, upTo>>
     ELSE IF dirty THEN Goto(w, "failed") /\ UNCHANGED <<dirty, upTo>>
     ELSE GoOn(w) /\ dirty' = TRUE /\ upTo' = [upTo EXCEPT ![w] = Size]
  /\ UNCHANGED <<fs, synced>>

Fsync(w) ==
  /\ pc[w] = "fsync"
  /\ \/ fs' = FsSync(fs, "f") /\ GoOn(w)
     \/ fs' \in FsSyncFails(fs, "f") /\ Goto(w, "report")
  /\ UNCHANGED <<dirty, synced, upTo>>

FreeSecondLock(w) ==
  /\ pc[w] = "unlock" /\ GoOn(w) /\ dirty' = FALSE /\ synced' = upTo[w]
  /\ UNCHANGED <<fs, upTo>>

\* A writer whose fsync has failed sets the flag.  In the program Checking, the others look at it.
UseFlag(w) ==
  /\ pc[w] \in {"report", "check"}
  /\ dirty' = (dirty \/ pc[w] = "report")
  /\ IF dirty' THEN Goto(w, "failed") ELSE GoOn(w)
  /\ UNCHANGED <<fs, synced, upTo>>

Kill(w) == ~Ended(w) /\ Goto(w, "failed") /\ UNCHANGED <<fs, dirty, synced, upTo>>
Finished == (\A w \in Writers : Ended(w)) /\ UNCHANGED vars

Init == /\ fs = FsSyncDir(FsCreate(FsEmpty, "f", "live")) /\ dirty = FALSE /\ synced = 0
        /\ pc = [w \in Writers |-> "append"] /\ upTo = [w \in Writers |-> 0]
Next == \/ \E w \in Writers :
             Add(w) \/ TakeSecondLock(w) \/ Fsync(w) \/ FreeSecondLock(w) \/ UseFlag(w) \/ Kill(w)
        \/ Finished

\* A NUL in front of a record would glue it to a torn line.
AcknowledgedIsDurable ==
  \A w \in Writers : pc[w] = "acknowledged" =>
    \A c \in FsDurable(fs, "live") : \E k \in DOMAIN c : c[k] = w /\ \A l \in 1..k : c[l] # Nul

\* A writer goes on unless another one has the second lock.  It shares an fsync that covers its
\* record, and fails at the lock only if some call has failed.
Inside(w) == pc[w] \in {"fsync", "unlock"}
CanGoOn ==
  \A w \in Writers :
    /\ pc[w] = "append" => ENABLED (Add(w) /\ pc'[w] = "lock")
    /\ pc[w] = "fsync" => ENABLED (Fsync(w) /\ pc'[w] = "unlock")
    /\ pc[w] = "unlock" => ENABLED (FreeSecondLock(w) /\ synced' = upTo[w])
    /\ pc[w] = "report" <=> ENABLED UseFlag(w)
    /\ pc[w] = "lock" /\ (\A v \in Writers : ~Inside(v)) =>
         ENABLED (/\ TakeSecondLock(w)
                  /\ upTo[w] <= synced => pc'[w] = "acknowledged"
                  /\ pc'[w] = "fsync" => upTo'[w] = Size
                  /\ pc'[w] = "failed" => \E v \in Writers : pc[v] \in {"report", "failed"})
WaitsAndEndsOnce ==
  [][\A v, w \in Writers : /\ Inside(v) => ~TakeSecondLock(w)
                           /\ Ended(w) => pc'[w] = pc[w]]_vars

THEOREM Init /\ [][Next]_vars /\ Program = SecondLock =>
          [](AcknowledgedIsDurable /\ CanGoOn) /\ WaitsAndEndsOnce
=============================================================================
