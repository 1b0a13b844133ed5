-------------------------------- MODULE Queue --------------------------------
(***************************************************************************)
(* The queue over a backend: enqueue, run, retry under the same id,        *)
(* give-up, retry of a dead task under a fresh id, restart and replay.     *)
(* Requirements U1-U4, U7-U10, W15.                                        *)
(*                                                                         *)
(* A worker is a process, a fiber p is <<worker, k>>.  The backend is the  *)
(* abstract one: the WAL as its callers see it (what the kernel shows,     *)
(* what a host crash may make of it, who holds it) and the dead-task store *)
(* at the level of DeadTasksSpec (durable when acknowledged, or not known  *)
(* when failed).  TLC checks that what the queue makes of them is a        *)
(* behaviour of BackendSpec.  Steps are calls on the backend, each one     *)
(* atomic here: what happens inside one is the matter of Wal and           *)
(* DeadTasks, and Store puts the pieces together again.                    *)
(*                                                                         *)
(* The actions are grouped by program, in this order:                      *)
(*   a worker     Start, Stop, StopEarly, Enqueue, Adopt, Sync             *)
(*   run          Count, then RunOk RemoveTask, or RunFails Retry          *)
(*   dead-letter  RunFails or TakeExhausted, then AddDead RemoveTask       *)
(*   requeue      RetryDead RetrySync RetryDrop                            *)
(*                                                                         *)
(* An id is <<job, k>>: k counts the retries out of the dead-task store,   *)
(* so that fresh ids keep their link to the old one (U8).                  *)
(*                                                                         *)
(* A task that is taken out of its worker with the worker (U7) is told by  *)
(* the WAL: before a run its record says that one began, and a retry's     *)
(* that it was seen to end.  Who finds the first at a start counts a       *)
(* death; too many in a row, and the task is given up unrun.  Attempts     *)
(* (MaxAttempts) and deaths (DeathsMax) are counted apart.  A run that a   *)
(* kill interrupts uses up an attempt, but is no failure.                  *)
(*                                                                         *)
(* Left out, with the reason: times and delays (a task that is not due is  *)
(* one that no fiber has taken yet), backpressure (U5: it only delays      *)
(* Enqueue), tasks that cannot be loaded (U6: a run that fails at once),   *)
(* WAL calls that fail (Wal has them; tests cover their repetition), two   *)
(* copies of one task after a crash inside a merge (the task then runs     *)
(* twice, and every step below may as well have happened twice), a grace   *)
(* time that ends while a fiber stores the end of a run (that is a Kill).  *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS
  Workers,
  Fibers,       \* fibers of each worker
  Jobs,
  Retries,      \* how often a job may come back out of the dead-task store
  MaxAttempts,  \* attempts, the first included, before a task that fails is given up
  DeathsMax,    \* workers in a row that may die while they run a task (U7)
  Poison,       \* jobs that kill their worker whenever they run (U7)
  Nobody,       \* no worker; also no id
  Producer,     \* TRUE: there is a process that enqueues and runs no tasks (U10)
  Adopts,       \* TRUE: workers take over what has no owner while they run, too (W15)
  KillMax,      \* kills and early stops together
  CrashMax, TimeoutMax  \* budgets: in the guards, not in a CONSTRAINT, for liveness

VARIABLES
  task, dead, owed,  \* as in BackendSpec
  at,                \* at[i]: the worker whose WAL file holds i, or Nobody (a file without owner)
  count,             \* count[i]: what the WAL has recorded of the runs of i, see NoRuns
  used,              \* ids ever made
  up,                \* workers that run
  ready,             \* ready[w]: ids that w has in memory and no fiber has taken
  pc, cur,           \* per fiber: where it is, and the id it has in hand
  jobs,              \* history: jobs that some store has vouched for and nobody has finished
  over,              \* history: jobs that ran well once, or that a person deleted
  kills, crashes, timeouts

History == <<jobs, over>>
store == <<task, dead, owed>>
vars == <<task, dead, owed, at, count, used, up, ready, pc, cur, jobs, over,
          kills, crashes, timeouts>>
budgets == <<kills, crashes, timeouts>>

Ids == Jobs \X (0..Retries)
Procs == Workers \X Fibers
Job(i) == i[1]
Next0(i) == <<i[1], i[2] + 1>>  \* the id that a retry of the dead task i would get
FibersOf(w) == {w} \X Fibers

Backend == INSTANCE BackendSpec
BackendIsKept == Backend!Spec

\* Runs that began; whether nobody saw the end of the last one; workers in a row that had died
\* when it began.
NoRuns == [runs |-> 0, open |-> FALSE, deaths |-> 0]
Deaths(i) == count[i].deaths + IF count[i].open THEN 1 ELSE 0

TypeOK ==
  /\ Backend!TypeOK
  /\ at \in [Ids -> Workers \cup {Nobody}]
  /\ \A i \in Ids : /\ count[i].runs \in 0..(MaxAttempts + DeathsMax * (1 + TimeoutMax))
                      /\ count[i].deaths \in 0..DeathsMax
  /\ used \subseteq Ids
  /\ up \subseteq Workers
  /\ ready \in [Workers -> SUBSET Ids]
  /\ pc \in [Procs -> {"idle", "run", "retry", "giveup", "remove", "sync", "drop"}]
  /\ cur \in [Procs -> Ids \cup {Nobody}]
  /\ \A p \in Procs : pc[p] = "idle" <=> cur[p] = Nobody
  /\ jobs \subseteq Jobs /\ over \subseteq Jobs
  /\ kills <= KillMax /\ crashes <= CrashMax /\ timeouts <= TimeoutMax

Init ==
  /\ Backend!Init
  /\ at = [i \in Ids |-> Nobody]
  /\ count = [i \in Ids |-> NoRuns]
  /\ used = {}
  /\ up = {}
  /\ ready = [w \in Workers |-> {}]
  /\ pc = [p \in Procs |-> "idle"]
  /\ cur = [p \in Procs |-> Nobody]
  /\ jobs = {} /\ over = {}
  /\ kills = 0 /\ crashes = 0 /\ timeouts = 0

Goto(p, where, i) == pc' = [pc EXCEPT ![p] = where] /\ cur' = [cur EXCEPT ![p] = i]
Rest(p) == Goto(p, "idle", Nobody)
Idle(p) == p[1] \in up /\ pc[p] = "idle"

-----------------------------------------------------------------------------
(***************************************************************************)
(* A worker starts and takes the tasks without an owner (W2).  Wal proves  *)
(* that a start which is alone takes all of them (StartRecovers).  Of      *)
(* starts that overlap it proves less: they go file by file, and pass over *)
(* only what another one has (NoOrphanIsPassedOver).  A model that sets    *)
(* Piecemeal assumes no more than that: a start takes any share, and       *)
(* workers adopt the rest in further steps.                                *)
(***************************************************************************)
Piecemeal == FALSE
Orphans == {i \in Ids : task[i].now /\ at[i] = Nobody}
Shares == IF Piecemeal THEN SUBSET Orphans ELSE {Orphans}

Start(w) ==
  /\ w \notin up
  /\ up' = up \cup {w}
  /\ \E mine \in Shares :
       /\ at' = [i \in Ids |-> IF i \in mine THEN w ELSE at[i]]
       /\ ready' = [ready EXCEPT ![w] = mine]
  /\ UNCHANGED <<task, dead, owed, count, used, pc, cur, jobs, over, kills, crashes, timeouts>>

\* A task that this worker holds and no fiber or memory of its own knows: its give-up has failed.
Parked(w) ==
  {i \in Ids : task[i].now /\ at[i] = w /\ i \notin ready[w] /\ \A p \in FibersOf(w) : cur[p] # i}

\* A process ends: its memory is gone, its WAL file has no owner, the kernel keeps what it has (W8).
Exits(w) ==
  /\ up' = up \ {w}
  /\ at' = [i \in Ids |-> IF at[i] = w THEN Nobody ELSE at[i]]
  /\ ready' = [ready EXCEPT ![w] = {}]
  /\ pc' = [p \in Procs |-> IF p[1] = w THEN "idle" ELSE pc[p]]
  /\ cur' = [p \in Procs |-> IF p[1] = w THEN Nobody ELSE cur[p]]
  /\ UNCHANGED <<task, dead, owed, used, jobs, over>>

\* A graceful stop (U7, U9).  The worker first writes into the WAL that its runs are no longer open.
\* It takes back the runs that it cuts short.  The last run of a parked task has ended.
UnderWay(w) == {cur[p] : p \in {q \in FibersOf(w) : pc[q] = "run"}}
TakenBack(c) == [c EXCEPT !.runs = @ - 1, !.open = FALSE]
SeenToEnd(c) == IF c.open THEN [c EXCEPT !.open = FALSE, !.deaths = 0] ELSE c
StopsGracefully(w) ==
  /\ w \in up /\ \A p \in FibersOf(w) : pc[p] \in {"idle", "run"}
  /\ count' = [i \in Ids |-> IF i \in UnderWay(w) THEN TakenBack(count[i])
                             ELSE IF i \in Parked(w) THEN SeenToEnd(count[i]) ELSE count[i]]
  /\ Exits(w) /\ UNCHANGED <<crashes, timeouts>>

\* A deployment may come between or during runs.  The budget keeps it from cutting all runs short.
StopEarly(w) == kills < KillMax /\ kills' = kills + 1 /\ StopsGracefully(w)

\* A worker that has only parked tasks is stopped some day.
Stop(w) ==
  /\ ready[w] \cup UnderWay(w) = {} /\ Parked(w) # {}
  /\ StopsGracefully(w) /\ UNCHANGED kills

\* U1: the backend first, then the schedule.
Enqueue(p, j) ==
  LET i == <<j, 0>>  w == p[1]
  IN  /\ Idle(p)
      /\ i \notin used
      /\ used' = used \cup {i}
      /\ Backend!AddTask(i)
      /\ at' = [at EXCEPT ![i] = w]
      /\ ready' = [ready EXCEPT ![w] = @ \cup {i}]
      /\ UNCHANGED <<count, up, pc, cur, jobs, over, kills, crashes, timeouts>>

\* U10: a process that runs no tasks keeps none.  Its memory has no part in this: what it added is
\* there for any worker.
EnqueueElsewhere(j) ==
  LET i == <<j, 0>>
  IN  /\ Producer /\ i \notin used
      /\ used' = used \cup {i}
      /\ Backend!AddTask(i)
      /\ UNCHANGED <<at, count, up, ready, pc, cur, jobs, over, kills, crashes, timeouts>>

\* W15: what a producer or a dead worker has left need not wait for a start.
Adopt(w) ==
  /\ Adopts /\ w \in up
  /\ \E mine \in Shares \ {{}} :
       /\ at' = [i \in Ids |-> IF i \in mine THEN w ELSE at[i]]
       /\ ready' = [ready EXCEPT ![w] = @ \cup mine]
  /\ UNCHANGED <<task, dead, owed, count, used, up, pc, cur, jobs, over, kills, crashes, timeouts>>

\* tick or sync: all that this worker holds, or has removed, becomes durable (D2).
Handled(w) == {i \in used : at[i] = w \/ (at[i] = Nobody /\ ~task[i].now)}
SyncAll(w) ==
  LET held == {i \in Ids : at[i] = w /\ task[i].now}
  IN  /\ Backend!Sync(Handled(w), held)
      /\ jobs' = (jobs \cup {Job(i) : i \in held}) \ over

Sync(w) ==
  /\ w \in up
  /\ \E i \in Handled(w) : task[i].disk # {task[i].now}
  /\ SyncAll(w)
  /\ UNCHANGED <<at, count, used, up, ready, pc, cur, over, kills, crashes, timeouts>>

-----------------------------------------------------------------------------
\* U7: the attempt is in the WAL before the task runs: a re-add of the same id.
Count(p, i) ==
  /\ Idle(p) /\ i \in ready[p[1]] /\ Deaths(i) < DeathsMax
  /\ ready' = [ready EXCEPT ![p[1]] = @ \ {i}]
  /\ count' = [count EXCEPT ![i] = [runs |-> @.runs + 1, open |-> TRUE, deaths |-> Deaths(i)]]
  /\ Backend!AddTask(i)
  /\ Goto(p, "run", i)
  /\ UNCHANGED <<at, used, up, jobs, over, kills, crashes, timeouts>>

\* A task that crashed too many workers: the next start moves it to the dead-letter store.
TakeExhausted(p, i) ==
  /\ Idle(p) /\ i \in ready[p[1]] /\ Deaths(i) >= DeathsMax
  /\ ready' = [ready EXCEPT ![p[1]] = @ \ {i}]
  /\ count' = [count EXCEPT ![i].open = FALSE, ![i].deaths = Deaths(i)]  \* as many deaths as before
  /\ Goto(p, "giveup", i)
  /\ UNCHANGED <<store, at, used, up, jobs, over, kills, crashes, timeouts>>

RunOk(p) ==
  /\ pc[p] = "run" /\ Job(cur[p]) \notin Poison
  /\ Goto(p, "remove", cur[p])
  /\ jobs' = jobs \ {Job(cur[p])}
  /\ over' = over \cup {Job(cur[p])}
  /\ UNCHANGED <<store, at, count, used, up, ready, kills, crashes, timeouts>>

RunFails(p) ==
  /\ pc[p] = "run" /\ Job(cur[p]) \notin Poison
  /\ Goto(p, IF count[cur[p]].runs < MaxAttempts THEN "retry" ELSE "giveup", cur[p])
  /\ UNCHANGED <<store, at, count, used, up, ready, jobs, over, kills, crashes, timeouts>>

\* U2: the retry is persisted under the same id, then scheduled.  Its run was seen to end.
Retry(p) ==
  /\ pc[p] = "retry"
  /\ Backend!AddTask(cur[p])
  /\ count' = [count EXCEPT ![cur[p]].open = FALSE, ![cur[p]].deaths = 0]
  /\ ready' = [ready EXCEPT ![p[1]] = @ \cup {cur[p]}]
  /\ Rest(p)
  /\ UNCHANGED <<at, used, up, jobs, over, kills, crashes, timeouts>>

-----------------------------------------------------------------------------
\* U3: give-up.  The dead-task store acknowledges first ...
AddDead(p) ==
  /\ pc[p] = "giveup"
  /\ Backend!AddDead(cur[p])
  /\ jobs' = (jobs \cup {Job(cur[p])}) \ over
  /\ Goto(p, "remove", cur[p])
  /\ UNCHANGED <<at, count, used, up, ready, over, kills, crashes, timeouts>>

\* ... or does not: a time-out changes nothing (D14) and leaves the WAL entry ...
AddDeadTimesOut(p) ==
  /\ pc[p] = "giveup" /\ timeouts < TimeoutMax
  /\ timeouts' = timeouts + 1
  /\ Rest(p)
  /\ UNCHANGED <<store, at, count, used, up, ready, jobs, over, kills, crashes>>

\* ... and any other error leaves it unknown (D19).
AddDeadFails(p) ==
  /\ pc[p] = "giveup" /\ timeouts < TimeoutMax
  /\ timeouts' = timeouts + 1
  /\ Backend!TryDead(cur[p])
  /\ Rest(p)
  /\ UNCHANGED <<at, count, used, up, ready, jobs, over, kills, crashes>>

\* The worker tries again, with a task that it holds and that no fiber or memory of it knows.
AddDeadAgain(p, i) ==
  /\ Idle(p) /\ i \in Parked(p[1])
  /\ Goto(p, "giveup", i)
  /\ UNCHANGED <<store, at, count, used, up, ready, jobs, over, kills, crashes, timeouts>>

\* Of a task that ran, or that the dead-task store has.
RemoveTask(p) ==
  /\ pc[p] = "remove"
  /\ Backend!RemoveTask(cur[p])
  /\ at' = [at EXCEPT ![cur[p]] = Nobody]
  /\ Rest(p)
  /\ UNCHANGED <<count, used, up, ready, jobs, over, kills, crashes, timeouts>>

-----------------------------------------------------------------------------
\* U4, U8: retry of a dead task.  A fresh id goes into the WAL, and is scheduled like any other:
\* whether it runs before the dead one is gone makes no difference to anybody.  Two people may retry
\* the same dead task at once: each gets an id of his own, and the task runs twice.
RetryDead(p, i) ==
  \E new \in Ids :
      /\ Idle(p)
      /\ Job(new) = Job(i) /\ new[2] > i[2] /\ dead[i].now /\ new \notin used
      /\ used' = used \cup {new}
      /\ Backend!AddTask(new)
      /\ at' = [at EXCEPT ![new] = p[1]]
      /\ ready' = [ready EXCEPT ![p[1]] = @ \cup {new}]
      /\ Goto(p, "sync", i)
      /\ UNCHANGED <<count, up, jobs, over, kills, crashes, timeouts>>

\* Without this step the next one would remove the only durable copy.
RetrySync(p) ==
  /\ pc[p] = "sync"
  /\ SyncAll(p[1])
  /\ Goto(p, "drop", cur[p])
  /\ UNCHANGED <<at, count, used, up, ready, over, kills, crashes, timeouts>>

RetryDrop(p) ==
  /\ pc[p] = "drop"
  /\ Backend!DropDead({cur[p]})
  /\ dead'[cur[p]].disk = {FALSE}
  /\ Rest(p)
  /\ UNCHANGED <<at, count, used, up, ready, jobs, over, kills, crashes, timeouts>>

\* A person deletes a dead task; the job is then owed no more.
Forget(p, i) ==
  /\ Idle(p) /\ dead[i].now /\ \A q \in Procs : cur[q] # i
  /\ Backend!DropDead({i})
  /\ dead'[i].disk = {FALSE}
  /\ jobs' = jobs \ {Job(i)}
  /\ over' = over \cup {Job(i)}
  /\ UNCHANGED <<at, count, used, up, ready, pc, cur, kills, crashes, timeouts>>

-----------------------------------------------------------------------------
\* A process that dies leaves its runs open.
Die(w) == Exits(w) /\ UNCHANGED count

Kill(w) ==
  w \in up /\ kills < KillMax /\ kills' = kills + 1 /\ Die(w) /\ UNCHANGED <<crashes, timeouts>>

\* Not in any budget: only the count in the WAL ends it (U7).
RunKills(p) ==
  /\ pc[p] = "run" /\ Job(cur[p]) \in Poison
  /\ Die(p[1])
  /\ UNCHANGED budgets

\* Recorded attempts are as little durable as the rest of the WAL: some may be forgotten.
HostCrash ==
  /\ crashes < CrashMax
  /\ crashes' = crashes + 1
  /\ Backend!HostCrash
  /\ \E forget \in BOOLEAN : count' = IF forget THEN [i \in Ids |-> NoRuns] ELSE count
  /\ up' = {}
  /\ at' = [i \in Ids |-> Nobody]
  /\ ready' = [w \in Workers |-> {}]
  /\ pc' = [p \in Procs |-> "idle"]
  /\ cur' = [p \in Procs |-> Nobody]
  /\ UNCHANGED <<used, jobs, over, kills, timeouts>>

\* Everything that could be done is done; keeps deadlock checking on.
Done ==
  /\ up = Workers
  /\ \A p \in Procs : pc[p] = "idle"
  /\ \A w \in Workers : ready[w] = {}
  /\ UNCHANGED vars

Step(p) ==
  \/ RunOk(p) \/ RunFails(p) \/ RunKills(p) \/ Retry(p)
  \/ AddDead(p) \/ AddDeadTimesOut(p) \/ AddDeadFails(p) \/ RemoveTask(p)
  \/ RetrySync(p) \/ RetryDrop(p)

Next ==
  \/ \E w \in Workers : Start(w) \/ Stop(w) \/ StopEarly(w) \/ Adopt(w) \/ Sync(w) \/ Kill(w)
  \/ \E j \in Jobs : EnqueueElsewhere(j)
  \/ \E p \in Procs, j \in Jobs : Enqueue(p, j)
  \/ \E p \in Procs, i \in Ids :
       \/ Count(p, i) \/ TakeExhausted(p, i) \/ AddDeadAgain(p, i)
       \/ RetryDead(p, i) \/ Forget(p, i)
  \/ \E p \in Procs : Step(p)
  \/ HostCrash
  \/ Done

(***************************************************************************)
(* Fairness: workers are started again, fibers go on, a ready task is      *)
(* taken, and a worker with parked tasks is stopped some day (deployments  *)
(* do that).  None for enqueueing, for people, for kills and crashes, nor  *)
(* for time-outs, which are bounded by their budget.                       *)
(***************************************************************************)
TakeReady(w) == \E p \in FibersOf(w), i \in Ids : Count(p, i) \/ TakeExhausted(p, i)
Fairness ==
  /\ \A w \in Workers : /\ WF_vars(Start(w)) /\ WF_vars(Stop(w)) /\ WF_vars(TakeReady(w))
                         /\ WF_vars(Adopt(w))
                         /\ WF_vars(\E p \in FibersOf(w), i \in Ids : AddDeadAgain(p, i))
  /\ \A p \in Procs : WF_vars(Step(p))

Spec == Init /\ [][Next]_vars
FairSpec == Spec /\ Fairness

\* The same when all workers but one may die or stop and never return.
Last == CHOOSE w \in Workers : TRUE
SurvivorSpec ==
  /\ Spec /\ WF_vars(Start(Last))
  /\ \A w \in Workers : WF_vars(Stop(w)) /\ WF_vars(TakeReady(w)) /\ WF_vars(Adopt(w))
  /\ \A p \in Procs : WF_vars(Step(p))

-----------------------------------------------------------------------------
(***************************************************************************)
(* Every job that some store has vouched for and nobody has finished is in *)
(* the WAL or in the dead-task store in every durable state: the given-up  *)
(* ones (U3), those on their way back (U4), and those that wait.           *)
(***************************************************************************)
JobIsKept(j) == \E i \in Ids : Job(i) = j /\ Backend!Safe(i)
NoGivenUpLoss == \A j \in jobs : JobIsKept(j)

\* A process crash loses no acknowledged task: what memory knows, the kernel has.
MemoryIsBacked ==
  \A w \in Workers : \A i \in ready[w] : task[i].now /\ at[i] = w

\* A task is in one pair of hands.  Somebody may retry the dead task before its WAL entry is gone.
InHand(p) == pc[p] \in {"run", "retry", "giveup", "remove"}
RunsOnce == \A p, q \in Procs : p # q /\ InHand(p) /\ InHand(q) => cur[p] # cur[q]

-----------------------------------------------------------------------------
(***************************************************************************)
(* What must happen, and not only what must not.                           *)
(***************************************************************************)
\* A file belongs to a worker that runs, and when all workers run, no task is without an owner.
OwnersRun ==
  /\ \A i \in Ids : at[i] # Nobody => at[i] \in up /\ task[i].now
  /\ up = Workers /\ ~Producer /\ ~Piecemeal => \A i \in Ids : task[i].now => at[i] # Nobody

\* A worker knows every task that it holds, unless the dead-task store has failed.
HeldIsKnown == timeouts = 0 => \A w \in Workers : Parked(w) = {}

\* Ids are used up when they show, and what the backend vouches for is counted as a job.
HistoryIsWhole ==
  /\ \A i \in Ids : task[i].now \/ dead[i].now => i \in used
  /\ \A i \in owed : Job(i) \in jobs \cup over

\* A fiber with something in hand can go on, and a run can end well or badly.
CanGoOn ==
  \A p \in Procs :
    /\ pc[p] # "idle" => ENABLED Step(p)
    /\ pc[p] = "run" /\ Job(cur[p]) \notin Poison => ENABLED RunOk(p) /\ ENABLED RunFails(p)

\* What may begin: a start, a stop that waits for no run, a new task, the retry of a dead one, a
\* sync that has something to write.
CanBegin ==
  /\ \A w \in Workers \ up : ENABLED (Start(w) /\ w \in up')
  /\ \A w \in Workers : ENABLED (StopEarly(w) /\ w \notin up' /\ kills' > kills) <=>
       w \in up /\ kills < KillMax /\ \A p \in FibersOf(w) : pc[p] \in {"idle", "run"}
  /\ \A w \in up, i \in Ids : at[i] = w /\ task[i].disk # {task[i].now} => ENABLED Sync(w)
  /\ \A j \in Jobs : Producer /\ <<j, 0>> \notin used => ENABLED EnqueueElsewhere(j)
  /\ \A p \in Procs : p[1] \in up /\ pc[p] = "idle" =>
       /\ \A j \in Jobs : <<j, 0>> \notin used => ENABLED Enqueue(p, j)
       /\ \A i \in Ids : dead[i].now /\ i[2] < Retries /\ Next0(i) \notin used =>
            ENABLED RetryDead(p, i)

\* An id is made once, and for a retry there is a dead task.  Only a host crash brings one back.
IdsAreMadeOnce ==
  [][/\ \A i \in used' \ used : i[2] > 0 =>
          \E k \in Ids : Job(k) = Job(i) /\ k[2] < i[2] /\ dead[k].now
     /\ \A i \in used : ~task[i].now /\ task'[i].now => crashes' # crashes]_vars

\* A job is owed until it has run well, or until somebody deletes its dead task.
JobsEndWell ==
  [][\A j \in jobs \ jobs' : \/ \E p \in Procs : pc[p] = "run" /\ Job(cur[p]) = j
                             \/ \E i \in Ids : Job(i) = j /\ dead[i].now]_vars

\* A start that is alone takes every task without an owner.
StartTakesAll ==
  [][\A w \in up' \ up, i \in Ids : task[i].now /\ at[i] = Nobody => i \in ready'[w]]_vars

\* A graceful stop is no death, and a run that it cuts short is no attempt.  Any run that ends
\* breaks a row of deaths.
IsCutShort(w, i) == \E p \in FibersOf(w) : cur[p] = i
RealDeaths(w) ==
  [i \in Ids |-> IF IsCutShort(w, i) THEN count[i].deaths
                 ELSE IF at[i] = w /\ i \notin ready[w] /\ count[i].open THEN 0 ELSE Deaths(i)]
StopCountsNothing ==
  [][\A w \in up \ up' : Stop(w) \/ StopEarly(w) =>
       /\ Backend!StopIsNoCrash(Ids, RealDeaths(w), [i \in Ids |-> Deaths(i)])
       /\ \A i \in Ids : count'[i].runs = count[i].runs - IF IsCutShort(w, i) THEN 1 ELSE 0]_vars

\* A task is run again until its attempts are used up, and not once more; each run is counted.  A
\* fiber is done with one task before it takes the next.
AttemptsAreExact ==
  [][\A p \in Procs :
       /\ cur[p] # Nobody /\ cur'[p] # Nobody => cur'[p] = cur[p]
       /\ pc[p] = "run" /\ pc'[p] = "retry" => count[cur[p]].runs < MaxAttempts
       /\ pc[p] = "run" /\ pc'[p] = "giveup" => count[cur[p]].runs >= MaxAttempts
       /\ pc[p] = "idle" /\ pc'[p] = "giveup" =>
            \/ cur'[p] \in Parked(p[1])
            \/ /\ Deaths(cur'[p]) >= DeathsMax
               /\ ~count'[cur'[p]].open /\ count'[cur'[p]].deaths = Deaths(cur'[p])
       /\ pc[p] = "idle" /\ pc'[p] \in {"run", "giveup"} =>
            task[cur'[p]].now /\ at[cur'[p]] = p[1]
       /\ pc[p] = "idle" /\ pc'[p] = "run" =>
            Deaths(cur'[p]) < DeathsMax /\ count'[cur'[p]].runs = count[cur'[p]].runs + 1
       /\ pc[p] = "retry" /\ pc'[p] = "idle" /\ p[1] \in up' =>
            cur[p] \in ready'[p[1]] /\ ~count'[cur[p]].open /\ count'[cur[p]].deaths = 0]_vars

\* Only the start of a run counts one, and keeps the deaths.  A run that ends well is the last one.
RunsAreCounted ==
  [][/\ \A i \in Ids : count'[i].runs > count[i].runs => \E p \in Procs : Idle(p) /\ cur'[p] = i
     /\ \A p \in Procs :
          /\ pc[p] = "idle" /\ pc'[p] = "run" =>
               count'[cur'[p]].open /\ count'[cur'[p]].deaths = Deaths(cur'[p])
          /\ RunOk(p) => pc'[p] = "remove"]_vars

\* Liveness.  A task whose give-up timed out, or that a host crash brings back to the WAL, runs once
\* more after the next start, and may run well then.
GivingUp(i) == \E p \in Procs : pc[p] = "giveup" /\ cur[p] = i
GiveUpReachesDeadTasks ==
  \A i \in Ids : GivingUp(i) ~> (dead[i].now \/ Job(i) \in over \/ crashes > 0)
EveryTaskSettles == \A i \in Ids : task[i].now ~> ~task[i].now

THEOREM Spec => [](TypeOK /\ NoGivenUpLoss /\ MemoryIsBacked /\ RunsOnce) /\ BackendIsKept
THEOREM Spec => [](OwnersRun /\ HeldIsKnown /\ HistoryIsWhole /\ CanGoOn /\ CanBegin)
THEOREM ~Piecemeal /\ Spec => StartTakesAll
THEOREM Spec => StopCountsNothing /\ AttemptsAreExact /\ RunsAreCounted
THEOREM Spec => IdsAreMadeOnce /\ JobsEndWell
THEOREM Adopts /\ SurvivorSpec => EveryTaskSettles
THEOREM (Piecemeal => Adopts) /\ FairSpec => EveryTaskSettles /\ GiveUpReachesDeadTasks
=============================================================================
