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
LiveCells(w, f) == FsContent(fs, LiveFd(w, f))
Untouched == <<lock, inherited, left, known>>

\* This step changes the file system to g, and changes nothing else.
Perform(w, f, g) == fs' = g /\ GoNext(w, f) /\ UNCHANGED Untouched

-----------------------------------------------------------------------------
(***************************************************************************)
(* 1.  THE DIRTY FLAG.  The flag is never fsynced, and reads as dirty      *)
(* after a power cut.  Its state on the disk matters only for Remount.     *)
(***************************************************************************)
Clean == <<Id(<<"clean">>)>>
Dirty == <<Id(<<"dirty">>)>>
Stored(c) == [mem |-> c, want |-> <<c, << >> >>, disk |-> {<<c, << >> >>}]
Flagged(w, f, c) ==
  [fs EXCEPT !.ino[fs.fd[lock[w][f]]] =
     [mem |-> c, want |-> Stored(c).want,
      disk |-> Stored(c).disk \cup (IF Budget.remounts = 0 THEN {} ELSE @.disk)]]
IsClean(w, f) == FsContent(fs, lock[w][f]) = Clean

ReadFlag(w, f) ==
  /\ pc[w][f] = "ReadFlag"
  /\ LET j == job[w][f]
     IN  IF ~IsClean(w, f) THEN GoNext(w, f)
         ELSE CASE j.op = "prepare" -> GoOn(w, f, Leave, j)
                [] j.op = "add" -> GoOn(w, f, After(j.todo, Len(Healing)), j)
                [] j.op = "remove" -> GoOn(w, f, j.todo, [j EXCEPT !.needless = TRUE])
  /\ UNCHANGED <<fs, Untouched>>
SetFlag(w, f)   == pc[w][f] = "SetFlag" /\ Perform(w, f, Flagged(w, f, Dirty))
ClearFlag(w, f) == pc[w][f] = "ClearFlag" /\ Perform(w, f, Flagged(w, f, Clean))

-----------------------------------------------------------------------------
\* 2. READING AND TAIL REPAIR.  Each call opens the live file by its name, under the lock (D13).
LiveOpened(w, f) == FsOpen(fs, LiveFd(w, f), "live")
LiveClosed(w, f) == FsClose(fs, LiveFd(w, f))

\* A removal that has found nothing under a clean flag deletes its copy, which is not needed (D19).
UnlessNeedless(j, steps) == IF j.needless THEN <<"UnlinkCopy", "CloseCopy">> \o Leave ELSE steps

OpenLive(w, f) ==
  /\ pc[w][f] = "OpenLive"
  /\ LET j == job[w][f]
         closes == CHOOSE k \in DOMAIN j.todo :
                     j.todo[k] = "CloseLive" /\ \A l \in 1..(k - 1) : j.todo[l] # "CloseLive"
     IN  IF FsExists(fs, "live") THEN fs' = LiveOpened(w, f) /\ GoNext(w, f)
         ELSE /\ UNCHANGED fs
              /\ GoOn(w, f, CASE j.op = "list" -> Leave
                              [] IsOpen(CopyFd(w, f)) -> UnlessNeedless(j, After(j.todo, closes))
                              [] OTHER -> Healing \o <<"OpenLive">> \o j.todo, j)
  /\ UNCHANGED Untouched

StatLive(w, f) ==
  /\ pc[w][f] = "StatLive"
  /\ LET c == LiveCells(w, f)
         j == job[w][f]
         idle == IF c = << >> THEN {"ReadTail", "Repair", "ReadLive", "Copy"} ELSE {}
     IN  GoOn(w, f, Skipping(j.todo, idle),
              [j EXCEPT !.end = Len(c),
                        !.there = IF j.op = "list" THEN SubSeq(c, 1, Whole(c)) ELSE @])
  /\ UNCHANGED <<fs, Untouched>>

\* The call looks backward for the last newline.
ReadTail(w, f) ==
  /\ pc[w][f] = "ReadTail"
  /\ LET c == LiveCells(w, f)
         idle == (IF Torn(c) THEN {} ELSE {"Repair"})
                 \cup (IF Whole(c) = 0 THEN {"ReadLive", "Copy"} ELSE {})
     IN  GoOn(w, f, Skipping(job[w][f].todo, idle), [job[w][f] EXCEPT !.end = Whole(c)])
  /\ UNCHANGED <<fs, Untouched>>

Repair(w, f) ==
  pc[w][f] = "Repair" /\ Perform(w, f, FsTruncate(fs, LiveFd(w, f), job[w][f].end))

\* A removal keeps the valid lines of the other records.  The call fails if the file has become
\* shorter, because it must not treat a record as absent that it could not read.
ReadLive(w, f) ==
  /\ pc[w][f] = "ReadLive"
  /\ LET j == job[w][f]
         c == j.buf \o SubSeq(LiveCells(w, f), Len(j.buf) + 1, j.end)
         kept == LinesOf(SelectSeq(RecordsOf(c), LAMBDA r : r # j.rec))
     IN  IF Len(LiveCells(w, f)) < j.end THEN Raise(w, f)
         ELSE IF j.op # "remove" THEN GoOn(w, f, j.todo, [j EXCEPT !.buf = c])
         ELSE GoOn(w, f, Skipping(j.todo, IF kept = << >> THEN {"Copy"} ELSE {}),
                   [j EXCEPT !.buf = kept, !.needless = @ /\ j.rec \notin SetOf(c)])
  /\ UNCHANGED <<fs, Untouched>>

AfterLive(w, f) == GoOn(w, f, UnlessNeedless(job[w][f], job[w][f].todo),
                        [job[w][f] EXCEPT !.end = 0, !.buf = << >>])
CloseLive(w, f) ==
  pc[w][f] = "CloseLive" /\ fs' = LiveClosed(w, f) /\ AfterLive(w, f) /\ UNCHANGED Untouched

-----------------------------------------------------------------------------
\* 3. APPEND.  The flag is still clean during Write, so after a kill the next add only repairs.
Target(w, f) == IF pc[w][f] = "Write" THEN LiveFd(w, f) ELSE CopyFd(w, f)
Unsent(w, f) ==
  After(IF pc[w][f] = "Write" THEN Line(job[w][f].rec) ELSE job[w][f].buf, job[w][f].sent)
SendAll(w, f) == /\ fs' = FsAppend(fs, Target(w, f), Unsent(w, f))
                 /\ GoOn(w, f, job[w][f].todo, [job[w][f] EXCEPT !.sent = 0])

Write(w, f) ==
  /\ pc[w][f] = "Write" /\ SendAll(w, f)
  /\ known' = [known EXCEPT ![job[w][f].rec] = IF @ = "absent" THEN "adding" ELSE @]
  /\ UNCHANGED <<lock, inherited, left>>
Fsync(w, f) == pc[w][f] = "Fsync" /\ Perform(w, f, FsSync(fs, LiveFd(w, f)))

-----------------------------------------------------------------------------
\* 4. COMPACTION BY RENAME.  The copy is always a new inode, because a crash could bring back what
\* the leftover of a dead worker once contained (D29).
CreateCopy(w, f) ==
  /\ pc[w][f] = "CreateCopy"
  /\ IF FsExists(fs, "tmp")
     THEN UNCHANGED fs /\ GoOn(w, f, <<"UnlinkCopy", "CreateCopy">> \o job[w][f].todo, job[w][f])
     ELSE fs' = FsCreate(fs, CopyFd(w, f), "tmp") /\ GoNext(w, f)
  /\ UNCHANGED Untouched
UnlinkCopy(w, f) ==
  /\ pc[w][f] = "UnlinkCopy"
  /\ Perform(w, f, IF FsExists(fs, "tmp") THEN FsUnlink(fs, "tmp") ELSE fs)
SetOwner(w, f)  == pc[w][f] = "SetOwner" /\ Perform(w, f, fs)
Copy(w, f)      == pc[w][f] = "Copy" /\ SendAll(w, f) /\ UNCHANGED Untouched
FsyncCopy(w, f) == pc[w][f] = "FsyncCopy" /\ Perform(w, f, FsSync(fs, CopyFd(w, f)))
Rename(w, f) ==
  /\ pc[w][f] = "Rename" /\ GoNext(w, f)
  /\ fs' = FsRename(fs, "tmp", "live")
  /\ known' = IF job[w][f].op # "remove" THEN known
              ELSE [known EXCEPT ![job[w][f].rec] = IF @ = "absent" THEN @ ELSE "removing"]
  /\ UNCHANGED <<lock, inherited, left>>
FsyncDir(w, f)  == pc[w][f] = "FsyncDir" /\ Perform(w, f, FsSyncDir(fs))
CloseCopy(w, f) == pc[w][f] = "CloseCopy" /\ Perform(w, f, FsClose(fs, CopyFd(w, f)))

-----------------------------------------------------------------------------
\* THE FAULTS.  The code ignores an error of a step that only tidies up.
Fsyncs == {"Fsync", "FsyncCopy", "FsyncDir"}
TidiesUp(w, f) == \/ pc[w][f] \in {"ClearFlag", "CloseLive", "CloseCopy"}
                  \/ pc[w][f] = "UnlinkCopy" /\ job[w][f].outcome = "error"

\* A system call fails without any effect.
Fail(w, f) ==
  /\ pc[w][f] \notin {"idle", "Sleep"} \cup Range(Enter \o Leave) \cup Fsyncs /\ ~TidiesUp(w, f)
  /\ Spend("fails") /\ Raise(w, f)
  /\ UNCHANGED <<fs, lock, inherited, known>>

FailToTidy(w, f) ==
  /\ TidiesUp(w, f) /\ Spend("fails")
  /\ CASE pc[w][f] = "CloseLive" -> fs' = LiveClosed(w, f) /\ AfterLive(w, f)
       [] pc[w][f] = "CloseCopy" -> fs' = FsClose(fs, CopyFd(w, f)) /\ GoNext(w, f)
       [] OTHER -> UNCHANGED fs /\ GoNext(w, f)
  /\ UNCHANGED <<lock, inherited, known>>

\* The kernel may forget what it had to write, so that the next fsync succeeds without writing.
FsyncFails(w, f) ==
  /\ pc[w][f] \in Fsyncs /\ Spend("fails") /\ Raise(w, f)
  /\ fs' \in CASE pc[w][f] = "Fsync" -> FsSyncFails(fs, LiveFd(w, f))
               [] pc[w][f] = "FsyncCopy" -> FsSyncFails(fs, CopyFd(w, f))
               [] pc[w][f] = "FsyncDir" -> FsSyncDirFails(fs)
  /\ UNCHANGED <<lock, inherited, known>>

\* A short read or write moves one cell, and the call then repeats the step for the rest.
ShortRead(w, f) ==
  /\ pc[w][f] \in {"ReadTail", "ReadLive"} /\ Spend("fails")
  /\ LET got == Len(job[w][f].buf) + 1
     IN  /\ got < job[w][f].end /\ got <= Len(LiveCells(w, f))
         /\ job' = IF pc[w][f] = "ReadTail" THEN job
                   ELSE [job EXCEPT ![w][f].buf = Append(@, LiveCells(w, f)[got])]
  /\ UNCHANGED <<fs, pc, lock, inherited, known>>

CanBeShort(w, f) == pc[w][f] \in {"Write", "Copy"} /\ Len(Unsent(w, f)) > 1
OneCellSent(w, f) == FsAppend(fs, Target(w, f), <<Head(Unsent(w, f))>>)
ShortWrite(w, f) ==
  /\ CanBeShort(w, f) /\ Spend("fails")
  /\ fs' = OneCellSent(w, f) /\ job' = [job EXCEPT ![w][f].sent = @ + 1]
  /\ UNCHANGED <<pc, lock, inherited, known>>
KillInWrite(w, f) ==
  /\ CanBeShort(w, f) /\ Spend("kills") /\ Vanish({w})
  /\ fs' = Reaped(OneCellSent(w, f), w) /\ UNCHANGED inherited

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

DeadStep(w, f) ==
  \/ ReadFlag(w, f) \/ SetFlag(w, f) \/ ClearFlag(w, f)
  \/ OpenLive(w, f) \/ StatLive(w, f) \/ ReadTail(w, f) \/ Repair(w, f) \/ ReadLive(w, f)
  \/ CloseLive(w, f) \/ Write(w, f) \/ Fsync(w, f)
  \/ CreateCopy(w, f) \/ UnlinkCopy(w, f) \/ SetOwner(w, f) \/ Copy(w, f) \/ FsyncCopy(w, f)
  \/ Rename(w, f) \/ FsyncDir(w, f) \/ CloseCopy(w, f)
DeadFault(w, f) == \/ Fail(w, f) \/ FailToTidy(w, f) \/ FsyncFails(w, f)
                   \/ ShortRead(w, f) \/ ShortWrite(w, f) \/ KillInWrite(w, f)
DeadNext == \/ Next \/ PowerCut \/ Remount
            \/ \E w \in Workers, f \in Fibers : DeadStep(w, f) \/ DeadFault(w, f)

DeadSpec == DeadInit /\ [][DeadNext]_vars
FairDeadSpec == DeadSpec /\ Fairness /\ \A w \in Workers, f \in Fibers : WF_vars(DeadStep(w, f))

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
FindsNothing(w, f) == /\ job[w][f].op = "remove" /\ Holds(w, f)
                      /\ job[w][f].rec \notin Seen /\ known[job[w][f].rec] # "removing"
IdleRemovalChangesNothing ==
  [][\A w \in Workers, f \in Fibers : FindsNothing(w, f) /\ left'.faults = left.faults =>
       /\ RecordsOf(FsSeen(fs', "live")) = RecordsOf(FsSeen(fs, "live"))
       /\ FsSeen(fs, "lock") = Clean => /\ fs'.dir["live"] = fs.dir["live"]
                                        /\ FsSeen(fs', "live") = FsSeen(fs, "live")
                                        /\ FsSeen(fs', "lock") = Clean]_vars

\* SELF-CHECK.  No call writes to a file that has lost its name (D20).
NoGhostWrite ==
  \A w \in Workers, f \in Fibers :
    pc[w][f] \in {"Repair", "Write", "Fsync"} => FsIsNamed(fs, LiveFd(w, f), "live")

\* A listing returns the lines that were there while it held the lock (D36), and these include
\* every record that was acknowledged by then.
ListingIsComplete ==
  \A w \in Workers, f \in Fibers : job[w][f].op = "list" =>
    /\ pc[w][f] = "CloseLive" => job[w][f].buf = job[w][f].there
    /\ pc[w][f] = "Unlock" /\ job[w][f].outcome = "ok" =>
         \A r \in Records : known[r] = "present" => r \in SetOf(job[w][f].there)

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
  [][\A w \in Workers, f \in Fibers :
       /\ Holds(w, f) /\ Holds(w, f)' /\ IsClean(w, f) /\ ~IsClean(w, f)'
            => pc'[w][f] \in {"Fsync", "Rename"}
       /\ pc[w][f] = "Unlock" /\ job[w][f].op # "list" /\ left.faults = Budget.faults
            => IsClean(w, f)]_vars

\* The guarantees assume that storage which is lost without a reboot shows no old bytes afterwards.
\* The model DeadTasksRemountStale shows what happens otherwise.
Trusted == Assumed /\ (StaleTails => Budget.remounts = 0)

THEOREM Trusted /\ DeadSpec => [](AcknowledgedSurvives /\ AbsentStaysAbsent /\ NoGhostWrite)
THEOREM Trusted /\ DeadSpec => []ListingIsComplete /\ EarlierIntact /\ FlagIsSetLate
THEOREM Trusted /\ DeadSpec => [](MutualExclusion /\ HolderKeepsLock /\ NothingLeaks)
THEOREM Trusted /\ DeadSpec => []AddStoresOnce /\ IdleRemovalChangesNothing
THEOREM Trusted /\ FairDeadSpec => []ErrorsHaveCauses /\ CallEnds /\ LockFreed
=============================================================================
