---------------------------------- MODULE DeadLetterOnDisk ----------------------------------
(* DeadLetter says in a few lines what a power cut may leave.  This module checks those    *)
(* lines.  Each step also makes its system calls on FileSystem, and DeadLetter must allow  *)
(* every file that can come of them.  The flag stays a variable, as it is never fsynced.   *)
EXTENDS DeadLetter
CONSTANTS MaxFaults, AtomicRename, HonestFsync, StaleTails, FailModes
ASSUME MaxFaults \in Nat
VARIABLES fs, faults

Disk == INSTANCE Lines WITH
  Records <- Tasks, Names <- {"live", "copy"}, Fds <- {"fd"}, Inodes <- 1..(MaxFaults + 2),
  Nul <- "0", TornWrites <- TRUE, NulTails <- TRUE

AsFile(cells) == [recs |-> Disk!SetOf(cells), torn |-> Disk!Torn(cells)]
Cells         == Disk!FsSeen(fs, "live")
LineOf(p)     == Disk!Line(CHOOSE t \in job[p].add : TRUE)
Opened(name)  == Disk!FsOpen(fs, "fd", name)
Closed(after) == Disk!FsClose(after, "fd")

\* A copy is a new file.  A removal keeps the other valid lines, and healing all complete ones.
NewCopy == Disk!FsCreate(Disk!FsUnlink(fs, "copy"), "fd", "copy")
Kept(p) == IF job[p].drop = {} THEN SubSeq(Cells, 1, Disk!Whole(Cells))
           ELSE Disk!LinesOf(SelectSeq(Disk!RecordsOf(Cells), LAMBDA t : t \notin job[p].drop))

\* Each of these is the file system after the system calls of one step.
AfterTruncate      == Closed(Disk!FsTruncate(Opened("live"), "fd", Disk!Whole(Cells)))
AfterAppend(cells) == Closed(Disk!FsAppend(Opened("live"), "fd", cells))
AfterSync(name)    == Closed(Disk!FsSync(Opened(name), "fd"))
AfterCopy(p)       == Closed(Disk!FsAppend(NewCopy, "fd", Kept(p)))

\* THE STEPS.  Each has a definition of its own, because TLC names a step in a trace after that.
Gives(after) == fs' = after /\ UNCHANGED faults

DiskRepair(p)    == Repair(p)    /\ Gives(AfterTruncate)
DiskWrite(p)     == Write(p)     /\ Gives(AfterAppend(LineOf(p)))
DiskFsync(p)     == Fsync(p)     /\ Gives(AfterSync("live"))
DiskCopy(p)      == Copy(p)      /\ Gives(IF Has(p, "Rename")' THEN AfterCopy(p) ELSE fs)
DiskFsyncCopy(p) == FsyncCopy(p) /\ Gives(AfterSync("copy"))
DiskRename(p)    == Rename(p)    /\ Gives(Disk!FsRename(fs, "copy", "live"))
DiskFsyncDir(p)  == FsyncDir(p)  /\ Gives(Disk!FsSyncDir(fs))

DiskLock(p)          == Lock(p)          /\ Gives(fs)
DiskUnlock(p)        == Unlock(p)        /\ Gives(fs)
DiskReadFlag(p)      == ReadFlag(p)      /\ Gives(fs)
DiskSetFlag(p)       == SetFlag(p)       /\ Gives(fs)
DiskClearFlag(p)     == ClearFlag(p)     /\ Gives(fs)
DiskRemoveFromWal(p) == RemoveFromWal(p) /\ Gives(fs)
DiskTakeOver(p)      == TakeOver(p)      /\ Gives(fs)
DiskStart(p)         == Start(p)         /\ Gives(fs)
DiskEnqueue(w, t)    == Enqueue(w, t)    /\ Gives(fs)
DiskGiveUp(p, t)     == GiveUp(p, t)     /\ Gives(fs)
DiskDelete(p, t)     == Delete(p, t)     /\ Gives(fs)

\* THE FAULTS.  One caller is enough, as MutualExclusion is proved, so nobody times out or adopts.
MayGive(outcomes) == faults < MaxFaults /\ faults' = faults + 1 /\ fs' \in outcomes
HalfWritten(p)    == AfterAppend(<<Head(LineOf(p))>>)
NotSynced         == {Closed(after) : after \in Disk!FsSyncFails(Opened("live"), "fd")}

DiskKill(p)        == Kill(WorkerOf(p)) /\ MayGive({fs})
DiskKillInWrite(p) == KillInWrite(p) /\ MayGive({HalfWritten(p)})
DiskWriteFails(p)  == WriteFails(p) /\ MayGive({HalfWritten(p)})
DiskFsyncFails(p)  == FsyncFails(p) /\ MayGive(NotSynced) /\ AsFile(Cells') = live
DiskCallFails(p)   == /\ CallFails(p)
                      /\ MayGive(IF At(p, "FsyncDir") THEN Disk!FsSyncDirFails(fs) ELSE {fs})
DiskPowerCut       == MayGive(Disk!FsHostCrashes(fs)) /\ PowerCut(AsFile(Cells'))
\* Btrfs may take a line back when its fsync fails.  DeadLetter has no such step, so TLC checks
\* the guarantees once more with it.
DiskFsyncReverts(p) == /\ At(p, "Fsync") /\ MayGive(NotSynced) /\ Raise(p)
                       /\ live' = AsFile(Cells') /\ live' # live /\ fsyncFailed' = TRUE
                       /\ UNCHANGED <<wal, disk, old, copy, locks, up, deleted>>

DiskInit == Init /\ fs = Disk!FsEmpty /\ faults = 0
DiskNext == \E p \in Callers :
  \/ DiskRepair(p) \/ DiskWrite(p) \/ DiskFsync(p)
  \/ DiskCopy(p) \/ DiskFsyncCopy(p) \/ DiskRename(p) \/ DiskFsyncDir(p)
  \/ DiskLock(p) \/ DiskUnlock(p) \/ DiskReadFlag(p) \/ DiskSetFlag(p) \/ DiskClearFlag(p)
  \/ DiskRemoveFromWal(p) \/ DiskTakeOver(p) \/ DiskStart(p)
  \/ \E t \in Tasks : DiskEnqueue(WorkerOf(p), t) \/ DiskGiveUp(p, t) \/ DiskDelete(p, t)
  \/ DiskKill(p) \/ DiskKillInWrite(p) \/ DiskWriteFails(p) \/ DiskCallFails(p)
  \/ DiskFsyncFails(p) \/ DiskFsyncReverts(p) \/ DiskPowerCut
DiskSpec == DiskInit /\ [][DiskNext]_<<vars, fs, faults>>

\* DeadLetter knows what programs see, and allows all that a power cut may leave.
SeesTheSame  == live = AsFile(Cells)
AllowsTheCut == \A cells \in Disk!FsDurable(fs, "live") : AsFile(cells) \in AfterPowerCut

THEOREM AtomicRename /\ HonestFsync /\ DiskSpec => [](SeesTheSame /\ AllowsTheCut)
=============================================================================================
