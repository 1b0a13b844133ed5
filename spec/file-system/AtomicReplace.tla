--------------------------- MODULE AtomicReplace ---------------------------
(***************************************************************************)
(* This program replaces a file so that a power cut leaves either the old  *)
(* text or the new one.  It writes a new file, fsyncs it, renames it, and  *)
(* fsyncs the directory.  The other programs below make the usual          *)
(* mistakes.  Each has a configuration, with which TLC shows in a few      *)
(* steps what is lost.                                                     *)
(***************************************************************************)
EXTENDS Naturals, Sequences

CONSTANT Program  \* one of the programs below
VARIABLES fs, pc  \* the file system, and the number of the program's next step

INSTANCE FileSystem WITH
  Names <- {"file", "new"}, Inodes <- 1..2, Fds <- {"f"}, Nul <- "NUL", AtomicRename <- TRUE,
  HonestFsync <- TRUE, TornWrites <- TRUE, NulTails <- TRUE, StaleTails <- TRUE,
  FailModes <- {"keep", "drop", "revert"}

Right       == <<"create", "write", "fsync", "rename", "fsync directory">>
NoFsync     == <<"create", "write", "rename", "fsync directory">>
LateFsync   == <<"create", "write", "rename", "fsync", "fsync directory">>
NoDirectory == <<"create", "write", "fsync", "rename">>
InPlace     == <<"truncate", "write", "fsync">>

ASSUME Program \in Seq({"create", "truncate", "write", "fsync", "rename", "fsync directory"})

OldText == <<"old", "text">>
NewText == <<"new", "text">>

Do(step, result) ==
  /\ pc <= Len(Program) /\ Program[pc] = step /\ pc' = pc + 1
  /\ fs' = result

Create   == Do("create", FsCreate(fs, "f", "new"))
Truncate == Do("truncate", FsTruncate(FsOpen(fs, "f", "file"), "f", 0))
Write    == Do("write", FsAppend(fs, "f", NewText))
Fsync    == Do("fsync", FsSync(fs, "f"))
Rename   == Do("rename", FsRename(fs, "new", "file"))
FsyncDir == Do("fsync directory", FsSyncDir(fs))
Finished == pc > Len(Program) /\ UNCHANGED <<fs, pc>>

OldFile == FsSyncDir(FsSync(FsAppend(FsCreate(FsEmpty, "f", "file"), "f", OldText), "f"))
Init == fs = FsClose(OldFile, "f") /\ pc = 1
Next == Create \/ Truncate \/ Write \/ Fsync \/ Rename \/ FsyncDir \/ Finished

TypeOK == FsTypeOK(fs) /\ pc \in 1..(Len(Program) + 1)

\* FsDurable is the set of all contents that a power cut may leave now.
OldOrNew == FsDurable(fs, "file") \subseteq {OldText, NewText}
DoneIsDone == pc > Len(Program) => FsDurable(fs, "file") = {NewText}

\* Until the fsync a power cut may leave any part of the new text, with NUL where a cell is missing.
Parts == {part \in UNION {[1..n -> {"new", "text", "NUL"}] : n \in 0..2} :
            \A k \in DOMAIN part : part[k] \in {NewText[k], "NUL"}}
WrittenIsNotDurable == pc = 3 => FsDurable(fs, "new") = Parts

THEOREM Init /\ [][Next]_<<fs, pc>> /\ Program = Right =>
          [](TypeOK /\ OldOrNew /\ DoneIsDone /\ WrittenIsNotDurable)
=============================================================================
