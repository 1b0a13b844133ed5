--------------------------------- MODULE Sql ---------------------------------
(***************************************************************************)
(* This module specifies the queue's store in a database                   *)
(* (reference/lychgate/sql/store.py), and the threads that call it.  Each  *)
(* transaction is one step, because it locks the rows that it changes.     *)
(* Only a transaction of the application stays open while others take      *)
(* steps.                                                                  *)
(*                                                                         *)
(* A thread may get no result from the database.  Its call has then        *)
(* committed ("lost"), or may still commit at any later time ("late").  In *)
(* both cases, the thread repeats the call.                                *)
(*                                                                         *)
(* The unit of time is the heartbeat interval.  The model counts the age   *)
(* of each claim and heartbeat, but only up to the largest age that        *)
(* matters.                                                                *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS
  Workers,
  TwoThreaded,  \* These workers have two threads, and all others have one.
  Tasks,        \* They are put in the order of their numbers.
  Keyed,        \* These tasks have a key, and it is the same for all.
  Outcomes,     \* A run may end in these ways.
  Features, Faults, FaultMax,
  TokenMax      \* The model ends where a task would be claimed more often.

Steady == "A"  \* This worker never freezes or leaves.
ASSUME /\ Steady \in Workers /\ "nobody" \notin Workers /\ TwoThreaded \subseteq Workers
       /\ Tasks = 1..Cardinality(Tasks) /\ Keyed \subseteq Tasks
       /\ Outcomes \subseteq {"Done", "Retry", "GiveBack", "DeadLetter"}
       /\ Features \subseteq {"time", "update", "leave", "within", "retry dead"}
       /\ Faults \subseteq {"lost", "late", "freeze", "outage"}
       /\ {FaultMax, TokenMax} \subseteq Nat

Lease == 1
Stale == Lease + 1
Older(age) == IF age < Stale THEN age + 1 ELSE age

Slots == (Workers \X {1}) \cup (TwoThreaded \X {2})  \* A slot is one thread of one worker.
NoSlot == <<"nobody", 0>>
WorkerOf(s) == s[1]
Successor(t) == Cardinality(Tasks) + t  \* The retry of a dead task is a task with a new number.
Ids == Tasks \cup {Successor(t) : t \in Tasks}
Answers == {"answered", "lost", "late"}

VARIABLES
  db,        \* db.row has the rows of the stored tasks, db.line their order, db.dead the dead ones.
  beat,      \* This is the age of each worker's last heartbeat.
  held,      \* This is the claim that each thread believes it has.
  late,      \* This is a call that its thread has given up on, and that may still commit.
  open,      \* This is the put in the application's open transaction.
  worker,    \* Each worker is "awake", "frozen" or has "left".
  isUp,      \* The database can be reached.
  faults,
  added,     \* History: these ids were put, or are successors.
  froze,     \* History: these workers were frozen at some time.
  unserved   \* History: a put with the key has committed since a keyed task was last first claimed.

History == <<added, froze, unserved>>
vars == <<db, beat, held, late, open, worker, isUp, faults, History>>

NoClaim == [id |-> 0, token |-> 0, age |-> 0, outcome |-> "none"]
NoCall == [name |-> "none", slot |-> NoSlot, claim |-> NoClaim]
NoPut == [id |-> 0, duplicateOf |-> {}]

Init ==
  /\ db = [row |-> << >>, line |-> << >>, dead |-> {}]
  /\ beat = [w \in Workers |-> Stale]
  /\ held = [s \in Slots |-> NoClaim]
  /\ late = NoCall /\ open = NoPut
  /\ worker = [w \in Workers |-> "awake"]
  /\ isUp = TRUE /\ faults = 0
  /\ added = {} /\ froze = {} /\ unserved = FALSE

-----------------------------------------------------------------------------
(* THE STATEMENTS. Each one maps the tables d to the tables after it. *)

RowIds(d) == DOMAIN d.row
Without(line, t) == SelectSeq(line, LAMBDA u : u # t)
ClaimsOf(d, s) == {t \in RowIds(d) : d.row[t].slot = s}
KeyHolders(d) == {t \in RowIds(d) : d.row[t].hasKey}

Insert(d, t) ==
  LET new == [slot |-> NoSlot, token |-> 0, age |-> 0, suspicion |-> "none", interrupted |-> FALSE,
              hasKey |-> t \in Keyed, value |-> "put"]
  IN  [d EXCEPT !.row = [u \in RowIds(d) \cup {t} |-> IF u = t THEN new ELSE d.row[u]],
                !.line = Append(@, t)]

Unlist(d, t) == [d EXCEPT !.row = [u \in RowIds(d) \ {t} |-> d.row[u]], !.line = Without(@, t)]

\* A sweep that finds a claim overdue records a suspicion, which is "new", and "old" after a Tick.
\* If the worker shows a sign of life, the suspicion stays in the row, but becomes "void".
Alive(row) == [row EXCEPT !.suspicion = IF @ = "none" THEN "none" ELSE "void"]
Renewed(row) == [Alive(row) EXCEPT !.age = 0]
Unclaimed(row) == [row EXCEPT !.slot = NoSlot, !.age = 0, !.suspicion = "none"]
Interrupted(row) == [Unclaimed(row) EXCEPT !.interrupted = TRUE]
IsOverdue(row) == row.age = Stale /\ beat[WorkerOf(row.slot)] = Stale

\* SqlBroken replaces each of the following definitions by a design that fails.
Pinned == open.duplicateOf
ClaimsToReturn(d, s) == ClaimsOf(d, s)
PassesFence(row, s, claim) == WorkerOf(row.slot) = WorkerOf(s) /\ row.token = claim.token
MayInterrupt(row) == row.suspicion = "old"
AddsSuccessor(t) == t \in db.dead

DoClaim(d, s) ==
  LET due == SelectSeq(d.line, LAMBDA t : d.row[t].slot = NoSlot /\ t \notin Pinned)
  IN  IF ClaimsToReturn(d, s) # {}
      THEN [d EXCEPT !.row[CHOOSE t \in ClaimsOf(d, s) : TRUE] = Renewed(@)]
      ELSE IF due = << >> THEN d
      ELSE [d EXCEPT !.row[Head(due)] =
              [@ EXCEPT !.slot = s, !.token = @ + 1, !.hasKey = FALSE]]

Holds(d, s, claim) == claim.id \in RowIds(d) /\ PassesFence(d.row[claim.id], s, claim)

DoUpdate(d, s, claim) ==
  IF Holds(d, s, claim) THEN [d EXCEPT !.row[claim.id] = [Renewed(@) EXCEPT !.value = "update"]]
  ELSE d

DoFinish(d, s, claim) ==
  LET t == claim.id
      waits == [d EXCEPT !.row[t] =
                  [Unclaimed(@) EXCEPT !.interrupted = FALSE, !.value = claim.outcome]]
  IN  CASE ~Holds(d, s, claim) -> d
        [] Holds(d, s, claim) /\ claim.outcome = "Done" -> Unlist(d, t)
        [] Holds(d, s, claim) /\ claim.outcome = "DeadLetter" ->
             [Unlist(d, t) EXCEPT !.dead = @ \cup {t}]
        [] Holds(d, s, claim) /\ claim.outcome = "GiveBack" -> waits
        [] OTHER -> [waits EXCEPT !.line = Append(Without(@, t), t)]

Apply(call) ==
  CASE call.name = "claim" -> DoClaim(db, call.slot)
    [] call.name = "update" -> DoUpdate(db, call.slot, call.claim)
    [] call.name = "finish" -> DoFinish(db, call.slot, call.claim)
    [] OTHER -> DoClaim(DoFinish(db, call.slot, call.claim), call.slot)

\* If the claim has ended, finish_and_claim needs a second transaction.  A late call never sends it.
AfterLate(call) ==
  IF call.name = "finish and claim" /\ ~Holds(db, call.slot, call.claim) THEN db ELSE Apply(call)

Commit(d) ==
  /\ \A t \in RowIds(d) : d.row[t].token <= TokenMax
  /\ db' = d
  /\ unserved' = (unserved /\ ~\E t \in Keyed \cap RowIds(d) :
                                 db.row[t].token = 0 /\ d.row[t].token = 1)

-----------------------------------------------------------------------------
(* THE CALLS OF A THREAD. *)

MayCall(w) == isUp /\ worker[w] = "awake"
Spend(kind) == kind \in Faults /\ faults < FaultMax /\ faults' = faults + 1

ClaimIn(d, s) ==
  IF ClaimsOf(d, s) = {} THEN NoClaim
  ELSE LET t == CHOOSE u \in ClaimsOf(d, s) : TRUE
       IN  [NoClaim EXCEPT !.id = t, !.token = d.row[t].token]

\* The thread has `claim` while it waits for the result, and Told(d) once it has the result.
Call(s, name, claim, answer, Told(_)) ==
  LET call == [name |-> name, slot |-> s, claim |-> [claim EXCEPT !.age = 0]]
  IN  /\ MayCall(WorkerOf(s))
      /\ IF answer = "answered" THEN UNCHANGED faults ELSE Spend(answer)
      /\ IF answer = "late" THEN late = NoCall /\ late' = call /\ UNCHANGED <<db, unserved>>
         ELSE Commit(Apply(call)) /\ UNCHANGED late
      /\ held' = [held EXCEPT ![s] = IF answer = "answered" THEN Told(db') ELSE claim]
      /\ UNCHANGED <<beat, open, worker, isUp, added, froze>>

Claim(s, answer) ==
  /\ held[s] = NoClaim
  /\ Call(s, "claim", NoClaim, answer, LAMBDA d : ClaimIn(d, s))

Update(s, answer) ==
  /\ "update" \in Features /\ held[s] # NoClaim /\ held[s].outcome = "none"
  /\ Call(s, "update", held[s], answer,
          LAMBDA d : IF Holds(db, s, held[s]) THEN [held[s] EXCEPT !.age = 0] ELSE held[s])

MayEnd(s, outcome) == held[s] # NoClaim /\ held[s].outcome \in {"none", outcome}

Finish(s, outcome, answer) ==
  /\ MayEnd(s, outcome)
  /\ Call(s, "finish", [held[s] EXCEPT !.outcome = outcome], answer, LAMBDA d : NoClaim)

FinishAndClaim(s, outcome, answer) ==
  /\ MayEnd(s, outcome)
  /\ Call(s, "finish and claim", [held[s] EXCEPT !.outcome = outcome], answer,
          LAMBDA d : ClaimIn(d, s))

CommitLate ==
  /\ late # NoCall /\ isUp
  /\ Commit(AfterLate(late)) /\ late' = NoCall
  /\ UNCHANGED <<beat, held, open, worker, isUp, faults, added, froze>>

-----------------------------------------------------------------------------
(* THE CALLS OF A WORKER. After an outage every claim is overdue, so a sweep first suspects a claim,
   and interrupts it one interval later. The suspicion is in the row, so the two sweeps may come
   from two workers, and neither needs to live for long. *)

Heartbeat(w) ==
  LET Swept(row) == IF row.slot = NoSlot THEN row
                    ELSE IF WorkerOf(row.slot) = w THEN Alive(row)
                    ELSE IF ~IsOverdue(row) THEN row
                    ELSE IF MayInterrupt(row) THEN Interrupted(row)
                    ELSE IF row.suspicion = "old" THEN row ELSE [row EXCEPT !.suspicion = "new"]
  IN  /\ "time" \in Features /\ MayCall(w)
      /\ beat' = [beat EXCEPT ![w] = 0]
      /\ db' = [db EXCEPT !.row = [t \in RowIds(db) |-> Swept(db.row[t])]]
      /\ UNCHANGED <<held, late, open, worker, isUp, faults, History>>

Leave(w) ==
  /\ "leave" \in Features /\ MayCall(w) /\ w # Steady
  /\ worker' = [worker EXCEPT ![w] = "left"]
  /\ beat' = [beat EXCEPT ![w] = Stale]
  /\ held' = [s \in Slots |-> IF WorkerOf(s) = w THEN NoClaim ELSE held[s]]
  /\ db' = [db EXCEPT !.row = [t \in RowIds(db) |->
              IF WorkerOf(db.row[t].slot) = w THEN Interrupted(db.row[t]) ELSE db.row[t]]]
  /\ UNCHANGED <<late, open, isUp, faults, History>>

-----------------------------------------------------------------------------
(* THE CALLS OF PRODUCERS AND OPERATORS. *)

MayPut(t) == isUp /\ open = NoPut /\ t \notin added /\ \A u \in Tasks : u < t => u \in added
NewPut(t) == [id |-> t, duplicateOf |-> IF t \in Keyed THEN KeyHolders(db) ELSE {}]

CommitPut(put) ==
  /\ db' = IF put.duplicateOf = {} THEN Insert(db, put.id) ELSE db
  /\ added' = added \cup {put.id}
  /\ unserved' = (unserved \/ put.id \in Keyed)
  /\ open' = NoPut
  /\ UNCHANGED <<beat, held, late, worker, isUp, faults, froze>>

Put(t) == MayPut(t) /\ CommitPut(NewPut(t))

PutWithin(t) ==
  /\ "within" \in Features /\ MayPut(t) /\ open' = NewPut(t)
  /\ UNCHANGED <<db, beat, held, late, worker, isUp, faults, History>>

ApplicationCommits == open # NoPut /\ isUp /\ CommitPut(open)

\* An operator has seen the dead task at some time. Another one may have retried it since.
RetryDead(t) ==
  /\ "retry dead" \in Features /\ isUp /\ (t \in db.dead \/ Successor(t) \in added)
  /\ db' = IF AddsSuccessor(t) THEN [Insert(db, Successor(t)) EXCEPT !.dead = @ \ {t}] ELSE db
  /\ added' = added \cup {Successor(t)}
  /\ UNCHANGED <<beat, held, late, open, worker, isUp, faults, froze, unserved>>

-----------------------------------------------------------------------------
(* TIME AND FAULTS. A worker that never wakes up was killed. *)

\* A worker that can send a heartbeat sends one in each interval.
Tick ==
  /\ "time" \in Features /\ \A w \in Workers : MayCall(w) => beat[w] = 0
  /\ beat' = [w \in Workers |-> Older(beat[w])]
  /\ held' = [s \in Slots |-> IF held[s] = NoClaim THEN NoClaim
                              ELSE [held[s] EXCEPT !.age = Older(@)]]
  /\ db' = [db EXCEPT !.row = [t \in RowIds(db) |->
              IF db.row[t].slot = NoSlot THEN db.row[t]
              ELSE [db.row[t] EXCEPT !.age = Older(@),
                                     !.suspicion = IF @ = "new" THEN "old" ELSE @]]]
  /\ UNCHANGED <<late, open, worker, isUp, faults, History>>

Freeze(w) ==
  /\ w # Steady /\ worker[w] = "awake" /\ Spend("freeze")
  /\ worker' = [worker EXCEPT ![w] = "frozen"] /\ froze' = froze \cup {w}
  /\ UNCHANGED <<db, beat, held, late, open, isUp, added, unserved>>

Wake(w) ==
  /\ worker[w] = "frozen" /\ worker' = [worker EXCEPT ![w] = "awake"]
  /\ UNCHANGED <<db, beat, held, late, open, isUp, faults, History>>

BeginOutage ==
  /\ isUp /\ Spend("outage") /\ isUp' = FALSE
  /\ UNCHANGED <<db, beat, held, late, open, worker, History>>

EndOutage ==
  /\ ~isUp /\ isUp' = TRUE
  /\ UNCHANGED <<db, beat, held, late, open, worker, faults, History>>

\* Once every task was put, the callers may stop.  This step keeps TLC from reporting a deadlock.
Done == Tasks \subseteq added /\ UNCHANGED vars

Next ==
  \/ \E s \in Slots, answer \in Answers :
       \/ Claim(s, answer) \/ Update(s, answer)
       \/ \E outcome \in Outcomes : Finish(s, outcome, answer) \/ FinishAndClaim(s, outcome, answer)
  \/ \E w \in Workers : Heartbeat(w) \/ Leave(w) \/ Freeze(w) \/ Wake(w)
  \/ \E t \in Tasks : Put(t) \/ PutWithin(t) \/ RetryDead(t)
  \/ CommitLate \/ ApplicationCommits \/ Tick \/ BeginOutage \/ EndOutage \/ Done

Spec == Init /\ [][Next]_vars

FairSpec ==
  /\ Spec /\ WF_vars(Tick) /\ WF_vars(EndOutage)
  /\ \A w \in Workers : WF_vars(Heartbeat(w))
  /\ \A s \in Slots : WF_vars(Claim(s, "answered")) /\ WF_vars(Finish(s, "Done", "answered"))

-----------------------------------------------------------------------------
Rows == [slot : Slots \cup {NoSlot}, token : 0..TokenMax, age : 0..Stale, interrupted : BOOLEAN,
         suspicion : {"none", "new", "old", "void"}, hasKey : BOOLEAN,
         value : {"put", "update"} \cup Outcomes]
Claims == [id : Ids \cup {0}, token : 0..TokenMax, age : 0..Stale, outcome : {"none"} \cup Outcomes]
TypeOK ==
  /\ RowIds(db) \subseteq Ids /\ db.row \in [RowIds(db) -> Rows] /\ db.dead \subseteq Ids
  /\ db.line \in Seq(RowIds(db)) /\ Len(db.line) = Cardinality(RowIds(db))
  /\ beat \in [Workers -> 0..Stale] /\ held \in [Slots -> Claims]
  /\ late.slot \in Slots \cup {NoSlot} /\ late.claim \in Claims
  /\ open \in [id : Tasks \cup {0}, duplicateOf : SUBSET Keyed]
  /\ worker \in [Workers -> {"awake", "frozen", "left"}] /\ isUp \in BOOLEAN
  /\ faults \in 0..FaultMax /\ added \subseteq Ids /\ froze \subseteq Workers
  /\ unserved \in BOOLEAN

(* THE GUARANTEES. *)

Runs(s) == held[s] # NoClaim /\ held[s].outcome = "none"
Owns(s) == /\ held[s].id \in RowIds(db)
           /\ db.row[held[s].id].slot = s /\ db.row[held[s].id].token = held[s].token

\* For the length of the lease, nobody else can take or end a task that a thread was given.
LeaseIsKept == \A s \in Slots : Runs(s) /\ held[s].age <= Lease => Owns(s)

\* A worker that never froze keeps its claims for as long as it likes, even through an outage.
LivingWorkersKeepClaims == \A s \in Slots : Runs(s) /\ WorkerOf(s) \notin froze => Owns(s)

\* A thread never has a second claim.  It would not run that task, and its heartbeats would keep all
\* other workers from running it.
OneClaimPerThread ==
  \A t, u \in RowIds(db) : db.row[t].slot # NoSlot /\ db.row[u].slot = db.row[t].slot => t = u

WaitsForFirstRun == {t \in Keyed \cap RowIds(db) : db.row[t].token = 0}

KeySuppressesDuplicates ==
  \A t, u \in Keyed : t \in WaitsForFirstRun /\ u \in WaitsForFirstRun => t = u

\* After a put with the key has committed, a task with that key is still to begin.
DuplicateIsNotLost == unserved => WaitsForFirstRun # {}

\* A task that has ended never waits again, so two operators who retry it create one successor.
EndedStaysEnded == [][\A t \in added \ RowIds(db) : t \notin RowIds(db')]_vars

\* The next thread learns that a task was interrupted exactly if its last claim ended without an
\* outcome.  The queue counts that as a crash, so a mistake could make a correct task a dead one.
SendsOutcome(s) == held'[s] # held[s] /\ worker'[WorkerOf(s)] # "left"
InterruptionsAreExact ==
  [][\A s \in Slots : Runs(s) /\ Owns(s) /\ held[s].id \in RowIds(db') =>
       (db'.row[held[s].id].slot # s \/ db'.row[held[s].id].token # held[s].token
          => db'.row[held[s].id].interrupted = ~SendsOutcome(s))]_vars

\* No task stays stored for ever, even if its worker was killed.
EveryTaskEnds == \A t \in Tasks : t \in RowIds(db) ~> t \notin RowIds(db)

THEOREM Spec => /\ [](TypeOK /\ LeaseIsKept /\ OneClaimPerThread)
                /\ [](KeySuppressesDuplicates /\ DuplicateIsNotLost)
                /\ EndedStaysEnded /\ InterruptionsAreExact
THEOREM FaultMax <= 1 \/ "outage" \notin Faults => (Spec => []LivingWorkersKeepClaims)
\* TokenMax bounds the claims of a task, so it must allow one claim more than there are faults.
THEOREM Outcomes = {"Done"} /\ TokenMax > FaultMax => (FairSpec => EveryTaskEnds)
=============================================================================
