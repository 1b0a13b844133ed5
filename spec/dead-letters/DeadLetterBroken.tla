---------------------------------- MODULE DeadLetterBroken ----------------------------------
(* Other designs.  Each configuration puts one of them in the place of the real design.    *)
EXTENDS DeadLetter

Except(steps, names) == SelectSeq(steps, LAMBDA step : step \notin names)
Omit(names) == [open |-> Except(Open, names), add |-> Except(Add, names),
                remove |-> Except(Remove, names)]
AddIs(steps) == [open |-> Open, add |-> steps, remove |-> Remove]
AppendSteps == From(Add, {"Repair"})

\* THE ORIGINAL DESIGN, which is the dead-task store of the Ruby framework Rage.  It has no flag
\* and never heals.  A worker that starts only fsyncs the directory.
FlagSteps == {"ReadFlag", "SetFlag", "ClearFlag"}
Original == [open   |-> <<"FsyncDir", "TakeOver">>,
             add    |-> <<"Lock">> \o Except(AppendSteps, FlagSteps),
             remove |-> Except(Remove, FlagSteps)]
NeverDirty == FALSE
NeverFails(p) == FALSE

\* Each of these designs lacks one step.
WithoutLock      == Omit({"Lock"})
WithoutRepair    == Omit({"Repair"})
WithoutFsync     == Omit({"Fsync"})
WithoutFsyncCopy == Omit({"FsyncCopy"})
WithoutFsyncDir  == Omit({"FsyncDir"})
WithoutUnlock    == AddIs(Except(Add, {"Unlock"}))
WithoutFsyncOfName == [open |-> Except(Open, {"FsyncDir"}), add |-> Add, remove |-> Remove]
NoFault == FALSE
NoPowerCut == {live}
\* The first worker creates the file properly, and from then on nobody heeds the flag.
DirtyUntilOpened == dirty /\ up = {}
AnyIsBusy(w)     == \E p \in Callers : todo[p] # << >>   \* Two workers never start at once.

\* The flag is set in two places, and both are needed.
WithoutFlagForFsync  == AddIs(<<"Lock", "ReadFlag">> \o Compact \o Except(AppendSteps, {"SetFlag"}))
WithoutFlagForRename == [Omit({"SetFlag"}) EXCEPT !.add = Add]

\* An fsync of the directory repairs what a kill leaves, but not what a failed fsync leaves.
HealByFsyncDir == AddIs(<<"Lock", "ReadFlag", "FsyncDir">> \o AppendSteps)
RemoveFirst    == AddIs(<<"RemoveFromWal">> \o Except(Add, {"RemoveFromWal"}))

\* No worker ever takes the log of a dead one.
TakeOverNothing(p) == /\ Do(p, "TakeOver") /\ up' = up \cup {WorkerOf(p)}
                      /\ UNCHANGED <<wal, files, locks, deleted>>
NeverAdopts(w, ts) == FALSE

\* A worker that starts takes every log that it finds, and does not ask whether its owner lives.
TakeOverAll(p) == /\ Do(p, "TakeOver") /\ Move(TasksAt({"orphaned"} \cup Workers), WorkerOf(p))
                  /\ up' = up \cup {WorkerOf(p)} /\ UNCHANGED <<files, locks, deleted>>

\* These two designs keep NoLoss and RemovalIsDurable at every moment, and are still of no use.
\* A later compaction brings back the records that an earlier one has removed.
CopyRevives(p) ==
  /\ Do(p, "Copy")
  /\ copy' = [NoCopy EXCEPT !.file.recs = (live.recs \cup deleted) \ job[p].drop]
  /\ UNCHANGED <<wal, file, old, locks, up, deleted>>
\* The log of a dead worker vanishes.
MoveLosesOrphans(ts, place) ==
  LET goal == IF place = "orphaned" THEN "new" ELSE place
  IN  wal' = [t \in Tasks |-> IF t \in ts THEN goal ELSE wal[t]]

\* The callers lock the dead-letter file itself.  A Rename replaces that file, so the next caller
\* opens a file that nobody has locked.  Deleting a separate lock file has the same effect.
LockedFileIsReplaced(p) == \A q \in flock : At(q, "FsyncDir")

\* If the threads of a worker share one descriptor, flock admits them all.  The original design
\* keeps them apart with a flag in memory, and ours with one descriptor for each call.
SharedDescriptor(p) == \A q \in flock : WorkerOf(q) = WorkerOf(p)
=============================================================================================
