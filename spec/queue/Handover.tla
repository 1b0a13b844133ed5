------------------------------ MODULE Handover ------------------------------
(***************************************************************************)
(* This module says how long a task on disk waits for a worker (U10, W15). *)
(*                                                                         *)
(* Producers add tasks and never run them.  Here, a worker runs one task   *)
(* at a time.  A producer writes a WAL file of its own.  Some time after   *)
(* its first task, it leaves the file, which means that it closes and      *)
(* unlocks it.  A process that dies also leaves its file.  An idle worker  *)
(* then adopts the file.                                                   *)
(*                                                                         *)
(* Wal.tla shows the system calls of these steps, and power cuts.  This    *)
(* module adds time.  A Tick stands for half a second in the engine, and   *)
(* happens only when every process has done what is due.  A run may take   *)
(* for ever, so a task that shares its worker's file with a running one    *)
(* may also wait for ever.  BatchMax says how many tasks can share a file. *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS
  Producers, Workers, Tasks,
  LeaveAfter,  \* the ticks from the first task in a producer's file until it leaves the file
  Interval,    \* the ticks after which a worker looks for orphans again
  BatchMax,    \* the number of tasks in one file
  KillMax

VARIABLES
  up,
  has,      \* per process: the tasks in its file
  orphans,  \* the files without an owner, each as its set of tasks
  running,  \* per worker: a set of at most one task
  done,
  since,    \* the ticks since a producer's first task, or since a worker's last look
  waited,   \* per task: the ticks for which it has waited while a worker was idle
  kills
History == <<waited>>
vars == <<up, has, orphans, running, done, since, waited, kills>>

Processes == Producers \cup Workers
Orphans == UNION orphans
Added == Orphans \cup done \cup UNION {has[x] : x \in Processes}

Init ==
  /\ up = Processes /\ orphans = {} /\ done = {} /\ kills = 0
  /\ has = [x \in Processes |-> {}]
  /\ running = [w \in Workers |-> {}]
  /\ since = [x \in Processes |-> 0]
  /\ waited = [t \in Tasks |-> 0]

Enqueue(p, t) ==
  /\ p \in up /\ t \notin Added /\ Cardinality(has[p]) < BatchMax
  /\ has' = [has EXCEPT ![p] = @ \cup {t}]
  /\ since' = IF has[p] = {} THEN [since EXCEPT ![p] = 0] ELSE since
  /\ UNCHANGED <<up, orphans, running, done, waited, kills>>

MustLeave(p) == p \in up /\ has[p] # {} /\ since[p] >= LeaveAfter
Leave(p) ==
  /\ MustLeave(p)
  /\ orphans' = orphans \cup {has[p]}
  /\ has' = [has EXCEPT ![p] = {}]
  /\ UNCHANGED <<up, running, done, since, waited, kills>>

\* A worker adopts tasks only if it can run one at once, because another worker may be idle.
IsFree(w) == w \in up /\ running[w] = {} /\ has[w] = {}
MustLook(w) == IsFree(w) /\ since[w] >= Interval

\* A worker adopts one file, and looks again as soon as it is free.  It pauses when it finds none.
Look(w) ==
  /\ MustLook(w)
  /\ since' = IF orphans = {} THEN [since EXCEPT ![w] = 0] ELSE since
  /\ IF orphans = {} THEN UNCHANGED <<has, orphans>>
     ELSE \E file \in orphans :
            has' = [has EXCEPT ![w] = @ \cup file] /\ orphans' = orphans \ {file}
  /\ UNCHANGED <<up, running, done, waited, kills>>

Run(w, t) ==
  /\ w \in up /\ running[w] = {} /\ t \in has[w]
  /\ running' = [running EXCEPT ![w] = {t}]
  /\ UNCHANGED <<up, has, orphans, done, since, waited, kills>>

End(w) ==
  /\ running[w] # {}
  /\ done' = done \cup running[w]
  /\ has' = [has EXCEPT ![w] = @ \ running[w]]
  /\ running' = [running EXCEPT ![w] = {}]
  /\ UNCHANGED <<up, orphans, since, waited, kills>>

\* The kernel keeps the file, and frees its lock.
Kill(x) ==
  /\ x \in up /\ kills < KillMax /\ kills' = kills + 1
  /\ up' = up \ {x}
  /\ orphans' = IF has[x] = {} THEN orphans ELSE orphans \cup {has[x]}
  /\ has' = [has EXCEPT ![x] = {}]
  /\ running' = [w \in Workers |-> IF w = x THEN {} ELSE running[w]]
  /\ UNCHANGED <<done, since, waited>>

Unstarted(t) == t \in Added \ done /\ \A w \in Workers : t \notin running[w]

\* Each worker that dies with a task makes that task wait for one more interval.
Bound(deaths) == LeaveAfter + (1 + deaths) * Interval

Tick ==
  /\ \A p \in Producers : ~MustLeave(p)
  /\ \A w \in Workers : ~MustLook(w) /\ (w \in up /\ has[w] # {} => running[w] # {})
  /\ since' = [x \in Processes |-> IF since[x] < LeaveAfter + Interval THEN since[x] + 1
                                    ELSE since[x]]
  /\ waited' = [t \in Tasks |-> IF ~Unstarted(t) \/ ~\E w \in Workers : IsFree(w) THEN 0
                                ELSE IF waited[t] <= Bound(KillMax) THEN waited[t] + 1
                                ELSE waited[t]]
  /\ UNCHANGED <<up, has, orphans, running, done, kills>>

Next ==
  \/ \E p \in Producers : Leave(p) \/ \E t \in Tasks : Enqueue(p, t)
  \/ \E w \in Workers : Look(w) \/ End(w) \/ \E t \in Tasks : Run(w, t)
  \/ \E x \in Processes : Kill(x)
  \/ Tick
Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
TypeOK ==
  /\ since \in [Processes -> 0..(LeaveAfter + Interval)]
  /\ waited \in [Tasks -> 0..(Bound(KillMax) + 1)]
  /\ kills <= KillMax /\ {} \notin orphans

\* While a worker is idle, no task waits for longer than the bound (U10).
StartsInTime == \A t \in Tasks : waited[t] <= Bound(kills)

\* No task has two owners.
OneOwner == \A x, y \in Processes : x # y => has[x] \cap has[y] = {}

\* Every task that was added has ended, or is in some file.
NothingLost == [][Added \subseteq Added']_vars

\* Later tasks do not delay the time at which a producer leaves its file (U10).
FirstTaskCounts == [][\A p \in Producers : has[p] # {} => since'[p] >= since[p]]_vars

\* A worker begins a task only when its last one has ended.
OneRunAtATime == [][\A w \in Workers : running[w] # {} => running'[w] \subseteq running[w]]_vars

\* A task that has ended is in no file and in no worker, so that it does not run again.
EndsOnce ==
  done \cap (Orphans \cup UNION {has[x] : x \in Processes}
                     \cup UNION {running[w] : w \in Workers}) = {}

(***************************************************************************)
(* These steps must be possible.  A producer with room accepts a task.  A  *)
(* worker can run any task of its file, and can end it.  A worker without  *)
(* a file adopts one, or waits for its next look.  When nothing is due,    *)
(* time passes.                                                            *)
(***************************************************************************)
Progress ==
  /\ \A p \in Producers \cap up, t \in Tasks \ Added :
       Cardinality(has[p]) < BatchMax => ENABLED (Enqueue(p, t) /\ t \in Added')
  /\ \A w \in Workers \cap up :
       /\ running[w] = {} => \A t \in has[w] : ENABLED (Run(w, t) /\ t \in running'[w])
       /\ running[w] # {} => ENABLED (End(w) /\ running[w] \subseteq done')
       /\ has[w] = {} /\ since[w] >= Interval =>
            ENABLED (Look(w) /\ IF orphans = {} THEN since'[w] = 0 ELSE has'[w] # {})
  /\ (\A x \in Processes : has[x] = {}) /\ (\A w \in Workers \cap up : since[w] < Interval) =>
       ENABLED Tick
  \* StartsInTime would say nothing if waiting were not counted, or if a kill ended no process.
  /\ \A t \in Added \ (done \cup UNION {running[w] : w \in Workers}) :
       (\E w \in Workers \cap up : has[w] = {}) =>
         ~ENABLED (Tick /\ waited'[t] = 0)
  /\ \A x \in up : kills < KillMax =>
       ENABLED (Kill(x) /\ x \notin up' /\ \A w \in Workers \ {x} : running'[w] = running[w])

THEOREM Spec => [](TypeOK /\ OneOwner /\ EndsOnce /\ Progress) /\ NothingLost /\ FirstTaskCounts
THEOREM Spec => [](BatchMax = 1 => StartsInTime) /\ OneRunAtATime
=============================================================================
