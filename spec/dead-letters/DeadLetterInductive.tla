--------------------------------- MODULE DeadLetterInductive ---------------------------------
(*******************************************************************************************)
(* Why the guarantees of DeadLetter hold.  Inductive is true at first, every step keeps it *)
(* true, and it implies the guarantees.  TLC checks the induction step for one caller.     *)
(* model_tests/derived/proofs/dead_letter_proof.py has this invariant with the same names, *)
(* and Z3 proves it for any number of workers, threads and tasks.  spec/README.md lists    *)
(* what the proof assumes.                                                                 *)
(*******************************************************************************************)
EXTENDS DeadLetter

\* The caller has passed or skipped the step `done`, and has not yet taken the step `ahead`.
Between(p, done, ahead) == ~Has(p, done) /\ Has(p, ahead)
\* An fsync of the live file would make it durable.
Healthy == ~fsyncFailed /\ old = {}

LockHasOneHolder == /\ \A p \in Callers : Inside(p) <=> p \in flock
                    /\ \A p, q \in flock : p = q

JobFitsProgram == \A p \in Callers :
  /\ job[p].add # {} <=> Has(p, "RemoveFromWal")
  /\ job[p].drop # {} => Has(p, "Unlock") /\ ~Has(p, "RemoveFromWal") /\ ~Has(p, "TakeOver")

\* So no caller writes a task that has left the WAL.
AdderOwnsTask == \A p \in Callers : \A t \in job[p].add :
  wal[t] = WorkerOf(p) /\ \A q \in Callers : t \in job[q].add => p = q

\* The disk may lack records of the live file, but has no others.
DiskLagsBehind == live \in disk /\ \A f \in disk : f.recs \subseteq live.recs

\* A caller that has found a clean flag, or has healed the file, can rely on its fsync.
FlagTellsTruth ==
  /\ ~dirty => Healthy
  /\ \A p \in Callers :
       /\ At(p, "Rename") \/ At(p, "FsyncDir") \/ At(p, "Fsync") => dirty
       /\ At(p, "FsyncDir") => ~fsyncFailed
       /\ Between(p, "FsyncDir", "ClearFlag") => Healthy

CopyIsFaithful == \A p \in Callers :
  /\ Between(p, "Copy", "Rename") => copy.file.recs = live.recs \ job[p].drop
  /\ Between(p, "FsyncCopy", "Rename") => copy.synced

AddProgresses == \A p \in Callers : \A t \in job[p].add :
  /\ At(p, "Copy") => dirty
  /\ At(p, "Write") => ~live.torn
  /\ Between(p, "Write", "Fsync") => t \in live.recs
  /\ Between(p, "Fsync", "RemoveFromWal") => t \in deleted \/ Durable(t)

RemovalProgresses == \A p \in Callers : \A t \in job[p].drop :
  /\ ~Has(p, "Rename") => t \notin live.recs
  /\ At(p, "Unlock") => old = {}

Inductive == /\ LockHasOneHolder /\ JobFitsProgram /\ AdderOwnsTask /\ DiskLagsBehind
             /\ FlagTellsTruth /\ CopyIsFaithful /\ AddProgresses /\ RemovalProgresses /\ NoLoss

THEOREM Spec => []Inductive
---------------------------------------------------------------------------------------------
\* TLC starts in the states that satisfy Inductive, whether they are reachable or not.  To keep
\* them few, the temporary file is empty while no caller uses it.
Suffixes(steps) == {SubSeq(steps, k, Len(steps)) : k \in 1..(Len(steps) + 1)}
AnyJob == {NoJob} \cup {[NoJob EXCEPT ![kind] = {t}] : kind \in {"add", "drop"}, t \in Tasks}
AnyInductiveState ==
  /\ todo \in [Callers -> Suffixes(Open) \cup Suffixes(Add) \cup Suffixes(Remove)]
  /\ flock \in SUBSET Callers /\ LockHasOneHolder
  /\ job \in [Callers -> AnyJob] /\ JobFitsProgram
  /\ wal \in [Tasks -> Workers \cup Places] /\ AdderOwnsTask
  /\ fsyncFailed \in BOOLEAN /\ dirty \in BOOLEAN /\ old \in SUBSET File /\ FlagTellsTruth
  /\ live \in File /\ disk \in SUBSET File /\ DiskLagsBehind
  /\ copy \in IF \E p \in Callers : Between(p, "Copy", "Rename")
              THEN [file : {Truncated(f) : f \in File}, synced : BOOLEAN] ELSE {NoCopy}
  /\ deleted \in SUBSET Tasks /\ up \in SUBSET Workers
  /\ CopyIsFaithful /\ AddProgresses /\ RemovalProgresses /\ NoLoss
=============================================================================================
