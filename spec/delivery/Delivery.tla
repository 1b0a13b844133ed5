------------------------------- MODULE Delivery -------------------------------
(***************************************************************************)
(* The leased delivery queue on disk: L2, L4, L6, L7, L10-L12.  One engine *)
(* step is one action here, under the same name; pc says which program     *)
(* stands before which step.  What items mean to callers (leases,          *)
(* receipts, order) is DeliverySpec.tla; that an admitted item always      *)
(* finds room is DeliverySpace.tla.                                        *)
(*                                                                         *)
(* The manifest tells a missing log from an empty one (L16).  It says how  *)
(* many cells of records there are at least: all of a snapshot, the front  *)
(* of the first record of the last segment, and after a clean close the    *)
(* front of the last record.  So that record may be torn, as after any end *)
(* (L4), and never missing.  The first record of a segment is acknowledged *)
(* only when the manifest counts it, because a kill leaves no time for it. *)
(*                                                                         *)
(* What TLC taught.  L10 syncs the directory after the rename.  That is    *)
(* not enough: a crash may keep the rename and lose the names of the new   *)
(* segments, so the directory is synced before it as well.  A manifest     *)
(* that a recovery sees may be in the cache only, its maker died before    *)
(* the directory was synced: nothing may be cleaned before the selection   *)
(* is confirmed, and a plain sync of the directory does not confirm it if  *)
(* an earlier one failed, so the manifest is put in place again.  A torn   *)
(* tail cannot simply be cut off: behind a failed fsync the cache shows    *)
(* records that the disk will never get (W9), and behind a crash old bytes *)
(* may lie beyond the end (D29).  So a process that does not find the flag *)
(* of a clean end copies all that is live into new inodes, as the dead-    *)
(* task store does (D32), and drops the torn record with it.               *)
(*                                                                         *)
(* A record is a Line of Lines.tla: header and body are its front,         *)
(* the commit footer is its back.                                          *)
(*                                                                         *)
(* Merged, with the reason: the lock (Lock.tla has it; one instance, L3);  *)
(* opening and closing descriptions; reading a file in several pieces (its *)
(* owner is the only writer); a short write and its repetition; the end of *)
(* an open and the step that reaches it.  A failed read ends an open, as a *)
(* kill does.  A kill inside CopyItems or WriteMeta leaves a file that     *)
(* nothing selects.                                                        *)
(***************************************************************************)
EXTENDS Lines

CONSTANTS
  SeqMax,    \* sequence numbers are 1..SeqMax
  Room,      \* records per segment
  SegMax,    \* segments per generation (L6)
  \* how often these may happen:
  OpenMax, CompactMax, CloseMax, KillMax, CrashMax, FailMax, HurtMax,
  Hurts      \* what somebody else may do to the files

VARIABLES
  fs,    \* the file system
  pc,    \* program and next step
  flag,  \* the lock file: "clean" (in this boot), or anything else
  me,    \* the instance's memory
  left,  \* what is left of the numbers above
  \* the observer:
  may,   \* per sequence: the states that a recovery may find
  given, \* sequence numbers that were accepted, or seen
  hurt   \* what somebody did to the files

vars == <<fs, pc, flag, me, left, may, given, hurt>>

Seqs == 1..SeqMax
GenMax == OpenMax + CompactMax

Places == (0..GenMax) \X (1..SegMax)
SegNames == [g \in 0..GenMax |-> [n \in 1..SegMax |-> Id(<<"g", g, "s", n>>)]]
SegName(g, n) == SegNames[g][n]
ManifestFile == Id(<<"manifest">>)
FormatFile == Id(<<"format">>)
Tmp(name) == Id(<<name, ".tmp">>)
Metas == {ManifestFile, Tmp(ManifestFile), FormatFile, Tmp(FormatFile)}
Segments == {SegName(p[1], p[2]) : p \in Places}
AllNames == Metas \cup Segments
AllFds == {"seg", "new", "meta"}

\* An item is pending (also one that waits for a retry), claimed, or quarantined for reason x or y.
LiveStates == {"p", "c", "x", "y"}
States == LiveStates \cup {"-"}   \* "-": not accepted yet, or acked

ItemRec(s, t) == Id(<<"i", s, t>>)     \* enqueue, and every record of a snapshot
EventRec(s, t) == Id(<<"e", s, t>>)    \* claim, retry, ack, quarantine
ManRec(g, b, h) == Id(<<"m", g, b, h>>)   \* generation, cells, high-water mark
Marker == Id(<<"F">>)

LogRecords == UNION {{ItemRec(s, t), EventRec(s, t)} : s \in Seqs, t \in States}
Numbers == (0..GenMax) \X (0..(2 * Room * SegMax)) \X (0..SeqMax)
ManRecords == {ManRec(m[1], m[2], m[3]) : m \in Numbers}
AllRecords == LogRecords \cup ManRecords \cup {Marker}

Meaning == [r \in LogRecords |-> CHOOSE m \in Seqs \X States :
                                   r \in {ItemRec(m[1], m[2]), EventRec(m[1], m[2])}]
IsItem == [r \in LogRecords |-> r = ItemRec(Meaning[r][1], Meaning[r][2])]
Manifest == [r \in ManRecords |-> CHOOSE m \in Numbers : ManRec(m[1], m[2], m[3]) = r]

-----------------------------------------------------------------------------
(***************************************************************************)
(* Reading.  Records are all of one length here; positions are cells.      *)
(***************************************************************************)
IsRec(c, j) == j \in 2..Len(c) /\ c[j] \in Newlines /\ c[j - 1] = Front[RecordOf[c[j]]]

\* How many valid records a content begins with, and which.
RECURSIVE GoodFrom(_, _)
GoodFrom(c, k) == IF IsRec(c, 2 * k + 2) THEN GoodFrom(c, k + 1) ELSE k
Good(c) == GoodFrom(c, 0)
Recs(c) == [j \in 1..Good(c) |-> RecordOf[c[2 * j]]]
EndsTorn(c) == Len(c) > 2 * Good(c)

\* A valid record behind an invalid one: no crash makes this, so it is corruption (L4).
ValidBehind(c) == \E j \in (2 * Good(c) + 2)..Len(c) : IsRec(c, j)

RECURSIVE Joined(_, _)
Joined(cs, n) == IF n = 0 THEN << >> ELSE Joined(cs, n - 1) \o Recs(cs[n])

\* The last record of a sequence number decides.
LastAbout(rs, s) == {k \in 1..Len(rs) : Meaning[rs[k]][1] = s /\
                       \A l \in (k + 1)..Len(rs) : Meaning[rs[l]][1] # s}
StateOf(rs, s) ==
  IF LastAbout(rs, s) = {} THEN "-" ELSE Meaning[rs[CHOOSE k \in LastAbout(rs, s) : TRUE]][2]

\* An event is about an item that is there, and an item comes once.
Sound(rs) ==
  \A k \in 1..Len(rs) :
    IsItem[rs[k]] <=> StateOf(SubSeq(rs, 1, k - 1), Meaning[rs[k]][1]) = "-"

Top(ns) == IF ns = {} THEN 0 ELSE CHOOSE n \in ns : \A m \in ns : m <= n

NoItems == [s \in Seqs |-> "-"]
Nothing(kind) == [kind |-> kind, gen |-> 0, segs |-> 0, last |-> 0, st |-> NoItems, high |-> 0,
                  cut |-> FALSE]

Content(f, n) == f.ino[f.dir[n]].mem
Present(f) == {p \in Places : f.dir[SegName(p[1], p[2])] # 0}

LogView(f, m) ==
  LET present == {n \in 1..SegMax : f.dir[SegName(m[1], n)] # 0}
      k == Cardinality(present)
      cs == [n \in present |-> Content(f, SegName(m[1], n))]
      rs == Joined(cs, k)
  IN  IF \/ present # 1..k
         \/ \E n \in 1..(k - 1) : EndsTorn(cs[n]) \/ cs[n] = << >>
         \/ k > 0 /\ ValidBehind(cs[k])
         \/ 2 * Len(rs) + (IF k > 0 /\ EndsTorn(cs[k]) THEN 1 ELSE 0) < m[2]
         \/ \E j \in 1..Len(rs) : rs[j] \notin LogRecords
         \/ ~Sound(rs)
      THEN Nothing("corrupt")
      ELSE [kind |-> "ok", gen |-> m[1], segs |-> k, last |-> IF k = 0 THEN 0 ELSE Good(cs[k]),
            st |-> [s \in Seqs |-> StateOf(rs, s)],
            high |-> Max(m[3], Top({Meaning[rs[j]][1] : j \in 1..Len(rs)})),
            cut |-> k > 0 /\ EndsTorn(cs[k])]

\* The record of the manifest, if that is what the file holds.
ManifestOf(f) ==
  LET c == IF f.dir[ManifestFile] = 0 THEN << >> ELSE Content(f, ManifestFile)
  IN  IF Len(c) = 2 /\ IsRec(c, 2) /\ RecordOf[c[2]] \in ManRecords
      THEN {Manifest[RecordOf[c[2]]]} ELSE {}

\* What an open would make of the directory.  No segment exists before the marker is durable.
Found(f) ==
  IF f.dir[FormatFile] = 0 THEN Nothing(IF Present(f) = {} THEN "fresh" ELSE "corrupt")
  ELSE IF Content(f, FormatFile) # Line(Marker) \/ ManifestOf(f) = {} THEN Nothing("corrupt")
  ELSE LogView(f, CHOOSE m \in ManifestOf(f) : TRUE)

-----------------------------------------------------------------------------
(***************************************************************************)
(* The instance's memory: the selected generation with its segments and    *)
(* the records in the last one, the items, the high-water mark; trusted,   *)
(* the flag said clean; new, the generation being made, and n, the segment *)
(* of it that comes next; why, what the publication or the manifest is     *)
(* for; man, the manifest that is confirmed; ev, the event being written.  *)
(***************************************************************************)
NoMemory == [gen |-> 0, segs |-> 0, last |-> 0, st |-> NoItems, high |-> 0, trusted |-> FALSE,
             new |-> 0, n |-> 0, why |-> "", man |-> None, ev |-> <<1, "-">>]
Load(v, m) == [m EXCEPT !.gen = v.gen, !.segs = v.segs, !.last = v.last, !.st = v.st,
                        !.high = v.high]

(***************************************************************************)
(* The programs: for each step, how it may end and which step comes next.  *)
(* The actions below say what a step does, and look up here where it       *)
(* leads.  A step that fails poisons the instance, unless its row has a    *)
(* `fail`.                                                                 *)
(***************************************************************************)
Program(step) ==
    \* open: after a clean close in this boot, and with no torn record, it only reads
  CASE step = "ReadFlag"             -> [ok |-> "SetFlag"]
    [] step = "SetFlag"              -> [ok |-> "ListQueue"]
    [] step = "ListQueue"            -> [ok |-> "ReadMeta", new |-> "man.CreateMeta",
                                         corrupt |-> "corrupt"]
    [] step = "ReadMeta"             -> [ok |-> "ReadSegment", corrupt |-> "corrupt"]
    [] step = "ReadSegment"          -> [ok |-> "idle", old |-> "retire.UnlinkSegment",
                                         doubt |-> "clean", confirm |-> "man.CreateMeta",
                                         corrupt |-> "corrupt"]
    \* publish, for an open in doubt and for a compaction.  "clean" is UnlinkSegment of all but
    \* the selected generation, and then FsyncQueueDir
    [] step = "clean"                -> [ok |-> "copy.CreateSegment", more |-> "clean",
                                         empty |-> "man.CreateMeta", fail |-> "poisoned"]
    [] step = "copy.CreateSegment"  -> [ok |-> "CopyItems"]
    [] step = "CopyItems"            -> [ok |-> "copy.FsyncSegment"]
    [] step = "copy.FsyncSegment"   -> [ok |-> "names.FsyncQueueDir",
                                         more |-> "copy.CreateSegment"]
    [] step = "names.FsyncQueueDir"  -> [ok |-> "man.CreateMeta"]
    \* the manifest; UnlinkMeta comes first if a staging file is left over
    [] step = "man.CreateMeta"       -> [ok |-> "man.WriteMeta"]
    [] step = "man.WriteMeta"        -> [ok |-> "man.FsyncMeta"]
    [] step = "man.FsyncMeta"        -> [ok |-> "man.RenameMeta"]
    [] step = "man.RenameMeta"       -> [ok |-> "man.FsyncQueueDir"]
    [] step = "man.FsyncQueueDir"    -> [ok |-> "idle", old |-> "retire.UnlinkSegment",
                                         open |-> "fmt.CreateMeta", confirm |-> "clean",
                                         end |-> "ClearFlag", grow |-> "idle"]
    \* the format marker, in the same way
    [] step = "fmt.CreateMeta"       -> [ok |-> "fmt.WriteMeta"]
    [] step = "fmt.WriteMeta"        -> [ok |-> "fmt.FsyncMeta"]
    [] step = "fmt.FsyncMeta"        -> [ok |-> "fmt.RenameMeta"]
    [] step = "fmt.RenameMeta"       -> [ok |-> "fmt.FsyncQueueDir"]
    [] step = "fmt.FsyncQueueDir"    -> [ok |-> "idle", old |-> "retire.UnlinkSegment"]
    \* old generations go last
    [] step = "retire.UnlinkSegment" -> [ok |-> "idle", old |-> "retire.UnlinkSegment",
                                         fail |-> "idle"]
    \* change: a new segment if the last one is full, then the event, and then a manifest if the
    \* event is the first of its segment
    [] step = "grow.CreateSegment"   -> [ok |-> "grow.FsyncQueueDir"]
    [] step = "grow.FsyncQueueDir"   -> [ok |-> "AppendEvent"]
    [] step = "AppendEvent"          -> [ok |-> "FsyncSegment"]
    [] step = "FsyncSegment"         -> [ok |-> "idle", first |-> "man.CreateMeta"]
    \* close, after a manifest that says where the log ends
    [] step = "ClearFlag"            -> [ok |-> "down"]

Goto(where) == pc' = where
From(step, how) == Goto(Program(step)[how])  \* a call enters a program at this step
Ends(how) == From(pc, how)
Spend(what) == left[what] > 0 /\ left' = [left EXCEPT ![what] = @ - 1]
Outcome(out) == IF out = "ok" THEN UNCHANGED left ELSE Spend("fails")

\* A failure ends what an instance can do until a recovery (L11).  A close that fails on the way
\* leaves what a kill leaves.
GivesUp == Goto("down") /\ me' = NoMemory
Poisons == IF me.why = "end" THEN GivesUp ELSE Goto("poisoned") /\ UNCHANGED me

\* The items of a snapshot in their order, and those of its n-th segment.
RECURSIVE Ordered(_, _)
Ordered(st, s) ==
  IF s = 0 THEN << >>
  ELSE Ordered(st, s - 1) \o (IF st[s] = "-" THEN << >> ELSE <<ItemRec(s, st[s])>>)
Snapshot(st) == Ordered(st, SeqMax)
SegsFor(st) == (Len(Snapshot(st)) + Room - 1) \div Room
Part(st, n) == SubSeq(Snapshot(st), (n - 1) * Room + 1, Min(n * Room, Len(Snapshot(st))))

Inactive(f, g) == {p \in Present(f) : p[1] # g}
FirstOf(ps) == CHOOSE p \in ps : \A q \in ps : p[1] < q[1] \/ (p[1] = q[1] /\ p[2] <= q[2])
OkOrEmpty == IF SegsFor(me.st) = 0 THEN "empty" ELSE "ok"
OkOrOld(f, g) == IF Inactive(f, g) = {} THEN "ok" ELSE "old"

-----------------------------------------------------------------------------
\* The caller may change an item s to state t.
CallerMayChange(s, t) ==
  \/ t = "p" /\ s = me.high + 1                             \* enqueue
  \/ t = "c" /\ me.st[s] \in {"p", "c"}                     \* claim; a lease may have run out
  \/ t \in {"p", "-", "x", "y"} /\ me.st[s] = "c"           \* retry, ack, quarantine

\* It may also compact and close, as often as the model allows.
CallerBegins(what, out) ==
  /\ pc = "idle" /\ left[what] > 0 /\ (out = "ok" \/ left.fails > 0)
  /\ left' = [left EXCEPT ![what] = @ - 1, !.fails = IF out = "ok" THEN @ ELSE @ - 1]

-----------------------------------------------------------------------------
\* The observer.  A change may show once its write has begun, and stays once it is acknowledged.
History == <<may, given, hurt>>
ChangeShows(s, t) == may' = [may EXCEPT ![s] = @ \cup {t}] /\ UNCHANGED <<given, hurt>>
ChangeStays(s, t) == may' = [may EXCEPT ![s] = {t}] /\ given' = given \cup {s} /\ UNCHANGED hurt

\* An open is over: what it found is what everybody will see from now on.
Settle(st, high) ==
  /\ may' = [s \in Seqs |-> {st[s]}]
  /\ given' = given \cup {s \in Seqs : s <= high}
  /\ UNCHANGED hurt

-----------------------------------------------------------------------------
Init ==
  /\ fs = FsEmpty
  /\ pc = "down"
  /\ flag = "new"
  /\ me = NoMemory
  /\ left = [opens |-> OpenMax, compactions |-> CompactMax, closes |-> CloseMax, kills |-> KillMax,
             crashes |-> CrashMax, fails |-> FailMax, hurts |-> HurtMax]
  /\ may = [s \in Seqs |-> {"-"}]
  /\ given = {}
  /\ hurt = "no"

-----------------------------------------------------------------------------
(***************************************************************************)
(* Opening, and recovery of a poisoned instance.                           *)
(***************************************************************************)
ReadFlag ==
  /\ pc = "down"
  /\ Spend("opens")
  /\ me' = [NoMemory EXCEPT !.trusted = flag = "clean", !.why = "open"]
  /\ From("ReadFlag", "ok") /\ UNCHANGED <<fs, flag, History>>

SetFlag ==
  /\ pc = "SetFlag"
  /\ flag' = "unfinished" /\ Ends("ok") /\ UNCHANGED <<fs, me, left, History>>

\* The names decide first: nothing there yet, or a queue, or the remains of one.  Where an instance
\* ended cleanly, there was a queue (L16).
ListQueue ==
  /\ \/ pc = "ListQueue" /\ UNCHANGED <<me, left>>
     \/ /\ pc = "poisoned" /\ Spend("opens")
        /\ me' = [NoMemory EXCEPT !.why = "open"]
  /\ fs' = FsCloseAll(fs, AllFds)
  /\ From("ListQueue", IF fs.dir[FormatFile] # 0 THEN "ok"
                       ELSE IF Present(fs) = {} /\ ~(pc = "ListQueue" /\ me.trusted) THEN "new"
                       ELSE "corrupt")
  /\ UNCHANGED <<flag, History>>

\* The marker says that a manifest must be there (L10).
ReadMeta ==
  /\ pc = "ReadMeta"
  /\ Ends(IF Content(fs, FormatFile) # Line(Marker) \/ ManifestOf(fs) = {} THEN "corrupt" ELSE "ok")
  /\ UNCHANGED <<fs, flag, me, left, History>>

\* All of the selected generation is validated before anything is cleaned.
NewNumber(m) == [m EXCEPT !.new = 1 + Top({m.gen} \cup {p[1] : p \in Present(fs)})]
Confirming(m) == [m EXCEPT !.why = "confirm", !.new = m.gen,
                           !.man = RecordOf[Content(fs, ManifestFile)[2]]]
ReadSegment ==
  /\ pc = "ReadSegment"
  /\ \E v \in {Found(fs)} :  \* bound, not defined: TLC's coverage repeats a definition at every use
       LET m == Load(v, me)
           sound == me.trusted /\ ~v.cut
           confirms == ~sound /\ Inactive(fs, v.gen) # {}
       IN  /\ me' = IF confirms THEN Confirming(m) ELSE NewNumber(m)
           /\ fs' = IF v.segs = 0 THEN fs ELSE FsOpen(fs, "seg", SegName(v.gen, v.segs))
           /\ IF v.kind = "corrupt" THEN Ends("corrupt") /\ UNCHANGED History
              ELSE IF confirms THEN Ends("confirm") /\ UNCHANGED History
              ELSE IF ~sound THEN Ends("doubt") /\ UNCHANGED History
              ELSE Ends(OkOrOld(fs, v.gen)) /\ Settle(v.st, v.high)
           /\ UNCHANGED <<flag, left>>

-----------------------------------------------------------------------------
(***************************************************************************)
(* Publishing a generation.  It begins with what earlier ones left: their  *)
(* end must be durable before new bytes are written, or three generations  *)
(* could be on the disk at once (L12).                                     *)
(***************************************************************************)
CallerCompacts(out) == CallerBegins("compactions", out)
Compacting == [NewNumber(me) EXCEPT !.why = "compact"]

UnlinkSegment(out) ==
  /\ \/ pc \in {"clean", "retire.UnlinkSegment"} /\ UNCHANGED me /\ Outcome(out)
     \/ CallerCompacts(out) /\ me' = IF out = "ok" THEN Compacting ELSE me
  /\ Inactive(fs, me.gen) # {}
  /\ LET p == FirstOf(Inactive(fs, me.gen))
         f == FsUnlink(fs, SegName(p[1], p[2]))
     IN  /\ fs' = IF out = "ok" THEN f ELSE fs
         /\ IF pc = "retire.UnlinkSegment" THEN Ends(IF out = "ok" THEN OkOrOld(f, me.gen) ELSE out)
            ELSE From("clean", IF out = "ok" THEN "more" ELSE out)
  /\ UNCHANGED <<flag, History>>

CreateSegment(out) ==
  /\ \/ pc = "copy.CreateSegment"
     \/ pc = "idle" /\ me.segs < SegMax /\ (me.segs = 0 \/ me.last = Room)
  /\ IF out # "ok" THEN UNCHANGED fs /\ Poisons
     ELSE IF pc = "idle"
     THEN /\ fs' = FsCreate(FsCloseAll(fs, {"seg"}), "seg", SegName(me.gen, me.segs + 1))
          /\ From("grow.CreateSegment", "ok")
          /\ \E s \in Seqs, t \in States :
               /\ CallerMayChange(s, t)
               /\ me' = [me EXCEPT !.segs = @ + 1, !.last = 0, !.ev = <<s, t>>]
     ELSE /\ fs' = FsCreate(fs, "new", SegName(me.new, me.n))
          /\ Ends("ok") /\ UNCHANGED me
  /\ Outcome(out) /\ UNCHANGED <<flag, History>>

CopyItems(out) ==
  /\ pc = "CopyItems"
  /\ IF out = "ok"
     THEN /\ fs' = FsAppend(fs, "new", LinesOf(Part(me.st, me.n)))
          /\ Ends("ok") /\ UNCHANGED me
     ELSE UNCHANGED fs /\ Poisons
  /\ Outcome(out) /\ UNCHANGED <<flag, History>>

\* Whether the manifest says where the log ends; if not, a clean close begins with that (L16).
LogLength == IF me.segs = 0 THEN 0 ELSE (me.segs - 1) * Room + me.last
IsEndKnown == \E m \in ManifestOf(fs) : m[2] \in {2 * LogLength - 1, 2 * LogLength}

\* The manifest, then, at the end of an open that was not clean, the format marker: each in a new
\* inode, put in place by a rename.
Making == IF pc \in {"idle", "man.CreateMeta", "man.WriteMeta", "man.FsyncMeta", "man.RenameMeta"}
          THEN ManifestFile ELSE FormatFile
Then == Ends("ok") /\ UNCHANGED me

UnlinkMeta(out) ==
  /\ pc \in {"man.CreateMeta", "fmt.CreateMeta"} /\ FsExists(fs, Tmp(Making))
  /\ IF out = "ok" THEN fs' = FsUnlink(fs, Tmp(Making)) /\ UNCHANGED <<pc, me>>
     ELSE UNCHANGED fs /\ Poisons
  /\ Outcome(out) /\ UNCHANGED <<flag, History>>

CreateMeta(out) ==
  /\ \/ pc \in {"man.CreateMeta", "fmt.CreateMeta"} /\ Outcome(out)
     \/ CallerBegins("closes", out) /\ ~IsEndKnown
  /\ ~FsExists(fs, Tmp(Making))
  /\ IF out = "ok" THEN /\ fs' = FsCreate(fs, "meta", Tmp(Making))
                        /\ From(IF pc = "idle" THEN "man.CreateMeta" ELSE pc, "ok")
                        /\ me' = IF pc = "idle" THEN [me EXCEPT !.why = "end"] ELSE me
     ELSE UNCHANGED fs /\ IF pc = "idle" THEN GivesUp ELSE Poisons
  /\ UNCHANGED <<flag, History>>

MetaRecord ==
  IF Making = FormatFile THEN Marker ELSE IF me.why = "confirm" THEN me.man
  ELSE IF me.why \in {"end", "grow"} THEN ManRec(me.gen, 2 * LogLength - 1, me.high)
  ELSE ManRec(me.new, 2 * Len(Snapshot(me.st)), me.high)

WriteMeta(out) ==
  /\ pc \in {"man.WriteMeta", "fmt.WriteMeta"}
  /\ IF out = "ok" THEN fs' = FsAppend(fs, "meta", Line(MetaRecord)) /\ Then
     ELSE UNCHANGED fs /\ Poisons
  /\ Outcome(out) /\ UNCHANGED <<flag, History>>

FsyncMeta(out) ==
  /\ pc \in {"man.FsyncMeta", "fmt.FsyncMeta"}
  /\ IF out = "ok" THEN fs' = FsClose(FsSync(fs, "meta"), "meta") /\ Then
     ELSE fs' \in FsSyncFails(fs, "meta") /\ Poisons
  /\ Outcome(out) /\ UNCHANGED <<flag, History>>

RenameMeta(out) ==
  /\ pc \in {"man.RenameMeta", "fmt.RenameMeta"}
  /\ IF out = "ok" THEN fs' = FsRename(fs, Tmp(Making), Making) /\ Then
     ELSE UNCHANGED fs /\ Poisons
  /\ Outcome(out) /\ UNCHANGED <<flag, History>>

\* The new generation is the one that changes go to.
Selected ==
  LET k == SegsFor(me.st)
  IN  [me EXCEPT !.gen = me.new, !.segs = k, !.last = IF k = 0 THEN 0 ELSE Len(Part(me.st, k))]
OpenLast(f, m) ==
  LET g == FsCloseAll(f, {"seg"})
  IN  IF m.segs = 0 THEN g ELSE FsOpen(g, "seg", SegName(m.gen, m.segs))

SyncsDir(out) ==
  LET f == FsSyncDir(fs)
  IN  /\ \/ pc \in {"names.FsyncQueueDir", "grow.FsyncQueueDir", "man.FsyncQueueDir",
                   "fmt.FsyncQueueDir"} /\ Outcome(out)
         \/ pc = "clean" /\ Inactive(fs, me.gen) = {} /\ Outcome(out)
         \/ CallerCompacts(out) /\ Inactive(fs, me.gen) = {}
      /\ IF out # "ok" THEN fs' \in FsSyncDirFails(fs) /\ Poisons /\ UNCHANGED History
         ELSE CASE pc \in {"clean", "idle"} ->
                     /\ fs' = f /\ From("clean", OkOrEmpty) /\ UNCHANGED History
                     /\ me' = [IF pc = "idle" THEN Compacting ELSE me EXCEPT !.n = 1]
                [] pc \in {"names.FsyncQueueDir", "grow.FsyncQueueDir"} ->
                     fs' = f /\ Ends("ok") /\ UNCHANGED <<me, History>>
                [] pc = "man.FsyncQueueDir" /\ me.why = "confirm" ->
                     /\ fs' = f /\ Ends("confirm") /\ UNCHANGED History
                     /\ me' = [NewNumber(me) EXCEPT !.why = "open"]
                [] pc = "man.FsyncQueueDir" /\ me.why = "end" ->
                     fs' = f /\ Ends("end") /\ UNCHANGED <<me, History>>
                [] pc = "man.FsyncQueueDir" /\ me.why = "grow" ->
                     fs' = f /\ Ends("grow") /\ UNCHANGED me /\ ChangeStays(me.ev[1], me.ev[2])
                [] pc = "man.FsyncQueueDir" /\ me.why \in {"open", "compact"} ->
                     /\ me' = Selected /\ fs' = OpenLast(f, Selected) /\ UNCHANGED History
                     /\ Ends(IF me.why = "open" THEN "open" ELSE OkOrOld(f, me.new))
                [] pc = "fmt.FsyncQueueDir" ->
                     /\ fs' = f /\ Ends(OkOrOld(f, me.gen)) /\ UNCHANGED me
                     /\ Settle(me.st, me.high)

FsyncQueueDir(out) == SyncsDir(out) /\ UNCHANGED flag

-----------------------------------------------------------------------------
(***************************************************************************)
(* Changes.  One event, one record, one fsync (L2, L5).  out = "part":     *)
(* some bytes were taken, then the call failed.                            *)
(***************************************************************************)
RecordFor(s, t) == IF s > me.high THEN ItemRec(s, t) ELSE EventRec(s, t)
Fits == me.segs > 0 /\ me.last < Room
Appends(s, t) ==
  \/ pc = "idle" /\ Fits /\ CallerMayChange(s, t)
  \/ pc = "AppendEvent" /\ me.ev = <<s, t>>

AppendEvent(s, t, out) ==
  /\ Appends(s, t)
  /\ Outcome(out)
  /\ IF out = "ok" THEN From("AppendEvent", "ok") /\ me' = [me EXCEPT !.ev = <<s, t>>]
     ELSE Poisons
  /\ fs' = CASE out = "ok" -> FsAppend(fs, "seg", Line(RecordFor(s, t)))
             [] out = "part" -> FsAppend(fs, "seg", <<Front[RecordFor(s, t)]>>)
             [] out = "fail" -> fs
  /\ ChangeShows(s, t) /\ UNCHANGED flag

Applied == [me EXCEPT !.st[me.ev[1]] = me.ev[2], !.last = @ + 1, !.high = Max(@, me.ev[1])]
IsFirstOfSegment == me.last = 0

\* The acknowledgement, after it the event is for good.
Noted == me' = Applied /\ ChangeStays(me.ev[1], me.ev[2])

SyncsSegment(out) ==
  LET fd == IF pc = "copy.FsyncSegment" THEN "new" ELSE "seg"
      f == FsSync(fs, fd)
  IN  /\ pc \in {"FsyncSegment", "copy.FsyncSegment"}
      /\ IF out # "ok" THEN fs' \in FsSyncFails(fs, fd) /\ Poisons /\ UNCHANGED History
         ELSE CASE pc = "FsyncSegment" /\ ~IsFirstOfSegment -> fs' = f /\ Noted /\ Ends("ok")
                [] pc = "FsyncSegment" /\ IsFirstOfSegment ->
                     /\ fs' = f /\ me' = [Applied EXCEPT !.why = "grow"]
                     /\ Ends("first") /\ UNCHANGED History
                [] pc = "copy.FsyncSegment" ->
                     /\ fs' = FsClose(f, "new") /\ UNCHANGED History
                     /\ me' = [me EXCEPT !.n = @ + 1]
                     /\ Ends(IF me.n < SegsFor(me.st) THEN "more" ELSE "ok")
      /\ Outcome(out)

FsyncSegment(out) == SyncsSegment(out) /\ UNCHANGED flag

\* Only an instance that is sound says that all is well.
ClearFlag ==
  /\ \/ pc = "ClearFlag" /\ UNCHANGED left
     \/ pc = "idle" /\ IsEndKnown /\ Spend("closes")
  /\ flag' = "clean" /\ fs' = FsCloseAll(fs, AllFds) /\ me' = NoMemory /\ From("ClearFlag", "ok")
  /\ UNCHANGED History

-----------------------------------------------------------------------------
Kill ==
  /\ pc # "down"
  /\ Spend("kills")
  /\ fs' = FsCloseAll(fs, AllFds) /\ me' = NoMemory /\ Goto("down") /\ UNCHANGED <<flag, History>>

KillInWrite(s, t) ==
  /\ Appends(s, t)
  /\ Spend("kills")
  /\ fs' = FsCloseAll(FsAppend(fs, "seg", <<Front[RecordFor(s, t)]>>), AllFds)
  /\ me' = NoMemory /\ Goto("down") /\ UNCHANGED <<flag, History>>

HostCrash ==
  /\ Spend("crashes")
  /\ fs' \in FsHostCrashes(fs)
  /\ flag' = "lost" /\ me' = NoMemory /\ Goto("down") /\ UNCHANGED History

\* Somebody else, while the queue is closed: garbage behind the last record, a damaged record in an
\* earlier segment, a manifest that is gone, a last record that is gone, all files but the lock.
Foreign(h) ==
  /\ pc = "down" /\ flag = "clean" /\ hurt = "no" /\ h # "segment"
  /\ \E v \in {Found(fs)} :
       LET i == fs.dir[SegName(v.gen, IF h = "middle" THEN 1 ELSE v.segs)]
           c == IF h = "tail" THEN Append(fs.ino[i].mem, Front[ItemRec(1, "p")])
                ELSE IF h = "record" THEN SubSeq(fs.ino[i].mem, 1, 2 * v.last - 2)
                ELSE [fs.ino[i].mem EXCEPT ![Len(fs.ino[i].mem)] = Nul]
       IN  /\ v.kind = "ok"
           /\ h = "tail" => v.segs > 0
           /\ h = "record" => v.last > 0
           /\ h = "middle" => v.segs > 1
           /\ Spend("hurts")
           /\ fs' = IF h = "manifest" THEN FsSyncDir(FsUnlink(fs, ManifestFile))
                    ELSE IF h = "all" THEN FsEmpty
                    ELSE [fs EXCEPT !.ino[i] =
                            [mem |-> c, want |-> <<c, << >> >>, disk |-> {<<c, << >> >>}]]
           /\ hurt' = h /\ UNCHANGED <<pc, flag, me, may, given>>

\* Somebody deletes any segment, after any kind of end.
DeleteSegment(name) ==
  /\ pc = "down" /\ hurt = "no" /\ "segment" \in Hurts /\ FsExists(fs, name)
  /\ Spend("hurts")
  /\ fs' = FsSyncDir(FsUnlink(fs, name))
  /\ hurt' = "segment" /\ UNCHANGED <<pc, flag, me, may, given>>

\* Nothing to do; keeps deadlock checking on.
Done == pc \in {"idle", "down", "corrupt", "poisoned"} /\ UNCHANGED vars

Outcomes == {"ok", "fail"}
Writes == {"ok", "part", "fail"}

Next ==
  \/ ReadFlag \/ SetFlag \/ ListQueue \/ ReadMeta \/ ReadSegment \/ ClearFlag
  \/ \E out \in Outcomes : \/ UnlinkSegment(out) \/ CreateSegment(out) \/ CopyItems(out)
                           \/ UnlinkMeta(out) \/ CreateMeta(out) \/ WriteMeta(out)
                           \/ FsyncMeta(out) \/ RenameMeta(out) \/ FsyncQueueDir(out)
                           \/ FsyncSegment(out)
  \/ \E s \in Seqs, t \in States, out \in Writes : AppendEvent(s, t, out)
  \/ \E s \in Seqs, t \in States : KillInWrite(s, t)
  \/ \E h \in Hurts : Foreign(h)
  \/ \E name \in Segments : DeleteSegment(name)
  \/ Kill
  \/ HostCrash
  \/ Done

DeliverySystem == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
TypeOK ==
  /\ FsTypeOK(fs)
  /\ flag \in {"new", "unfinished", "clean", "lost"}
  /\ DOMAIN me = DOMAIN NoMemory
  /\ \A what \in DOMAIN left : left[what] >= 0
  /\ may \in [Seqs -> SUBSET States \ {{}}]

\* Nothing accepted is lost, comes back or changes but as its events say; no crash makes corruption.
Promise ==
  hurt \in {"no", "tail"} =>
    LET v == Found(fs) IN v.kind # "corrupt" /\ \A s \in Seqs : v.st[s] \in may[s]

\* Damage that no crash makes is told, and nothing goes on over it; files that are gone are no empty
\* queue (L4, L10, L16).  A deleted segment may go untold only if no caller has heard of its records.
IsHarmless ==
  /\ hurt = "segment"
  /\ \E v \in {Found(fs)} : \A s \in Seqs : v.st[s] \in may[s] /\ (s \in given => s <= v.high)
DamageIsTold ==
  hurt \notin {"no", "tail"} =>
    pc \in {"down", "SetFlag", "ListQueue", "ReadMeta", "ReadSegment", "corrupt"} \/ IsHarmless

\* The next number was never given before, an empty snapshot or not (L7).
FreshNumbers == pc = "idle" => \A s \in given : s <= me.high

\* SELF-CHECK.  Memory is what the disk says.
MemoryIsBacked == pc = "idle" /\ hurt \in {"no", "tail"} => me.st = Found(fs).st

\* Log bytes of every directory that there is or that a crash may leave (L12), in cells.
Longest(i) == Top({Len(fs.ino[i].mem)} \cup {Len(m[1]) : m \in fs.ino[i].disk})
DiskBound ==
  \A d \in fs.dirs \cup {fs.dir} :
    Cardinality(UNION {{n} \X (1..Longest(d[n])) : n \in {k \in Segments : d[k] # 0}})
      <= 2 * (2 * SegMax * Room)

-----------------------------------------------------------------------------
(***************************************************************************)
(* What must happen, and not only what must not.                           *)
(***************************************************************************)
IsDurable(n) == FsDurable(fs, n) = {FsSeen(fs, n)}
SegmentsOf(g) == {SegName(g, n) : n \in 1..SegMax}
Spent(what) == left'[what] < left[what]

\* Only damage is called corruption: every other directory can be opened (L4).
CorruptionHasCause == hurt \in {"no", "tail"} => pc # "corrupt"

\* SELF-CHECK.  Between calls, memory and callers know exactly what the files say, and no file is
\* left over.
IdleIsExact ==
  pc = "idle" =>
    /\ \E v \in {Found(fs)} :
         <<me.gen, me.segs, me.last, me.high, FALSE>> = <<v.gen, v.segs, v.last, v.high, v.cut>>
    /\ may = [s \in Seqs |-> {me.st[s]}] /\ given = 1..me.high
    /\ me.segs > 0 => FsIsNamed(fs, "seg", SegName(me.gen, me.segs))
    /\ \A n \in Names : FsExists(fs, n) /\ left.fails = FailMax =>
         n \in {ManifestFile, FormatFile} \cup SegmentsOf(me.gen)

\* A file is durable before a caller, a manifest or a clean-up relies on it (L2, L10).
DurableInTime ==
  /\ pc \in {"idle", "ClearFlag"} =>
       \A n \in {ManifestFile, FormatFile} \cup SegmentsOf(me.gen) : IsDurable(n)
  /\ pc = "man.RenameMeta" /\ me.why \in {"open", "compact"} =>
       \A n \in SegmentsOf(me.new) : IsDurable(n)
  \* The manifest of a snapshot counts all its records, so that a lost segment is told (L16).
  /\ pc = "man.FsyncQueueDir" /\ me.why \in {"open", "compact"} =>
       \E m \in ManifestOf(fs) : m[2] = 2 * Len(Snapshot(me.st))
  \* A snapshot has its items in the order in which they were accepted.
  /\ pc = "names.FsyncQueueDir" =>
       \E rs \in {Joined([n \in 1..(me.n - 1) |-> Content(fs, SegName(me.new, n))], me.n - 1)} :
         \A k \in 2..Len(rs) : Meaning[rs[k - 1]][1] < Meaning[rs[k]][1]
  /\ pc = "clean" /\ (\E p \in Present(fs) : p[1] # me.gen) => IsDurable(ManifestFile)

\* SELF-CHECK.  An instance that has ended, or that recovers, keeps nothing of before.
NothingStaysBehind ==
  /\ pc = "down" => me = NoMemory
  /\ pc = "ReadMeta" => me = [NoMemory EXCEPT !.why = "open", !.trusted = me.trusted]
  /\ pc = "ReadMeta" \/ (pc = "down" /\ left.fails = FailMax) => \A d \in AllFds : fs.fd[d] = 0

\* A queue that is down or poisoned can be opened (L11).  An open one takes a new item while it has
\* room, and can be compacted and closed.  A program that writes can take its next step.
WritingStep ==
  \/ UnlinkSegment("ok") \/ CreateSegment("ok") \/ CopyItems("ok") \/ FsyncSegment("ok")
  \/ UnlinkMeta("ok") \/ CreateMeta("ok") \/ WriteMeta("ok") \/ FsyncMeta("ok")
  \/ RenameMeta("ok") \/ FsyncQueueDir("ok") \/ ClearFlag
  \/ pc = "AppendEvent" /\ AppendEvent(me.ev[1], me.ev[2], "ok")
\* SELF-CHECK.
CanGoOn ==
  CASE pc \in {"down", "poisoned"} ->
         left.opens > 0 => ENABLED ((ReadFlag \/ ListQueue) /\ pc' # pc)
    [] pc = "idle" ->
         /\ \A what \in {"compactions", "closes"} :
              left[what] > 0 => ENABLED (WritingStep /\ Spent(what))
         /\ me.high < SeqMax /\ (me.segs < SegMax \/ me.last < Room) =>
              ENABLED (AppendEvent(me.high + 1, "p", "ok") \/ CreateSegment("ok"))
         \* While there is room, an item can be claimed, and a claim can end in every way.
         /\ \A s \in Seqs, t \in States :
              /\ me.segs > 0 /\ me.last < Room
              /\ me.st[s] = "c" \/ <<me.st[s], t>> = <<"p", "c">>
              => ENABLED AppendEvent(s, t, "ok")
    [] OTHER -> pc \notin {"SetFlag", "ListQueue", "ReadMeta", "ReadSegment", "corrupt"} =>
                  ENABLED (WritingStep /\ (pc' # pc \/ fs'.dir # fs.dir))

\* The open of a poisoned queue ends well, if nothing else goes wrong (Reopen in DeliverySpec.tla).
OpeningStep == ReadFlag \/ SetFlag \/ ListQueue \/ ReadMeta \/ ReadSegment \/ WritingStep
FairDelivery == DeliverySystem /\ WF_vars(OpeningStep)
OpensAgain ==
  (pc = "poisoned" /\ left.opens > 0 /\ left.fails + left.kills + left.crashes = 0) ~> pc = "idle"

\* A failed step poisons the instance, and nothing else does.  A close ends all the same, and an
\* old generation that cannot be removed is left to the next publication (L11).
FailuresPoison ==
  [][IF Spent("fails")
     THEN /\ fs'.dir = fs.dir
          /\ pc' = IF me.why = "end" \/ Spent("closes") THEN "down"
                   ELSE IF pc = "retire.UnlinkSegment" THEN "idle" ELSE "poisoned"
     ELSE pc' # "poisoned"]_vars

\* The flag is clean from the end of a close until the next open or host crash, and only then.
\* SELF-CHECK.
FlagTellsTheEnd ==
  [][/\ pc' \notin {"down", "SetFlag"} \/ Spent("crashes") => flag' # "clean"
     /\ Spent("kills") => pc # "down"
     /\ pc' = "SetFlag" \/ Spent("opens") => pc \in {"down", "poisoned"}
     /\ pc # "down" /\ pc' = "down" /\ ~Spent("kills") /\ ~Spent("crashes") /\ ~Spent("fails") =>
          /\ flag' = "clean"
          /\ IF pc = "idle" THEN Spent("closes") ELSE pc = "ClearFlag" /\ me.why = "end"
          /\ \E m \in ManifestOf(fs) : m[2] + 1 >= 2 * ((me.segs - 1) * Room + me.last)]_vars

\* SELF-CHECK.  An open copies the items, unless the last instance ended cleanly and no record is
\* torn (D32).
CopiesIfInDoubt ==
  [][pc = "ReadSegment" /\ pc' \notin {"down", "corrupt"} =>
       (pc' \in {"idle", "retire.UnlinkSegment"} <=> me.trusted /\ ~Found(fs).cut)]_vars

\* A staging file is always a new one.  A manifest is followed by what it was written for: the
\* clean-up, the end, the format marker of an open, or the end of a compaction.
\* SELF-CHECK.
PublishesInOrder ==
  [][/\ fs.fd["meta"] = 0 /\ fs'.fd["meta"] # 0 => Named(fs.dir) \subseteq Named(fs'.dir) \cup {0}
     /\ pc' \in {"man.CreateMeta", "fmt.CreateMeta"} /\ pc' # pc => fs'.dir = fs.dir
     /\ pc = "fmt.CreateMeta" => pc' \in {pc, "fmt.WriteMeta", "poisoned", "down"}
     /\ pc = "clean" /\ UNCHANGED left => pc' \in {pc, "copy.CreateSegment", "man.CreateMeta"}
     /\ pc' = "clean" /\ pc = "man.FsyncQueueDir" => me.why = "confirm"
     /\ Spent("compactions") /\ ~Spent("fails") => me'.why = "compact"
     /\ pc' = "fmt.CreateMeta" => me.why = "open" /\ pc \in {pc', "man.FsyncQueueDir"}
     /\ pc = "ReadSegment" /\ pc' = "man.CreateMeta" =>
          me'.why = "confirm" /\ \E p \in Present(fs) : p[1] # me'.gen
     /\ me.why = "confirm" /\ UNCHANGED left => ManifestOf(fs') = ManifestOf(fs)]_vars

\* SELF-CHECK.  A new item is pending, and only a claim leads on from there (L1).
ClaimComesFirst ==
  pc = "FsyncSegment" =>
    <<me.st[me.ev[1]], me.ev[2]>> \in {<<"-", "p">>, <<"p", "c">>} \cup ({"c"} \X States)

THEOREM Assumed /\ DeliverySystem => [](TypeOK /\ Promise /\ DamageIsTold /\ FreshNumbers)
THEOREM Assumed /\ DeliverySystem => []MemoryIsBacked /\ (FailMax = 0 => []DiskBound)
THEOREM Assumed /\ DeliverySystem => [](CorruptionHasCause /\ IdleIsExact /\ DurableInTime)
THEOREM Assumed /\ DeliverySystem => [](NothingStaysBehind /\ CanGoOn /\ ClaimComesFirst)
THEOREM Assumed /\ DeliverySystem =>
          FailuresPoison /\ FlagTellsTheEnd /\ CopiesIfInDoubt /\ PublishesInOrder
THEOREM Assumed /\ FairDelivery => OpensAgain
=============================================================================
