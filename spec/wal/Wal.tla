--------------------------------- MODULE Wal ---------------------------------
(***************************************************************************)
(* The tasks WAL on disk: every worker writes a file of its own, under its *)
(* own flock.  Requirements W2-W12.  One engine step is one action here,   *)
(* under the same name and with the worker as its argument; pc[w] says     *)
(* which program it stands in and which step comes next.                   *)
(*                                                                         *)
(*   create  CreateWal OwnTry OwnCheck FsyncWalDir                         *)
(*   start   ListWals, then for each file                                  *)
(*             ClaimOpen ClaimTry ClaimCheck ReadWal                       *)
(*             [create, the first time that something is to be kept]       *)
(*             ReadWal CopyWal FsyncWal UnlinkWal CloseWal                 *)
(*           and, if anything was unlinked, FsyncWalDir                    *)
(*   add     [create] AppendWal                                            *)
(*   remove  AppendWal                                                     *)
(*   sync    FsyncWal                                                      *)
(*   rotate  create ReadWal CopyWal FsyncWal, now the new file is the own  *)
(*           one, UnlinkWal CloseWal FsyncWalDir                           *)
(*   close   FsyncWal, then UnlinkWal if nothing is live, CloseWal         *)
(*                                                                         *)
(* There are two roles (U10).  A worker runs tasks.  It starts again and   *)
(* again while it runs, to take over what has lost its owner (W15).  A     *)
(* producer only adds tasks.  It takes nothing over, and now and then      *)
(* closes its file and lives on: its next task begins a new one.           *)
(*                                                                         *)
(* Nobody ever appends to a file that another worker, or another boot, has *)
(* written: what is found is copied to a new inode and unlinked.  Every    *)
(* file is replayed on its own and the results are united (W12).           *)
(*                                                                         *)
(* When a step fails, the operation that took it raises.  Where pc stays,  *)
(* the next operation begins with the same step again: such a failure is a *)
(* stutter and has no transition of its own.                               *)
(*                                                                         *)
(* Merged, with the reason: an acknowledgement and the step that earns it  *)
(* (obligations then begin earlier, which is stricter); reading or copying *)
(* in several pieces what lies in one file (its owner is the only writer,  *)
(* and there is none while it is claimed); a fork and the closing of       *)
(* inherited descriptions in the child (they only keep a lock a moment     *)
(* longer, as if the parent lived on).  When to rotate is left open: any   *)
(* time, so every size limit is covered.  An interrupted or cancelled step *)
(* is one that failed.  A close that fails leaves what a kill leaves.      *)
(*                                                                         *)
(* Left out: dates and process ids in names (a name is a number, made once *)
(* while anything may still know it), payloads and due times (a re-add of  *)
(* a live id replaces nothing that is modelled), foreign files (never      *)
(* matched, so never touched), making directories (see DeadTasks).         *)
(***************************************************************************)
EXTENDS Lines

CONSTANTS
  Workers, Tasks,  \* strings or model values
  Eager,           \* TRUE: fsync_frequency 0, an fsync before each acknowledgement (W9)
  \* how often these may happen; in guards, not in a CONSTRAINT, so that nothing is hidden:
  StartMax, RotationMax, ForkMax, KillMax, CrashMax,
  FailMax,         \* calls that fail or write short
  AgainMax         \* ids that are used again

\* Both are set by the models of the two roles.
Producers == {}
Adopts == FALSE   \* TRUE: workers take over while they run, too

VARIABLES
  fs,    \* the file system (FileSystem.tla)
  pc,    \* per worker: program and next step
  me,    \* per worker: what it has in memory, see NoMemory
  left,  \* what is left of these numbers
  \* the observer, written by the steps that earn or break a promise:
  word,  \* what callers were told of each task (WalSpec.tla)
  twin   \* tasks that a crash, a start that failed, or a re-use left in two files

vars == <<fs, pc, me, left, word, twin>>

\* A line is an addition or a removal of a task.
Put == [t \in Tasks |-> Id(<<"+", t>>)]
Rem == [t \in Tasks |-> Id(<<"-", t>>)]
AllRecords == {Put[t] : t \in Tasks} \cup {Rem[t] : t \in Tasks}
TaskByRecord == [r \in AllRecords |-> CHOOSE t \in Tasks : r \in {Put[t], Rem[t]}]
TaskOf(r) == TaskByRecord[r]

\* The three descriptions that a worker may have open: its own file, one that is being made, and
\* one that is on its way out (claimed by a start, or replaced by a rotation).
Own == [w \in Workers |-> Id(<<w, ".own">>)]
New == [w \in Workers |-> Id(<<w, ".new">>)]
Cur == [w \in Workers |-> Id(<<w, ".cur">>)]
FdsOf(w) == {Own[w], New[w], Cur[w]}
AllFds == UNION {FdsOf(w) : w \in Workers}

Open(d) == fs.fd[d] # 0
NameOf(d) == CHOOSE n \in Names : fs.dir[n] = fs.fd[d]
IsNamed(d) == fs.fd[d] \in Named(fs.dir)
Unlink(d) == IF IsNamed(d) THEN FsUnlink(fs, NameOf(d)) ELSE fs

(***************************************************************************)
(* A worker's memory: todo, names listed and not yet claimed; got, tasks   *)
(* to be copied from a file, and more, those to be copied from memory;     *)
(* live, its tasks; tail, those whose line no fsync has covered, kept for  *)
(* W9; out, removals that no fsync has covered; rec, the line being        *)
(* written (BatchEnd when it is the end of a batch) and good, the length   *)
(* before it; sus, the file is suspect and a rotation comes first; tidy, a *)
(* start has unlinked something; one, this worker ran before, and takes    *)
(* over one file with tasks, so that others have a share (Handover.tla).   *)
(***************************************************************************)
BatchEnd == Id(<<"rest">>)
NoMemory == [todo |-> {}, got |-> {}, more |-> {}, live |-> {}, tail |-> {}, out |-> {},
             rec |-> None, good |-> 0, sus |-> FALSE, tidy |-> FALSE, one |-> FALSE]

\* Something was written that no fsync has covered.
Unsynced(w) == me[w].tail # {} \/ me[w].out # {}

\* Last record of an id wins, inside one file.
Has(c, j, r) == c[j] = Back[r] /\ c[j - 1] = Front[r] /\ (j = 2 \/ c[j - 2] \in Newlines)
Alive(c, t) ==
  \E j \in 2..Len(c) : Has(c, j, Put[t]) /\ \A k \in (j + 1)..Len(c) : ~Has(c, k, Rem[t])
Replay(c) == {t \in Tasks : Alive(c, t)}

\* What a start would find now, were all workers dead.
In(f, n) == IF f.dir[n] = 0 THEN {} ELSE Replay(f.ino[f.dir[n]].mem)
Seen(f) == UNION {In(f, n) : n \in Names}
Doubles(f) == {t \in Tasks : \E m, n \in Names : m # n /\ t \in In(f, m) \cap In(f, n)}

\* Where the record that counts for t ends in c, 0 if there is none.
EndOf(c, t) == LET js == {j \in 2..Len(c) : Has(c, j, Put[t])}
               IN  IF js = {} THEN 0 ELSE CHOOSE j \in js : \A k \in js : k <= j
FirstIn(c, ts) == CHOOSE t \in ts : \A u \in ts : EndOf(c, t) <= EndOf(c, u)

\* The lines of ts, in the order in which they stand in c.
RECURSIVE Lines(_, _)
Lines(c, ts) ==
  IF ts = {} THEN << >> ELSE LET t == FirstIn(c, ts) IN Line(Put[t]) \o Lines(c, ts \ {t})

(***************************************************************************)
(* The programs: for each step, how it may end and which step comes next.  *)
(* The actions below say what a step does, and look up here where it       *)
(* leads.  After skip.CloseWal and merge.CloseWal, and after a file that   *)
(* cannot be opened, a start goes on with NextFile.                        *)
(***************************************************************************)
Program(step) ==
    \* start: claim a file and read it
  CASE step = "start.ClaimOpen"     -> [ok |-> "start.ClaimTry"]
    [] step = "start.ClaimTry"      -> [ok |-> "start.ClaimCheck", fail |-> "skip.CloseWal"]
    [] step = "start.ClaimCheck"    -> [ok |-> "start.ReadWal", fail |-> "skip.CloseWal"]
    [] step = "start.ReadWal"       -> [ok |-> "merge.ReadWal", fail |-> "skip.CloseWal",
                                        noOwnFile |-> "start.CreateWal",
                                        empty |-> "merge.UnlinkWal"]
    [] step = "start.FsyncWalDir"   -> [ok |-> "idle", fail |-> "quit"]
    \* merge: its tasks go into the own file
    [] step = "merge.ReadWal"       -> [ok |-> "merge.CopyWal", fail |-> "quit.CloseWal"]
    [] step = "merge.CopyWal"       -> [ok |-> "merge.FsyncWal", fail |-> "undo.TruncateWal"]
    [] step = "merge.FsyncWal"      -> [ok |-> "merge.UnlinkWal", fail |-> "quit.CloseWal"]
    [] step = "merge.UnlinkWal"     -> [ok |-> "merge.CloseWal", fail |-> "quit"]
    [] step = "quit.CloseWal"       -> [ok |-> "quit"]
    \* create: for a start, for the first add, for a rotation
    [] step = "start.CreateWal"     -> [ok |-> "new.OwnTry", fail |-> "quit.CloseWal"]
    [] step = "new.OwnTry"          -> [ok |-> "new.OwnCheck", fail |-> "discard.UnlinkWal",
                                        taken |-> "lost.CloseWal"]
    [] step = "new.OwnCheck"        -> [ok |-> "new.FsyncWalDir", fail |-> "discard.UnlinkWal",
                                        taken |-> "lost.CloseWal"]
    [] step = "new.FsyncWalDir"     -> [ok |-> "idle", fail |-> "discard.UnlinkWal",
                                        inStart |-> "merge.ReadWal", fromFile |-> "rotate.ReadWal",
                                        fromMemory |-> "rotate.CopyWal",
                                        empty |-> "rotate.FsyncWal"]
    [] step = "lost.CloseWal"       -> [ok |-> "idle", inStart |-> "start.CreateWal"]
    [] step = "discard.UnlinkWal"   -> [ok |-> "discard.CloseWal", fail |-> "discard.CloseWal"]
    [] step = "discard.CloseWal"    -> [ok |-> "idle", inStart |-> "quit.CloseWal"]
    \* add and remove
    [] step = "add.AppendWal"       -> [ok |-> "idle", fail |-> "undo.TruncateWal",
                                        short |-> "add.AppendWal", eager |-> "ack.FsyncWal"]
    [] step = "ack.FsyncWal"        -> [ok |-> "idle"]
    [] step = "undo.TruncateWal"    -> [ok |-> "idle", inStart |-> "quit.CloseWal",
                                        inRotation |-> "drop.UnlinkWal"]
    \* rotate: the live tasks go into the new file, then the old file goes
    [] step = "rotate.ReadWal"      -> [ok |-> "rotate.CopyWal", fail |-> "drop.UnlinkWal",
                                        empty |-> "rotate.FsyncWal"]
    [] step = "rotate.CopyWal"      -> [ok |-> "rotate.FsyncWal", fail |-> "undo.TruncateWal"]
    [] step = "rotate.FsyncWal"     -> [ok |-> "retire.UnlinkWal", fail |-> "drop.UnlinkWal"]
    [] step = "retire.UnlinkWal"    -> [ok |-> "retire.CloseWal"]
    [] step = "retire.CloseWal"     -> [ok |-> "settle.FsyncWalDir"]
    [] step = "settle.FsyncWalDir"  -> [ok |-> "idle"]
    \* a rotation that has failed: the new file goes
    [] step = "drop.UnlinkWal"      -> [ok |-> "drop.CloseWal"]
    [] step = "drop.CloseWal"       -> [ok |-> "dropped.FsyncWalDir", suspect |-> "idle"]
    [] step = "dropped.FsyncWalDir" -> [ok |-> "idle"]
    \* close
    [] step = "close.FsyncWal"      -> [ok |-> "close.CloseWal", empty |-> "close.UnlinkWal"]
    [] step = "close.UnlinkWal"     -> [ok |-> "close.CloseWal", fail |-> "close.CloseWal"]
    [] step = "close.CloseWal"      -> [ok |-> "down", producer |-> "idle"]

Goto(w, where) == pc' = [pc EXCEPT ![w] = where]
From(w, step, how) == Goto(w, Program(step)[how])  \* an idle worker enters a program at this step
Ends(w, how) == From(w, pc[w], how)
OkOrInStart(w) == IF Open(Cur[w]) THEN "inStart" ELSE "ok"
Set(w, m) == me' = [me EXCEPT ![w] = m]
Spend(what) == left[what] > 0 /\ left' = [left EXCEPT ![what] = @ - 1]
Outcome(out) == IF out = "ok" THEN UNCHANGED left ELSE Spend("fails")

Budget == [starts |-> StartMax, rotations |-> RotationMax, forks |-> ForkMax, kills |-> KillMax,
           crashes |-> CrashMax, fails |-> FailMax, again |-> AgainMax]

TypeOK ==
  /\ FsTypeOK(fs)
  /\ \A what \in DOMAIN left : left[what] >= 0
  /\ \A w \in Workers : DOMAIN me[w] = DOMAIN NoMemory
  /\ \A w \in Workers : me[w].tail \subseteq me[w].live

Init ==
  /\ fs = FsEmpty
  /\ pc = [w \in Workers |-> IF w \in Producers THEN "idle" ELSE "down"]
  /\ me = [w \in Workers |-> NoMemory]
  /\ left = Budget
  /\ word = [t \in Tasks |-> "new"]
  /\ twin = {}

-----------------------------------------------------------------------------
(***************************************************************************)
(* The caller.  It knows what it was told, so it may look at `word`.       *)
(***************************************************************************)
\* Callers may choose ids, and add a removed one again, in any worker (W12).  If its removal was not
\* yet durable, the old addition may come back beside the new one: a twin.
CallerReuses(r) == r = Put[TaskOf(r)] /\ word[TaskOf(r)] \in {"open", "removed", "gone"}
CallerMayWrite(w, r) == \/ /\ r = Put[TaskOf(r)] /\ word[TaskOf(r)] = "new"
                           /\ Producers = {} \/ w \in Producers  \* fewer states
                        \/ CallerReuses(r) /\ left.again > 0
                        \/ r = Rem[TaskOf(r)] /\ TaskOf(r) \in me[w].live

\* A producer makes a file for a task that it adds, and only then.
CallerNeedsFile(w) == w \notin Producers \/ Open(Own[w]) \/ \E t \in Tasks : word[t] = "new"

-----------------------------------------------------------------------------
(***************************************************************************)
(* The observer: what callers were told.  No step of the store reads it.   *)
(***************************************************************************)
History == <<word, twin>>
Say(r, added, removed) ==
  word' = [word EXCEPT ![TaskOf(r)] = IF r = Put[TaskOf(r)] THEN added ELSE removed]

\* Once a start is over, all that it holds is durable and a sync has nothing to do.
AfterStart(m) == [t \in Tasks |-> IF t \in m.live /\ word[t] = "acked" THEN "synced" ELSE word[t]]

\* All that the worker holds is durable now, and may be called so, also a task whose file somebody
\* else had deleted.
Vouched(w) ==
  [t \in Tasks |-> IF t \in me[w].live /\ word[t] \in {"acked", "open"} THEN "synced"
                   ELSE IF word[t] = "removed" /\ {v \in Workers : t \in me[v].out} = {w}
                   THEN "gone" ELSE word[t]]

-----------------------------------------------------------------------------
(***************************************************************************)
(* Start: claim what nobody owns, file by file in the order of names.      *)
(***************************************************************************)
NextFile(m) == IF m.todo # {} THEN "start.ClaimOpen"
               ELSE IF m.tidy THEN "start.FsyncWalDir" ELSE "idle"
First(ns) == CHOOSE n \in ns : \A k \in ns : n <= k

Onward(w, m) == /\ Goto(w, NextFile(m))
                /\ Set(w, [m EXCEPT !.got = {}, !.one = @ /\ NextFile(m) # "idle"])
                /\ word' = IF NextFile(m) = "idle" THEN AfterStart(m) ELSE word

\* A worker that runs first makes its own file durable: a call of its own here.
ListWals(w) ==
  /\ w \notin Producers
  /\ \/ pc[w] = "down" /\ Spend("starts")
     \/ Adopts /\ pc[w] = "idle" /\ ~me[w].sus /\ ~Unsynced(w) /\ UNCHANGED left
  /\ Onward(w, [me[w] EXCEPT !.todo = {n \in Names : FsExists(fs, n)}, !.one = pc[w] = "idle"])
  /\ UNCHANGED <<fs, twin>>

\* The name may be gone, or the file unreadable: then on to the next one (W14).
ClaimOpen(w, out) ==
  LET n == First(me[w].todo)
      m == [me[w] EXCEPT !.todo = @ \ {n}]
  IN  /\ pc[w] = "start.ClaimOpen"
      /\ IF FsExists(fs, n) /\ out = "ok"
         THEN /\ fs' = FsOpen(fs, Cur[w], n) /\ Ends(w, "ok") /\ Set(w, m)
              /\ UNCHANGED word
         ELSE UNCHANGED fs /\ Onward(w, m)
      /\ Outcome(out) /\ UNCHANGED twin

ClaimTry(w, out) ==
  /\ pc[w] = "start.ClaimTry"
  /\ IF FsLockFree(fs, Cur[w]) /\ out = "ok"
     THEN fs' = FsLock(fs, Cur[w]) /\ Ends(w, "ok")
     ELSE UNCHANGED fs /\ Ends(w, "fail")
  /\ Outcome(out) /\ UNCHANGED <<me, History>>

\* A lock won on an unlinked file is worth nothing (W11).
ClaimCheck(w, out) ==
  /\ pc[w] = "start.ClaimCheck"
  /\ Ends(w, IF IsNamed(Cur[w]) THEN out ELSE "fail")
  /\ Outcome(out) /\ UNCHANGED <<fs, me, History>>

(***************************************************************************)
(* Reading: a claimed file to learn what is live in it (a failure leaves   *)
(* it for a better day, W14), then again the lines to be copied.  After a  *)
(* failed fsync reading back proves nothing, so a rotation takes from the  *)
(* file only what an older fsync has covered, and the rest from memory.    *)
(***************************************************************************)
ReadWal(w, out) ==
  /\ pc[w] \in {"start.ReadWal", "merge.ReadWal", "rotate.ReadWal"}
  /\ IF out = "ok"
     THEN CASE pc[w] = "start.ReadWal" ->
                 LET got == Replay(FsContent(fs, Cur[w]))
                 IN  /\ Set(w, [me[w] EXCEPT !.got = got])
                     /\ Ends(w, IF got = {} THEN "empty"
                                ELSE IF Open(Own[w]) THEN "ok" ELSE "noOwnFile")
            [] pc[w] = "merge.ReadWal" -> Ends(w, "ok") /\ UNCHANGED me
            [] pc[w] = "rotate.ReadWal" ->
                 LET got == me[w].got \cap Replay(FsContent(fs, Own[w]))
                 IN  /\ Set(w, [me[w] EXCEPT !.got = got])
                     /\ Ends(w, IF got \cup me[w].more = {} THEN "empty" ELSE "ok")
     ELSE /\ Ends(w, "fail")
          /\ Set(w, [me[w] EXCEPT !.got = {}, !.more = {}])
  /\ Outcome(out) /\ UNCHANGED <<fs, History>>

-----------------------------------------------------------------------------
(***************************************************************************)
(* A new file: for a start that found something, for the first add, for a  *)
(* rotation.  Between creation and lock another worker's start may have    *)
(* taken the file, found it empty and unlinked it: then a new one is made, *)
(* without ever waiting (W11).  Its name is durable before anything        *)
(* else happens in it or on account of it (W2).                            *)
(***************************************************************************)
Unused == {n \in Names : /\ \A d \in fs.dirs \cup {fs.dir, fs.dwant} : d[n] = 0
                         /\ \A w \in Workers : n \notin me[w].todo}

CreateWal(w, out) ==
  /\ \/ pc[w] = "start.CreateWal" /\ Outcome(out)
     \/ /\ pc[w] = "idle" /\ out = "ok" /\ CallerNeedsFile(w)
        /\ IF Open(Own[w]) /\ ~me[w].sus THEN Spend("rotations") ELSE UNCHANGED left
  /\ IF out = "ok"
     THEN /\ Unused # {} /\ FreeInodes(fs) # {}
          /\ fs' = FsCreate(fs, New[w], First(Unused))
     ELSE UNCHANGED fs
  /\ From(w, "start.CreateWal", out) /\ UNCHANGED <<me, History>>

OwnTry(w, out) ==
  /\ pc[w] = "new.OwnTry"
  /\ IF FsLockFree(fs, New[w]) /\ out = "ok"
     THEN fs' = FsLock(fs, New[w]) /\ Ends(w, "ok")
     ELSE UNCHANGED fs /\ Ends(w, IF out = "ok" THEN "taken" ELSE "fail")
  /\ Outcome(out) /\ UNCHANGED <<me, History>>

OwnCheck(w, out) ==
  /\ pc[w] = "new.OwnCheck"
  /\ Ends(w, IF out = "ok" /\ ~IsNamed(New[w]) THEN "taken" ELSE out)
  /\ Outcome(out) /\ UNCHANGED <<fs, me, History>>

\* The new file becomes the own one, and the own one, if any, the one on its way out.
MakeOwn(f, w) ==
  LET o == f.fd[Own[w]]
      g == [f EXCEPT !.fd[Own[w]] = f.fd[New[w]], !.fd[New[w]] = 0, !.lk = @ \ {New[w]}]
  IN  IF o = 0 THEN [g EXCEPT !.lk = @ \cup {Own[w]}]
      ELSE [g EXCEPT !.fd[Cur[w]] = o, !.lk = @ \cup {Own[w], Cur[w]}]

-----------------------------------------------------------------------------
(***************************************************************************)
(* Adding and removing.  Memory follows the file: it changes when the line *)
(* is written, whatever becomes of the fsync.                              *)
(***************************************************************************)
\* The worker's memory once the line is written.
Applied(w, r) ==
  LET t == TaskOf(r)
      m == [me[w] EXCEPT !.rec = None, !.good = 0]
  IN  IF r = Put[t]
      THEN [m EXCEPT !.live = @ \cup {t}, !.tail = @ \cup {t}, !.out = @ \ {t}]
      ELSE [m EXCEPT !.live = @ \ {t}, !.tail = @ \ {t}, !.out = @ \cup {t}]

\* A short write is written again from where it stopped; an error is taken back.
AppendWal(w, r, out) ==
  /\ \/ pc[w] = "idle" /\ Open(Own[w]) /\ ~me[w].sus /\ CallerMayWrite(w, r)
     \/ pc[w] = "add.AppendWal" /\ me[w].rec = r /\ out # "short"
  /\ left' = [left EXCEPT !.again = @ - (IF pc[w] = "idle" /\ CallerReuses(r) THEN 1 ELSE 0),
                          !.fails = @ - (IF out = "ok" THEN 0 ELSE 1)]
  /\ left'.fails >= 0
  /\ fs' = CASE out = "ok" -> FsAppend(fs, Own[w], IF pc[w] = "idle" THEN Line(r) ELSE <<Back[r]>>)
             [] out = "short" -> FsAppend(fs, Own[w], <<Front[r]>>)
             [] out = "fail" -> fs
  /\ IF out = "ok"
     THEN IF Eager
          THEN /\ From(w, "add.AppendWal", "eager") /\ Set(w, [Applied(w, r) EXCEPT !.rec = r])
               /\ Say(r, "open", "open")
          ELSE /\ From(w, "add.AppendWal", "ok") /\ Set(w, Applied(w, r))
               /\ Say(r, "acked", "removed")
     ELSE /\ From(w, "add.AppendWal", out)
          /\ Set(w, [me[w] EXCEPT !.rec = r, !.good = IF pc[w] = "idle"
                                                     THEN Len(FsContent(fs, Own[w])) ELSE @])
          /\ Say(r, "open", "open")
  /\ twin' = IF CallerReuses(r) /\ word[TaskOf(r)] = "removed" THEN twin \cup {TaskOf(r)} ELSE twin

\* Back to the last good length.  If even that fails the file is suspect: nothing may follow a
\* fragment (W6).
TruncateWal(w, out) ==
  LET fd == IF Open(New[w]) THEN New[w] ELSE Own[w]
  IN  /\ pc[w] = "undo.TruncateWal"
      /\ fs' = IF out = "ok" THEN FsTruncate(fs, fd, me[w].good) ELSE fs
      /\ Set(w, [me[w] EXCEPT !.rec = None, !.good = 0, !.got = {}, !.more = {},
                              !.sus = @ \/ (out # "ok" /\ fd = Own[w])])
      /\ Ends(w, IF fd = New[w] THEN "inRotation" ELSE OkOrInStart(w))
      /\ Outcome(out) /\ UNCHANGED History

-----------------------------------------------------------------------------
(***************************************************************************)
(* Copying live records into the own file (merging) or into the new one    *)
(* (rotation): those of the file in one batch, those of memory one by one. *)
(* A short write stops inside the last line.                               *)
(***************************************************************************)
ToCopy(w) ==
  IF pc[w] = "merge.CopyWal" THEN Lines(FsContent(fs, Cur[w]), me[w].got)
  ELSE IF me[w].got # {} THEN Lines(FsContent(fs, Own[w]), me[w].got)
  ELSE Line(Put[FirstIn(FsContent(fs, Own[w]), me[w].more)])

CopyWal(w, out) ==
  LET merging == pc[w] = "merge.CopyWal"
      fd == IF merging THEN Own[w] ELSE New[w]
      all == ToCopy(w)
      n == Len(all)
      rest == me[w].rec = BatchEnd
      m == [me[w] EXCEPT !.rec = None, !.good = 0]
      done == IF merging THEN m
              ELSE IF m.got # {} THEN [m EXCEPT !.got = {}]
              ELSE [m EXCEPT !.more = @ \ {FirstIn(FsContent(fs, Own[w]), @)}]
  IN  /\ pc[w] \in {"merge.CopyWal", "rotate.CopyWal"}
      /\ ~(rest /\ out = "short")
      /\ Outcome(out)
      /\ fs' = CASE out = "ok" -> FsAppend(fs, fd, IF rest THEN <<all[n]>> ELSE all)
                 [] out = "short" -> FsAppend(fs, fd, SubSeq(all, 1, n - 1))
                 [] out = "fail" -> fs
      /\ IF out = "ok"
         THEN /\ Set(w, done)
              /\ IF done.more # {} THEN UNCHANGED pc ELSE Ends(w, "ok")
         ELSE /\ Set(w, [me[w] EXCEPT !.rec = BatchEnd,
                                      !.good = IF rest THEN @ ELSE Len(FsContent(fs, fd))])
              /\ IF out = "short" THEN UNCHANGED pc ELSE Ends(w, "fail")
      /\ UNCHANGED History

-----------------------------------------------------------------------------
\* The worker's memory after an fsync.
Covered(w) == [me[w] EXCEPT !.tail = {}, !.out = {}, !.rec = None]

(***************************************************************************)
(* fsync of a file.  One that fails may lose dirty data for good (W9): the *)
(* own file is suspect from then on, a new one is dropped, a start ends.   *)
(* An fsync of a file that its path no longer leads to fails as well (D37),*)
(* and the call that finds it goes on with a rotation.                     *)
(***************************************************************************)
Displaced(d) == ~IsNamed(d)

FsyncWal(w, why, outcome) ==
  LET fd == IF pc[w] = "rotate.FsyncWal" THEN New[w] ELSE Own[w]
      lost == pc[w] \in {"idle", "ack.FsyncWal"} /\ Displaced(fd)
      out == IF lost THEN "displaced" ELSE outcome
      needed == Unsynced(w) \/ (me[w].live # {} /\ (why = "close" \/ lost))  \* else a stutter
  IN  /\ \/ pc[w] = "idle" /\ Open(fd) /\ ~me[w].sus /\ needed
         \/ pc[w] \in {"ack.FsyncWal", "merge.FsyncWal", "rotate.FsyncWal"} /\ why = "sync"
      /\ Outcome(outcome)
      /\ IF lost THEN outcome = "ok" /\ fs' = fs
         ELSE IF out # "ok" THEN fs' \in FsSyncFails(fs, fd)
         ELSE fs' = IF fd = New[w] THEN MakeOwn(FsSync(fs, fd), w) ELSE FsSync(fs, fd)
      /\ CASE pc[w] = "idle" /\ out = "ok" ->
                /\ Set(w, Covered(w)) /\ word' = Vouched(w)
                /\ IF why = "sync" THEN UNCHANGED pc
                   ELSE From(w, "close.FsyncWal", IF me[w].live = {} THEN "empty" ELSE "ok")
           [] pc[w] = "ack.FsyncWal" /\ out = "ok" ->
                Set(w, Covered(w)) /\ Say(me[w].rec, "synced", "gone") /\ Ends(w, "ok")
           [] pc[w] \in {"idle", "ack.FsyncWal"} /\ out # "ok" ->
                /\ Set(w, [me[w] EXCEPT !.sus = TRUE, !.rec = None])
                /\ Goto(w, "idle") /\ UNCHANGED word
           [] pc[w] = "merge.FsyncWal" ->
                /\ Set(w, [me[w] EXCEPT !.live = IF out = "ok" THEN @ \cup me[w].got ELSE @,
                                        !.got = {}, !.todo = IF me[w].one THEN {} ELSE @])
                /\ Ends(w, out)
                /\ UNCHANGED word
           [] pc[w] = "rotate.FsyncWal" ->
                /\ Set(w, IF out = "ok" THEN [me[w] EXCEPT !.tail = {}, !.sus = FALSE] ELSE me[w])
                /\ Ends(w, out)
                /\ UNCHANGED word
      /\ UNCHANGED twin

(***************************************************************************)
(* A directory fsync makes names durable: that of a new file before        *)
(* anything relies on it, those of unlinked files before anything more is  *)
(* acknowledged.  That the next one is honest after one that failed is an  *)
(* assumption (on the file systems known, a failed one ends the mount):    *)
(* the model WalStickyDir shows what breaks without it.                    *)
(***************************************************************************)
FsyncWalDir(w, out) ==
  /\ \/ pc[w] \in {"new.FsyncWalDir", "start.FsyncWalDir"}
     \/ pc[w] \in {"settle.FsyncWalDir", "dropped.FsyncWalDir"} /\ out = "ok"
  /\ fs' = IF out # "ok" THEN fs
           ELSE IF pc[w] = "new.FsyncWalDir" /\ ~Open(Own[w]) THEN MakeOwn(FsSyncDir(fs), w)
           ELSE FsSyncDir(fs)
  /\ CASE pc[w] = "new.FsyncWalDir" /\ ~Open(Own[w]) ->
            /\ Ends(w, IF out = "ok" THEN OkOrInStart(w) ELSE "fail")
            /\ UNCHANGED <<me, word>>
       [] pc[w] = "new.FsyncWalDir" /\ Open(Own[w]) ->
            LET m == [me[w] EXCEPT !.got = me[w].live \ me[w].tail, !.more = me[w].tail]
            IN  /\ Ends(w, IF out # "ok" THEN "fail" ELSE IF m.got # {} THEN "fromFile"
                           ELSE IF m.more # {} THEN "fromMemory" ELSE "empty")
                /\ Set(w, IF out = "ok" THEN m ELSE me[w])
                /\ UNCHANGED word
       [] pc[w] = "settle.FsyncWalDir" ->
            Set(w, Covered(w)) /\ word' = Vouched(w) /\ Ends(w, "ok")
       [] pc[w] = "dropped.FsyncWalDir" -> Ends(w, "ok") /\ UNCHANGED <<me, word>>
       [] pc[w] = "start.FsyncWalDir" ->
            /\ Ends(w, out)
            /\ Set(w, [me[w] EXCEPT !.tidy = FALSE, !.one = FALSE])
            /\ word' = IF out = "ok" THEN AfterStart(me[w]) ELSE word
  /\ Outcome(out) /\ UNCHANGED twin

\* Whether a close has nothing left to make durable.  Where tasks are live, an fsync comes first all
\* the same: it finds out whether the file is still there (D37).
CanClose(w) == /\ pc[w] = "idle" /\ Open(Own[w]) /\ ~me[w].sus /\ ~Unsynced(w)
               /\ w \in Producers => FsContent(fs, Own[w]) # << >>

(***************************************************************************)
(* A file goes only when all that is live in it is durable elsewhere, or   *)
(* nothing is.  Failing is harmless where nothing is live.                 *)
(***************************************************************************)
UnlinkWal(w, out) ==
  /\ \/ pc[w] \in {"merge.UnlinkWal", "discard.UnlinkWal", "close.UnlinkWal"}
     \/ pc[w] \in {"retire.UnlinkWal", "drop.UnlinkWal"} /\ out = "ok"
     \/ CanClose(w) /\ me[w].live = {}
  /\ fs' = IF out # "ok" THEN fs
           ELSE Unlink(CASE pc[w] \in {"merge.UnlinkWal", "retire.UnlinkWal"} -> Cur[w]
                         [] pc[w] \in {"drop.UnlinkWal", "discard.UnlinkWal"} -> New[w]
                         [] pc[w] \in {"close.UnlinkWal", "idle"} -> Own[w])
  /\ From(w, IF pc[w] = "idle" THEN "close.UnlinkWal" ELSE pc[w], out)
  /\ Set(w, [me[w] EXCEPT !.tidy = @ \/ (pc[w] = "merge.UnlinkWal" /\ out = "ok")])
  /\ Outcome(out) /\ UNCHANGED History

(***************************************************************************)
(* Closing frees the lock, so it comes last (W11).  A file that a failed   *)
(* rotation gave up may come back by a host crash, with copies in it:      *)
(* hence its unlink, too, is made durable before anything else is said.    *)
(***************************************************************************)
CloseClaimed(w) ==
  /\ pc[w] \in {"skip.CloseWal", "merge.CloseWal"}
  /\ fs' = FsClose(fs, Cur[w]) /\ Onward(w, me[w])
  /\ UNCHANGED twin

CloseOther(w) ==
  /\ UNCHANGED word
  /\ \/ /\ pc[w] = "lost.CloseWal"
        /\ fs' = FsClose(fs, New[w])
        /\ Ends(w, OkOrInStart(w)) /\ UNCHANGED <<me, twin>>
     \/ /\ pc[w] = "retire.CloseWal"
        /\ fs' = FsClose(fs, Cur[w]) /\ Ends(w, "ok") /\ UNCHANGED <<me, twin>>
     \/ /\ pc[w] = "drop.CloseWal"
        /\ fs' = FsClose(fs, New[w])
        /\ Ends(w, IF me[w].sus THEN "suspect" ELSE "ok")
        /\ Set(w, [me[w] EXCEPT !.got = {}, !.more = {}]) /\ UNCHANGED twin
     \/ /\ pc[w] = "discard.CloseWal"
        /\ fs' = FsClose(fs, New[w])
        /\ Ends(w, OkOrInStart(w)) /\ UNCHANGED <<me, twin>>
     \/ /\ pc[w] = "close.CloseWal"
        /\ fs' = FsClose(fs, Own[w]) /\ Set(w, NoMemory) /\ UNCHANGED twin
        /\ Ends(w, IF w \in Producers THEN "producer" ELSE "ok")
     \/ /\ pc[w] = "quit.CloseWal"
        /\ fs' = FsClose(fs, Cur[w]) /\ Ends(w, "ok") /\ Set(w, NoMemory)
        /\ twin' = twin \cup Doubles(fs)

CloseWal(w) == (CloseClaimed(w) \/ CloseOther(w)) /\ UNCHANGED left

\* A start that failed lets everything go, and its object is of no more use.  No step of a program.
Quit(w) ==
  /\ pc[w] = "quit"
  /\ fs' = FsCloseAll(fs, FdsOf(w)) /\ Goto(w, "down") /\ Set(w, NoMemory)
  /\ twin' = twin \cup Doubles(fs)
  /\ UNCHANGED <<left, word>>

-----------------------------------------------------------------------------
(***************************************************************************)
(* Faults.                                                                 *)
(***************************************************************************)
\* The kernel closes all; what it was given it keeps.  Only bytes that the kernel itself dropped
\* (a failed fsync that reverts its cache) go with the memory that still had them.
Kill(w) ==
  /\ pc[w] # "down"
  /\ Spend("kills")
  /\ fs' = FsCloseAll(fs, FdsOf(w)) /\ Goto(w, "down") /\ Set(w, NoMemory)
  /\ word' = [t \in Tasks |-> IF word[t] = "acked" /\ me[w].sus /\ t \in me[w].tail \ Seen(fs)
                              THEN "open" ELSE word[t]]
  /\ twin' = twin \cup Doubles(fs)

\* A recovered file is read and never appended to, so of its content only the valid records matter.
Readable(c) == LinesOf(RecordsOf(c))
AfterCrash(f) ==
  [f EXCEPT !.ino = [i \in Inodes |->
     LET c == Readable(f.ino[i].mem)
     IN  [mem |-> c, want |-> <<c, << >>>>, disk |-> {<<c, << >>>>}]]]

\* What a host crash leaves is on the disk, and what it took is gone: no question stays open.
HostCrash ==
  /\ Spend("crashes")
  /\ fs' \in {AfterCrash(f) : f \in FsHostCrashes(fs)}
  /\ pc' = [w \in Workers |-> "down"]
  /\ me' = [w \in Workers |-> NoMemory]
  /\ word' = [t \in Tasks |-> IF word[t] \in {"open", "acked", "removed"}
                              THEN IF t \in Seen(fs') THEN "synced" ELSE "gone"
                              ELSE word[t]]
  /\ twin' = twin \cup Doubles(fs')

\* The child drops all that it inherited, and has no file of its own until its first add (W13).
Fork(w, child) ==
  /\ w # child /\ pc[w] # "down" /\ pc[child] = "down"
  /\ Spend("forks")
  /\ Goto(child, "idle") /\ Set(child, NoMemory)
  /\ UNCHANGED <<fs, History>>

(***************************************************************************)
(* Somebody else deletes the file of a living worker; renaming it, or      *)
(* putting another one in its place, is the same to the worker (D37).      *)
(* Nothing is promised of the tasks in it until the worker says something  *)
(* new.  It counts as a failed call.                                       *)
(***************************************************************************)
DeleteWal(w) ==
  /\ pc[w] \in {"idle", "ack.FsyncWal"} /\ Open(Own[w]) /\ IsNamed(Own[w])
  /\ Spend("fails")
  /\ fs' = Unlink(Own[w])
  /\ word' = [t \in Tasks |-> IF t \in me[w].live /\ word[t] \in {"acked", "synced"}
                              THEN "open" ELSE word[t]]
  /\ UNCHANGED <<pc, me, twin>>

\* Nothing to do; keeps deadlock checking on.
Done == (\A w \in Workers : pc[w] \in {"idle", "down"}) /\ UNCHANGED vars

Outcomes == {"ok", "fail"}
Writes == {"ok", "short", "fail"}

Next ==
  \/ \E w \in Workers : ListWals(w) \/ CloseWal(w) \/ Quit(w) \/ Kill(w)
  \/ \E w \in Workers, out \in Outcomes : \/ ClaimOpen(w, out) \/ ClaimTry(w, out)
                                          \/ ClaimCheck(w, out) \/ ReadWal(w, out)
                                          \/ OwnTry(w, out) \/ OwnCheck(w, out)
                                          \/ CreateWal(w, out) \/ TruncateWal(w, out)
                                          \/ FsyncWalDir(w, out) \/ UnlinkWal(w, out)
  \/ \E w \in Workers, why \in {"sync", "close"}, out \in Outcomes : FsyncWal(w, why, out)
  \/ \E w \in Workers, out \in Writes : CopyWal(w, out)
  \/ \E w \in Workers, r \in AllRecords, out \in Writes : AppendWal(w, r, out)
  \/ \E w, child \in Workers : Fork(w, child)
  \/ HostCrash
  \/ Done

WalSystem == Init /\ [][Next]_vars
MeddledSystem == Init /\ [][Next \/ \E w \in Workers : DeleteWal(w)]_vars

\* The same from a later day: a dead owner has left a file with one synced task.
LeftFile(f, n, cells) ==
  LET d == CHOOSE d \in Fds : TRUE
  IN  FsClose(FsSyncDir(FsSync(FsAppend(FsCreate(f, d, n), d, cells), d)), d)
TheTask == CHOOSE t \in Tasks : TRUE
InitFrom(f) ==
  /\ fs = f
  /\ pc = [w \in Workers |-> "down"]
  /\ me = [w \in Workers |-> NoMemory]
  /\ left = Budget
  /\ word = [t \in Tasks |-> IF t \in Seen(fs) THEN "synced" ELSE "new"]
  /\ twin = Doubles(fs)
WithTask(f, n) == LeftFile(f, n, Line(Put[TheTask]))
LeftFiles == WithTask(FsEmpty, 1)
LeftTwins == WithTask(WithTask(FsEmpty, 1), 2)  \* as after a crash in a merge
LeftPair == LeftFile(WithTask(FsEmpty, 1), 2, Line(Put[CHOOSE t \in Tasks : t # TheTask]))
LeftSystem == InitFrom(LeftFiles) /\ [][Next]_vars

-----------------------------------------------------------------------------
(***************************************************************************)
(* Invariants.                                                             *)
(***************************************************************************)
\* Memory still has what a failed fsync may have taken from the cache.
InMemory == UNION {IF me[w].sus THEN me[w].tail ELSE {} : w \in Workers}

\* W3, W8: an acknowledged task is there after any process crash.
NoAcknowledgedLoss == \A t \in Tasks : word[t] = "acked" => t \in Seen(fs) \cup InMemory

\* D2, W5: what was synced, and what a host crash left, is never lost again.
NoSyncedLoss == \A t \in Tasks : word[t] = "synced" => t \in Seen(fs) \cup InMemory

\* A removal that was synced is for good, but for the twins (WalSpec says why).
NothingComesBack == \A t \in Tasks : word[t] = "gone" /\ t \notin twin => t \notin Seen(fs)

\* Exactly the owner writes a file, under its lock (W2, W13).
OneWriter ==
  \A w \in Workers :
    /\ Open(Own[w]) => /\ Own[w] \in fs.lk
                       /\ \A d \in fs.lk : fs.fd[d] = fs.fd[Own[w]] => d = Own[w]
    /\ \A v \in Workers \ {w} : Open(Own[w]) => fs.fd[Own[v]] # fs.fd[Own[w]]

\* No task has two owners, unless a crash has left it in two files (U10, W15).
OneOwner ==
  \A t \in Tasks \ twin, v, w \in Workers : t \in me[v].live \cap me[w].live => v = w

\* Nothing is acknowledged that was written to a file which no path reaches (W11).
NoGhostWrite == \A w \in Workers : pc[w] = "idle" /\ Open(Own[w]) => IsNamed(Own[w])

\* Rotation and merging lose nothing: what a worker holds, its own file or its memory has.
MemoryIsBacked ==
  \A w \in Workers :
    pc[w] = "idle" /\ Open(Own[w]) =>
      me[w].live \subseteq Replay(FsContent(fs, Own[w])) \cup me[w].tail

-----------------------------------------------------------------------------
(***************************************************************************)
(* What must happen, and not only what must not.                           *)
(***************************************************************************)
Smooth == left.fails = FailMax  \* no call has failed so far

\* A start that nobody disturbs recovers all that is there (W2).  Queue builds on this.
LastOfStart == {"down", "start.ClaimOpen", "skip.CloseWal", "merge.CloseWal", "start.FsyncWalDir"}
StartEnds(w) == Workers = {w} /\ pc[w] \in LastOfStart /\ pc'[w] = "idle" /\ Smooth'
StartRecovers ==
  [][\A w \in Workers : StartEnds(w) =>
       me'[w].live = Seen(fs') /\ \A t \in me'[w].live : word'[t] # "acked"]_vars

\* Where starts overlap, each lists every file, and passes over one only if it is gone, or locked by
\* a worker who then answers for it.  A worker that runs may stop after one file (W2, W15).
Spent(what) == left'[what] < left[what]
Ahead(w) ==
  {fs.dir[n] : n \in me[w].todo} \cup (IF pc[w] = "skip.CloseWal" THEN {} ELSE {fs.fd[Cur[w]]})
OrphanFiles == Named(fs.dir) \ ({0} \cup {fs.fd[d] : d \in fs.lk})
NoOrphanIsPassedOver ==
  [][\A w \in Workers : Smooth' /\ pc'[w] \notin {pc[w], "down"} =>
       /\ Spent("starts") \/ (pc[w] = "idle" /\ pc'[w] = "start.ClaimOpen") =>
            OrphanFiles \subseteq Ahead(w)'
       /\ ~me[w].one => Ahead(w) \cap OrphanFiles' \subseteq Ahead(w)']_vars

\* A worker that is down can start, and an idle worker has its own file open and no other.
CanStart ==
  \A w \in Workers : pc[w] = "down" =>
    IF w \in Producers THEN left.kills < KillMax \/ left.crashes < CrashMax  \* else it lives on
    ELSE left.starts > 0 => ENABLED (ListWals(w) /\ pc'[w] # "down")
NothingLeftOpen == \A w \in Workers : pc[w] = "idle" => ~Open(Cur[w]) /\ ~Open(New[w])

\* After a clean close nothing is merely acknowledged: no host crash takes it (D2).
Closes(w) == pc[w] \notin {"down", "quit"} /\ pc'[w] = "down" /\ left' = left
CloseIsDurable ==
  [][\A w \in Workers : Closes(w) => \A t \in me[w].live : word[t] # "acked"]_vars

\* A caller whose add met no failure and no death has its acknowledgement.
AddsAreAnswered ==
  Smooth /\ left.kills = KillMax /\ left.crashes = CrashMax =>
    \A w \in Workers, t \in Tasks :
      pc[w] = "idle" /\ t \in me[w].live /\ t \notin twin => word[t] \in {"acked", "synced"}

\* Between calls a worker remembers its tasks and nothing else, and its file says the same.
IdleIsExact ==
  \A w \in Workers :
    LET m == me[w]
    IN  /\ pc[w] = "down" => m = NoMemory /\ \A d \in FdsOf(w) : ~Open(d)
        /\ pc[w] = "idle" =>
             /\ m = [NoMemory EXCEPT !.live = m.live, !.tail = m.tail, !.out = m.out, !.sus = m.sus]
             /\ m.out \cap m.live = {}
             /\ Open(Own[w]) /\ ~m.sus =>
                  \E c \in {FsContent(fs, Own[w])} : c = LinesOf(RecordsOf(c)) /\ Replay(c) = m.live
             /\ \A t \in m.live \ twin : Smooth => (t \in m.tail <=> word[t] = "acked")
             /\ Eager /\ ~m.sus => m.tail \cup m.out = {}

\* No system call is made in vain, and a file is unlinked only under its lock (W11).
StepsHaveWork ==
  \A w \in Workers :
    /\ pc[w] \in {"merge.ReadWal", "rotate.ReadWal", "start.CreateWal"} => me[w].got # {}
    /\ pc[w] \in {"start.ReadWal", "merge.UnlinkWal"} => Cur[w] \in fs.lk /\ IsNamed(Cur[w])
    /\ pc[w] = "retire.UnlinkWal" => Cur[w] \in fs.lk /\ ~me[w].sus /\ me[w].tail = {}
    /\ pc[w] = "rotate.ReadWal" => me[w].got \cap me[w].tail = {}
    \* A rotation keeps the tasks in the order in which they were added.
    /\ pc[w] = "rotate.FsyncWal" /\ Smooth =>
         LET Before(d, t, u) == EndOf(FsContent(fs, d), t) < EndOf(FsContent(fs, d), u)
         IN  \A t, u \in me[w].live : Before(Own[w], t, u) => Before(New[w], t, u)
    /\ pc[w] = "ack.FsyncWal" => Eager
    /\ pc[w] = "new.OwnTry" => Open(New[w])
    /\ pc[w] = "discard.CloseWal" /\ IsNamed(New[w]) => left.fails <= FailMax - 2
    /\ pc[w] = "close.CloseWal" => ~me[w].sus
    /\ pc[w] = "new.FsyncWalDir" => New[w] \in fs.lk /\ IsNamed(New[w])
    /\ pc[w] = "quit.CloseWal" => Open(Cur[w])
    /\ pc[w] = "lost.CloseWal" => Workers # {w}
    /\ pc[w] = "drop.CloseWal" => ~IsNamed(New[w])
    /\ pc[w] = "start.FsyncWalDir" => me[w].tidy
    /\ pc[w] = "close.CloseWal" /\ Smooth => (IsNamed(Own[w]) <=> me[w].live # {})

\* Only a failure makes a worker take something back, and only a fault or a re-use makes a twin.
Undoing == {"undo.TruncateWal", "discard.UnlinkWal", "drop.UnlinkWal", "quit.CloseWal", "quit"}
ErrorsHaveCauses ==
  Smooth => /\ \A w \in Workers : pc[w] \notin Undoing /\ ~me[w].sus
            /\ left.kills = KillMax /\ left.crashes = CrashMax /\ left.again = AgainMax => twin = {}

\* Between calls, a task that was added once is in two files only if it is known as a twin.
TwinsAreKnown ==
  left.again = AgainMax /\ (\A w \in Workers : pc[w] \in {"idle", "down"}) =>
    \A t \in Tasks \ twin : Cardinality({n \in Names : t \in In(fs, n)}) <= 1

\* A worker goes down by a kill, a start that failed, or a close.  Its file becomes suspect only in
\* a step that fails or that finds the file deleted.
EndsAsTold ==
  [][/\ Spent("kills") => \E w \in Workers : pc[w] # "down" /\ pc'[w] = "down"
     /\ \A w \in Workers :
          /\ pc[w] \in {"quit", "close.CloseWal"} /\ w \notin Producers =>
               pc'[w] \in {pc[w], "down"}
          /\ me'[w].sus /\ ~me[w].sus => Spent("fails") \/ ~IsNamed(Own[w])]_vars

\* The loops of a start and of a rotation end: each turn leaves less to do.
ToDo(w) == Cardinality(me[w].todo) + Cardinality(me[w].got \cup me[w].more)
LoopsEnd ==
  \A w \in Workers : pc[w] \in {"start.ClaimOpen", "rotate.CopyWal"} =>
    ENABLED ((ClaimOpen(w, "ok") \/ CopyWal(w, "ok")) /\ ToDo(w)' < ToDo(w))

\* As in WalSpec: nothing is promised of a task before it is added, and an id that is added again
\* before its removal is durable makes a twin.
WordsFollow ==
  [][\A t \in Tasks : /\ word[t] = "new" => word'[t] \in {"new", "open", "acked"}
                      /\ word[t] = "removed" /\ word'[t] = "acked" => t \in twin']_vars

\* A step that fails has no effect on names and locks, and its program does not go on as if it had.
FailuresAreHandled ==
  [][\A w \in Workers : Spent("fails") /\ pc'[w] # pc[w] =>
       /\ fs'.dir = fs.dir /\ fs'.dirs = fs.dirs /\ fs'.fd = fs.fd /\ fs'.lk = fs.lk
       /\ me'[w].live = me[w].live /\ me'[w].tail = me[w].tail
       /\ \/ pc'[w] \in Undoing \cup {"skip.CloseWal", "discard.CloseWal", "close.CloseWal"}
          \/ pc'[w] = "add.AppendWal" \/ pc[w] = "start.ClaimOpen"
          \/ pc'[w] = "idle" /\ me'[w].sus]_vars

\* An idle worker can get a sound file, and then add, remove, sync, rotate, close and adopt.
CallsWork ==
  \A w \in Workers : pc[w] = "idle" =>
    IF ~Open(Own[w]) \/ me[w].sus
    THEN w \notin Producers /\ Unused # {} /\ FreeInodes(fs) # {} =>
           ENABLED (CreateWal(w, "ok") /\ UNCHANGED left)
    ELSE /\ \A t \in Tasks :
              /\ word[t] = "new" /\ Producers \subseteq {w} =>
                   ENABLED (AppendWal(w, Put[t], "ok") /\ t \in me'[w].live)
              /\ t \in me[w].live <=> ENABLED (AppendWal(w, Rem[t], "ok") /\ t \in me'[w].out)
         /\ IsNamed(Own[w]) /\ Unsynced(w) =>
              ENABLED (FsyncWal(w, "sync", "ok") /\ ~Unsynced(w)' /\ pc'[w] = "idle")
         \* A producer can leave a file with tasks, too: until then no worker gets them (U10).
         /\ IsNamed(Own[w]) /\ (w \notin Producers \/ me[w].live # {}) =>
              ENABLED ((FsyncWal(w, "close", "ok") \/ UnlinkWal(w, "ok")) /\ pc'[w] # "idle")
         /\ Adopts /\ w \notin Producers /\ ~Unsynced(w) <=> ENABLED ListWals(w)
         /\ Adopts /\ w \notin Producers /\ ~Unsynced(w) /\ OrphanFiles # {} =>
              ENABLED (ListWals(w) /\ pc'[w] # "idle")
         /\ w \notin Producers /\ left.rotations > 0 /\ Unused # {} /\ FreeInodes(fs) # {} =>
              ENABLED CreateWal(w, "ok")

-----------------------------------------------------------------------------
(***************************************************************************)
(* Refinement.  The hands that have a task are the workers that have a     *)
(* file with it locked; the files decide, not the programs.                *)
(***************************************************************************)
Holders(i) == {w \in Workers : \E d \in FdsOf(w) : d \in fs.lk /\ fs.fd[d] = i}
AtMap ==
  [t \in Tasks |->
     UNION {IF fs.dir[n] = 0 THEN {} ELSE IF ~Alive(fs.ino[fs.dir[n]].mem, t) THEN {}
            ELSE IF Holders(fs.dir[n]) = {} THEN {"nobody"} ELSE Holders(fs.dir[n]) : n \in Names}]

\* Content of different inodes is lost or kept independently.
DiskMap ==
  [t \in Tasks |->
     (IF \E d \in fs.dirs : \E n \in Names :
           d[n] # 0 /\ \E m \in fs.ino[d[n]].disk : Alive(m[1], t) THEN {TRUE} ELSE {})
     \cup
     (IF \E d \in fs.dirs : \A n \in Names :
           d[n] = 0 \/ \E m \in fs.ino[d[n]].disk : ~Alive(m[1], t) THEN {FALSE} ELSE {})]

\* What callers were told holds in every state that a host crash may leave now (D2).  A removal
\* that is not durable yet is one that a sync still has to cover.
ToldIsDurable ==
  \E may \in {DiskMap} : \A t \in Tasks :
    /\ word[t] = "synced" => may[t] = {TRUE}
    /\ word[t] = "gone" /\ t \notin twin => may[t] = {FALSE}
    /\ word[t] = "removed" /\ Smooth /\ left.kills = KillMax => \E w \in Workers : t \in me[w].out

(* WalRefines.tla checks that this is a behaviour of WalSpec. *)

THEOREM Assumed /\ WalSystem =>
          [](TypeOK /\ OneWriter /\ OneOwner /\ NoGhostWrite /\ MemoryIsBacked)
THEOREM Assumed /\ WalSystem => [](CanStart /\ NothingLeftOpen /\ AddsAreAnswered)
THEOREM Assumed /\ WalSystem => StartRecovers /\ CloseIsDurable
THEOREM Assumed /\ WalSystem => [](NoAcknowledgedLoss /\ NoSyncedLoss /\ NothingComesBack)
THEOREM Assumed /\ WalSystem => [](IdleIsExact /\ StepsHaveWork /\ ErrorsHaveCauses /\ CallsWork)
THEOREM Assumed /\ WalSystem => [](TwinsAreKnown /\ LoopsEnd) /\ EndsAsTold /\ WordsFollow
THEOREM Assumed /\ WalSystem => []ToldIsDurable /\ NoOrphanIsPassedOver /\ FailuresAreHandled
=============================================================================
