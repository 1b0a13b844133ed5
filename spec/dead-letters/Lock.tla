-------------------------------- MODULE Lock --------------------------------
(***************************************************************************)
(* Calls on the dead-task store and the lock that orders them: how a call  *)
(* begins, waits, enters, leaves, what its caller then knows, and how      *)
(* workers die, start and fork.  The module stands alone (a call "hold"    *)
(* takes the lock and gives it back) and is the frame of DeadTasks.tla,    *)
(* which adds what happens inside.                                         *)
(*                                                                         *)
(* A worker is a process, a fiber a thread or task of it.  The fibers of a *)
(* worker share one description of the lock file, which flock does not     *)
(* tell apart, so a flag in the worker's memory excludes them (D15, D31).  *)
(* One engine step, one action; plain memory (taking the flag, returning)  *)
(* belongs to the step before it, as it does in the engine.                *)
(*                                                                         *)
(*   Call -> [OpenLock] -> LockTry -> CheckLock -> ... -> Unlock -> return *)
(*             ^  flag or lock busy: Sleep, again, at most MaxTries times  *)
(*             +- path names another inode: CloseLock, OpenLock (D24)      *)
(*                                                                         *)
(* A list goes on after Unlock: it reads the file that it has opened, and  *)
(* keeps nobody waiting (D36).                                             *)
(*                                                                         *)
(* Left out: several backend objects in one process.  Each has a flag and  *)
(* a description of its own, so it is a worker here; that they die         *)
(* together is two kills here.                                             *)
(* Left out, too: the order in which the fibers of a worker wait.  Here    *)
(* any of them may be next.  In the engine they take turns in the order in *)
(* which they came, which allows less; GroupCommit.tla has that order.     *)
(***************************************************************************)
EXTENDS Lines

CONSTANTS
  Workers, Fibers,  \* strings or model values
  MaxTries,         \* attempts on the lock before a time-out (D14)
  LockFds,          \* lock descriptions, a sequence: see LockFdsUpTo
  Plan,             \* a sequence of sets of <<call, record>>: the choices for the n-th call,
                    \* calls being "hold", "prepare", "add", "remove", "list"; any fiber makes it
  Budget            \* how often each kind of fault may happen, and all together (Spend)

VARIABLES
  fs,         \* the file system (FileSystem.tla)
  pc,         \* next step of each fiber: an action's name, "idle", "down" or "forked"
  job,        \* the locals of each fiber's call
  flag,       \* the fiber that holds the worker's flag, or ""
  lock,       \* the worker's own description of the lock file, or None
  inherited,  \* a description that a fork brought along and that is still open, or None
  left,       \* what is left of Budget, and of the calls of Plan
  known       \* what callers may rely on, per record (DeadTasksSpec.tla)

vars == <<fs, pc, job, flag, lock, inherited, left, known>>

DataFd == [w \in Workers |-> [f \in Fibers |-> Id(<<w, f, "d">>)]]
StagingFd == [w \in Workers |-> [f \in Fibers |-> Id(<<w, f, "s">>)]]
LockFdsUpTo(n) == [k \in 1..n |-> Id(<<"k", k>>)]
AllNames == {"live", "tmp", "lock"}
AllLockFds == Range(LockFds)
AllFds == AllLockFds \cup {DataFd[w][f] : w \in Workers, f \in Fibers}
                     \cup {StagingFd[w][f] : w \in Workers, f \in Fibers}

(***************************************************************************)
(* The locals of a call.  op and rec are its name and argument; tries      *)
(* counts sleeps; clean says whether the mark was trusted; mode is         *)
(* "verbatim" or "dropping" while staging is made, "leaving" when CloseLock *)
(* is the last step; size and end are what StatData and ReadTail gave; buf *)
(* the cells read, or still to be written; there the cells that stood      *)
(* before end when a list gave the lock back; found whether a record to be *)
(* removed was seen; err that the call fails and is on its way out.  A     *)
(* field goes back to its rest value after its last use, so that           *)
(* histories that no longer matter make one state.                         *)
(***************************************************************************)
NoJob == [op |-> "", rec |-> "", tries |-> 0, clean |-> FALSE, mode |-> "", size |-> 0, end |-> 0,
          buf |-> << >>, there |-> << >>, found |-> FALSE, err |-> FALSE]

Goto(w, f, l) == pc' = [pc EXCEPT ![w][f] = l]

(***************************************************************************)
(* Budgets stand in guards, never in a CONSTRAINT, which could hide a      *)
(* liveness fault.  `faults` caps the faults of all kinds together: with   *)
(* faults = 1 a model tries every kind, one in each behaviour.             *)
(***************************************************************************)
Spend(what) ==
  /\ left[what] > 0 /\ left.faults > 0
  /\ left' = [left EXCEPT ![what] = @ - 1, !.faults = @ - 1]

-----------------------------------------------------------------------------
(***************************************************************************)
(* The observer.                                                           *)
(* What a caller knows of a record: "absent" and "present" are promises,   *)
(* "adding" and "removing" mean that an operation began and has not ended  *)
(* well: it may or may not have happened.  An operation begins with the    *)
(* first step that can show (AppendRecord, RenameStaging); until then its  *)
(* failure is definite.  A reader may conclude one thing from what it did  *)
(* not see: a record whose add failed is absent for good (D29).            *)
(***************************************************************************)
History == <<known>>
AddShows(r) == known' = IF known[r] = "absent" THEN [known EXCEPT ![r] = "adding"] ELSE known
RemovalShows(r) == known' = IF known[r] = "absent" THEN known ELSE [known EXCEPT ![r] = "removing"]
AfterReturn(j) ==
  IF j.err THEN known
  ELSE CASE j.op = "add" -> [known EXCEPT ![j.rec] = "present"]
         [] j.op = "remove" -> [known EXCEPT ![j.rec] = "absent"]
         [] j.op = "list" -> [r \in Records |->
              IF known[r] = "adding" /\ r \notin SetOf(j.there) THEN "absent"
              ELSE known[r]]
         [] OTHER -> known

-----------------------------------------------------------------------------
(***************************************************************************)
(* The flag is given back, and the call ends, unless it is a list that has *)
(* opened the data file.  It takes effect now: it returns what stands      *)
(* before its end at this moment, and still has to read that (D36).        *)
(***************************************************************************)
Return(w, f, j) ==
  LET d == DataFd[w][f]
      reads == j.op = "list" /\ fs.fd[d] # 0
      k == IF reads THEN [j EXCEPT !.mode = "", !.there = SubSeq(FsContent(fs, d), 1, j.end)] ELSE j
  IN  /\ Goto(w, f, IF ~reads THEN "idle" ELSE IF j.end = 0 THEN "CloseData" ELSE "ReadLive")
      /\ job' = [job EXCEPT ![w][f] = IF reads THEN k ELSE NoJob]
      /\ flag' = [flag EXCEPT ![w] = ""]
      /\ known' = AfterReturn(k)

\* The first step inside.
FirstStep(op) == CASE op = "hold" -> "Unlock" [] op = "list" -> "OpenData" [] OTHER -> "ReadMark"

\* One turn of the retry loop: the flag if it is free, then the lock file; else sleep.
Attempt(w, f) ==
  IF flag[w] = ""
  THEN /\ flag' = [flag EXCEPT ![w] = f]
       /\ Goto(w, f, IF lock[w] = None THEN "OpenLock" ELSE "LockTry")
  ELSE UNCHANGED flag /\ Goto(w, f, "Sleep")

\* The caller: an idle fiber makes the next call of the plan.
Call(w, f) ==
  /\ pc[w][f] = "idle"
  /\ left.calls > 0
  /\ left' = [left EXCEPT !.calls = @ - 1]
  /\ \E c \in Plan[Len(Plan) - left.calls + 1] :
       job' = [job EXCEPT ![w][f] = [NoJob EXCEPT !.op = c[1], !.rec = c[2]]]
  /\ Attempt(w, f)
  /\ UNCHANGED <<fs, lock, inherited, known>>

-----------------------------------------------------------------------------
\* The store: the steps of the lock, in the order of the picture above.
NextLockFd ==
  LET free == {k \in 1..Len(LockFds) : fs.fd[LockFds[k]] = 0}
  IN  LockFds[CHOOSE k \in free : \A l \in free : k <= l]

\* open(O_CREAT): a missing lock file is made, and is empty, which is no mark that anybody trusts.
OpenLock(w, f) ==
  /\ pc[w][f] = "OpenLock"
  /\ LET k == NextLockFd
     IN  /\ fs' = IF FsExists(fs, "lock") THEN FsOpen(fs, k, "lock") ELSE FsCreate(fs, k, "lock")
         /\ lock' = [lock EXCEPT ![w] = k]
  /\ Goto(w, f, "LockTry")
  /\ UNCHANGED <<job, flag, inherited, left, known>>

LockTry(w, f) ==
  /\ pc[w][f] = "LockTry"
  /\ IF FsLockFree(fs, lock[w])
     THEN /\ fs' = FsLock(fs, lock[w])
          /\ Goto(w, f, "CheckLock")
          /\ UNCHANGED flag
     ELSE /\ flag' = [flag EXCEPT ![w] = ""]
          /\ Goto(w, f, "Sleep")
          /\ UNCHANGED fs
  /\ UNCHANGED <<job, lock, inherited, left, known>>

CheckLock(w, f) ==
  /\ pc[w][f] = "CheckLock"
  /\ Goto(w, f, IF FsIsNamed(fs, lock[w], "lock") THEN FirstStep(job[w][f].op) ELSE "CloseLock")
  /\ UNCHANGED <<fs, job, flag, lock, inherited, left, known>>

\* The only step that waits.  The last one gives up: nothing was changed (D14).
Sleep(w, f) ==
  /\ pc[w][f] = "Sleep"
  /\ IF job[w][f].tries + 1 = MaxTries
     THEN /\ Goto(w, f, "idle")
          /\ job' = [job EXCEPT ![w][f] = NoJob]
          /\ UNCHANGED flag
     ELSE /\ job' = [job EXCEPT ![w][f].tries = @ + 1]
          /\ Attempt(w, f)
  /\ UNCHANGED <<fs, lock, inherited, left, known>>

Unlock(w, f) ==
  /\ pc[w][f] = "Unlock"
  /\ fs' = FsUnlock(fs, lock[w])
  /\ Return(w, f, job[w][f])
  /\ UNCHANGED <<lock, inherited, left>>

(***************************************************************************)
(* A description lives, and keeps its lock, until its last copy is closed; *)
(* a fork may have made another copy.                                      *)
(***************************************************************************)
Copies(k, except) ==
  {v \in Workers : inherited[v] = k} \cup {v \in Workers \ {except} : lock[v] = k}

CloseLock(w, f) ==
  /\ pc[w][f] = "CloseLock"
  /\ fs' = IF Copies(lock[w], w) = {} THEN FsClose(fs, lock[w]) ELSE fs
  /\ lock' = [lock EXCEPT ![w] = None]
  /\ IF job[w][f].mode = "leaving"
     THEN Return(w, f, job[w][f])
     ELSE Goto(w, f, "OpenLock") /\ UNCHANGED <<job, flag, known>>
  /\ UNCHANGED <<inherited, left>>

-----------------------------------------------------------------------------
(***************************************************************************)
(* Faults of this part: a step that raises without having had an effect.   *)
(* Cancellation is the same to the program.  A close that fails has closed *)
(* all the same (Linux), and a sleep cannot fail.                          *)
(***************************************************************************)
FailLock(w, f) ==
  /\ pc[w][f] \in {"OpenLock", "LockTry", "CheckLock", "Unlock"}
  /\ Spend("fails")
  /\ CASE pc[w][f] \in {"OpenLock", "LockTry"} -> Return(w, f, [job[w][f] EXCEPT !.err = TRUE])
       [] pc[w][f] = "CheckLock" ->
            /\ job' = [job EXCEPT ![w][f].err = TRUE, ![w][f].mode = "leaving"]
            /\ Goto(w, f, "CloseLock") /\ UNCHANGED <<flag, known>>
       [] pc[w][f] = "Unlock" ->
            /\ job' = [job EXCEPT ![w][f].mode = "leaving"]
            /\ Goto(w, f, "CloseLock") /\ UNCHANGED <<flag, known>>
  /\ UNCHANGED <<fs, lock, inherited>>

\* What is left when worker w is gone and its memory with it.  The kernel closes what it had open.
Gone(w, f0) ==
  LET shared == {k \in {lock[w], inherited[w]} :
                   \E v \in Workers \ {w} : k \in {lock[v], inherited[v]}}
      own == ({lock[w], inherited[w]} \ shared) \ {None}
      mine == own \cup {DataFd[w][f] : f \in Fibers} \cup {StagingFd[w][f] : f \in Fibers}
  IN  /\ fs' = FsCloseAll(f0, mine)
      /\ pc' = [pc EXCEPT ![w] = [f \in Fibers |-> "down"]]
      /\ job' = [job EXCEPT ![w] = [f \in Fibers |-> NoJob]]
      /\ flag' = [flag EXCEPT ![w] = ""]
      /\ lock' = [lock EXCEPT ![w] = None]
      /\ inherited' = [inherited EXCEPT ![w] = None]
      /\ UNCHANGED known

Resting == {"idle", "down"}
Quiet(w) == \A f \in Fibers : pc[w][f] \in Resting

\* SIGKILL, the OOM killer, a fault of the interpreter.  Killing a worker between calls only
\* forgets a descriptor, so it is left out.
Kill(w) == ~Quiet(w) /\ Spend("kills") /\ Gone(w, fs)

Restart(w) ==
  /\ \A f \in Fibers : pc[w][f] = "down"
  /\ pc' = [pc EXCEPT ![w] = [f \in Fibers |-> "idle"]]
  /\ UNCHANGED <<fs, job, flag, lock, inherited, left, known>>

(***************************************************************************)
(* Fork: the child begins with the parent's description open.  Before      *)
(* anything else runs in it, the at-fork hook closes that copy             *)
(* (DropInherited), and the child opens its own when it needs one (D23).   *)
(* Inherited data descriptors are left out: they carry no lock, and an     *)
(* inode that stays open a little longer changes nothing that is read.     *)
(***************************************************************************)
Fork(w, v) ==
  /\ w # v /\ lock[w] # None /\ \A f \in Fibers : pc[v][f] = "down"
  /\ Spend("forks")
  /\ pc' = [pc EXCEPT ![v] = [f \in Fibers |-> "forked"]]
  /\ inherited' = [inherited EXCEPT ![v] = lock[w]]
  /\ UNCHANGED <<fs, job, flag, lock, known>>

DropInherited(v) ==
  /\ inherited[v] # None
  /\ LET last == \A u \in Workers : lock[u] # inherited[v] /\ (u # v => inherited[u] # inherited[v])
     IN  fs' = IF last THEN FsClose(fs, inherited[v]) ELSE fs
  /\ inherited' = [inherited EXCEPT ![v] = None]
  /\ pc' = [pc EXCEPT ![v] = [f \in Fibers |-> "idle"]]
  /\ UNCHANGED <<job, flag, lock, left, known>>

(***************************************************************************)
(* Somebody else deletes the lock file, or puts an empty one in its place, *)
(* which is the same, since OpenLock makes an empty one.  While nobody     *)
(* holds the lock CheckLock makes this harmless; while somebody does,      *)
(* nothing can, and an old copy with a clean mark lies about the store     *)
(* (D24): LockBroken and DeadTasksBroken have models of both.              *)
(***************************************************************************)
DeleteLock ==
  /\ FsExists(fs, "lock") /\ fs.lk = {}
  /\ Spend("meddles")
  /\ fs' = FsUnlink(fs, "lock")
  /\ UNCHANGED <<pc, job, flag, lock, inherited, known>>

\* Nothing is left to do.  An explicit loop, so that deadlock checking stays on.
Finished == /\ left.calls = 0 /\ \A w \in Workers, f \in Fibers : pc[w][f] = "idle"
            /\ UNCHANGED vars

-----------------------------------------------------------------------------
LockInit(fs0) ==
  /\ fs = fs0
  /\ pc = [w \in Workers |-> [f \in Fibers |-> "down"]]
  /\ job = [w \in Workers |-> [f \in Fibers |-> NoJob]]
  /\ flag = [w \in Workers |-> ""]
  /\ lock = [w \in Workers |-> None]
  /\ inherited = [w \in Workers |-> None]
  /\ left = [b \in DOMAIN Budget \cup {"calls"} |->
               IF b = "calls" THEN Len(Plan) ELSE Budget[b]]
  /\ known = [r \in Records |-> IF r \in SetOf(FsSeen(fs0, "live")) THEN "present"
                                ELSE "absent"]

\* The steps of the engine, without any fault.
LockStep(w, f) ==
  \/ OpenLock(w, f) \/ LockTry(w, f) \/ CheckLock(w, f) \/ CloseLock(w, f)
  \/ Sleep(w, f) \/ Unlock(w, f)

Init == LockInit(FsEmpty)

Next ==
  \/ \E w \in Workers, f \in Fibers : Call(w, f) \/ LockStep(w, f) \/ FailLock(w, f)
  \/ \E w \in Workers : Kill(w) \/ Restart(w) \/ DropInherited(w)
  \/ \E w \in Workers, v \in Workers : Fork(w, v)
  \/ DeleteLock
  \/ Finished

Fairness ==
  /\ \A w \in Workers, f \in Fibers : WF_vars(LockStep(w, f))
  /\ \A w \in Workers : WF_vars(DropInherited(w))

LockSpec == Init /\ [][Next]_vars /\ Fairness

-----------------------------------------------------------------------------
LockPcs == {"OpenLock", "LockTry", "CheckLock", "CloseLock", "Sleep", "idle", "down", "forked"}
Reads(w, f) == job[w][f].op = "list" /\ pc[w][f] \in {"ReadLive", "CloseData"}
Inside(w, f) == pc[w][f] \notin LockPcs /\ ~Reads(w, f)

LockTypeOK ==
  /\ FsTypeOK(fs)
  /\ \A w \in Workers : /\ flag[w] \in Fibers \cup {""}
                        /\ lock[w] \in AllLockFds \cup {None}
                        /\ \A k \in {lock[w], inherited[w]} \ {None} : fs.fd[k] # 0
                        /\ \A f \in Fibers : /\ pc[w][f] \in Resting => job[w][f] = NoJob
                                             /\ job[w][f].tries < MaxTries
                                             /\ pc[w][f] = "forked" <=> inherited[w] # None
  /\ \A k \in AllLockFds : fs.fd[k] # 0 => \E w \in Workers : k \in {lock[w], inherited[w]}
  /\ known \in [Records -> {"absent", "adding", "present", "removing"}]

\* Two fibers, of one worker or of two, are never inside together (D13, D15).
MutualExclusion ==
  \A w, v \in Workers, f, g \in Fibers :
    Inside(w, f) /\ Inside(v, g) => w = v /\ f = g

\* Nobody unlocks another's lock: a caller that is inside holds flag and lock (D10, D15).
HolderKeepsLock ==
  \A w \in Workers, f \in Fibers : Inside(w, f) => flag[w] = f /\ lock[w] \in fs.lk

\* A time-out changes nothing (D14).
TimeoutHarmless ==
  [][\A w \in Workers, f \in Fibers :
       pc[w][f] = "Sleep" /\ pc'[w][f] = "idle" => UNCHANGED <<fs, flag, lock, known>>]_vars

\* A call ends: with success, error or time-out, unless its worker dies (D14).
CallEnds ==
  \A w \in Workers, f \in Fibers : pc[w][f] \notin Resting ~> pc[w][f] \in Resting

\* A lock is never held for ever.  Calls are finite in number here, so that it is free in between
\* at last; with a fair supply of calls the statement would be one per description.
LockFreed == fs.lk # {} ~> fs.lk = {}

-----------------------------------------------------------------------------
(***************************************************************************)
(* What must happen, and not only what must not.                           *)
(***************************************************************************)
\* A flag that is set belongs to a call that runs: a leaked one would stop every later call.  A
\* list that reads has given it back, and the lock as well (IdleHoldsNothing, D36).
FlagHasOwner ==
  \A w \in Workers : flag[w] # "" => /\ pc[w][flag[w]] \notin Resting \cup {"Sleep", "forked"}
                                     /\ ~Reads(w, flag[w])

\* Where no call runs, the lock is free.
IdleHoldsNothing ==
  \A w \in Workers : flag[w] = "" /\ lock[w] # None => lock[w] \notin fs.lk

\* A call waits only for another one: a free lock can be taken at once.
WaitsForSomebody ==
  [][\A w \in Workers, f \in Fibers :
       pc[w][f] # "Sleep" /\ pc'[w][f] = "Sleep" =>
         flag[w] \notin {"", f} \/ (lock[w] # None /\ ~FsLockFree(fs, lock[w]))]_vars

\* A call gives up after MaxTries sleeps and not before, since each sleep counts.
WaitsLongEnough ==
  [][\A w \in Workers, f \in Fibers : pc[w][f] = "Sleep" =>
       /\ pc'[w][f] = "idle" => job[w][f].tries + 1 >= MaxTries
       /\ pc'[w][f] \in {"OpenLock", "LockTry"} => job'[w][f].tries = job[w][f].tries + 1]_vars

\* A call fails only when one of its steps has failed.
ErrorsHaveCauses ==
  left.fails = Budget.fails => \A w \in Workers, f \in Fibers : ~job[w][f].err

\* A step that fails ends its call, and with an error unless the call has done its work.
FailuresAreTold ==
  [][left'.fails < left.fails => \E w \in Workers, f \in Fibers :
       /\ pc'[w][f] # pc[w][f]
       /\ \/ pc'[w][f] = "idle"
          \/ job'[w][f].mode = "leaving" /\ (Inside(w, f) \/ job'[w][f].err)]_vars

\* A call that finds its lock file replaced opens the new one; only a call that fails ends there.
ReplacedIsReopened ==
  [][\A w \in Workers, f \in Fibers :
       pc[w][f] = "CloseLock" /\ pc'[w][f] \notin {"CloseLock", "down"} =>
         (pc'[w][f] = "idle" <=> job[w][f].mode = "leaving")]_vars

\* A worker that is down can start again.
CanStart ==
  \A w \in Workers : (\A f \in Fibers : pc[w][f] = "down") =>
                        ENABLED (Restart(w) /\ \A f \in Fibers : pc'[w][f] = "idle")

\* Each call of the plan can be made, and each sleep brings it nearer to its time-out.
CanCall ==
  \A w \in Workers, f \in Fibers :
    /\ pc[w][f] = "idle" /\ left.calls > 0 => \A c \in Plan[Len(Plan) - left.calls + 1] :
         ENABLED (Call(w, f) /\ <<job'[w][f].op, job'[w][f].rec>> = c)
    /\ pc[w][f] = "Sleep" =>
         ENABLED (Sleep(w, f) /\ (pc'[w][f] = "idle" \/ job'[w][f].tries = job[w][f].tries + 1))

THEOREM LockSpec => [](LockTypeOK /\ MutualExclusion /\ HolderKeepsLock /\ CanCall)
THEOREM LockSpec => [](FlagHasOwner /\ IdleHoldsNothing /\ ErrorsHaveCauses /\ CanStart)
THEOREM LockSpec => TimeoutHarmless /\ WaitsForSomebody /\ WaitsLongEnough
THEOREM LockSpec => FailuresAreTold /\ ReplacedIsReopened
THEOREM LockSpec => CallEnds /\ LockFreed
=============================================================================
