------------------------------- MODULE Journal -------------------------------
(***************************************************************************)
(* This is an alternative to compaction by rename, in which the live file  *)
(* keeps its inode (D21).  The engine does not use it, and we keep it for  *)
(* comparison.  The names of its steps begin with J.                       *)
(*                                                                         *)
(* A removal writes the records that stay to a journal, and ends it with a *)
(* trailer.  It makes the journal and its name durable, overwrites the     *)
(* live file in place, and deletes the journal.  A call that finds a       *)
(* complete journal first copies it to the live file.  A call that finds   *)
(* an incomplete one deletes it.                                           *)
(*                                                                         *)
(* TLC found two bugs in the first design.  First, it is not enough to     *)
(* unlink the journal.  A power cut can undo the unlink, and the old       *)
(* journal then overwrites records that were added later.  So the journal  *)
(* is first made void: it is truncated and fsynced.  Second, the writer of *)
(* a complete journal may have died before its fsync.  Recovery would then *)
(* truncate the live file while the journal is only in the cache.  So      *)
(* recovery first fsyncs the journal and the directory.                    *)
(*                                                                         *)
(* The module leaves out failed system calls, and old bytes after the end  *)
(* of a file.  It also leaves out the lock, which Lock.tla specifies:      *)
(* here, a call begins when the last one has ended or was killed.  The     *)
(* trailer lists the records of the journal, and so stands for a count and *)
(* a checksum.                                                             *)
(***************************************************************************)
EXTENDS Lines

CONSTANTS Plan,      \* the n-th call is any <<kind, record>> in Plan[n]
          Budget     \* how many kills and how many power cuts may happen

VARIABLES fs, pc, job, left, known
vars == <<fs, pc, job, left, known>>

AllNames == {"live", "tmp"}
AllFds == {"d", "s"}

Trailer(rs) == Id(<<"=">> \o rs)
Closed(rs) == Append(LinesOf(rs), Trailer(rs))
Cells == {Nul} \cup Newlines \cup {Front[r] : r \in Records}
Complete(c) == /\ c # << >>
               /\ c[Len(c)] \notin Cells   \* Most contents have no trailer, so this comes first.
               /\ c = Closed(RecordsOf(SubSeq(c, 1, Len(c) - 1)))

\* A call has a kind (op) and a record (rec).  `fill` has the cells that it will write over the live
\* file, and `recover` says that it has found a journal.
NoJob == [op |-> "", rec |-> "", fill |-> << >>, recover |-> FALSE]

-----------------------------------------------------------------------------
\* This table says how each step may end, and which step then comes next.
Program(step) ==
    \* A call that finds a journal first recovers, with the steps of a removal.
  CASE step = "idle"         -> [ok |-> "start", complete |-> "JSyncJournal",
                                 incomplete |-> "JVoid"]
    \* The step "start" is JRepair in an add, JCreate in a removal, and JEnd in a listing.
    [] step = "start"        -> [add |-> "JAppend", remove |-> "JWrite"]
    \* An add appends its record.
    [] step = "JAppend"      -> [ok |-> "JSyncLive"]
    \* A removal writes the journal, rewrites the live file, and deletes the journal.
    [] step = "JWrite"       -> [ok |-> "JSyncJournal"]
    [] step = "JSyncJournal" -> [ok |-> "JSyncDir"]
    [] step = "JSyncDir"     -> [ok |-> "JCut"]
    [] step = "JCut"         -> [ok |-> "JFill"]
    [] step = "JFill"        -> [ok |-> "JSyncLive"]
    [] step = "JSyncLive"    -> [ok |-> "JVoid", added |-> "end"]
    [] step = "JVoid"        -> [ok |-> "JSyncVoid"]
    [] step = "JSyncVoid"    -> [ok |-> "JUnlink"]
    [] step = "JUnlink"      -> [ok |-> "end", recovered |-> "start"]

Goto(l) == pc' = l
Ends(how) == Goto(Program(pc)[how])
Recovery == Ends("complete")
Same == UNCHANGED <<left, known>>

\* The variable `known` remembers what callers were told, as in Lock.tla.
History == <<known>>
AddShows(r) == known' = IF known[r] = "absent" THEN [known EXCEPT ![r] = "adding"] ELSE known
RemovalShows(r) == known' = IF known[r] = "absent" THEN known ELSE [known EXCEPT ![r] = "removing"]
AfterReturn(j) ==
  CASE j.op = "add" -> [known EXCEPT ![j.rec] = "present"]
    [] j.op = "remove" -> [known EXCEPT ![j.rec] = "absent"]
    [] OTHER -> [r \in Records |->
         IF known[r] = "adding" /\ r \notin SetOf(FsContent(fs, "d")) THEN "absent" ELSE known[r]]

-----------------------------------------------------------------------------
\* A call takes the lock and looks for a journal.  That is one step, because no other call runs.
JBegin ==
  /\ pc = "idle" /\ left.calls > 0
  /\ left' = [left EXCEPT !.calls = @ - 1]
  /\ \E c \in Plan[Len(Plan) - left.calls + 1] :
       LET j == FsSeen(fs, "tmp")
           again == FsExists(fs, "tmp") /\ Complete(j)
       IN  /\ job' = [op |-> c[1], rec |-> c[2], recover |-> FsExists(fs, "tmp"),
                      fill |-> IF again THEN SubSeq(j, 1, Len(j) - 1) ELSE << >>]
           /\ fs' = LET g == FsOpen(fs, "d", "live")
                    IN  IF FsExists(fs, "tmp") THEN FsOpen(g, "s", "tmp") ELSE g
           /\ IF again THEN Recovery ELSE Ends(IF FsExists(fs, "tmp") THEN "incomplete" ELSE "ok")
  /\ UNCHANGED known

\* After the recovery, the call begins its own work.
TornLive == Whole(FsContent(fs, "d")) < Len(FsContent(fs, "d"))
Kept == SelectSeq(RecordsOf(FsContent(fs, "d")), LAMBDA r : r # job.rec)

JRepair == /\ pc = "start" /\ job.op = "add"
           /\ fs' = IF TornLive THEN FsTruncate(fs, "d", Whole(FsContent(fs, "d"))) ELSE fs
           /\ Ends("add") /\ Same /\ UNCHANGED job

JAppend == /\ pc = "JAppend"
           /\ fs' = FsAppend(fs, "d", Line(job.rec))
           /\ AddShows(job.rec)
           /\ Ends("ok") /\ UNCHANGED <<job, left>>

JCreate == /\ pc = "start" /\ job.op = "remove"
           /\ job' = [job EXCEPT !.fill = LinesOf(Kept)]
           /\ fs' = FsCreate(fs, "s", "tmp")
           /\ Ends("remove") /\ Same

\* The removal may take effect from here on, because a crash may leave the complete journal.
JWrite == /\ pc = "JWrite"
          /\ fs' = FsAppend(fs, "s", Closed(RecordsOf(job.fill)))
          /\ RemovalShows(job.rec)
          /\ Ends("ok") /\ UNCHANGED <<job, left>>

JSyncJournal == /\ pc = "JSyncJournal" /\ fs' = FsSync(fs, "s") /\ Ends("ok")
                /\ Same /\ UNCHANGED job

JSyncDir == /\ pc = "JSyncDir" /\ fs' = FsSyncDir(fs) /\ Ends("ok") /\ Same /\ UNCHANGED job

JCut == /\ pc = "JCut" /\ fs' = FsTruncate(fs, "d", 0) /\ Ends("ok") /\ Same /\ UNCHANGED job

JFill == /\ pc = "JFill"
         /\ fs' = IF job.fill = << >> THEN fs ELSE FsAppend(fs, "d", job.fill)
         /\ job' = [job EXCEPT !.fill = << >>]
         /\ Ends("ok") /\ Same

JSyncLive == /\ pc = "JSyncLive" /\ fs' = FsSync(fs, "d")
             /\ Ends(IF job.op = "add" /\ ~job.recover THEN "added" ELSE "ok")
             /\ Same /\ UNCHANGED job

JVoid == /\ pc = "JVoid" /\ fs' = FsTruncate(fs, "s", 0) /\ Ends("ok")
         /\ Same /\ UNCHANGED job

JSyncVoid == /\ pc = "JSyncVoid" /\ fs' = FsSync(fs, "s") /\ Ends("ok")
             /\ Same /\ UNCHANGED job

JUnlink == /\ pc = "JUnlink" /\ fs' = FsClose(FsUnlink(fs, "tmp"), "s")
           /\ Ends(IF job.recover THEN "recovered" ELSE "ok")
           /\ job' = [job EXCEPT !.recover = FALSE] /\ Same

\* The call returns an acknowledgement, or the records that it has read.
JEnd == /\ pc = "end" \/ (pc = "start" /\ job.op = "list")
        /\ known' = AfterReturn(job)
        /\ fs' = FsCloseAll(fs, AllFds)
        /\ Goto("idle") /\ job' = NoJob /\ UNCHANGED left

JStep == JBegin \/ JRepair \/ JAppend \/ JCreate \/ JWrite \/ JSyncJournal \/ JSyncDir \/ JCut
         \/ JFill \/ JSyncLive \/ JVoid \/ JSyncVoid \/ JUnlink \/ JEnd

\* Between calls nothing is open and a kill changes nothing.
JKill == /\ pc # "idle" /\ left.kills > 0 /\ left' = [left EXCEPT !.kills = @ - 1]
         /\ fs' = FsCloseAll(fs, AllFds) /\ Goto("idle") /\ job' = NoJob /\ UNCHANGED known

JHostCrash == /\ left.crashes > 0 /\ left' = [left EXCEPT !.crashes = @ - 1]
              /\ fs' \in FsHostCrashes(fs) /\ Goto("idle") /\ job' = NoJob /\ UNCHANGED known

JFinished == pc = "idle" /\ left.calls = 0 /\ UNCHANGED vars

JInit ==
  LET c == Line("a") \o Line("b")
      dir == [live |-> 1, tmp |-> 0]
  IN  /\ fs = [FsEmpty EXCEPT !.ino[1] = [mem |-> c, want |-> <<c, << >> >>,
                                          disk |-> {<<c, << >> >>}],
                              !.dir = dir, !.dirs = {dir}, !.dwant = dir]
      /\ pc = "idle" /\ job = NoJob
      /\ left = [calls |-> Len(Plan), kills |-> Budget.kills, crashes |-> Budget.crashes]
      /\ known = [r \in Records |-> IF r \in {"a", "b"} THEN "present" ELSE "absent"]

JNext == JStep \/ JKill \/ JHostCrash \/ JFinished

-----------------------------------------------------------------------------
(***************************************************************************)
(* A reader recovers first.  It therefore finds the records of the journal *)
(* if that is complete, and else those of the live file.  (The set with    *)
(* one element makes TLC evaluate that element only once.)                 *)
(***************************************************************************)
Word(live, journal) ==
  IF Complete(journal) THEN SubSeq(journal, 1, Len(journal) - 1) ELSE live

Seen == UNION {SetOf(c) : c \in {Word(FsSeen(fs, "live"), FsSeen(fs, "tmp"))}}

Texts(n) == IF n = 0 THEN {<< >>} ELSE {m[1] : m \in fs.ino[n].disk}
Durable ==
  LET after(d) == {Word(p[1], p[2]) : p \in Texts(d.live) \X Texts(d.tmp)}
  IN  {SetOf(c) : c \in UNION {after(d) : d \in fs.dirs}}

JTypeOK == /\ FsTypeOK(fs) /\ \A what \in DOMAIN left : left[what] >= 0
           /\ known \in [Records -> {"absent", "adding", "present", "removing"}]

\* Both guarantees speak of the records after a recovery, because no reader sees the files before.
AcknowledgedSurvives ==
  \A r \in Records : known[r] = "present" => r \in Seen /\ \A s \in Durable : r \in s
AbsentStaysAbsent ==
  \A r \in Records : known[r] = "absent" => r \notin Seen /\ \A s \in Durable : r \notin s

\* Between calls nothing is open.  An operation begins and ends without a journal.
NothingStaysBehind ==
  /\ pc = "idle" => job = NoJob /\ \A d \in AllFds : fs.fd[d] = 0
  /\ pc \in {"start", "end"} => ~FsExists(fs, "tmp") /\ job.fill = << >> /\ ~job.recover
  /\ pc = "JVoid" => FsExists(fs, "tmp")
  /\ pc = "JUnlink" => FsDurable(fs, "tmp") = {<< >>}

\* A call begins when the last one is over, and its caller learns what became of the record.
CallsAreAnswered ==
  [][/\ left'.calls < left.calls <=> pc = "idle" /\ pc' # "idle"
     /\ left'.kills < left.kills => pc # "idle"
     /\ pc = "JUnlink" /\ pc' = "start" => job.recover
     /\ pc' = "idle" /\ UNCHANGED left =>
          CASE job.op = "add" -> known'[job.rec] = "present"
            [] job.op = "remove" -> known'[job.rec] = "absent"
            [] OTHER -> /\ pc = "start"
                        /\ known' = [r \in Records |-> IF known[r] = "adding" /\ r \notin Seen
                                                       THEN "absent" ELSE known[r]]]_vars

\* An add puts no stored record in doubt, and a removal puts no absent record in doubt.
DoubtHasItsCause ==
  [][\A r \in Records : /\ known[r] = "present" => known'[r] # "adding"
                        /\ known[r] = "absent" => known'[r] # "removing"]_vars

THEOREM Assumed /\ JInit /\ [][JNext]_vars =>
          [](JTypeOK /\ AcknowledgedSurvives /\ AbsentStaysAbsent)
THEOREM Assumed /\ JInit /\ [][JNext]_vars =>
          []NothingStaysBehind /\ CallsAreAnswered /\ DoubtHasItsCause

----------------------------------------------------------------------------
\* The configurations choose among these constants.
Inodes4 == 1..4
PlanTwo == <<{<<"add", "c">>, <<"remove", "a">>},
             {<<"add", "c">>, <<"remove", "a">>, <<"list", "">>}>>
KillCrash == [kills |-> 1, crashes |-> 1]
=============================================================================
