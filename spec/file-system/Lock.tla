-------------------------------- MODULE Lock --------------------------------
(***************************************************************************)
(* The lock of the dead-letter store, as core/lock.py takes it.  Each      *)
(* action is one system call.  DeadTasks.tla adds the steps that a call    *)
(* takes while it holds the lock.                                          *)
(*                                                                         *)
(* A worker is a process with one or more threads.  Each call opens the    *)
(* lock file for itself, so flock excludes threads just as it excludes     *)
(* processes, and a worker remembers nothing between its calls.            *)
(* GroupCommit.tla has the order in which threads wait.                    *)
(***************************************************************************)
EXTENDS Lines

CONSTANTS
  Workers, Threads,
  Program,   \* the steps of each kind of call; they begin with Enter and contain Leave
  MaxTries,  \* the number of attempts before a call times out
  LockFds,   \* a sequence of descriptors for the lock file
  Plan,      \* the n-th call is any <<kind, record>> in Plan[n], and any thread may make it
  Budget     \* how often each kind of fault may happen, and how often all together

ASSUME /\ Workers # {} /\ Threads # {} /\ MaxTries \in Nat \ {0}
       /\ {"faults", "kills", "fails", "forks", "meddles"} \subseteq DOMAIN Budget
       /\ \A kind \in DOMAIN Budget : Budget[kind] \in Nat

VARIABLES
  fs,         \* the file system of FileSystem.tla
  pc,         \* per thread: its next step, or "idle"
  job,        \* per thread: the local variables of its call
  lock,       \* per thread: its descriptor of the lock file, or None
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

LiveFd(w, t) == Id(<<w, t, "live">>)
CopyFd(w, t) == Id(<<w, t, "copy">>)
LockFdsUpTo(n) == [k \in 1..n |-> Id(<<"lock", k>>)]
AllNames == {"live", "tmp", "lock"}
AllFds == Range(LockFds) \cup UNION {{LiveFd(w, t), CopyFd(w, t)} : w \in Workers, t \in Threads}
IsOpen(d) == fs.fd[d] # 0
LockFdsOf(ws) == {lock[w][t] : w \in ws, t \in Threads} \ {None}

Pending(w, t) == {pc[w][t]} \cup Range(job[w][t].todo)
Holds(w, t) == "Unlock" \in Pending(w, t) /\ Pending(w, t) \cap {"Lock", "CheckLock"} = {}
IsRunning(w) == \E t \in Threads : pc[w][t] # "idle"

\* The call continues with these steps and the local variables j.  It returns if no step is left.
GoOn(w, t, steps, j) ==
  /\ pc' = [pc EXCEPT ![w][t] = IF steps = << >> THEN "idle" ELSE Head(steps)]
  /\ job' = [job EXCEPT ![w][t] = IF steps = << >> THEN NoJob ELSE [j EXCEPT !.todo = Tail(steps)]]
GoNext(w, t) == GoOn(w, t, job[w][t].todo, job[w][t])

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
Call(w, t) ==
  /\ pc[w][t] = "idle" /\ left.calls > 0
  /\ left' = [left EXCEPT !.calls = @ - 1]
  /\ \E c \in Plan[Len(Plan) - left.calls + 1] :
       GoOn(w, t, Program[c[1]], [NoJob EXCEPT !.op = c[1], !.rec = c[2]])
  /\ UNCHANGED <<fs, lock, inherited, known>>

NextLockFd == LockFds[CHOOSE k \in DOMAIN LockFds :
                        ~IsOpen(LockFds[k]) /\ \A l \in 1..(k - 1) : IsOpen(LockFds[l])]

\* A missing lock file is created.  It is empty, which counts as a dirty flag.
OpenLock(w, t) ==
  /\ pc[w][t] = "OpenLock" /\ GoNext(w, t)
  /\ fs' = FsCreate(fs, NextLockFd, "lock")
  /\ lock' = [lock EXCEPT ![w][t] = NextLockFd]
  /\ UNCHANGED <<inherited, left, known>>

\* An attempt has failed.  The call closes its descriptor, and then begins again or times out.
TryAgain(w, t) ==
  LET j == job[w][t]
  IN  IF j.tries + 1 = MaxTries THEN GoOn(w, t, <<"CloseLock">>, [j EXCEPT !.outcome = "timeout"])
      ELSE GoOn(w, t, <<"CloseLock", "Sleep">> \o Program[j.op], [j EXCEPT !.tries = @ + 1])

Lock(w, t) ==
  /\ pc[w][t] = "Lock"
  /\ IF FsLockFree(fs, lock[w][t]) THEN fs' = FsLock(fs, lock[w][t]) /\ GoNext(w, t)
     ELSE UNCHANGED fs /\ TryAgain(w, t)
  /\ UNCHANGED <<lock, inherited, left, known>>

\* A lock on a file that somebody has deleted excludes nobody (D24).
CheckLock(w, t) ==
  /\ pc[w][t] = "CheckLock"
  /\ IF FsIsNamed(fs, lock[w][t], "lock")
     THEN GoOn(w, t, job[w][t].todo, [job[w][t] EXCEPT !.tries = 0])
     ELSE TryAgain(w, t)
  /\ UNCHANGED <<fs, lock, inherited, left, known>>

Sleep(w, t) == pc[w][t] = "Sleep" /\ GoNext(w, t) /\ UNCHANGED <<fs, lock, inherited, left, known>>

\* The result of the call is certain from here on.
Unlock(w, t) ==
  /\ pc[w][t] = "Unlock" /\ GoNext(w, t)
  /\ fs' = FsUnlock(fs, lock[w][t])
  /\ known' = AfterUnlock(job[w][t])
  /\ UNCHANGED <<lock, inherited, left>>

\* A descriptor keeps its lock until its last copy is closed, and a fork makes copies.
LockClosed(w, t) == /\ fs' = FsCloseAll(fs, {lock[w][t]} \ inherited)
                    /\ lock' = [lock EXCEPT ![w][t] = None]
CloseLock(w, t) ==
  /\ pc[w][t] = "CloseLock" /\ GoNext(w, t) /\ LockClosed(w, t)
  /\ UNCHANGED <<inherited, left, known>>

-----------------------------------------------------------------------------
\* THE FAULTS.  After an error, the `with` blocks of the code release what the call has open.
Cleanup(w, t) ==
  LET If(condition, steps) == IF condition THEN steps ELSE << >>
  IN  If(IsOpen(LiveFd(w, t)), <<"CloseLive">>)
      \o If(IsOpen(CopyFd(w, t)), <<"UnlinkCopy", "CloseCopy">>)
      \o If(Holds(w, t), <<"Unlock">>)
      \o If(lock[w][t] # None, <<"CloseLock">>)
Raise(w, t) ==
  GoOn(w, t, Cleanup(w, t),
       [NoJob EXCEPT !.op = job[w][t].op, !.rec = job[w][t].rec, !.outcome = "error"])

FailToLock(w, t) ==
  /\ pc[w][t] \in Range(Enter) /\ Spend("fails") /\ Raise(w, t)
  /\ UNCHANGED <<fs, lock, inherited, known>>

\* The code ignores these errors.  A close that fails has still closed the file and freed the lock.
FailToUnlock(w, t) ==
  /\ pc[w][t] \in Range(Leave) /\ Spend("fails") /\ GoNext(w, t)
  /\ IF pc[w][t] = "Unlock" THEN known' = AfterUnlock(job[w][t]) /\ UNCHANGED <<fs, lock>>
     ELSE LockClosed(w, t) /\ UNCHANGED known
  /\ UNCHANGED inherited

\* The calls of the workers ws end without a result.  The workers start again at once.
Vanish(ws) ==
  /\ pc' = [w \in Workers |-> IF w \in ws THEN [t \in Threads |-> "idle"] ELSE pc[w]]
  /\ job' = [w \in Workers |-> IF w \in ws THEN [t \in Threads |-> NoJob] ELSE job[w]]
  /\ lock' = [w \in Workers |-> IF w \in ws THEN [t \in Threads |-> None] ELSE lock[w]]
  /\ UNCHANGED known
\* The kernel closes the files that the dead worker w had open in the file system g.
Reaped(g, w) ==
  FsCloseAll(g, (LockFdsOf({w}) \ inherited)
                \cup UNION {{LiveFd(w, t), CopyFd(w, t)} : t \in Threads})

Kill(w) == /\ IsRunning(w) /\ Spend("kills") /\ Vanish({w})
           /\ fs' = Reaped(fs, w) /\ UNCHANGED inherited

\* A forked child first closes its copies (D23).  From then on, it is a worker like any other.
Fork(w) == /\ inherited = {} /\ LockFdsOf({w}) # {} /\ Spend("forks")
           /\ inherited' = LockFdsOf({w}) /\ UNCHANGED <<fs, pc, job, lock, known>>
DropInherited == /\ inherited # {} /\ inherited' = {}
                 /\ fs' = FsCloseAll(fs, inherited \ LockFdsOf(Workers))
                 /\ UNCHANGED <<pc, job, lock, left, known>>

\* Another program deletes the lock file.  Nothing can make that safe while the lock is held, as
\* the model LockBrokenDeletedWhileHeld shows.
DeleteLock == /\ FsExists(fs, "lock") /\ fs.lk = {} /\ Spend("meddles")
              /\ fs' = FsUnlink(fs, "lock") /\ UNCHANGED <<pc, job, lock, inherited, known>>

\* This final step lets TLC report every other state without a successor as a deadlock.
Finished == left.calls = 0 /\ (\A w \in Workers : ~IsRunning(w)) /\ UNCHANGED vars

-----------------------------------------------------------------------------
LockInit(fs0) ==
  /\ fs = fs0 /\ inherited = {}
  /\ pc = [w \in Workers |-> [t \in Threads |-> "idle"]]
  /\ job = [w \in Workers |-> [t \in Threads |-> NoJob]]
  /\ lock = [w \in Workers |-> [t \in Threads |-> None]]
  /\ left = [b \in DOMAIN Budget \cup {"calls"} |-> IF b = "calls" THEN Len(Plan) ELSE Budget[b]]
  /\ known = [r \in Records |-> IF r \in SetOf(FsSeen(fs0, "live")) THEN "present" ELSE "absent"]
Init == LockInit(FsEmpty)

LockStep(w, t) == \/ OpenLock(w, t) \/ Lock(w, t) \/ CheckLock(w, t) \/ Sleep(w, t)
                  \/ Unlock(w, t) \/ CloseLock(w, t)

Next == \/ \E w \in Workers, t \in Threads :
             Call(w, t) \/ LockStep(w, t) \/ FailToLock(w, t) \/ FailToUnlock(w, t)
        \/ \E w \in Workers : Kill(w) \/ Fork(w)
        \/ DropInherited \/ DeleteLock \/ Finished

Fairness == /\ \A w \in Workers, t \in Threads : WF_vars(LockStep(w, t))
            /\ WF_vars(DropInherited)
FairLockSpec == Init /\ [][Next]_vars /\ Fairness

-----------------------------------------------------------------------------
TypeOK ==
  /\ FsTypeOK(fs) /\ inherited \subseteq Range(LockFds)
  /\ pc \in [Workers -> [Threads -> STRING]]
  /\ lock \in [Workers -> [Threads -> Range(LockFds) \cup {None}]]
  /\ \A w \in Workers, t \in Threads :
       /\ DOMAIN job[w][t] = DOMAIN NoJob /\ job[w][t].tries \in 0..(MaxTries - 1)
       /\ job[w][t].outcome \in {"ok", "error", "timeout"}
  /\ \A kind \in DOMAIN left : left[kind] \in Nat
  /\ known \in [Records -> {"absent", "adding", "present", "removing"}]

\* THE GUARANTEES.  Two calls never hold the lock together, in one worker or in two (D13, D15).
MutualExclusion ==
  \A w, v \in Workers, t, u \in Threads : Holds(w, t) /\ Holds(v, u) => w = v /\ t = u

\* SELF-CHECK.  The kernel agrees with Holds, which the clean-up of a call relies on.
HolderKeepsLock == \A w \in Workers, t \in Threads : Holds(w, t) => lock[w][t] \in fs.lk

\* Every open descriptor belongs to a running call, or to a child that is about to close it.
NothingLeaks ==
  \A d \in {e \in AllFds : IsOpen(e)} \ inherited :
    \E w \in Workers, t \in Threads :
      pc[w][t] # "idle" /\ d \in {lock[w][t], LiveFd(w, t), CopyFd(w, t)}

\* A call raises an error only if one of its system calls has failed.
ErrorsHaveCauses ==
  left.fails = Budget.fails => \A w \in Workers, t \in Threads : job[w][t].outcome # "error"

\* An attempt fails only if the lock is taken or the lock file was deleted, and changes nothing.
WaitsForSomebody ==
  [][\A w \in Workers, t \in Threads :
       (job'[w][t].tries > job[w][t].tries
          \/ (job[w][t].outcome = "ok" /\ job'[w][t].outcome = "timeout"))
         => /\ fs.lk \ {lock[w][t]} # {} \/ ~FsIsNamed(fs, lock[w][t], "lock")
            /\ UNCHANGED <<fs, known>>]_vars

CallEnds == \A w \in Workers, t \in Threads : pc[w][t] # "idle" ~> pc[w][t] = "idle"
LockFreed == fs.lk # {} ~> fs.lk = {}

THEOREM FairLockSpec => []TypeOK
THEOREM FairLockSpec => [](MutualExclusion /\ HolderKeepsLock /\ NothingLeaks /\ ErrorsHaveCauses)
THEOREM FairLockSpec => WaitsForSomebody /\ CallEnds /\ LockFreed
=============================================================================
