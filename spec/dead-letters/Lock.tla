-------------------------------- MODULE Lock --------------------------------
(***************************************************************************)
(* The lock of the dead-letter store, as core/lock.py takes it.  Each      *)
(* action is one system call.  DeadTasks.tla adds the steps that a call    *)
(* takes while it holds the lock.                                          *)
(*                                                                         *)
(* A worker is a process, and a fiber is one of its threads.  Each call    *)
(* opens the lock file for itself, so flock excludes threads just as it    *)
(* excludes processes, and a worker remembers nothing between its calls.   *)
(* SharedLock.tla has the original design, whose threads share one         *)
(* descriptor.  GroupCommit.tla has the order in which threads wait.       *)
(***************************************************************************)
EXTENDS Lines

CONSTANTS
  Workers, Fibers,
  Program,   \* the steps of each kind of call; they begin with Enter and contain Leave
  MaxTries,  \* the number of attempts before a call times out
  LockFds,   \* a sequence of descriptors for the lock file
  Plan,      \* the n-th call is any <<kind, record>> in Plan[n], and any fiber may make it
  Budget     \* how often each kind of fault may happen, and how often all together

VARIABLES
  fs,         \* the file system of FileSystem.tla
  pc,         \* per fiber: its next step, or "idle"
  job,        \* per fiber: the local variables of its call
  lock,       \* per fiber: its descriptor of the lock file, or None
  inherited,  \* the descriptors of which a forked child still has a copy
  left,       \* what is left of Budget and of Plan
  known       \* history: what callers may rely on, per record

vars == <<fs, pc, job, lock, inherited, left, known>>
History == <<known>>

Enter == <<"OpenLock", "Lock", "CheckLock">>
Leave == <<"Unlock", "CloseLock">>

NoJob == [op |-> "", rec |-> "",  \* the kind of the call, and its argument
          todo |-> << >>,         \* the steps that follow pc
          tries |-> 0,            \* the attempts on the lock that have failed
          outcome |-> "ok",       \* or "error" or "timeout", while the call cleans up
          \* Only DeadTasks.tla uses the other fields.
          end |-> 0,              \* the offset up to which the call reads or keeps the live file
          buf |-> << >>,          \* the cells that it has read
          sent |-> 0,             \* how many cells a short write has taken
          needless |-> FALSE,     \* a removal has found a clean flag, and not yet its record
          there |-> << >>]        \* history: the lines that a listing must return

LiveFd(w, f) == Id(<<w, f, "d">>)
CopyFd(w, f) == Id(<<w, f, "s">>)
LockFdsUpTo(n) == [k \in 1..n |-> Id(<<"k", k>>)]
AllNames == {"live", "tmp", "lock"}
AllFds == Range(LockFds) \cup UNION {{LiveFd(w, f), CopyFd(w, f)} : w \in Workers, f \in Fibers}
IsOpen(d) == fs.fd[d] # 0
LockFdsOf(ws) == {lock[w][f] : w \in ws, f \in Fibers} \ {None}

Pending(w, f) == {pc[w][f]} \cup Range(job[w][f].todo)
Holds(w, f) == "Unlock" \in Pending(w, f) /\ Pending(w, f) \cap {"Lock", "CheckLock"} = {}
IsRunning(w) == \E f \in Fibers : pc[w][f] # "idle"

\* The call continues with these steps and the local variables j.  It returns if no step is left.
GoOn(w, f, steps, j) ==
  /\ pc' = [pc EXCEPT ![w][f] = IF steps = << >> THEN "idle" ELSE Head(steps)]
  /\ job' = [job EXCEPT ![w][f] = IF steps = << >> THEN NoJob ELSE [j EXCEPT !.todo = Tail(steps)]]
GoNext(w, f) == GoOn(w, f, job[w][f].todo, job[w][f])

\* Budgets are guards and not a CONSTRAINT, because that could hide a violation of liveness.
Spend(what) == /\ left[what] > 0 /\ left.faults > 0
               /\ left' = [left EXCEPT ![what] = @ - 1, !.faults = @ - 1]

(***************************************************************************)
(* The variable `known` remembers what callers were told of each record.   *)
(* They can rely on "present" and "absent".  The values "adding" and       *)
(* "removing" mean that a change has become visible, but was not           *)
(* acknowledged.  A listing guarantees only one thing: if it misses a      *)
(* record whose add has failed, then that record never appears (D29).      *)
(***************************************************************************)
AfterUnlock(j) ==
  CASE j.outcome # "ok" -> known
    [] j.outcome = "ok" /\ j.op = "add" -> [known EXCEPT ![j.rec] = "present"]
    [] j.outcome = "ok" /\ j.op = "remove" -> [known EXCEPT ![j.rec] = "absent"]
    [] j.outcome = "ok" /\ j.op = "list" ->
         [r \in Records |-> IF known[r] = "adding" /\ r \notin SetOf(j.there) THEN "absent"
                            ELSE known[r]]
    [] OTHER -> known

-----------------------------------------------------------------------------
\* THE STEPS.
Call(w, f) ==
  /\ pc[w][f] = "idle" /\ left.calls > 0
  /\ left' = [left EXCEPT !.calls = @ - 1]
  /\ \E c \in Plan[Len(Plan) - left.calls + 1] :
       GoOn(w, f, Program[c[1]], [NoJob EXCEPT !.op = c[1], !.rec = c[2]])
  /\ UNCHANGED <<fs, lock, inherited, known>>

NextLockFd == LockFds[CHOOSE k \in DOMAIN LockFds :
                        ~IsOpen(LockFds[k]) /\ \A l \in 1..(k - 1) : IsOpen(LockFds[l])]

\* A missing lock file is created.  It is empty, which counts as a dirty flag.
OpenLock(w, f) ==
  /\ pc[w][f] = "OpenLock" /\ GoNext(w, f)
  /\ fs' = FsCreate(fs, NextLockFd, "lock")
  /\ lock' = [lock EXCEPT ![w][f] = NextLockFd]
  /\ UNCHANGED <<inherited, left, known>>

\* An attempt has failed.  The call closes its descriptor, and then begins again or times out.
TryAgain(w, f) ==
  LET j == job[w][f]
  IN  IF j.tries + 1 = MaxTries THEN GoOn(w, f, <<"CloseLock">>, [j EXCEPT !.outcome = "timeout"])
      ELSE GoOn(w, f, <<"CloseLock", "Sleep">> \o Program[j.op], [j EXCEPT !.tries = @ + 1])

Lock(w, f) ==
  /\ pc[w][f] = "Lock"
  /\ IF FsLockFree(fs, lock[w][f]) THEN fs' = FsLock(fs, lock[w][f]) /\ GoNext(w, f)
     ELSE UNCHANGED fs /\ TryAgain(w, f)
  /\ UNCHANGED <<lock, inherited, left, known>>

\* A lock on a file that somebody has deleted excludes nobody (D24).
CheckLock(w, f) ==
  /\ pc[w][f] = "CheckLock"
  /\ IF FsIsNamed(fs, lock[w][f], "lock")
     THEN GoOn(w, f, job[w][f].todo, [job[w][f] EXCEPT !.tries = 0])
     ELSE TryAgain(w, f)
  /\ UNCHANGED <<fs, lock, inherited, left, known>>

Sleep(w, f) == pc[w][f] = "Sleep" /\ GoNext(w, f) /\ UNCHANGED <<fs, lock, inherited, left, known>>

\* The result of the call is certain from here on.
Unlock(w, f) ==
  /\ pc[w][f] = "Unlock" /\ GoNext(w, f)
  /\ fs' = FsUnlock(fs, lock[w][f])
  /\ known' = AfterUnlock(job[w][f])
  /\ UNCHANGED <<lock, inherited, left>>

\* A descriptor keeps its lock until its last copy is closed, and a fork makes copies.
LockClosed(w, f) == /\ fs' = FsCloseAll(fs, {lock[w][f]} \ inherited)
                    /\ lock' = [lock EXCEPT ![w][f] = None]
CloseLock(w, f) ==
  /\ pc[w][f] = "CloseLock" /\ GoNext(w, f) /\ LockClosed(w, f)
  /\ UNCHANGED <<inherited, left, known>>

-----------------------------------------------------------------------------
\* THE FAULTS.  After an error, the `with` blocks of the code release what the call has open.
Cleanup(w, f) ==
  LET If(condition, steps) == IF condition THEN steps ELSE << >>
  IN  If(IsOpen(LiveFd(w, f)), <<"CloseLive">>)
      \o If(IsOpen(CopyFd(w, f)), <<"UnlinkCopy", "CloseCopy">>)
      \o If(Holds(w, f), <<"Unlock">>)
      \o If(lock[w][f] # None, <<"CloseLock">>)
Raise(w, f) ==
  GoOn(w, f, Cleanup(w, f),
       [NoJob EXCEPT !.op = job[w][f].op, !.rec = job[w][f].rec, !.outcome = "error"])

FailToLock(w, f) ==
  /\ pc[w][f] \in Range(Enter) /\ Spend("fails") /\ Raise(w, f)
  /\ UNCHANGED <<fs, lock, inherited, known>>

\* The code ignores these errors.  A close that fails has still closed the file and freed the lock.
FailToUnlock(w, f) ==
  /\ pc[w][f] \in Range(Leave) /\ Spend("fails") /\ GoNext(w, f)
  /\ IF pc[w][f] = "Unlock" THEN known' = AfterUnlock(job[w][f]) /\ UNCHANGED <<fs, lock>>
     ELSE LockClosed(w, f) /\ UNCHANGED known
  /\ UNCHANGED inherited

\* The calls of the workers ws end without a result.  The workers start again at once.
Vanish(ws) ==
  /\ pc' = [w \in Workers |-> IF w \in ws THEN [f \in Fibers |-> "idle"] ELSE pc[w]]
  /\ job' = [w \in Workers |-> IF w \in ws THEN [f \in Fibers |-> NoJob] ELSE job[w]]
  /\ lock' = [w \in Workers |-> IF w \in ws THEN [f \in Fibers |-> None] ELSE lock[w]]
  /\ UNCHANGED known
\* The kernel closes the files that the dead worker w had open in the file system g.
Reaped(g, w) ==
  FsCloseAll(g, (LockFdsOf({w}) \ inherited)
                \cup UNION {{LiveFd(w, f), CopyFd(w, f)} : f \in Fibers})

Kill(w) == /\ IsRunning(w) /\ Spend("kills") /\ Vanish({w})
           /\ fs' = Reaped(fs, w) /\ UNCHANGED inherited

\* A forked child first closes its copies (D23).  From then on, it is a worker like any other.
Fork(w) == /\ inherited = {} /\ LockFdsOf({w}) # {} /\ Spend("forks")
           /\ inherited' = LockFdsOf({w}) /\ UNCHANGED <<fs, pc, job, lock, known>>
DropInherited == /\ inherited # {} /\ inherited' = {}
                 /\ fs' = FsCloseAll(fs, inherited \ LockFdsOf(Workers))
                 /\ UNCHANGED <<pc, job, lock, left, known>>

\* Another program deletes the lock file.  Nothing can make that safe while the lock is held, as
\* the model LockDeletedWhileHeld shows.
DeleteLock == /\ FsExists(fs, "lock") /\ fs.lk = {} /\ Spend("meddles")
              /\ fs' = FsUnlink(fs, "lock") /\ UNCHANGED <<pc, job, lock, inherited, known>>

\* This final step lets TLC report every other state without a successor as a deadlock.
Finished == left.calls = 0 /\ (\A w \in Workers : ~IsRunning(w)) /\ UNCHANGED vars

-----------------------------------------------------------------------------
LockInit(fs0) ==
  /\ fs = fs0 /\ inherited = {}
  /\ pc = [w \in Workers |-> [f \in Fibers |-> "idle"]]
  /\ job = [w \in Workers |-> [f \in Fibers |-> NoJob]]
  /\ lock = [w \in Workers |-> [f \in Fibers |-> None]]
  /\ left = [b \in DOMAIN Budget \cup {"calls"} |-> IF b = "calls" THEN Len(Plan) ELSE Budget[b]]
  /\ known = [r \in Records |-> IF r \in SetOf(FsSeen(fs0, "live")) THEN "present" ELSE "absent"]
Init == LockInit(FsEmpty)

LockStep(w, f) == \/ OpenLock(w, f) \/ Lock(w, f) \/ CheckLock(w, f) \/ Sleep(w, f)
                  \/ Unlock(w, f) \/ CloseLock(w, f)

Next == \/ \E w \in Workers, f \in Fibers :
             Call(w, f) \/ LockStep(w, f) \/ FailToLock(w, f) \/ FailToUnlock(w, f)
        \/ \E w \in Workers : Kill(w) \/ Fork(w)
        \/ DropInherited \/ DeleteLock \/ Finished

Fairness == /\ \A w \in Workers, f \in Fibers : WF_vars(LockStep(w, f))
            /\ WF_vars(DropInherited)
LockSpec == Init /\ [][Next]_vars /\ Fairness

-----------------------------------------------------------------------------
\* THE GUARANTEES.  Two calls never hold the lock together, in one worker or in two (D13, D15).
MutualExclusion ==
  \A w, v \in Workers, f, g \in Fibers : Holds(w, f) /\ Holds(v, g) => w = v /\ f = g

\* SELF-CHECK.  The kernel agrees with Holds, which the clean-up of a call relies on.
HolderKeepsLock == \A w \in Workers, f \in Fibers : Holds(w, f) => lock[w][f] \in fs.lk

\* Every open descriptor belongs to a running call, or to a child that is about to close it.
NothingLeaks ==
  \A d \in {e \in AllFds : IsOpen(e)} \ inherited :
    \E w \in Workers, f \in Fibers :
      pc[w][f] # "idle" /\ d \in {lock[w][f], LiveFd(w, f), CopyFd(w, f)}

\* A call raises an error only if one of its system calls has failed.
ErrorsHaveCauses ==
  left.fails = Budget.fails => \A w \in Workers, f \in Fibers : job[w][f].outcome # "error"

\* An attempt fails only if the lock is taken or the lock file was deleted, and changes nothing.
WaitsForSomebody ==
  [][\A w \in Workers, f \in Fibers :
       (job'[w][f].tries > job[w][f].tries
          \/ (job[w][f].outcome = "ok" /\ job'[w][f].outcome = "timeout"))
         => /\ fs.lk \ {lock[w][f]} # {} \/ ~FsIsNamed(fs, lock[w][f], "lock")
            /\ UNCHANGED <<fs, known>>]_vars

CallEnds == \A w \in Workers, f \in Fibers : pc[w][f] # "idle" ~> pc[w][f] = "idle"
LockFreed == fs.lk # {} ~> fs.lk = {}

THEOREM LockSpec => [](MutualExclusion /\ HolderKeepsLock /\ NothingLeaks /\ ErrorsHaveCauses)
THEOREM LockSpec => WaitsForSomebody /\ CallEnds /\ LockFreed
=============================================================================
