------------------------------------- MODULE QueueBroken -------------------------------------
(* These designs fail.  Each model puts one of them in the place of a definition in Queue.  *)
EXTENDS Queue

\* A thread claims all due tasks, although it can run only one of them.
ClaimBatch(s, i) == [j \in Ids |-> IF j \in Claimable(s) THEN WithClaim(rows[j], s) ELSE rows[j]]

\* After a freeze, a thread trusts a new heartbeat, and does not check the lease of its claim.
TrustHeartbeat(s) == ~IsStopping(s) /\ s[1] \notin lapsed

\* A finish needs only the slot, and no token.
StoreBySlot(s) == thread[s].id \in HeldBy(s)

\* A key is taken until its task has left the store.
TakenWhileStored == \E i \in Ids : i[1] \in Keyed /\ IsStored(i)

\* A task dies when it has crashed often enough, whether or not it ran alone.
BlameByCount(job) == job.crashes + 1 >= CrashesMax
\* No task is ever a suspect, so one that kills its workers does that for ever.
ForgetCrash(job)  == OutcomeOf("giveBack", job)

\* A run that outlasts the grace period of a stop counts as a crash.
StopAsCrash(job) == AfterCrash(job)

\* An operator who has once seen a dead task can add its successor.
MayReviveAgain(i) == i[2] < Revivals /\ rows[i].place = "gone" /\ ~told[i].succeeded

\* A disk removes a task from its log without having written the dead task.
SkipAddDead(s) == /\ IsToBury(s) /\ Local(s, [thread[s] EXCEPT !.outcome.kind = "buried"])
==============================================================================================
