---------------------------- MODULE LargeRemoval ----------------------------
(***************************************************************************)
(* A removal from a large dead-task store copies without the lock (D40).   *)
(* This module adds that call, "large", to those of DeadTasks.tla.  It is  *)
(* one attempt of lychgate/disk/large_removal.py, and has these modes:     *)
(*                                                                         *)
(*   ""       under the lock: open the live file, and create staging       *)
(*   "ahead"  without the lock: copy the existing records, and fsync       *)
(*   "rest"   under the lock: copy the new records, and fsync again        *)
(*   "done"   publish, unlock, and close both files                        *)
(*   "undo"   give up: unlock, empty the copy, and close both files        *)
(*                                                                         *)
(* The call holds flock on the live file, so that a second large removal   *)
(* gives up at once.  That avoids work, and safety does not rest on it.    *)
(* Other calls, and older releases, take staging for an orphan and unlink  *)
(* it.  The next fsync notices that (D37), and the call gives up.          *)
(*                                                                         *)
(* Left out: failures of the lock's own steps and of a close.  After it    *)
(* has given up, the engine makes another call: "large" or "remove".       *)
(***************************************************************************)
EXTENDS MCDeadTasks

IsLarge(w, f) == job[w][f].op = "large"
Moves(w, f, j, step) == Goto(w, f, step) /\ Keep(w, f, IF step = "idle" THEN NoJob ELSE j)
InMode(j, mode) == [NoJob EXCEPT !.op = j.op, !.rec = j.rec, !.err = j.err, !.mode = mode]

\* The first step after the lock, of a call that ends.
AfterLock(w, f) == IF IsOpen(Data(w, f)) THEN "CopyUnlock" ELSE "idle"
Abandons(w, f, j) ==
  Moves(w, f, InMode(j, "undo"), IF flag[w] = f THEN "Unlock" ELSE AfterLock(w, f))
Unless(w, f, wrong, step) ==
  IF wrong THEN Abandons(w, f, job[w][f]) ELSE Moves(w, f, job[w][f], step)

\* The first copy ends with this line.  A read fails if somebody has cut it off.
IsCut(j, d) == Len(FsContent(fs, d)) < j.end
LastLine(j, d) == SubSeq(FsContent(fs, d), j.end - 1, j.end)
AfterLastLine(w, f, step) == IF job[w][f].end = 0 THEN step ELSE "ReadLastLine"

\* The rejected designs at the end replace these.
IsBusy(d) == ~FsLockFree(fs, d)
LostLive(d) == ~FsIsNamed(fs, d, "live")
LostStaging(d) == ~FsIsNamed(fs, d, "tmp")
LostLastLine(j, d) == LastLine(j, d) # j.there
SizeNow(j, d) == Len(FsContent(fs, d))

-----------------------------------------------------------------------------
\* Five steps that only this call takes.
CopyTry(w, f) ==
  /\ pc[w][f] = "CopyTry"
  /\ fs' = IF IsBusy(Data(w, f)) THEN fs ELSE FsLock(fs, Data(w, f))
  /\ Unless(w, f, IsBusy(Data(w, f)), AfterLastLine(w, f, "CreateStaging"))
  /\ UNCHANGED <<flag, lock, inherited, left, known>>

CheckData(w, f) ==
  /\ pc[w][f] = "CheckData"
  /\ Unless(w, f, LostLive(Data(w, f)), AfterLastLine(w, f, "StatData"))
  /\ UNCHANGED <<fs, flag, lock, inherited, left, known>>

\* Read before and after the first copy.  If the line is unchanged, all new records follow it.
ReadLastLine(w, f) ==
  /\ pc[w][f] = "ReadLastLine"
  /\ LET j == job[w][f]
         d == Data(w, f)
     IN  IF j.mode = "" THEN Moves(w, f, [j EXCEPT !.there = LastLine(j, d)], "CreateStaging")
         ELSE Unless(w, f, IsCut(j, d) \/ LostLastLine(j, d), "StatData")
  /\ UNCHANGED <<fs, flag, lock, inherited, left, known>>

CopyUnlock(w, f) ==
  /\ pc[w][f] = "CopyUnlock"
  /\ fs' = FsUnlock(fs, Data(w, f))
  /\ Goto(w, f, IF ~IsOpen(Staging(w, f)) THEN "CloseData"
                ELSE IF job[w][f].mode = "undo" THEN "EmptyStaging" ELSE "CloseStaging")
  /\ UNCHANGED <<job, flag, lock, inherited, left, known>>

\* By its descriptor: without the lock, the name may belong to another call.
EmptyStaging(w, f) ==
  /\ pc[w][f] = "EmptyStaging"
  /\ fs' = FsTruncate(fs, Staging(w, f), 0)
  /\ Goto(w, f, "CloseStaging")
  /\ UNCHANGED <<job, flag, lock, inherited, left, known>>

(***************************************************************************)
(* The other steps have the names and the effects of DeadTasks.tla.  The   *)
(* first table has the effects, and the second one has the program.  Of    *)
(* the locals, end is where the first copy ends, and size the second.      *)
(* The field `there` holds the last line, as it was before the copy.       *)
(***************************************************************************)
LargeEffect(w, f, j, step) ==
  CASE step = "OpenData" /\ FsExists(fs, "live") -> FsOpen(fs, Data(w, f), "live")
    [] step = "CreateStaging" /\ ~FsExists(fs, "tmp") -> FsCreate(fs, Staging(w, f), "tmp")
    [] step = "UnlinkStaging" -> FsUnlink(fs, "tmp")
    [] step = "WriteStaging"  -> FsAppend(fs, Staging(w, f), j.buf)
    [] step = "FsyncStaging"  -> FsSync(fs, Staging(w, f))
    [] step = "SetMark"       -> WriteMark(w, Dirty)
    [] step = "RenameStaging" -> FsRename(fs, "tmp", "live")
    [] step = "FsyncDir"      -> FsSyncDir(fs)
    [] step = "ClearMark"     -> WriteMark(w, Clean)
    [] step = "Unlock"        -> FsUnlock(fs, lock[w])
    [] step = "CloseStaging"  -> FsClose(fs, Staging(w, f))
    [] step = "CloseData"     -> FsClose(fs, Data(w, f))
    [] OTHER -> fs

LargeProgram(w, f, j, step) ==
  LET c == FsContent(fs, Data(w, f))
      part == IF j.mode = "ahead" THEN SubSeq(c, 1, j.end) ELSE SubSeq(c, j.end + 1, j.size)
      kept == LinesOf(SelectSeq(RecordsOf(part), LAMBDA r : r # j.rec))
      to(next) == Moves(w, f, j, next)
  IN  CASE step = "ReadMark" -> Unless(w, f, FsContent(fs, lock[w]) # Clean,
                                       IF j.mode = "" THEN "OpenData" ELSE "CheckData")
        [] step = "OpenData" -> Unless(w, f, ~FsExists(fs, "live"), "StatData")
        [] step = "StatData" /\ j.mode = "" -> to(IF c = << >> THEN "CopyTry" ELSE "ReadTail")
        [] step = "ReadTail" -> Moves(w, f, [j EXCEPT !.end = Whole(c)], "CopyTry")
        [] step = "CreateStaging" -> to(IF FsExists(fs, "tmp") THEN "UnlinkStaging" ELSE "Unlock")
        [] step = "UnlinkStaging" -> to(IF j.mode = "" THEN "CreateStaging" ELSE "Unlock")
        [] step = "Unlock" /\ j.mode = "" ->
             Moves(w, f, [j EXCEPT !.mode = "ahead", !.tries = 0],
                   IF j.end = 0 THEN "FsyncStaging" ELSE "ReadLive")
        [] step = "ReadLive" ->
             IF IsCut(j, Data(w, f)) THEN Abandons(w, f, j)
             ELSE Moves(w, f, [j EXCEPT !.buf = kept, !.found = @ \/ j.rec \in SetOf(part)],
                        IF kept = << >> THEN "FsyncStaging" ELSE "WriteStaging")
        [] step = "WriteStaging" -> Moves(w, f, [j EXCEPT !.buf = << >>], "FsyncStaging")
        \* After the first fsync come the lock (Relocks), ReadMark, CheckData and ReadLastLine.
        [] step = "StatData" /\ j.mode = "rest" ->
             Moves(w, f, [j EXCEPT !.size = SizeNow(j, Data(w, f))], "MatchOwner")
        [] step = "MatchOwner" -> to(IF j.size = j.end THEN "FsyncStaging" ELSE "ReadLive")
        [] step = "FsyncStaging" ->
             IF LostStaging(Staging(w, f)) THEN Abandons(w, f, j)
             ELSE Moves(w, f, InMode(j, "done"), IF j.found THEN "SetMark" ELSE "UnlinkStaging")
        [] step = "SetMark" -> to("RenameStaging")
        [] step = "RenameStaging" -> to("FsyncDir")
        [] step = "FsyncDir" -> to("ClearMark")
        [] step = "ClearMark" -> to("Unlock")
        [] step = "Unlock" /\ j.mode # "" -> to(AfterLock(w, f))
        [] step = "CloseStaging" -> to("CloseData")
        [] step = "CloseData" -> to("idle")
        [] step = "Sleep" /\ j.tries + 1 = MaxTries -> Abandons(w, f, [j EXCEPT !.err = TRUE])
        [] OTHER -> FALSE

Relocks(w, f) ==
  pc[w][f] = "FsyncStaging" /\ job[w][f].mode = "ahead" /\ ~LostStaging(Staging(w, f))

LargeStep(w, f) ==
  /\ IsLarge(w, f)
  /\ LET j == job[w][f]
         step == pc[w][f]
     IN  /\ IF Relocks(w, f) THEN Keep(w, f, [j EXCEPT !.mode = "rest"]) /\ Attempt(w, f)
            ELSE /\ LargeProgram(w, f, j, step)
                 /\ flag' = IF step = "Unlock" THEN [flag EXCEPT ![w] = ""] ELSE flag
         /\ fs' = LargeEffect(w, f, j, step)
         /\ CASE step = "RenameStaging" -> RemovalShows(j.rec)
              [] step = "Unlock" /\ j.mode = "done" ->
                   known' = AfterReturn([j EXCEPT !.op = "remove"])
              [] OTHER -> UNCHANGED known
  /\ UNCHANGED <<lock, inherited, left>>

\* From its rename on, the copy may be the live file, so the call must not empty it.
Publishing == {"RenameStaging", "FsyncDir"}
LargeFail(w, f) ==
  /\ IsLarge(w, f)
  /\ pc[w][f] \in MayFail \cup {"CopyTry", "CheckData", "ReadLastLine", "FsyncStaging", "FsyncDir"}
  /\ Spend("fails")
  /\ fs' \in CASE pc[w][f] = "FsyncStaging" -> FsSyncFails(fs, Staging(w, f))
               [] pc[w][f] = "FsyncDir" -> FsSyncDirFails(fs)
               [] OTHER -> {fs}
  /\ LET j == [job[w][f] EXCEPT !.err = TRUE]
     IN  IF pc[w][f] \in Publishing THEN Moves(w, f, j, "Unlock") ELSE Abandons(w, f, j)
  /\ UNCHANGED <<flag, lock, inherited, known>>

\* While the lock is free, somebody puts a durable copy in the place of the live file (D37).
ReplaceData ==
  /\ \A w \in Workers : flag[w] = ""
  /\ FsSeen(fs, "lock") = Clean
  /\ Spend("meddles")
  /\ LET i == FreeInode(fs)
         copied == [fs EXCEPT !.ino[i] = fs.ino[fs.dir["live"]]]
     IN  fs' = FsSyncDir(Relink(copied, LAMBDA dir : [dir EXCEPT !["live"] = i]))
  /\ UNCHANGED <<pc, job, flag, lock, inherited, known>>

\* A step or a fault of DeadTasks.tla.  A large removal shares those that take the lock.
UsualStep(w, f) ==
  IF IsLarge(w, f)
  THEN /\ pc[w][f] = "Sleep" => job[w][f].tries + 1 < MaxTries
       /\ pc[w][f] # "Unlock" /\ LockStep(w, f)
  ELSE LockStep(w, f) \/ DeadStep(w, f)
UsualFail(w, f) == ~IsLarge(w, f) /\ (Fail(w, f) \/ FailFsync(w, f))

LargeNext ==
  \/ \E w \in Workers, f \in Fibers :
       \/ Call(w, f) \/ UsualStep(w, f) \/ UsualFail(w, f)
       \/ CopyTry(w, f) \/ CheckData(w, f) \/ CopyUnlock(w, f) \/ EmptyStaging(w, f)
       \/ ReadLastLine(w, f) \/ LargeStep(w, f) \/ LargeFail(w, f)
  \/ \E w \in Workers : Kill(w) \/ Restart(w)
  \/ ReplaceData \/ HostCrash \/ Finished

LargeSpec == DeadInit /\ [][LargeNext]_vars

\* While the lock is free, somebody empties the live file in place, as `cp` does first.  Its records
\* are gone, which DeadTasksSpec does not allow.  Records that are added later must survive.
EmptyData ==
  /\ \A w \in Workers : flag[w] = ""
  /\ Spend("meddles")
  /\ fs' = [fs EXCEPT !.ino[fs.dir["live"]] = FsEmpty.ino[1]]
  /\ known' = [r \in Records |-> "absent"]
  /\ UNCHANGED <<pc, job, flag, lock, inherited>>

InPlaceNext == LargeNext \/ EmptyData

-----------------------------------------------------------------------------
\* The long steps are taken without the lock: the first copy, and freeing the space of a file.
OthersNeedNotWait ==
  \A w \in Workers, f \in Fibers :
    /\ IsLarge(w, f)
    /\ job[w][f].mode = "ahead" \/ pc[w][f] \in {"EmptyStaging", "CloseStaging", "CloseData"}
    => flag[w] # f /\ (Data(w, f) \in fs.lk <=> job[w][f].mode = "ahead")

\* Two large removals from one file do not destroy each other's copies.
OneCopier ==
  \A w, v \in Workers, f, g \in Fibers :
    /\ IsLarge(w, f) /\ IsLarge(v, g)
    /\ {job[w][f].mode, job[v][g].mode} \subseteq {"ahead", "rest"}
    /\ fs.fd[Data(w, f)] = fs.fd[Data(v, g)]
    => w = v /\ f = g

\* Adds and listings never make a removal start again.
Removals == {n \in DOMAIN Plan : \E c \in Plan[n] : c[1] \in {"large", "remove"}}
RemovalSucceeds ==
  \A w \in Workers, f \in Fibers :
    job[w][f].mode = "undo" => job[w][f].err \/ ~Undisturbed \/ Cardinality(Removals) > 1

\* A copy that is given up uses no space, and one that ends well leaves the store clean.
LeavesNothing ==
  \A w \in Workers, f \in Fibers :
    /\ job[w][f].mode = "undo" /\ pc[w][f] = "CloseStaging" => FsContent(fs, Staging(w, f)) = << >>
    /\ job[w][f].mode = "done" /\ pc[w][f] = "Unlock" /\ ~job[w][f].err =>
         FsSeen(fs, "lock") = Clean /\ ~FsExists(fs, "tmp")

\* No step is taken in vain, and the copy without the lock has all that stood in the file.
LargeHasWork ==
  \A w \in Workers, f \in Fibers : IsLarge(w, f) =>
    LET j == job[w][f]
        step == pc[w][f]
        c == FsContent(fs, Data(w, f))
    IN  /\ j.mode \in {"", "ahead", "rest", "done", "undo"}
        /\ step = "OpenData" => ~IsOpen(Data(w, f))
        /\ step = "CreateStaging" => ~IsOpen(Staging(w, f))
        /\ step = "CopyUnlock" => IsOpen(Data(w, f))
        /\ step = "ReadTail" => c # << >>
        /\ step = "CopyTry" => j.end = Whole(c)
        /\ step = "ReadLive" => IF j.mode = "ahead" THEN j.end > 0 ELSE j.size > j.end
        /\ step = "WriteStaging" <=> j.buf # << >>
        /\ step = "SetMark" => j.rec \in Seen
        /\ step = "Sleep" => flag[w] # f
        /\ step = "CloseStaging" => j.mode \in {"done", "undo"}
        /\ Data(w, f) \in fs.lk => FsLockFree(fs, Data(w, f))

\* Unless a step fails, the only error is the time-out after MaxTries sleeps (D14).
LargeWaits ==
  [][\A w \in Workers, f \in Fibers :
       ~job[w][f].err /\ job'[w][f].err /\ UNCHANGED left =>
         pc[w][f] = "Sleep" /\ job[w][f].tries + 1 = MaxTries]_vars

\* The next step can be taken, and a removal that ends well has told its caller.
LargeGoesOn ==
  \A w \in Workers, f \in Fibers : IsLarge(w, f) =>
    ENABLED (/\ \/ UsualStep(w, f) \/ LargeStep(w, f) \/ ReadLastLine(w, f)
                \/ CopyTry(w, f) \/ CheckData(w, f) \/ CopyUnlock(w, f) \/ EmptyStaging(w, f)
             /\ pc'[w][f] # pc[w][f] \/ pc[w][f] = "Sleep"
             /\ job[w][f].mode = "done" /\ pc[w][f] = "Unlock" /\ ~job[w][f].err =>
                  known'[job[w][f].rec] = "absent")

THEOREM Trusted /\ LargeSpec =>
          [](DeadTypeOK /\ AcknowledgedSurvives /\ AbsentStaysAbsent /\ NoGhostWrite)
THEOREM Trusted /\ LargeSpec =>
          [](ChangesAreMarked /\ IdleHoldsNothing) /\ EarlierIntact /\ AbstractSpec
THEOREM Trusted /\ LargeSpec => [](OthersNeedNotWait /\ OneCopier /\ RemovalSucceeds)
THEOREM Trusted /\ LargeSpec => [](LeavesNothing /\ LargeHasWork /\ LargeGoesOn) /\ LargeWaits
THEOREM Trusted /\ DeadInit /\ [][InPlaceNext]_vars => [](AcknowledgedSurvives /\ AbsentStaysAbsent)

-----------------------------------------------------------------------------
\* Constants of the models, and the rejected designs.
Large(r) == <<"large", r>>
PlanLargeAdd == <<{Large("a")}, {Adds("b")}>>
PlanLargeTwo == <<{Large("a"), Large("b")}, {Large("a"), Removes("a"), Removes("b")}>>
PlanLarge3 == <<{Large("a"), Large("b")}, {Adds("b"), Removes("c")},
                {Adds("c"), Large("a"), Removes("a"), List}>>
MeddleOnce == [NoFaults EXCEPT !.meddles = 1]

NotChecked(d) == FALSE
NotCompared(j, d) == FALSE
SizeThen(j, d) == j.end
NoStepPublishes == {}
=============================================================================
