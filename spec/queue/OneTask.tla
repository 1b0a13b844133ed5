--------------------------------------- MODULE OneTask ---------------------------------------
(********************************************************************************************)
(* This is the life of one task, as the queue guarantees it on every store.  On a database, *)
(* each task of Queue.tla takes only these steps.  harness/queue_history.py checks that     *)
(* each task of a recorded history follows its state graph.  The module ignores a run whose *)
(* claim has ended, because nothing that such a run does may change the task.               *)
(********************************************************************************************)
EXTENDS Naturals
CONSTANTS CrashesMax,   \* A task may die after this many crashes in a row.
          Modulus,      \* Attempts are counted modulo this number, which keeps the graph finite.
          Atomic,       \* This is FALSE on disk, where a task becomes dead in two steps.
          Loadable      \* This is FALSE if some worker may not know the code of the task.
ASSUME {CrashesMax, Modulus} \subseteq Nat \ {0} /\ {Atomic, Loadable} \subseteq BOOLEAN
VARIABLE life

Unborn == [place       |-> "new",    \* "new", "waiting", "claimed" or "gone"
           due         |-> FALSE,
           holdsKey    |-> FALSE,    \* An enqueue with the same key adds nothing.
           run         |-> "none",   \* This says how far the run of the current claim has got.
           attempts    |-> 0,
           crashes     |-> 0,
           alone       |-> FALSE,    \* The worker that has claimed it runs no other task.
           interrupted |-> FALSE,    \* A claim was interrupted, and nobody has counted that yet.
           dead        |-> "no"]     \* "yes", or "early" if the task has not left the log yet
Init == life = Unborn

RunIs(run) == life.place = "claimed" /\ life.run = run
IsReady    == RunIs("none") /\ ~life.interrupted
IsToCount  == RunIs("none") /\ life.interrupted
MustBeAlone == life.crashes + 1 >= CrashesMax
IsToDie    == RunIs("exhausted") \/ (IsToCount /\ life.alone)
Waiting    == [life EXCEPT !.place = "waiting", !.run = "none", !.alone = FALSE,
                           !.interrupted = FALSE]
OneMore    == (life.attempts + 1) % Modulus

Put       == life.place = "new" /\ life' = [life EXCEPT !.place = "waiting", !.holdsKey = TRUE]
BecomeDue == life.place = "waiting" /\ ~life.due /\ life' = [life EXCEPT !.due = TRUE]
Claim     == /\ life.place = "waiting" /\ life.due
             /\ life' = [life EXCEPT !.place = "claimed", !.holdsKey = FALSE]
MarkAlone == IsReady /\ MustBeAlone /\ life' = [life EXCEPT !.alone = TRUE]

\* THE RUN.  It succeeds, fails with a retry left, or fails and has exhausted its retries.
BeginRun     == IsReady /\ life.alone = MustBeAlone /\ life' = [life EXCEPT !.run = "running"]
RunSucceeds  == RunIs("running") /\ life' = [life EXCEPT !.run = "succeeded"]
RunFails     == RunIs("running") /\ life' = [life EXCEPT !.run = "failed"]
RunFailsLast == RunIs("running") /\ life' = [life EXCEPT !.run = "exhausted"]

\* THE END OF A CLAIM.  Only a failure and a crash count as attempts.
Forget     == RunIs("succeeded") /\ life' = [Unborn EXCEPT !.place = "gone", !.dead = life.dead]
Postpone   == /\ RunIs("failed")
              /\ life' = [Waiting EXCEPT !.attempts = OneMore, !.crashes = 0, !.due = FALSE]
GiveBack   == IsReady /\ life' = Waiting
Abandon    == life.place = "claimed" /\ life.run # "none" /\ life' = Waiting
BreakClaim == /\ life.place = "claimed"
              /\ life' = [Waiting EXCEPT !.interrupted = TRUE, !.alone = life.alone]
CountCrash == /\ IsToCount /\ ~life.alone
              /\ life' = [Waiting EXCEPT !.attempts = OneMore,
                                         !.crashes = IF MustBeAlone THEN @ ELSE @ + 1]

\* THE DEAD TASKS.  The successor of a dead task continues its life here, but holds no key.
AddDead  == ~Atomic /\ IsToDie /\ life' = [life EXCEPT !.dead = "early"]
MoveDead == /\ IsToDie
            /\ life' = [Unborn EXCEPT !.place = "gone", !.dead = "yes", !.attempts = OneMore]
Revive   == /\ life.place = "gone" /\ life.dead # "no"
            /\ life' = [Unborn EXCEPT !.place = "waiting", !.due = TRUE]
StayGone == life.place = "gone" /\ UNCHANGED life
\* A task that a worker cannot load may also become a dead task without a run.
AddUnloadable  == ~Loadable /\ ~Atomic /\ IsReady /\ life' = [life EXCEPT !.dead = "early"]
MoveUnloadable == /\ ~Loadable /\ IsReady
                  /\ life' = [Unborn EXCEPT !.place = "gone", !.dead = "yes",
                                            !.attempts = life.attempts]

Next == \/ Put \/ BecomeDue \/ Claim \/ MarkAlone
        \/ BeginRun \/ RunSucceeds \/ RunFails \/ RunFailsLast
        \/ Forget \/ Postpone \/ GiveBack \/ Abandon \/ BreakClaim \/ CountCrash
        \/ AddDead \/ MoveDead \/ Revive \/ StayGone \/ AddUnloadable \/ MoveUnloadable
Spec == Init /\ [][Next]_life
----------------------------------------------------------------------------------------------
TypeOK == life \in [place : {"new", "waiting", "claimed", "gone"}, due : BOOLEAN,
                    run : {"none", "running", "succeeded", "failed", "exhausted"},
                    attempts : 0..(Modulus - 1), crashes : 0..(CrashesMax - 1), alone : BOOLEAN,
                    holdsKey : BOOLEAN, interrupted : BOOLEAN, dead : {"no", "early", "yes"}]

\* A task leaves the queue only after a run has succeeded, or to become a dead task.
LeavesForAReason == [][life'.place = "gone" => RunIs("succeeded") \/ life'.dead = "yes"]_life

THEOREM Spec => []TypeOK /\ LeavesForAReason
==============================================================================================
