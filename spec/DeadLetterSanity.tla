---------------------------------- MODULE DeadLetterSanity ----------------------------------
(*******************************************************************************************)
(* The guarantees of DeadLetter also hold if no call ever begins, or if the disk keeps     *)
(* everything.  These properties rule out such mistakes in the model.                      *)
(*******************************************************************************************)
EXTENDS DeadLetter

\* While all is quiet, each call can begin, and a worker that has opened the store takes tasks.
CallsCanBegin == \A p \in Callers, t \in Tasks : (\A q \in Callers : todo[q] = << >>) =>
  /\ WorkerOf(p) \notin up => ENABLED (Start(p) /\ todo'[p] = Open)
  /\ WorkerOf(p) \in up => ENABLED (Delete(p, t) /\ t \in job'[p].drop)
  /\ WorkerOf(p) \in up /\ wal[t] = "new" => ENABLED (Next /\ wal'[t] = WorkerOf(p))
  /\ wal[t] = WorkerOf(p) => ENABLED (GiveUp(p, t) /\ t \in job'[p].add)

\* A caller can take a free lock and go on, and keeps its job until it returns.
CallsGoOn == \A p \in Callers : Inside(p) \/ (At(p, "Lock") /\ flock = {}) =>
  ENABLED (Step(p) /\ Len(todo'[p]) < Len(todo[p]) /\ (todo'[p] # << >> => job'[p] = job[p]))

\* A worker that has taken over the orphans has opened the store, and does so only once.
StartOpens == [][\A p \in Callers : TakeOver(p) => WorkerOf(p) \in up' \ up]_vars

\* Only a running worker has a log, a job or the lock.
OwnersLive == /\ \A t \in Tasks : wal[t] \in Workers => wal[t] \in up
              /\ \A p \in Callers : job[p] # NoJob => WorkerOf(p) \in up /\ todo[p] # << >>
              /\ \A p \in Callers : p \in flock <=> Inside(p)

\* A task never returns to the WAL, where NoLoss would no longer cover it.
ReleaseIsFinal == [][TasksAt({"released"}) \subseteq TasksAt({"released"})']_vars

\* NoLoss covers a record that has just been written, even if its task was deleted before.
WrittenIsCovered == \A p \in Callers : At(p, "Fsync") => job[p].add \cap deleted = {}

\* The disk may keep what programs see, unless an fsync has failed.
SeenMayStay == ~spoiled => live \in disk

\* Only an fsync or a power cut rules out a file that a power cut could have left.
OnlyFsyncSettles == [][\/ AfterPowerCut \subseteq AfterPowerCut'
                       \/ \E p \in Callers : Fsync(p) \/ FsyncDir(p)
                       \/ \E f \in File : PowerCut(f)]_vars

\* A power cut can leave each of these files, ends all workers, and leaves nothing in doubt.
PowerCanFail == \A f \in AfterPowerCut :
  ENABLED (PowerCut(f) /\ live' = f /\ disk' = {f} /\ old' = {} /\ up' = {} /\ dirty' /\ ~spoiled')

\* A write can leave half a line, and an fsync can fail.  A failed ClearFlag ends no call.
StepsCanFail == \A p \in Callers :
  /\ At(p, "Write") => ENABLED (WriteFails(p) /\ live'.torn)
  /\ At(p, "Fsync") => ENABLED (FsyncFails(p) /\ spoiled')
  /\ At(p, "FsyncDir") => ENABLED CallFails(p)
  /\ At(p, "ClearFlag") => ENABLED (CallFails(p) /\ todo'[p] = Tail(todo[p]))

\* The flag can become clean, and an add or an open then skips the compaction.
CleanIsUsed == \A p \in Callers :
  /\ At(p, "ClearFlag") => ENABLED (Step(p) /\ ~dirty')
  /\ At(p, "ReadFlag") /\ ~dirty /\ job[p].drop = {} =>
       ENABLED (Step(p) /\ Head(todo'[p]) \in {"Repair", "Unlock"})

\* A removal that finds nothing leaves a clean file alone.
NothingToDrop == \A p \in Callers : At(p, "FsyncCopy") => dirty \/ job[p].drop \cap live.recs # {}

\* A worker starts whatever the others do, but in one thread only, and a kill ends no call of
\* another worker.  The states before any worker is up are enough to show this.
WorkersAreSeparate == \A p \in Callers :
  /\ p \in flock => Inside(p)
  /\ WorkerOf(p) \notin up =>
       (ENABLED Start(p) <=> \A q \in Callers : WorkerOf(q) = WorkerOf(p) => todo[q] = << >>)
NobodyIsUp == up = {}

THEOREM Spec => []WorkersAreSeparate
THEOREM Spec => [](CallsCanBegin /\ CallsGoOn /\ OwnersLive /\ WrittenIsCovered /\ SeenMayStay)
THEOREM Spec => [](PowerCanFail /\ StepsCanFail /\ CleanIsUsed /\ NothingToDrop)
THEOREM Spec => StartOpens /\ ReleaseIsFinal /\ OnlyFsyncSettles
=============================================================================================
