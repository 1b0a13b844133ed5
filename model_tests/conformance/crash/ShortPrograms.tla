---------------------------- MODULE ShortPrograms ----------------------------
(***************************************************************************)
(* For each short program, TLC prints what FileSystem.tla lets a power cut *)
(* leave after it.  test_lister_against_tlc.py gives the same programs to  *)
(* the lister of crash states.  The k-th call writes the cells <<k, k>>.   *)
(***************************************************************************)
EXTENDS Integers, Sequences, TLC
CONSTANTS Calls, Length
VARIABLES program, systems  \* the calls so far, and the file systems that they may lead to

INSTANCE FileSystem WITH
  Names <- {"f", "g"}, Inodes <- 1..(Length + 1), Fds <- {"fd"}, Nul <- 0, AtomicRename <- TRUE,
  HonestFsync <- TRUE, TornWrites <- TRUE, NulTails <- TRUE, StaleTails <- TRUE,
  FailModes <- {"drop"}

OnFile(fs, verb, name, k) ==
  CASE verb = "append"      -> {FsAppend(fs, "fd", <<k, k>>)}
    [] verb = "overwrite"   -> {FsWrite(fs, "fd", 0, <<k, k>>)}
    [] verb = "truncate"    -> {FsTruncate(fs, "fd", 1)}
    [] verb = "extend"      -> {FsTruncate(fs, "fd", Len(FsContent(fs, "fd")) + 1)}
    [] verb = "fsync"       -> {FsSync(fs, "fd")}
    [] verb = "fsync fails" -> FsSyncFails(fs, "fd")
    [] verb = "unlink"      -> {FsUnlink(fs, name)}
    [] verb = "rename"      -> {FsRename(fs, name, IF name = "f" THEN "g" ELSE "f")}

\* An append creates a missing file.  Any other call on a missing file does nothing.
After(fs, verb, name, k) ==
  CASE name = "" /\ verb = "power cut"   -> FsHostCrashes(fs)
    [] name = "" /\ verb = "fsync"       -> {FsSyncDir(fs)}
    [] name = "" /\ verb = "fsync fails" -> FsSyncDirFails(fs)
    [] OTHER -> IF verb # "append" /\ ~FsExists(fs, name) THEN {fs}
                ELSE UNION {{FsClose(next, "fd") : next \in OnFile(open, verb, name, k)} :
                              open \in {FsCreate(fs, "fd", name)}}

Start == FsSyncDir(FsSync(FsAppend(FsCreate(FsEmpty, "fd", "f"), "fd", <<9, 9>>), "fd"))
Init == program = << >> /\ systems = {FsClose(Start, "fd")}
Next == \E call \in Calls :
          /\ Len(program) < Length /\ program' = Append(program, call)
          /\ systems' = UNION {After(fs, call[1], call[2], Len(program) + 1) : fs \in systems}

Files(fs) == {<<name, FsSeen(fs, name)>> : name \in {n \in {"f", "g"} : FsExists(fs, n)}}
Left == UNION {{Files(crashed) : crashed \in FsHostCrashes(fs)} : fs \in systems}
Printed == PrintT(ToString(<<program, Left>>))
=============================================================================
