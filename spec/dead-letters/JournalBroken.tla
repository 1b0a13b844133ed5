---------------------------- MODULE JournalBroken ----------------------------
(***************************************************************************)
(* These variants of Journal.tla lose records.  A configuration puts one   *)
(* of the definitions in the place of the correct one, as in `JVoid <-     *)
(* NotVoided`.                                                             *)
(***************************************************************************)
EXTENDS Journal

\* There is no recovery.  A call that finds a journal deletes it, even if it is complete (D21).
NoRecovery ==
  /\ pc = "idle" /\ left.calls > 0
  /\ left' = [left EXCEPT !.calls = @ - 1]
  /\ \E c \in Plan[Len(Plan) - left.calls + 1] :
       job' = [NoJob EXCEPT !.op = c[1], !.rec = c[2], !.recover = FsExists(fs, "tmp")]
  /\ fs' = LET g == FsOpen(fs, "d", "live")
           IN  IF FsExists(fs, "tmp") THEN FsOpen(g, "s", "tmp") ELSE g
  /\ Goto(IF FsExists(fs, "tmp") THEN "JVoid" ELSE "start")
  /\ UNCHANGED known
LiveSeen == SetOf(FsSeen(fs, "live"))
LiveDurable == {SetOf(c) : c \in FsDurable(fs, "live")}

\* The journal is unlinked without being truncated, so a power cut can bring it back complete.
NotVoided == /\ pc = "JVoid" /\ Goto("JUnlink") /\ UNCHANGED <<fs, job, left, known>>

\* Recovery truncates the live file, although the journal may be only in the cache.
RecoverAtOnce == Goto("JCut")

\* The live file is overwritten before the journal's name is durable.
JNoSyncDir == /\ pc = "JSyncDir" /\ Goto("JCut") /\ UNCHANGED <<fs, job, left, known>>

\* Nobody checks the trailer, so a torn journal counts as complete.
AnyJournal(c) == c # << >>
=============================================================================
