------------------------------ MODULE DeadTasks ------------------------------
(***************************************************************************)
(* The dead-letter store, as core/dead_letters.py runs it.  Each action is *)
(* one system call, and each call can fail.  The directory has three       *)
(* names: "live" has the records, "tmp" is the copy that will replace it,  *)
(* and "lock" is the lock file (Lock.tla), which contains the dirty flag.  *)
(*                                                                         *)
(* DeadLetter.tla tells the same story in fewer steps, and                 *)
(* DeadTasksRefines.tla compares the two.  A step that both modules have   *)
(* has the same name in both.                                              *)
(*                                                                         *)
(* The code reads and copies a large file piece by piece.  Here it takes   *)
(* one step, unless a read or a write is short.  An add has one record.    *)
(***************************************************************************)
EXTENDS Lock

CONSTANT Store   \* At first the store is "new" (no file exists), "ready" (it has the record a),
                 \* "torn" (half a line follows a), or "gone" (the live file was deleted).

ASSUME Store \in {"new", "ready", "torn", "gone"} /\ {"crashes", "remounts"} \subseteq DOMAIN Budget

\* THE PROGRAMS.  A call skips the steps that turn out to have nothing to do.
Publish   == <<"FsyncCopy", "SetFlag", "Rename", "FsyncDir", "CloseCopy">>
Healing   == <<"CreateCopy", "OpenLive", "StatLive", "SetOwner", "ReadTail", "ReadLive", "Copy",
               "CloseLive">> \o Publish
Appending == <<"OpenLive", "StatLive", "ReadTail", "Repair", "Write", "SetFlag", "Fsync",
               "CloseLive">>
Dropping  == <<"CreateCopy", "OpenLive", "StatLive", "SetOwner", "ReadLive", "Copy",
               "CloseLive">> \o Publish
Measuring == <<"OpenLive", "StatLive", "ReadTail">>

\* A listing reads after it has left the lock, since complete lines never change (D36).
Programs ==
  [prepare |-> Enter \o <<"ReadFlag">> \o Healing \o <<"ClearFlag">> \o Leave,
   add     |-> Enter \o <<"ReadFlag">> \o Healing \o Appending \o <<"ClearFlag">> \o Leave,
   remove  |-> Enter \o <<"ReadFlag">> \o Dropping \o <<"ClearFlag">> \o Leave,
   list    |-> Enter \o Measuring \o Leave \o <<"ReadLive", "CloseLive">>]

Skipping(steps, names) == SelectSeq(steps, LAMBDA step : step \notin names)
After(steps, n) == SubSeq(steps, n + 1, Len(steps))
LiveCells(w, t) == FsContent(fs, LiveFd(w, t))
Untouched == <<lock, inherited, left, known>>

\* This step changes the file system to g, and changes nothing else.
Perform(w, t, g) == fs' = g /\ GoNext(w, t) /\ UNCHANGED Untouched

-----------------------------------------------------------------------------
(***************************************************************************)
(* 1.  THE DIRTY FLAG.  The flag is never fsynced, and reads as dirty      *)
(* after a power cut.  Its state on the disk matters only for Remount.     *)
(***************************************************************************)
Clean == <<Id(<<"clean">>)>>
Dirty == <<Id(<<"dirty">>)>>
Stored(c) == [mem |-> c, want |-> <<c, << >> >>, disk |-> {<<c, << >> >>}]
Flagged(w, t, c) ==
  [fs EXCEPT !.ino[fs.fd[lock[w][t]]] =
     [mem |-> c, want |-> Stored(c).want,
      disk |-> Stored(c).disk \cup (IF Budget.remounts = 0 THEN {} ELSE @.disk)]]
IsClean(w, t) == FsContent(fs, lock[w][t]) = Clean

ReadFlag(w, t) ==
  /\ pc[w][t] = "ReadFlag"
  /\ LET j == job[w][t]
     IN  IF ~IsClean(w, t) THEN GoNext(w, t)
         ELSE CASE j.op = "prepare" -> GoOn(w, t, Leave, j)
                [] j.op = "add" -> GoOn(w, t, After(j.todo, Len(Healing)), j)
                [] j.op = "remove" -> GoOn(w, t, j.todo, [j EXCEPT !.needless = TRUE])
  /\ UNCHANGED <<fs, Untouched>>
SetFlag(w, t)   == pc[w][t] = "SetFlag" /\ Perform(w, t, Flagged(w, t, Dirty))
ClearFlag(w, t) == pc[w][t] = "ClearFlag" /\ Perform(w, t, Flagged(w, t, Clean))

-----------------------------------------------------------------------------
\* 2. READING AND TAIL REPAIR.  Each call opens the live file by its name, under the lock (D13).
LiveOpened(w, t) == FsOpen(fs, LiveFd(w, t), "live")
LiveClosed(w, t) == FsClose(fs, LiveFd(w, t))

\* A removal that has found nothing under a clean flag deletes its copy, which is not needed (D19).
UnlessNeedless(j, steps) == IF j.needless THEN <<"UnlinkCopy", "CloseCopy">> \o Leave ELSE steps

OpenLive(w, t) ==
  /\ pc[w][t] = "OpenLive"
  /\ LET j == job[w][t]
         closes == CHOOSE k \in DOMAIN j.todo :
                     j.todo[k] = "CloseLive" /\ \A l \in 1..(k - 1) : j.todo[l] # "CloseLive"
     IN  IF FsExists(fs, "live") THEN fs' = LiveOpened(w, t) /\ GoNext(w, t)
         ELSE /\ UNCHANGED fs
              /\ GoOn(w, t, CASE j.op = "list" -> Leave
                              [] IsOpen(CopyFd(w, t)) -> UnlessNeedless(j, After(j.todo, closes))
                              [] OTHER -> Healing \o <<"OpenLive">> \o j.todo, j)
  /\ UNCHANGED Untouched

StatLive(w, t) ==
  /\ pc[w][t] = "StatLive"
  /\ LET c == LiveCells(w, t)
         j == job[w][t]
         idle == IF c = << >> THEN {"ReadTail", "Repair", "ReadLive", "Copy"} ELSE {}
     IN  GoOn(w, t, Skipping(j.todo, idle),
              [j EXCEPT !.end = Len(c),
                        !.there = IF j.op = "list" THEN SubSeq(c, 1, Whole(c)) ELSE @])
  /\ UNCHANGED <<fs, Untouched>>

\* The call looks backward for the last newline.
ReadTail(w, t) ==
  /\ pc[w][t] = "ReadTail"
  /\ LET c == LiveCells(w, t)
         idle == (IF Torn(c) THEN {} ELSE {"Repair"})
                 \cup (IF Whole(c) = 0 THEN {"ReadLive", "Copy"} ELSE {})
     IN  GoOn(w, t, Skipping(job[w][t].todo, idle), [job[w][t] EXCEPT !.end = Whole(c)])
  /\ UNCHANGED <<fs, Untouched>>

Repair(w, t) ==
  pc[w][t] = "Repair" /\ Perform(w, t, FsTruncate(fs, LiveFd(w, t), job[w][t].end))

\* A removal keeps the valid lines of the other records.  The call fails if the file has become
\* shorter, because it must not treat a record as absent that it could not read.
ReadLive(w, t) ==
  /\ pc[w][t] = "ReadLive"
  /\ LET j == job[w][t]
         c == j.buf \o SubSeq(LiveCells(w, t), Len(j.buf) + 1, j.end)
         kept == LinesOf(SelectSeq(RecordsOf(c), LAMBDA r : r # j.rec))
     IN  IF Len(LiveCells(w, t)) < j.end THEN Raise(w, t)
         ELSE IF j.op # "remove" THEN GoOn(w, t, j.todo, [j EXCEPT !.buf = c])
         ELSE GoOn(w, t, Skipping(j.todo, IF kept = << >> THEN {"Copy"} ELSE {}),
                   [j EXCEPT !.buf = kept, !.needless = @ /\ j.rec \notin SetOf(c)])
  /\ UNCHANGED <<fs, Untouched>>

AfterLive(w, t) == GoOn(w, t, UnlessNeedless(job[w][t], job[w][t].todo),
                        [job[w][t] EXCEPT !.end = 0, !.buf = << >>])
CloseLive(w, t) ==
  pc[w][t] = "CloseLive" /\ fs' = LiveClosed(w, t) /\ AfterLive(w, t) /\ UNCHANGED Untouched

-----------------------------------------------------------------------------
\* APPEND.  The flag is still clean during Write, so after a kill the next add only repairs.
Target(w, t) == IF pc[w][t] = "Write" THEN LiveFd(w, t) ELSE CopyFd(w, t)
Unsent(w, t) ==
  After(IF pc[w][t] = "Write" THEN Line(job[w][t].rec) ELSE job[w][t].buf, job[w][t].sent)
SendAll(w, t) == /\ fs' = FsAppend(fs, Target(w, t), Unsent(w, t))
                 /\ GoOn(w, t, job[w][t].todo, [job[w][t] EXCEPT !.sent = 0])

Write(w, t) ==
  /\ pc[w][t] = "Write" /\ SendAll(w, t)
  /\ known' = [known EXCEPT ![job[w][t].rec] = IF @ = "absent" THEN "adding" ELSE @]
  /\ UNCHANGED <<lock, inherited, left>>
Fsync(w, t) == pc[w][t] = "Fsync" /\ Perform(w, t, FsSync(fs, LiveFd(w, t)))

-----------------------------------------------------------------------------
\* COMPACTION BY RENAME.  The copy is always a new inode, because a crash could bring back what
\* the leftover of a dead worker once contained (D29).
CreateCopy(w, t) ==
  /\ pc[w][t] = "CreateCopy"
  /\ IF FsExists(fs, "tmp")
     THEN UNCHANGED fs /\ GoOn(w, t, <<"UnlinkCopy", "CreateCopy">> \o job[w][t].todo, job[w][t])
     ELSE fs' = FsCreate(fs, CopyFd(w, t), "tmp") /\ GoNext(w, t)
  /\ UNCHANGED Untouched
UnlinkCopy(w, t) ==
  /\ pc[w][t] = "UnlinkCopy"
  /\ Perform(w, t, IF FsExists(fs, "tmp") THEN FsUnlink(fs, "tmp") ELSE fs)
SetOwner(w, t)  == pc[w][t] = "SetOwner" /\ Perform(w, t, fs)
Copy(w, t)      == pc[w][t] = "Copy" /\ SendAll(w, t) /\ UNCHANGED Untouched
FsyncCopy(w, t) == pc[w][t] = "FsyncCopy" /\ Perform(w, t, FsSync(fs, CopyFd(w, t)))
Rename(w, t) ==
  /\ pc[w][t] = "Rename" /\ GoNext(w, t)
  /\ fs' = FsRename(fs, "tmp", "live")
  /\ known' = IF job[w][t].op # "remove" THEN known
              ELSE [known EXCEPT ![job[w][t].rec] = IF @ = "absent" THEN @ ELSE "removing"]
  /\ UNCHANGED <<lock, inherited, left>>
FsyncDir(w, t)  == pc[w][t] = "FsyncDir" /\ Perform(w, t, FsSyncDir(fs))
CloseCopy(w, t) == pc[w][t] = "CloseCopy" /\ Perform(w, t, FsClose(fs, CopyFd(w, t)))

-----------------------------------------------------------------------------
\* THE FAULTS.  The code ignores an error of a step that only tidies up.
Fsyncs == {"Fsync", "FsyncCopy", "FsyncDir"}
TidiesUp(w, t) == \/ pc[w][t] \in {"ClearFlag", "CloseLive", "CloseCopy"}
                  \/ pc[w][t] = "UnlinkCopy" /\ job[w][t].outcome = "error"

\* A system call fails without any effect.
Fail(w, t) ==
  /\ pc[w][t] \notin {"idle", "Sleep"} \cup Range(Enter \o Leave) \cup Fsyncs /\ ~TidiesUp(w, t)
  /\ Spend("fails") /\ Raise(w, t)
  /\ UNCHANGED <<fs, lock, inherited, known>>

FailToTidy(w, t) ==
  /\ TidiesUp(w, t) /\ Spend("fails")
  /\ CASE pc[w][t] = "CloseLive" -> fs' = LiveClosed(w, t) /\ AfterLive(w, t)
       [] pc[w][t] = "CloseCopy" -> fs' = FsClose(fs, CopyFd(w, t)) /\ GoNext(w, t)
       [] OTHER -> UNCHANGED fs /\ GoNext(w, t)
  /\ UNCHANGED <<lock, inherited, known>>

\* The kernel may forget what it had to write, so that the next fsync succeeds without writing.
FsyncFails(w, t) ==
  /\ pc[w][t] \in Fsyncs /\ Spend("fails") /\ Raise(w, t)
  /\ fs' \in CASE pc[w][t] = "Fsync" -> FsSyncFails(fs, LiveFd(w, t))
               [] pc[w][t] = "FsyncCopy" -> FsSyncFails(fs, CopyFd(w, t))
               [] pc[w][t] = "FsyncDir" -> FsSyncDirFails(fs)
  /\ UNCHANGED <<lock, inherited, known>>

\* A short read or write moves one cell, and the call then repeats the step for the rest.
ShortRead(w, t) ==
  /\ pc[w][t] \in {"ReadTail", "ReadLive"} /\ Spend("fails")
  /\ LET got == Len(job[w][t].buf) + 1
     IN  /\ got < job[w][t].end /\ got <= Len(LiveCells(w, t))
         /\ job' = IF pc[w][t] = "ReadTail" THEN job
                   ELSE [job EXCEPT ![w][t].buf = Append(@, LiveCells(w, t)[got])]
  /\ UNCHANGED <<fs, pc, lock, inherited, known>>

CanBeShort(w, t) == pc[w][t] \in {"Write", "Copy"} /\ Len(Unsent(w, t)) > 1
OneCellSent(w, t) == FsAppend(fs, Target(w, t), <<Head(Unsent(w, t))>>)
ShortWrite(w, t) ==
  /\ CanBeShort(w, t) /\ Spend("fails")
  /\ fs' = OneCellSent(w, t) /\ job' = [job EXCEPT ![w][t].sent = @ + 1]
  /\ UNCHANGED <<pc, lock, inherited, known>>
KillInWrite(w, t) ==
  /\ CanBeShort(w, t) /\ Spend("kills") /\ Vanish({w})
  /\ fs' = Reaped(OneCellSent(w, t), w) /\ UNCHANGED inherited

\* The disk comes back in one of its possible states.  We leave out a crash between two calls,
\* because it has the same effect as a crash just after the next call has begun.
Restarted(believed) ==
  /\ \E w \in Workers : IsRunning(w)
  /\ Vanish(Workers) /\ inherited' = {}
  /\ fs' \in {IF ~FsExists(g, "lock") \/ FsSeen(g, "lock") \in believed THEN g
              ELSE [g EXCEPT !.ino[g.dir["lock"]] = Stored(Dirty)] : g \in FsHostCrashes(fs)}
PowerCut == Spend("crashes") /\ Restarted({})
\* Storage is lost and mounted again without a reboot, so a clean flag still reads as clean.
Remount == Spend("remounts") /\ Restarted({Clean})

-----------------------------------------------------------------------------
InitialFs ==
  LET lines == Line("a") \o (IF Store = "torn" THEN <<Front["b"]>> ELSE << >>)
      dir == [live |-> IF Store = "gone" THEN 0 ELSE 1, tmp |-> 0, lock |-> 2]
  IN  IF Store = "new" THEN FsEmpty
      ELSE [FsEmpty EXCEPT !.ino[1] = Stored(lines), !.ino[2] = Stored(Clean),
                           !.dir = dir, !.dirs = {dir}, !.dwant = dir]
DeadInit == LockInit(InitialFs)

DeadStep(w, t) ==
  \/ ReadFlag(w, t) \/ SetFlag(w, t) \/ ClearFlag(w, t)
  \/ OpenLive(w, t) \/ StatLive(w, t) \/ ReadTail(w, t) \/ Repair(w, t) \/ ReadLive(w, t)
  \/ CloseLive(w, t) \/ Write(w, t) \/ Fsync(w, t)
  \/ CreateCopy(w, t) \/ UnlinkCopy(w, t) \/ SetOwner(w, t) \/ Copy(w, t) \/ FsyncCopy(w, t)
  \/ Rename(w, t) \/ FsyncDir(w, t) \/ CloseCopy(w, t)
DeadFault(w, t) == \/ Fail(w, t) \/ FailToTidy(w, t) \/ FsyncFails(w, t)
                   \/ ShortRead(w, t) \/ ShortWrite(w, t) \/ KillInWrite(w, t)
DeadNext == \/ Next \/ PowerCut \/ Remount
            \/ \E w \in Workers, t \in Threads : DeadStep(w, t) \/ DeadFault(w, t)

DeadSpec == DeadInit /\ [][DeadNext]_vars
FairDeadSpec == DeadSpec /\ Fairness /\ \A w \in Workers, t \in Threads : WF_vars(DeadStep(w, t))

-----------------------------------------------------------------------------
\* THE GUARANTEES.  A reader finds Seen now, and may find any set in Durable after a power cut.
Seen == SetOf(FsSeen(fs, "live"))
Durable == {SetOf(c) : c \in FsDurable(fs, "live")}

\* An acknowledged record is there, now and after every crash (D17, D32).
AcknowledgedSurvives ==
  \A s \in Durable \cup {Seen} : \A r \in Records : known[r] = "present" => r \in s

\* A removed record stays away (D19), and so does a failed add that a listing has missed (D29).
AbsentStaysAbsent == \A s \in Durable \cup {Seen} : \A r \in s : known[r] # "absent"

\* An add stores its record once, even if a write is short or the store must be healed first.
\* So the file has a record at most as often as callers may have added it.
Copies(c, r) == Len(SelectSeq(RecordsOf(c), LAMBDA other : other = r))
AddsOf(r) == {k \in 1..(Len(Plan) - left.calls) : <<"add", r>> \in Plan[k]}
AddStoresOnce ==
  \A r \in Records : AddsOf(r) # {} =>
    Copies(FsSeen(fs, "live"), r) <= Copies(FsSeen(InitialFs, "live"), r) + Cardinality(AddsOf(r))

\* A removal that finds nothing leaves the records as they are.  Under a clean flag, it also keeps
\* the same file, and the flag stays clean.  Under a dirty flag, it must heal the store (D19).
FindsNothing(w, t) == /\ job[w][t].op = "remove" /\ Holds(w, t)
                      /\ job[w][t].rec \notin Seen /\ known[job[w][t].rec] # "removing"
IdleRemovalChangesNothing ==
  [][\A w \in Workers, t \in Threads : FindsNothing(w, t) /\ left'.faults = left.faults =>
       /\ RecordsOf(FsSeen(fs', "live")) = RecordsOf(FsSeen(fs, "live"))
       /\ FsSeen(fs, "lock") = Clean => /\ fs'.dir["live"] = fs.dir["live"]
                                        /\ FsSeen(fs', "live") = FsSeen(fs, "live")
                                        /\ FsSeen(fs', "lock") = Clean]_vars

\* SELF-CHECK.  No call writes to a file that has lost its name (D20).
NoGhostWrite ==
  \A w \in Workers, t \in Threads :
    pc[w][t] \in {"Repair", "Write", "Fsync"} => FsIsNamed(fs, LiveFd(w, t), "live")

\* A listing returns the lines that were there while it held the lock (D36), and these include
\* every record that was acknowledged by then.
ListingIsComplete ==
  \A w \in Workers, t \in Threads : job[w][t].op = "list" =>
    /\ pc[w][t] = "CloseLive" => job[w][t].buf = job[w][t].there
    /\ pc[w][t] = "Unlock" /\ job[w][t].outcome = "ok" =>
         \A r \in Records : known[r] = "present" => r \in SetOf(job[w][t].there)

\* Acknowledged records keep their order (D11, D16).
Order(c, rs) ==
  LET all == RecordsOf(c)
      isFirst(k) == \A l \in 1..(k - 1) : all[l] # all[k]
      at == SelectSeq([k \in 1..Len(all) |-> k], LAMBDA k : all[k] \in rs /\ isFirst(k))
  IN  [k \in 1..Len(at) |-> all[at[k]]]
EarlierIntact ==
  [][FsSeen(fs, "live") # FsSeen(fs', "live") =>
       LET rs == {r \in Records : known[r] = "present" /\ known'[r] = "present"}
       IN  Order(FsSeen(fs, "live"), rs) = Order(FsSeen(fs', "live"), rs)]_vars

\* SELF-CHECK.  The flag is dirty only where it must be.  It stays clean during a Write that needed
\* no healing, so the next writer need not copy the file if this one dies there.  It is also clean
\* after every change that met no fault.
FlagIsSetLate ==
  [][\A w \in Workers, t \in Threads :
       /\ Holds(w, t) /\ Holds(w, t)' /\ IsClean(w, t) /\ ~IsClean(w, t)'
            => pc'[w][t] \in {"Fsync", "Rename"}
       /\ pc[w][t] = "Unlock" /\ job[w][t].op # "list" /\ left.faults = Budget.faults
            => IsClean(w, t)]_vars

\* The guarantees assume that storage which is lost without a reboot shows no old bytes afterwards.
\* The model DeadTasksBrokenRemountStale shows what happens otherwise.
Trusted == Assumed /\ (StaleTails => Budget.remounts = 0)

THEOREM DeadSpec => []TypeOK /\ WaitsForSomebody
THEOREM Trusted /\ DeadSpec => [](AcknowledgedSurvives /\ AbsentStaysAbsent /\ NoGhostWrite)
THEOREM Trusted /\ DeadSpec => []ListingIsComplete /\ EarlierIntact /\ FlagIsSetLate
THEOREM Trusted /\ DeadSpec => [](MutualExclusion /\ HolderKeepsLock /\ NothingLeaks)
THEOREM Trusted /\ DeadSpec => []AddStoresOnce /\ IdleRemovalChangesNothing
THEOREM Trusted /\ FairDeadSpec => []ErrorsHaveCauses /\ CallEnds /\ LockFreed
=============================================================================
