--------------------------------- MODULE Wal ---------------------------------
(***************************************************************************)
(* This is the write-ahead log (WAL) of waiting tasks.  Each worker        *)
(* appends to a file of its own, which it locks with flock.  A file that   *)
(* nobody has locked is an orphan, and any worker may adopt its tasks.  A  *)
(* worker has all its tasks in memory, so it recovers from every error in  *)
(* the same way: it writes them to a new file.                             *)
(*                                                                         *)
(* The code is lychgate_core/wal.py, and test_wal.py checks that Disk      *)
(* takes these steps.  A step includes the reads and closes that follow    *)
(* its system call.  README.md says why that is sound, and what this       *)
(* module leaves out.                                                      *)
(***************************************************************************)
EXTENDS Naturals, Sequences
CONSTANTS Workers, Tasks,
          Adders, Adopters,  \* the workers that add tasks, and those that adopt orphans
          MaxFiles,          \* the disk is full when it has this many files
          Faults, MaxFaults  \* the names of the faults that happen, and how many happen in all
ASSUME /\ Adders \cup Adopters \subseteq Workers /\ {MaxFiles, MaxFaults} \subseteq Nat
       /\ Faults \subseteq {"Fail", "Kill", "PowerCut", "Meddle"}

\* THE PROGRAMS.  Delete a step and run TLC to see what breaks, as WalBroken.tla does.
NewLog == <<"Create", "Own", "Copy", "FsyncCopy", "FsyncName">>
DeleteOld(n) == IF n = 0 THEN << >> ELSE [k \in 1..n |-> "Unlink"] \o <<"FsyncDeletion">>
Rewrite(n) == NewLog \o DeleteOld(n)  \* n is the number of files that the worker holds
Adoption == <<"Merge", "FsyncMerge">> \o DeleteOld(1)
Flush == <<"Fsync">>

\* A directory is a set of files, and a file is a set of tasks.  Programs see the members in `now`.
\* A power cut keeps every member of `least`, and may keep or lose each other member of `most`.
Stable(s) == [now |-> s, least |-> s, most |-> s]
With(set, s) == [set EXCEPT !.now = @ \cup s, !.most = @ \cup s]
Without(set, s) == [set EXCEPT !.now = @ \ s, !.least = @ \ s]
Outcomes(set) == {set.least \cup s : s \in SUBSET set.most}

VARIABLES
  dir,     \* the directory
  file,    \* the content of each file
  me,      \* per worker: its memory, whose fields Fresh explains
  faults,  \* how many faults have happened
  told,    \* history, per task: what the callers may rely on; see THE GUARANTEES
  twins    \* history: the tasks that an interrupted copy has left in two files

stored == <<dir, file>>
History == <<told, twins>>
vars == <<stored, me, faults, History>>

Files == 1..MaxFiles
NoJob == [call |-> "none", tasks |-> {}, orphan |-> 0]
Fresh == [todo    |-> << >>,  \* the steps that the current call has left
          job     |-> NoJob,  \* that call and its arguments
          later   |-> << >>,  \* the calls of the log that the same call of Disk still makes
          new     |-> 0,      \* a file that the worker has created, and not yet locked
          held    |-> << >>,  \* its files, of which the last one takes the appends
          waiting |-> {},     \* its tasks
          stale   |-> TRUE,   \* whether the next call must begin with a rewrite
          flaw    |-> "none", \* what a failure has done to its log: "torn" or "fsyncFailed"
          removed |-> {}]     \* history: its removals since its last sync

Init == /\ dir = Stable({}) /\ file = [f \in Files |-> Stable({})]
        /\ me = [w \in Workers |-> Fresh] /\ faults = 0
        /\ told = [t \in Tasks |-> "new"] /\ twins = {}

Members(s) == {s[k] : k \in DOMAIN s}
Lacking(s, x) == SelectSeq(s, LAMBDA y : y # x)
At(w, step) == me[w].todo # << >> /\ Head(me[w].todo) = step
LogOf(w) == me[w].held[Len(me[w].held)]
LockedBy(w) == Members(me[w].held) \cup (IF At(w, "Claim") THEN {} ELSE {me[w].job.orphan} \ {0})
IsOrphan(f) == f \in dir.now /\ \A w \in Workers : f \notin LockedBy(w)
Opened == UNION {LockedBy(w) \cup {me[w].job.orphan, me[w].new} : w \in Workers}
Unused == Files \ (dir.most \cup Opened)
Retold(tasks, word) == [t \in Tasks |-> IF t \in tasks THEN word ELSE told[t]]

\* HOW A CALL ENDS.  This is what its caller learns if the call succeeds with the memory m.
Promised(m) ==
  CASE m.job.call = "add" -> IF Members(m.held) \subseteq dir.now
                             THEN Retold(m.job.tasks, "added") ELSE told  \* See Meddle.
    [] m.job.call = "remove" -> Retold(m.job.tasks, "removed")
    [] OTHER -> [t \in Tasks |-> CASE t \in m.waiting -> "synced"
                                   [] t \in m.removed \ m.waiting -> "gone"
                                   [] OTHER -> told[t]]
Becomes(w, m) == me' = [me EXCEPT ![w] = m]
\* This is the memory after a call.  `close` releases all files, whether it fails or not.
AfterCall(m) == IF m.job.call = "close" THEN Fresh
                ELSE [m EXCEPT !.todo = << >>, !.job = NoJob, !.new = 0]
\* A call that leaves its worker stale has failed.  A call without tasks has synced the log.
EndCall(w, m) ==
  IF m.stale THEN Becomes(w, AfterCall(m)) /\ UNCHANGED told
  ELSE /\ Becomes(w, AfterCall(IF m.job.tasks = {} THEN [m EXCEPT !.removed = {}] ELSE m))
       /\ told' = Promised(m)
\* A worker takes its next step, after which its memory is m.
Do(w, m) == /\ IF Len(m.todo) = 1 THEN EndCall(w, m)
               ELSE Becomes(w, [m EXCEPT !.todo = Tail(@)]) /\ UNCHANGED told
            /\ UNCHANGED <<faults, twins>>
-----------------------------------------------------------------------------
\* THE CALLS.  A stale worker begins with a rewrite, and so does an append to a full log.
RewriteSteps(w) == LET steps == Rewrite(Len(me[w].held))
                   IN  IF me[w].waiting = {} THEN Lacking(steps, "Copy") ELSE steps
IfStale(w, isFull) == IF me[w].stale \/ isFull THEN RewriteSteps(w) ELSE << >>
SyncSteps(w) == IF me[w].stale THEN RewriteSteps(w) ELSE Flush
IsIdle(w) == me[w].todo = << >> /\ me[w].later = << >>
Begin(w, name, tasks, steps, later) ==
  /\ told' = Retold(tasks, "open") /\ UNCHANGED <<stored, faults, twins>>
  /\ Becomes(w, [me[w] EXCEPT !.todo = steps, !.later = later, !.stale = FALSE,
                              !.job = [NoJob EXCEPT !.call = name, !.tasks = tasks]])
Call(w, name, tasks, steps) == IsIdle(w) /\ Begin(w, name, tasks, steps, << >>)
ReturnAtOnce(w) == IsIdle(w) /\ UNCHANGED vars

Add(w, t, isFull) == /\ w \in Adders /\ told[t] = "new"
                     /\ Call(w, "add", {t}, IfStale(w, isFull) \o <<"Write">>)
Remove(w, t, isFull) == /\ t \in me[w].waiting
                        /\ Call(w, "remove", {t}, IfStale(w, isFull) \o <<"Write">>)
Sync(w) == IF me[w].held = << >> THEN ReturnAtOnce(w) ELSE Call(w, "sync", {}, SyncSteps(w))
\* Disk syncs the log before it closes it, so that closing is a second attempt to save the tasks.
Close(w) == IF me[w].held = << >> THEN ReturnAtOnce(w)
            ELSE IsIdle(w) /\ Begin(w, "sync", {}, SyncSteps(w), <<"close">>)
GoOn(w) == /\ me[w].todo = << >> /\ me[w].later # << >>
           /\ LET name == Head(me[w].later)
                  last == IF name = "close" /\ me[w].waiting = {} THEN <<"Discard">> ELSE << >>
              IN  Begin(w, name, {}, SyncSteps(w) \o last, Tail(me[w].later))
Adopt(w, f) == /\ w \in Adopters /\ f \notin LockedBy(w)
               /\ IF f \notin dir.now THEN ReturnAtOnce(w)
                  ELSE /\ IsIdle(w) /\ UNCHANGED <<stored, faults, History>>
                       /\ Becomes(w, [me[w] EXCEPT !.todo = <<"Claim">>,
                                                   !.job.call = "adopt", !.job.orphan = f])

\* 1. APPEND.  A line after a torn one joins it, and fails its checksum.  After a failed fsync the
\* kernel has forgotten what it still had to write, so that another fsync proves nothing.
ToLog(w, content) == /\ file' = IF me[w].flaw = "torn" THEN file
                                ELSE [file EXCEPT ![LogOf(w)] = content]
                     /\ UNCHANGED dir
IsReachable(f) == f \in dir.now  \* The port makes the fsync of a deleted file fail.
Persist(w) == /\ IsReachable(LogOf(w)) /\ UNCHANGED dir
              /\ file' = IF me[w].flaw = "fsyncFailed" THEN file
                         ELSE [file EXCEPT ![LogOf(w)] = Stable(@.now)]
Write(w) ==
  LET tasks == me[w].job.tasks
  IN  /\ At(w, "Write")
      /\ IF me[w].job.call = "add"
         THEN /\ ToLog(w, With(file[LogOf(w)], tasks))
              /\ Do(w, [me[w] EXCEPT !.waiting = @ \cup tasks])
         ELSE /\ ToLog(w, Without(file[LogOf(w)], tasks))
              /\ Do(w, [me[w] EXCEPT !.waiting = @ \ tasks, !.removed = @ \cup tasks])
Fsync(w) == At(w, "Fsync") /\ Persist(w) /\ Do(w, me[w])

\* 2. THE REWRITE.  Until it is locked, a new file looks like an orphan, and somebody may adopt it.
CanLock(f) == IsOrphan(f)
Create(w) == /\ At(w, "Create") /\ Unused # {}
             /\ LET f == CHOOSE f \in Unused : \A g \in Unused : f <= g
                IN  /\ dir' = With(dir, {f}) /\ file' = [file EXCEPT ![f] = Stable({})]
                    /\ Do(w, [me[w] EXCEPT !.new = f])
Own(w) == /\ At(w, "Own") /\ UNCHANGED stored
          /\ IF CanLock(me[w].new)
             THEN Do(w, [me[w] EXCEPT !.new = 0, !.held = Append(@, me[w].new), !.flaw = "none"])
             ELSE /\ Becomes(w, [me[w] EXCEPT !.new = 0, !.todo = <<"Create">> \o @])
                  /\ UNCHANGED <<faults, History>>
Copy(w) == At(w, "Copy") /\ ToLog(w, With(file[LogOf(w)], me[w].waiting)) /\ Do(w, me[w])
FsyncCopy(w) == At(w, "FsyncCopy") /\ Persist(w) /\ Do(w, me[w])
PersistNames == /\ dir' = Stable(dir.now)  \* The model forgets the files that cannot come back.
                /\ file' = [f \in Files |-> IF f \in dir.now THEN file[f] ELSE Stable({})]
FsyncName(w) == At(w, "FsyncName") /\ PersistNames /\ Do(w, me[w])

\* 3. DELETION.  A worker unlinks a file while it still has the lock, and closes it afterwards.
Drop(w, f) == /\ dir' = Without(dir, {f}) /\ UNCHANGED file
              /\ Do(w, [me[w] EXCEPT !.held = Lacking(@, f)])
Unlink(w) == At(w, "Unlink") /\ Drop(w, me[w].held[Len(me[w].held) - 1])
FsyncDeletion(w) == At(w, "FsyncDeletion") /\ PersistNames /\ Do(w, me[w])
Discard(w) == At(w, "Discard") /\ Drop(w, LogOf(w))  \* The log is half a copy, or has no tasks.

\* 4. ADOPTION.  The worker appends the tasks of the orphan, which then is one of its old files.
Inherited(w) == file[me[w].job.orphan].now
Claim(w) ==
  /\ At(w, "Claim") /\ UNCHANGED stored
  /\ IF CanLock(me[w].job.orphan)
     THEN LET steps == IF Inherited(w) = {} THEN Lacking(Adoption, "Merge") ELSE Adoption
          IN  Do(w, [me[w] EXCEPT !.todo = @ \o IfStale(w, FALSE) \o steps, !.stale = FALSE])
     ELSE Becomes(w, AfterCall(me[w])) /\ UNCHANGED <<faults, History>>
Merge(w) == At(w, "Merge") /\ ToLog(w, With(file[LogOf(w)], Inherited(w))) /\ Do(w, me[w])
TakeIn(w) == [me[w] EXCEPT !.waiting = @ \cup Inherited(w), !.held = <<me[w].job.orphan>> \o @,
                           !.job.orphan = 0]
FsyncMerge(w) == At(w, "FsyncMerge") /\ Persist(w) /\ Do(w, TakeIn(w))
-----------------------------------------------------------------------------
\* THE FAULTS.  `Faults` says which of Fail, Kill, PowerCut and Meddle a model has.
Happens(name) == name \in Faults /\ faults < MaxFaults /\ faults' = faults + 1
\* The tasks that a power cut may leave both in a file that w holds and in another one.
InTwoFiles(w) == {t \in Tasks : \E f \in LockedBy(w) \cap dir.most : \E g \in dir.most \ {f} :
                                  t \in file[f].most \cap file[g].most}
Damage(step) == CASE step \in {"Write", "Copy", "Merge"} -> "torn"
                  [] step \in {"Fsync", "FsyncCopy", "FsyncMerge"} -> "fsyncFailed"
                  [] OTHER -> "none"
\* A full disk and a deleted log make a call fail, which does not count as a further fault.
MustFail(w) == \/ At(w, "Create") /\ Unused = {}
               \/ Damage(Head(me[w].todo)) = "fsyncFailed" /\ ~IsReachable(LogOf(w))
AfterError(m) == [m EXCEPT !.stale = TRUE, !.flaw = Damage(Head(m.todo))]
IsDisplaced(w) == At(w, "Fsync") /\ me[w].job.call = "sync" /\ ~IsReachable(LogOf(w))
\* A system call fails, and the call ends.  The worker first deletes a log that it has only begun.
\* If a sync finds that the log was deleted, Disk syncs again, which writes a new one.
Fail(w) ==
  /\ me[w].todo # << >> /\ UNCHANGED <<stored, told>>
  /\ IF MustFail(w) THEN UNCHANGED faults ELSE Happens("Fail")
  /\ Becomes(w, CASE At(w, "Claim") -> AfterCall(me[w])
                  [] Head(me[w].todo) \in {"Copy", "FsyncCopy", "FsyncName"} ->
                       [AfterError(me[w]) EXCEPT !.todo = <<"Discard">>]
                  [] IsDisplaced(w) ->
                       [AfterCall(AfterError(me[w])) EXCEPT !.later = <<"sync">> \o @]
                  [] OTHER -> AfterCall(AfterError(me[w])))
  /\ twins' = IF At(w, "FsyncMerge") \/ me[w].job.call = "close"
              THEN twins \cup InTwoFiles(w) ELSE twins
\* The kernel frees the locks of a dead worker, and keeps what it has written.  A new one follows.
Kill(w) == /\ Happens("Kill") /\ me[w] # Fresh /\ Becomes(w, Fresh)
           /\ twins' = twins \cup InTwoFiles(w) /\ UNCHANGED <<stored, told>>
\* The files `names` survive, and the pairs in `left` say which tasks survive in which of them.
PowerCut(names, left) ==
  LET Content(f) == {t \in Tasks : <<f, t>> \in left}
  IN  /\ Happens("PowerCut") /\ names \in Outcomes(dir)
      /\ \A f \in Files : Content(f) \in IF f \in names THEN Outcomes(file[f]) ELSE {{}}
      /\ dir' = Stable(names) /\ file' = [f \in Files |-> Stable(Content(f))]
      /\ me' = [w \in Workers |-> Fresh]
      /\ twins' = twins \cup UNION {InTwoFiles(w) : w \in Workers}
      /\ told' = Retold({t \in Tasks : told[t] \in {"added", "removed"}}, "open")
\* Another program deletes the log between two calls.  Nothing is safe until the next sync.
Meddle(w) == /\ Happens("Meddle") /\ IsIdle(w) /\ me[w].held # << >>
             /\ LogOf(w) \in dir.now
             /\ dir' = Without(dir, {LogOf(w)}) /\ told' = Retold(me[w].waiting, "open")
             /\ UNCHANGED <<file, me, twins>>

Step(w) == \/ Write(w) \/ Fsync(w) \/ GoOn(w)
           \/ Create(w) \/ Own(w) \/ Copy(w) \/ FsyncCopy(w) \/ FsyncName(w)
           \/ Unlink(w) \/ FsyncDeletion(w) \/ Discard(w)
           \/ Claim(w) \/ Merge(w) \/ FsyncMerge(w)
Next == \/ \E w \in Workers :
             \/ \E t \in Tasks, isFull \in BOOLEAN : Add(w, t, isFull) \/ Remove(w, t, isFull)
             \/ Sync(w) \/ Close(w) \/ (\E f \in Files : Adopt(w, f))
             \/ Step(w) \/ Fail(w) \/ Kill(w) \/ Meddle(w)
        \/ \E names \in SUBSET Files, left \in SUBSET (Files \X Tasks) : PowerCut(names, left)
Spec == Init /\ [][Next]_vars

\* Workers take their steps and look for orphans, and nobody loses every race for a new file.
FairSpec == /\ Spec
            /\ \A w \in Workers : /\ WF_vars(Step(w) \/ (Fail(w) /\ UNCHANGED faults))
                                  /\ SF_vars(Own(w) /\ me'[w].held # me[w].held)
            /\ \A w \in Adopters, f \in Files : SF_vars(IsOrphan(f) /\ Adopt(w, f))
-----------------------------------------------------------------------------
StepNames == {"Write", "Fsync", "Create", "Own", "Copy", "FsyncCopy", "FsyncName", "Unlink",
              "FsyncDeletion", "Discard", "Claim", "Merge", "FsyncMerge"}
SetsOf(members) == [now : SUBSET members, least : SUBSET members, most : SUBSET members]
TypeOK ==
  /\ dir \in SetsOf(Files) /\ file \in [Files -> SetsOf(Tasks)]
  /\ me \in [Workers -> [todo : Seq(StepNames), new : Files \cup {0}, held : Seq(Files),
                         job : [call : {"none", "add", "remove", "sync", "close", "adopt"},
                                tasks : SUBSET Tasks, orphan : Files \cup {0}],
                         waiting : SUBSET Tasks, removed : SUBSET Tasks, stale : BOOLEAN,
                         flaw : {"none", "torn", "fsyncFailed"}, later : Seq({"sync", "close"})]]
  /\ told \in [Tasks -> {"new", "open", "added", "removed", "synced", "gone"}]
  /\ faults \in 0..MaxFaults /\ twins \subseteq Tasks

\* THE GUARANTEES.  A task is "added" or "removed" when that call has returned, and "synced" or
\* "gone" when a later sync, adopt or close has returned.  An "open" task has no guarantee.
Told(words) == {t \in Tasks : told[t] \in words}
AfterKill == UNION {file[f].now : f \in dir.now}
SurelyLeft == UNION {file[f].least : f \in dir.least}
PossiblyLeft == UNION {file[f].most : f \in dir.most}

AddedSurvivesKill == \A t \in Told({"added", "synced"}) : t \in AfterKill
SyncedSurvivesPowerCut == \A t \in Told({"synced"}) : t \in SurelyLeft
\* No file system moves a task atomically, so a twin may come back, and may have two owners.
NoResurrection == /\ \A t \in Told({"removed"}) \ twins : t \notin AfterKill
                  /\ \A t \in Told({"gone"}) \ twins : t \notin PossiblyLeft
OneOwner == \A v, w \in Workers : v # w => /\ LockedBy(v) \cap LockedBy(w) = {}
                                           /\ me[v].waiting \cap me[w].waiting \subseteq twins
\* SELF-CHECK.  After a successful call, a worker has one file, with just the tasks in its memory.
LogMatchesMemory == \A w \in Workers : me[w].todo = << >> /\ ~me[w].stale =>
                      /\ Len(me[w].held) = 1
                      /\ LogOf(w) \in dir.now => file[LogOf(w)].now = me[w].waiting
\* Unless the disk is full again and again, a worker gets each task that lies in an orphan.
IsOrphaned(t) == \E f \in Files : IsOrphan(f) /\ t \in file[f].now
OrphanIsAdopted ==
  <>[](\A w \in Workers : At(w, "Create") => Unused # {}) =>
    \A t \in Tasks : IsOrphaned(t) /\ told[t] = "synced" ~> \E w \in Workers : t \in me[w].waiting

THEOREM Spec => [](AddedSurvivesKill /\ SyncedSurvivesPowerCut /\ NoResurrection)
THEOREM Spec => [](TypeOK /\ OneOwner /\ LogMatchesMemory)
THEOREM FairSpec /\ Adopters # {} => OrphanIsAdopted
=============================================================================
