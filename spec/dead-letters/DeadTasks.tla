------------------------------ MODULE DeadTasks ------------------------------
(***************************************************************************)
(* The dead-task store: append with tail repair, compaction by rename, and *)
(* healing by copy.  Three names: "live" holds the records, "tmp" is       *)
(* staging, "lock" is the lock file (Lock.tla).  Its content is the dirty  *)
(* flag, here called the mark: clean, or anything else.                    *)
(*                                                                         *)
(* The mark is the whole of recovery.  It is set before the first change   *)
(* of an operation, cleared after the last one is durable, never fsynced,  *)
(* and believed only in the boot that wrote it.  A worker that finds it    *)
(* set first republishes: it copies the live file, verbatim up to its last *)
(* newline, to a new inode, fsyncs that, renames it over live and fsyncs   *)
(* the directory.  This completes what a dead holder, a failed fsync or a  *)
(* host crash left undone (D9, D18, D19, D28, D29, D32, F2).               *)
(*                                                                         *)
(* The tables below have the programs of lychgate/disk/dead_tasks.py.  The *)
(* caller and the observer are in Lock.tla.                                *)
(*                                                                         *)
(* A list reads without the lock, while others add and remove (D36).  What *)
(* it reads cannot change: an add goes behind the last newline, whatever   *)
(* it has to cut off there, and a removal or a copy is another inode.      *)
(*                                                                         *)
(* Sound abstractions.  A step of the engine that repeats for a large file *)
(* (ReadTail, WriteStaging, ReadLive of a copy) is taken once: all of it   *)
(* happens under the lock, so that others see the file before or after.  A *)
(* list reads as many cells in a step as it happens to get.  A record      *)
(* stands for an id and its content; several records of one id are the     *)
(* same record several times (D26).  Lines with a bad CRC are torn lines   *)
(* with something behind them.  Only the cells of a mark that matter are   *)
(* kept: "clean" of this boot, or not.                                     *)
(* Left out: MakeDir and FsyncParent (D22), which come before any of this. *)
(***************************************************************************)
EXTENDS Lock

CONSTANT Store   \* "new": nothing exists; "ready": one record, all durable; "torn": and a fragment;
                 \* "gone": the mark is clean, and somebody has deleted the live file

Data(w, f) == DataFd[w][f]
Staging(w, f) == StagingFd[w][f]
IsOpen(d) == fs.fd[d] # 0

-----------------------------------------------------------------------------
(***************************************************************************)
(* The programs: for each step, how it may end and which step comes next.  *)
(* The actions below say what a step does, and look up here where it       *)
(* leads.  A program begins when its call has the lock.                    *)
(***************************************************************************)
Preparing(step) ==
  CASE step = "ReadMark"      -> [ok |-> "Unlock", dirty |-> "SetMark"]
    [] step = "SetMark"       -> [dirty |-> "CreateStaging"]
    \* Copying, and then
    [] step = "RenameStaging" -> [ok |-> "FsyncDir"]
    [] step = "FsyncDir"      -> [ok |-> "ClearMark"]
    [] step = "ClearMark"     -> [ok |-> "Unlock"]

Adding(step) ==
  CASE step = "ReadMark"      -> [ok |-> "SetMark"]
    [] step = "SetMark"       -> [ok |-> "OpenData", dirty |-> "CreateStaging"]
    [] step = "OpenData"      -> [ok |-> "StatData", missing |-> "CreateStaging"]
    [] step = "StatData"      -> [ok |-> "ReadTail", empty |-> "AppendRecord"]
    [] step = "ReadTail"      -> [ok |-> "AppendRecord", torn |-> "TruncateTail"]
    [] step = "TruncateTail"  -> [ok |-> "AppendRecord"]
    [] step = "AppendRecord"  -> [ok |-> "FsyncData"]
    [] step = "FsyncData"     -> [ok |-> "CloseData"]
    [] step = "CloseData"     -> [ok |-> "ClearMark"]
    [] step = "ClearMark"     -> [ok |-> "Unlock"]
    \* after Copying
    [] step = "RenameStaging" -> [ok |-> "FsyncDir"]
    [] step = "FsyncDir"      -> [ok |-> "OpenData"]

\* The verbatim copy that heals the store, inside a prepare or an add.
Copying(step) ==
  CASE step = "CreateStaging" -> [ok |-> "OpenData", orphan |-> "UnlinkStaging"]
    [] step = "UnlinkStaging" -> [orphan |-> "CreateStaging"]
    [] step = "OpenData"      -> [ok |-> "StatData", missing |-> "FsyncStaging"]
    [] step = "StatData"      -> [ok |-> "ReadTail", empty |-> "MatchOwner"]
    [] step = "ReadTail"      -> [ok |-> "MatchOwner"]
    [] step = "MatchOwner"    -> [ok |-> "ReadLive", empty |-> "CloseData"]
    [] step = "ReadLive"      -> [ok |-> "WriteStaging"]
    [] step = "WriteStaging"  -> [ok |-> "CloseData"]
    [] step = "CloseData"     -> [ok |-> "FsyncStaging"]
    [] step = "FsyncStaging"  -> [ok |-> "CloseStaging"]
    [] step = "CloseStaging"  -> [ok |-> "RenameStaging"]

Removing(step) ==
  CASE step = "ReadMark"      -> [ok |-> "CreateStaging"]
    [] step = "CreateStaging" -> [ok |-> "OpenData", orphan |-> "UnlinkStaging"]
    [] step = "OpenData"      -> [ok |-> "StatData", missing |-> "SetMark",
                                  needless |-> "CloseStaging"]
    [] step = "StatData"      -> [ok |-> "MatchOwner", empty |-> "MatchOwner"]
    [] step = "MatchOwner"    -> [ok |-> "ReadLive", empty |-> "CloseData"]
    [] step = "ReadLive"      -> [ok |-> "WriteStaging", empty |-> "CloseData"]
    [] step = "WriteStaging"  -> [ok |-> "CloseData"]
    [] step = "CloseData"     -> [ok |-> "SetMark", needless |-> "CloseStaging"]
    [] step = "SetMark"       -> [ok |-> "FsyncStaging"]
    [] step = "FsyncStaging"  -> [ok |-> "CloseStaging"]
    [] step = "CloseStaging"  -> [ok |-> "RenameStaging", needless |-> "UnlinkStaging"]
    [] step = "RenameStaging" -> [ok |-> "FsyncDir"]
    [] step = "FsyncDir"      -> [ok |-> "ClearMark"]
    [] step = "ClearMark"     -> [ok |-> "Unlock"]
    [] step = "UnlinkStaging" -> [ok |-> "Unlock", orphan |-> "CreateStaging"]

\* A find is the same, but reads from the end and stops at its record.
Listing(step) ==
  CASE step = "OpenData"  -> [ok |-> "StatData", missing |-> "Unlock"]
    [] step = "StatData"  -> [ok |-> "ReadTail", empty |-> "Unlock"]
    [] step = "ReadTail"  -> [ok |-> "Unlock"]
    \* after Unlock (Return in Lock.tla)
    [] step = "ReadLive"  -> [ok |-> "CloseData", more |-> "ReadLive"]
    [] step = "CloseData" -> [ok |-> "idle"]

\* After an error.  An unfinished copy must not use up the space that the next add needs.  The mark
\* stays set.
Unwinding(step) ==
  CASE step = "CloseData"     -> [ok |-> "Unlock", staging |-> "CloseStaging"]
    [] step = "CloseStaging"  -> [ok |-> "UnlinkStaging"]
    [] step = "UnlinkStaging" -> [ok |-> "Unlock"]

\* The locals j of a call say which program it is in.
Program(j, step) ==
  IF j.op = "list" THEN Listing(step)
  ELSE IF j.err THEN Unwinding(step)
  ELSE IF j.mode = "verbatim" THEN Copying(step)
  ELSE CASE j.op = "prepare" -> Preparing(step)
         [] j.op = "add" -> Adding(step)
         [] j.op = "remove" -> Removing(step)
Ends(w, f, how) == Goto(w, f, Program(job[w][f], pc[w][f])[how])

\* Replace some locals of a call.
Keep(w, f, j) == job' = [job EXCEPT ![w][f] = j]

(***************************************************************************)
(* A call that fails is on its way out, over the closing of what is open;  *)
(* a list closes its file after it has given the lock back, as always.     *)
(***************************************************************************)
Failed(j) == [NoJob EXCEPT !.op = j.op, !.rec = j.rec, !.err = TRUE]
Unwind(w, f, dataOpen, stagingOpen) ==
  /\ Goto(w, f, IF job[w][f].op = "list" /\ ~Reads(w, f) THEN "Unlock"
                ELSE IF dataOpen THEN "CloseData"
                ELSE IF stagingOpen THEN "CloseStaging" ELSE "Unlock")
  /\ Keep(w, f, Failed(job[w][f]))

-----------------------------------------------------------------------------
(***************************************************************************)
(* The mark.  Its durable value matters in one case only, when storage is  *)
(* lost and mounted again within one boot (Remount): a host crash makes    *)
(* any mark untrusted, whatever it says.  So without a Remount in the      *)
(* budget its durable value is not tracked.                                *)
(***************************************************************************)
Clean == <<Id(<<"clean">>)>>
Dirty == <<Id(<<"dirty">>)>>
WriteMark(w, mark) ==
  LET i == fs.fd[lock[w]]
      m == <<mark, << >> >>
  IN  [fs EXCEPT !.ino[i] = [mem |-> mark, want |-> m,
         disk |-> IF Budget.remounts = 0 THEN {m} ELSE @.disk \cup {m}]]

ReadMark(w, f) ==
  /\ pc[w][f] = "ReadMark"
  /\ LET j == job[w][f]
         clean == FsContent(fs, lock[w]) = Clean
     IN  CASE j.op = "prepare" -> UNCHANGED job /\ Ends(w, f, IF clean THEN "ok" ELSE "dirty")
           [] j.op = "add" -> Keep(w, f, [j EXCEPT !.clean = clean]) /\ Ends(w, f, "ok")
           [] j.op = "remove" -> /\ Keep(w, f, [j EXCEPT !.clean = clean, !.mode = "dropping"])
                                 /\ Ends(w, f, "ok")
  /\ UNCHANGED <<fs, flag, lock, inherited, left, known>>

SetMark(w, f) ==
  /\ pc[w][f] = "SetMark"
  /\ fs' = WriteMark(w, Dirty)
  /\ LET j == job[w][f]
     IN  CASE j.mode = "dropping" -> UNCHANGED job /\ Ends(w, f, "ok")
           [] j.mode # "dropping" /\ j.clean -> Keep(w, f, [j EXCEPT !.clean = FALSE])
                                               /\ Ends(w, f, "ok")
           [] OTHER -> Keep(w, f, [j EXCEPT !.mode = "verbatim"]) /\ Ends(w, f, "dirty")
  /\ UNCHANGED <<flag, lock, inherited, left, known>>

\* Everything is durable.  A failure here is not the caller's: the next holder makes a copy.
ClearMark(w, f) ==
  /\ pc[w][f] = "ClearMark"
  /\ fs' = WriteMark(w, Clean)
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<job, flag, lock, inherited, left, known>>

-----------------------------------------------------------------------------
(***************************************************************************)
(* Staging.  Always a new inode: an orphan is unlinked, not reused, since  *)
(* a crash could bring back what a reused inode held (D29).                *)
(***************************************************************************)
CreateStaging(w, f) ==
  /\ pc[w][f] = "CreateStaging"
  /\ IF FsExists(fs, "tmp")
     THEN UNCHANGED fs /\ Ends(w, f, "orphan")
     ELSE fs' = FsCreate(fs, Staging(w, f), "tmp") /\ Ends(w, f, "ok")
  /\ UNCHANGED <<job, flag, lock, inherited, left, known>>

\* An orphan, before; or, after, the copy of a remove that found nothing (D12), or one that failed.
UnlinkStaging(w, f) ==
  /\ pc[w][f] = "UnlinkStaging"
  /\ fs' = FsUnlink(fs, "tmp")
  /\ Ends(w, f, IF job[w][f].mode = "" THEN "ok" ELSE "orphan")
  /\ UNCHANGED <<job, flag, lock, inherited, left, known>>

\* After the copy: a remove that found nothing, under a trusted mark, has nothing to publish (D19).
Needless(j) == j.mode = "dropping" /\ j.clean /\ ~j.found

MatchOwner(w, f) ==
  /\ pc[w][f] = "MatchOwner"
  /\ LET j == job[w][f]
         end == IF j.mode = "verbatim" THEN j.end ELSE j.size
     IN  /\ Ends(w, f, IF end = 0 THEN "empty" ELSE "ok")
         /\ Keep(w, f, [j EXCEPT !.size = 0])
  /\ UNCHANGED <<fs, flag, lock, inherited, left, known>>

WriteStaging(w, f) ==
  /\ pc[w][f] = "WriteStaging"
  /\ fs' = FsAppend(fs, Staging(w, f), job[w][f].buf)
  /\ Keep(w, f, [job[w][f] EXCEPT !.buf = << >>])
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<flag, lock, inherited, left, known>>

FsyncStaging(w, f) ==
  /\ pc[w][f] = "FsyncStaging"
  /\ fs' = FsSync(fs, Staging(w, f))
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<job, flag, lock, inherited, left, known>>

CloseStaging(w, f) ==
  /\ pc[w][f] = "CloseStaging"
  /\ fs' = FsClose(fs, Staging(w, f))
  /\ LET j == job[w][f]
         rest == [j EXCEPT !.mode = "", !.clean = FALSE, !.found = FALSE]
     IN  /\ Keep(w, f, rest)
         /\ Ends(w, f, IF Needless(j) THEN "needless" ELSE "ok")
  /\ UNCHANGED <<flag, lock, inherited, left, known>>

\* From here on a remove may have happened.
RenameStaging(w, f) ==
  /\ pc[w][f] = "RenameStaging"
  /\ fs' = FsRename(fs, "tmp", "live")
  /\ IF job[w][f].op = "remove" THEN RemovalShows(job[w][f].rec) ELSE UNCHANGED known
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<job, flag, lock, inherited, left>>

FsyncDir(w, f) ==
  /\ pc[w][f] = "FsyncDir"
  /\ fs' = FsSyncDir(fs)
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<job, flag, lock, inherited, left, known>>

-----------------------------------------------------------------------------
\* The live file, opened by its path, under the lock, for one operation (D13).
OpenData(w, f) ==
  /\ pc[w][f] = "OpenData"
  /\ LET j == job[w][f]
     IN  IF FsExists(fs, "live")
         THEN fs' = FsOpen(fs, Data(w, f), "live") /\ Ends(w, f, "ok") /\ UNCHANGED job
         ELSE /\ UNCHANGED fs
              /\ Ends(w, f, IF Needless(j) THEN "needless" ELSE "missing")
              /\ Keep(w, f, IF j.op = "add" THEN [j EXCEPT !.mode = "verbatim"] ELSE j)
  /\ UNCHANGED <<flag, lock, inherited, left, known>>

StatData(w, f) ==
  /\ pc[w][f] = "StatData"
  /\ LET j == job[w][f]
         n == Len(FsContent(fs, Data(w, f)))
     IN  /\ Ends(w, f, IF n = 0 THEN "empty" ELSE "ok")
         /\ Keep(w, f, IF n = 0 /\ j.op = "add" /\ j.mode = "" THEN [j EXCEPT !.buf = Line(j.rec)]
                       ELSE [j EXCEPT !.size = n])
  /\ UNCHANGED <<fs, flag, lock, inherited, left, known>>

\* Backward to the last newline (D11).
ReadTail(w, f) ==
  /\ pc[w][f] = "ReadTail"
  /\ LET j == job[w][f]
         end == Whole(SubSeq(FsContent(fs, Data(w, f)), 1, j.size))
     IN  IF j.mode = "verbatim"
         THEN Keep(w, f, [j EXCEPT !.end = end]) /\ Ends(w, f, "ok")
         ELSE IF j.op = "list"
         THEN Keep(w, f, [j EXCEPT !.size = 0, !.end = end]) /\ Ends(w, f, "ok")
         ELSE IF end < j.size
         THEN Keep(w, f, [j EXCEPT !.end = end]) /\ Ends(w, f, "torn")
         ELSE Keep(w, f, [j EXCEPT !.size = 0, !.buf = Line(j.rec)]) /\ Ends(w, f, "ok")
  /\ UNCHANGED <<fs, flag, lock, inherited, left, known>>

TruncateTail(w, f) ==
  /\ pc[w][f] = "TruncateTail"
  /\ fs' = FsTruncate(fs, Data(w, f), job[w][f].end)
  /\ Keep(w, f, [job[w][f] EXCEPT !.size = 0, !.end = 0, !.buf = Line(job[w][f].rec)])
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<flag, lock, inherited, left, known>>

\* Once the last cell is written the add may have happened.
AppendRecord(w, f) ==
  /\ pc[w][f] = "AppendRecord"
  /\ fs' = FsAppend(fs, Data(w, f), job[w][f].buf)
  /\ AddShows(job[w][f].rec)
  /\ Keep(w, f, [job[w][f] EXCEPT !.buf = << >>])
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<flag, lock, inherited, left>>

FsyncData(w, f) ==
  /\ pc[w][f] = "FsyncData"
  /\ fs' = FsSync(fs, Data(w, f))
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<job, flag, lock, inherited, left, known>>

\* What a copy takes over, or, without the lock, the next cells of a list.  A file that has become
\* shorter is an error, since what was not read must not pass for absent.
ReadLive(w, f) ==
  /\ pc[w][f] = "ReadLive"
  /\ LET j == job[w][f]
         c == FsContent(fs, Data(w, f))
         rs == RecordsOf(c)
         kept == LinesOf(SelectSeq(rs, LAMBDA r : r # j.rec))
     IN  CASE j.mode = "verbatim" ->
                /\ Keep(w, f, [j EXCEPT !.buf = SubSeq(c, 1, j.end), !.end = 0])
                /\ Ends(w, f, "ok")
           [] j.mode = "dropping" ->
                /\ Keep(w, f, [j EXCEPT !.buf = kept, !.found = j.rec \in SetOf(c)])
                /\ Ends(w, f, IF kept = << >> THEN "empty" ELSE "ok")
           [] OTHER ->
                LET got == Len(j.buf)
                IN  IF Len(c) <= got THEN Unwind(w, f, TRUE, FALSE)
                    ELSE \E n \in (got + 1)..Min(j.end, Len(c)) :
                           /\ Keep(w, f, [j EXCEPT !.buf = @ \o SubSeq(c, got + 1, n)])
                           /\ Ends(w, f, IF n = j.end THEN "ok" ELSE "more")
  /\ UNCHANGED <<fs, flag, lock, inherited, left, known>>

\* The last step of a list.  Every other call goes on under the lock.
CloseData(w, f) ==
  /\ pc[w][f] = "CloseData"
  /\ fs' = FsClose(fs, Data(w, f))
  /\ LET j == job[w][f]
     IN  /\ Ends(w, f, IF j.err /\ IsOpen(Staging(w, f)) THEN "staging"
                       ELSE IF Needless(j) THEN "needless" ELSE "ok")
         /\ Keep(w, f, IF j.op = "list" THEN NoJob ELSE j)
  /\ UNCHANGED <<flag, lock, inherited, left, known>>

-----------------------------------------------------------------------------
(***************************************************************************)
(* Faults (F2).  A step may fail without effect (Unwind).                  *)
(***************************************************************************)
MayFail == {"ReadMark", "SetMark", "CreateStaging", "UnlinkStaging", "MatchOwner", "WriteStaging",
            "RenameStaging", "OpenData", "StatData", "ReadTail", "TruncateTail", "AppendRecord",
            "ReadLive"}

Fail(w, f) ==
  /\ pc[w][f] \in MayFail
  /\ Spend("fails")
  /\ Unwind(w, f, IsOpen(Data(w, f)), IsOpen(Staging(w, f)))
  /\ UNCHANGED <<fs, flag, lock, inherited, known>>

\* A mark that cannot be cleared costs the next holder a copy and the caller nothing.
FailClearMark(w, f) ==
  /\ pc[w][f] = "ClearMark"
  /\ Spend("fails")
  /\ Ends(w, f, "ok")
  /\ UNCHANGED <<fs, job, flag, lock, inherited, known>>

\* A failed close has closed.
FailClose(w, f) ==
  /\ pc[w][f] \in {"CloseData", "CloseStaging"}
  /\ Spend("fails")
  /\ LET data == pc[w][f] = "CloseData"
     IN  /\ fs' = FsClose(fs, IF data THEN Data(w, f) ELSE Staging(w, f))
         /\ Goto(w, f, IF Reads(w, f) THEN "idle"
                       ELSE IF ~data THEN "UnlinkStaging"
                       ELSE IF IsOpen(Staging(w, f)) THEN "CloseStaging" ELSE "Unlock")
         /\ Keep(w, f, IF Reads(w, f) THEN NoJob ELSE Failed(job[w][f]))
  /\ UNCHANGED <<flag, lock, inherited, known>>

FailFsync(w, f) ==
  /\ pc[w][f] \in {"FsyncData", "FsyncStaging", "FsyncDir"}
  /\ Spend("fails")
  /\ fs' \in CASE pc[w][f] = "FsyncData" -> FsSyncFails(fs, Data(w, f))
               [] pc[w][f] = "FsyncStaging" -> FsSyncFails(fs, Staging(w, f))
               [] pc[w][f] = "FsyncDir" -> FsSyncDirFails(fs)
  /\ Unwind(w, f, IsOpen(Data(w, f)), IsOpen(Staging(w, f)))
  /\ UNCHANGED <<flag, lock, inherited, known>>

(***************************************************************************)
(* A short write takes one cell; the engine writes the rest in another     *)
(* step of the same name.  A kill inside a write leaves the same.          *)
(***************************************************************************)
WriteTarget(w, f) == IF pc[w][f] = "AppendRecord" THEN Data(w, f) ELSE Staging(w, f)
CanBeShort(w, f) == pc[w][f] \in {"AppendRecord", "WriteStaging"} /\ Len(job[w][f].buf) > 1
FirstCell(w, f) == FsAppend(fs, WriteTarget(w, f), SubSeq(job[w][f].buf, 1, 1))

ShortWrite(w, f) ==
  /\ CanBeShort(w, f)
  /\ Spend("fails")
  /\ fs' = FirstCell(w, f)
  /\ Keep(w, f, [job[w][f] EXCEPT !.buf = Tail(@)])
  /\ UNCHANGED <<pc, flag, lock, inherited, known>>

KillInWrite(w, f) ==
  /\ CanBeShort(w, f)
  /\ Spend("kills")
  /\ Gone(w, FirstCell(w, f))

(***************************************************************************)
(* A host crash takes every process and leaves one of the legal states of  *)
(* the disk.  The boot id is another, so the mark is unclean whatever it   *)
(* says.  Remount is the same within one boot: storage was lost, and came  *)
(* back, and a mark of before may still be believed.                       *)
(***************************************************************************)
MarkAs(g, keep) ==
  LET i == g.dir["lock"]
      c == IF keep /\ g.ino[i].mem = Clean THEN Clean ELSE Dirty
  IN  IF i = 0 THEN g
      ELSE [g EXCEPT !.ino[i] = [mem |-> c, want |-> <<c, << >> >>, disk |-> {<<c, << >> >>}]]

AllGone ==
  /\ \E w \in Workers : ~Quiet(w)
  /\ pc' = [w \in Workers |-> [f \in Fibers |-> "down"]]
  /\ job' = [w \in Workers |-> [f \in Fibers |-> NoJob]]
  /\ flag' = [w \in Workers |-> ""]
  /\ lock' = [w \in Workers |-> None]
  /\ inherited' = [w \in Workers |-> None]
  /\ UNCHANGED known

HostCrash == /\ AllGone
             /\ Spend("crashes")
             /\ fs' \in {MarkAs(g, FALSE) : g \in FsHostCrashes(fs)}

Remount == /\ AllGone
           /\ Spend("remounts")
           /\ fs' \in {MarkAs(g, TRUE) : g \in FsHostCrashes(fs)}

-----------------------------------------------------------------------------
InitialFs ==
  LET lines == Line("a") \o (IF Store = "torn" THEN <<Front["b"]>> ELSE << >>)
      file(c) == [mem |-> c, want |-> <<c, << >> >>, disk |-> {<<c, << >> >>}]
      dir == [live |-> IF Store = "gone" THEN 0 ELSE 1, tmp |-> 0, lock |-> 2]
  IN  IF Store = "new" THEN FsEmpty
      ELSE [FsEmpty EXCEPT !.ino[1] = file(lines), !.ino[2] = file(Clean),
                           !.dir = dir, !.dirs = {dir}, !.dwant = dir]

DeadInit == LockInit(InitialFs)

DeadStep(w, f) ==
  \/ ReadMark(w, f) \/ SetMark(w, f) \/ ClearMark(w, f)
  \/ CreateStaging(w, f) \/ UnlinkStaging(w, f) \/ MatchOwner(w, f) \/ WriteStaging(w, f)
  \/ FsyncStaging(w, f) \/ CloseStaging(w, f) \/ RenameStaging(w, f) \/ FsyncDir(w, f)
  \/ OpenData(w, f) \/ StatData(w, f) \/ ReadTail(w, f) \/ TruncateTail(w, f)
  \/ AppendRecord(w, f) \/ FsyncData(w, f) \/ ReadLive(w, f) \/ CloseData(w, f)

DeadFault(w, f) ==
  \/ FailLock(w, f) \/ Fail(w, f) \/ FailClearMark(w, f) \/ FailClose(w, f) \/ FailFsync(w, f)
  \/ ShortWrite(w, f) \/ KillInWrite(w, f)

DeadNext ==
  \/ \E w \in Workers, f \in Fibers :
       Call(w, f) \/ LockStep(w, f) \/ DeadStep(w, f) \/ DeadFault(w, f)
  \/ \E w \in Workers : Kill(w) \/ Restart(w) \/ DropInherited(w)
  \/ \E w \in Workers, v \in Workers : Fork(w, v)
  \/ DeleteLock \/ HostCrash \/ Remount
  \/ Finished

\* Weak fairness of each fiber's own steps; of faults none.  The fork's hook is left to Lock.tla.
DeadFairness == \A w \in Workers, f \in Fibers : WF_vars(LockStep(w, f) \/ DeadStep(w, f))

DeadSpec == DeadInit /\ [][DeadNext]_vars
FairDeadSpec == DeadSpec /\ DeadFairness

-----------------------------------------------------------------------------
(***************************************************************************)
(* What must hold.  Seen is what a reader of now would find, Durable every *)
(* set of records that a reader after a host crash might.                  *)
(***************************************************************************)
Seen == SetOf(FsSeen(fs, "live"))
Durable == {SetOf(c) : c \in FsDurable(fs, "live")}

DeadTypeOK ==
  /\ LockTypeOK
  /\ \A w \in Workers, f \in Fibers :
       pc[w][f] \in Resting => ~IsOpen(Data(w, f)) /\ ~IsOpen(Staging(w, f))

\* An acknowledged add survives, now and in every state that a crash may leave (D17, D32).
AcknowledgedSurvives ==
  LET acknowledged == {r \in Records : known[r] = "present"}
  IN  acknowledged \subseteq Seen /\ \A s \in Durable : acknowledged \subseteq s

\* A removed record stays removed, however often the removal had to be tried (D17, D19); and a
\* record that was seen to be missing after its add had failed does not appear (D29).
AbsentStaysAbsent ==
  LET absent == {r \in Records : known[r] = "absent"}
  IN  absent \cap Seen = {} /\ \A s \in Durable : absent \cap s = {}

\* Nothing is written to a file that no path reaches (D20: the ghost inode).
NoGhostWrite ==
  \A w \in Workers, f \in Fibers :
    pc[w][f] \in {"TruncateTail", "AppendRecord", "FsyncData"} => FsIsNamed(fs, Data(w, f), "live")

\* Earlier records stay, and in their order, whatever happens (D11, D16).
Order(c, rs) ==
  LET all == RecordsOf(c)
      first(k) == \A l \in 1..(k - 1) : all[l] # all[k]
      at == SelectSeq([k \in 1..Len(all) |-> k], LAMBDA k : all[k] \in rs /\ first(k))
  IN  [k \in 1..Len(at) |-> all[at[k]]]
EarlierIntact ==
  [][FsSeen(fs, "live") = FsSeen(fs', "live") \/
     LET rs == {r \in Records : known[r] = "present" /\ known'[r] = "present"}
     IN  Order(FsSeen(fs, "live"), rs) = Order(FsSeen(fs', "live"), rs)]_vars

\* A change that nothing disturbed leaves the mark clean: the next holder need not copy.
Undisturbed == \A what \in DOMAIN Budget : left[what] = Budget[what]
MarkIsCleared ==
  [][\A w \in Workers, f \in Fibers :
       pc[w][f] = "Unlock" /\ Undisturbed /\ job[w][f].op \in {"add", "remove", "prepare"}
         => FsContent(fs, lock[w]) = Clean]_vars

(***************************************************************************)
(* Refinement: what a caller may rely on, on one page.                     *)
(***************************************************************************)
Abstract == INSTANCE DeadTasksSpec WITH seen <- Seen, durable <- Durable
\* Abstract!Spec, in the order that is fastest for TLC: most steps leave the live file alone.
LiveFiles == <<FsSeen(fs, "live"), FsDurable(fs, "live")>>
AbstractSpec ==
  /\ Abstract!Init
  /\ [][\/ UNCHANGED known /\ (UNCHANGED <<fs.dir, fs.dirs, fs.ino>> \/ UNCHANGED LiveFiles)
        \/ Abstract!Next]_(Abstract!vars)

\* A call that is alone never sleeps (D14).
CallsAt(ls) == {c \in Workers \X Fibers : pc[c[1]][c[2]] \in ls}
AloneNeverWaits ==
  [][Abstract!TakesFreeLock((Workers \X Fibers) \ CallsAt(Resting), CallsAt({"Sleep"}))]_vars

\* A listing that ends well returns what was there at one moment: when it gave the lock back.
ListingIsComplete ==
  [][\A w \in Workers, f \in Fibers :
       job[w][f].op = "list" /\ ~job[w][f].err /\ UNCHANGED left =>
         /\ Inside(w, f) /\ flag'[w] = "" => Abstract!Lists(SetOf(job'[w][f].there))
         /\ pc[w][f] = "CloseData" => job[w][f].buf = job[w][f].there]_vars

-----------------------------------------------------------------------------
(***************************************************************************)
(* What must happen, and not only what must not.                           *)
(***************************************************************************)
\* The live file changes only under a mark that is set (D32).
ChangesAreMarked ==
  \A w \in Workers, f \in Fibers :
    pc[w][f] \in {"TruncateTail", "AppendRecord", "FsyncData", "RenameStaging", "FsyncDir"} =>
      FsContent(fs, lock[w]) # Clean

\* A clean mark spares the next call its copy, unless the host has crashed since (D32).
Leaves(w, f, l) == pc[w][f] = l /\ pc'[w][f] # l /\ UNCHANGED left
MarkIsBelieved ==
  [][/\ left'.crashes < left.crashes => FsSeen(fs', "lock") # Clean
     /\ \A w \in Workers, f \in Fibers : Leaves(w, f, "ReadMark") =>
          (FsContent(fs, lock[w]) = Clean <=> pc'[w][f] = "Unlock" \/ job'[w][f].clean)]_vars

\* No system call is made in vain, and a call that gives the lock back has used up its locals.
StepsHaveWork ==
  \A w \in Workers, f \in Fibers :
    LET j == job[w][f]
        l == pc[w][f]
    IN  /\ l = "CloseData" => IsOpen(Data(w, f))
        /\ l = "CloseStaging" => IsOpen(Staging(w, f))
        /\ l = "CreateStaging" => ~IsOpen(Staging(w, f)) /\ j.mode # ""
        /\ l = "UnlinkStaging" => FsExists(fs, "tmp")
        /\ l = "WriteStaging" => j.buf # << >>
        /\ l = "TruncateTail" => Torn(FsContent(fs, Data(w, f)))
        /\ l \in {"ReadTail", "ReadLive"} => FsContent(fs, Data(w, f)) # << >>
        /\ l = "Unlock" => /\ j.size = 0 /\ j.buf = << >> /\ ~j.clean /\ ~j.found
                           /\ j.op # "list" => j.end = 0

\* A copy begins in a new file, and is published or unlinked once it is closed (D12, D29).
StagingIsTidy ==
  [][\A w \in Workers, f \in Fibers :
       /\ ~IsOpen(Staging(w, f)) /\ IsOpen(Staging(w, f))' => ~FsExists(fs, "tmp")
       /\ IsOpen(Staging(w, f)) /\ ~IsOpen(Staging(w, f))' =>
            pc'[w][f] \in {"RenameStaging", "UnlinkStaging", "down"}
       /\ Leaves(w, f, "UnlinkStaging") => ~FsExists(fs', "tmp")]_vars

\* A call that ends well settles what its caller knows: of its record, or of failed adds (D17, D29).
CallsAreAnswered ==
  [][\A w \in Workers, f \in Fibers : Leaves(w, f, "Unlock") /\ ~job[w][f].err =>
       /\ job[w][f].op = "add" => known'[job[w][f].rec] = "present"
       /\ job[w][f].op = "remove" => known'[job[w][f].rec] = "absent"
       /\ job[w][f].op = "list" => Abstract!Looked]_vars

\* A call whose step has failed ends with an error, so a list never passes for a shorter one (F2).
FailedCallsRaise ==
  [][left'.fails < left.fails => \A w \in Workers, f \in Fibers :
       Fail(w, f) \/ FailFsync(w, f) => job'[w][f].err]_vars

\* Inside, the next step can be taken, and the only way out is Unlock (D10).
CanGoOn ==
  \A w \in Workers, f \in Fibers :
    Inside(w, f) => ENABLED ((DeadStep(w, f) \/ Unlock(w, f)) /\ pc'[w][f] # pc[w][f])
LeavesByUnlock ==
  [][\A w \in Workers, f \in Fibers :
       Inside(w, f) /\ ~Inside(w, f)' => pc[w][f] = "Unlock" \/ pc'[w][f] = "down"]_vars

\* Storage that is lost without a reboot must not show old bytes (DeadTasksRemountStale).
Trusted == Assumed /\ (StaleTails => Budget.remounts = 0)

THEOREM Trusted /\ DeadSpec => [](DeadTypeOK /\ MutualExclusion /\ HolderKeepsLock)
THEOREM Trusted /\ DeadSpec => [](AcknowledgedSurvives /\ AbsentStaysAbsent /\ NoGhostWrite)
THEOREM Trusted /\ DeadSpec => TimeoutHarmless /\ EarlierIntact /\ AbstractSpec
THEOREM Trusted /\ DeadSpec => ListingIsComplete /\ AloneNeverWaits /\ MarkIsCleared
THEOREM Trusted /\ DeadSpec => FailedCallsRaise
THEOREM Trusted /\ FairDeadSpec => CallEnds /\ LockFreed
THEOREM Trusted /\ DeadSpec => [](ChangesAreMarked /\ StepsHaveWork /\ CanGoOn)
THEOREM Trusted /\ DeadSpec => MarkIsBelieved /\ StagingIsTidy /\ LeavesByUnlock /\ CallsAreAnswered
=============================================================================
