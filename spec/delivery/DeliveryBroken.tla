---------------------------- MODULE DeliveryBroken ----------------------------
(***************************************************************************)
(* Designs of the queue that Delivery.tla rejects, the letter of L4 and    *)
(* L10 among them.  Each is one definition of Delivery, written again with *)
(* one thing changed; a model puts it in the place of the original (cfg:   *)
(* FsyncSegment <- FsyncSegmentLies), and TLC must find what it breaks.    *)
(***************************************************************************)
EXTENDS Delivery

\* The manifest is renamed before the segments are synced (L10).
FsyncSegmentButNotCopy(out) ==
  /\ pc = "copy.FsyncSegment" /\ out = "ok"
  /\ fs' = FsClose(fs, "new")
  /\ me' = [me EXCEPT !.n = @ + 1]
  /\ Goto(IF me.n < SegsFor(me.st) THEN "copy.CreateSegment" ELSE "names.FsyncQueueDir")
  /\ UNCHANGED <<flag, left, History>>
FsyncSegmentEarlyRename(out) ==
  \/ FsyncSegmentButNotCopy(out)
  \/ pc = "FsyncSegment" /\ out = "ok" /\ fs' = FsSync(fs, "seg") /\ Noted /\ Goto("idle")
     /\ UNCHANGED <<left, flag>>

\* The directory is synced after the rename only: the letter of L10.
SkipNames(next) == fs' = fs /\ Goto(next) /\ UNCHANGED <<me, flag, left, History>>
FsyncQueueDirLetter(out) ==
  \/ pc = "names.FsyncQueueDir" /\ out = "ok" /\ SkipNames("man.CreateMeta")
  \/ pc # "names.FsyncQueueDir" /\ SyncsDir(out) /\ UNCHANGED flag

\* ... or before it only.
FsyncQueueDirNotAfter(out) ==
  \/ pc = "man.FsyncQueueDir" /\ me.why \in {"open", "compact"} /\ out = "ok"
     /\ me' = Selected /\ fs' = OpenLast(fs, Selected) /\ UNCHANGED <<flag, left, History>>
     /\ Ends(IF me.why = "open" THEN "open" ELSE OkOrOld(fs, me.new))
  \/ (pc # "man.FsyncQueueDir" \/ me.why \notin {"open", "compact"})
     /\ SyncsDir(out) /\ UNCHANGED flag

\* ... or not when a segment is added to the generation in use.
FsyncQueueDirNotGrown(out) ==
  \/ pc = "grow.FsyncQueueDir" /\ out = "ok" /\ SkipNames("AppendEvent")
  \/ pc # "grow.FsyncQueueDir" /\ SyncsDir(out) /\ UNCHANGED flag

\* ... or not before new bytes: what was unlinked may come back beside them (L12).
FsyncQueueDirNotCleaned(out) ==
  \/ pc \in {"clean", "idle"} /\ Inactive(fs, me.gen) = {} /\ out = "ok"
     /\ fs' = fs /\ From("clean", OkOrEmpty) /\ UNCHANGED <<flag, History>>
     /\ me' = [IF pc = "idle" THEN Compacting ELSE me EXCEPT !.n = 1]
     /\ IF pc = "idle" THEN CallerCompacts(out) ELSE UNCHANGED left
  \/ pc \notin {"clean", "idle"} /\ SyncsDir(out) /\ UNCHANGED flag

\* The old generation goes before the new one is selected.
FsyncQueueDirDeletesFirst(out) ==
  \/ pc = "names.FsyncQueueDir" /\ out = "ok"
     /\ LET old == {SegName(p[1], p[2]) : p \in {q \in Present(fs) : q[1] = me.gen}}
        IN  fs' = FsSyncDir(FsUnlink(fs, CHOOSE n \in old : TRUE))
     /\ Goto("man.CreateMeta") /\ UNCHANGED <<me, flag, left, History>>
  \/ pc # "names.FsyncQueueDir" /\ SyncsDir(out) /\ UNCHANGED flag

\* No marker is asked for: without a manifest the directory is taken for an empty queue (L10).
ReadMetaNoMarker ==
  /\ pc = "ReadMeta"
  /\ IF ManifestOf(fs) = {} THEN Goto("man.CreateMeta") /\ me' = [me EXCEPT !.new = 0]
     ELSE Goto("ReadSegment") /\ UNCHANGED me
  /\ UNCHANGED <<fs, flag, left, History>>

\* The answer comes before the fsync (L2).
AppendEventUnsynced(s, t, out) ==
  /\ Appends(s, t) /\ out = "ok"
  /\ fs' = FsAppend(fs, "seg", Line(RecordFor(s, t)))
  /\ me' = [me EXCEPT !.st[s] = t, !.last = @ + 1, !.high = Max(@, s)]
  /\ may' = [may EXCEPT ![s] = {t}]
  /\ given' = given \cup {s}
  /\ Goto("idle") /\ UNCHANGED <<flag, left, hurt>>

\* The next number follows the highest one left in the log; the manifest's flag is not looked at.
ManRecZero(g, b, h) == Id(<<"m", g, b, 0>>)
NumbersZero == (0..GenMax) \X (0..(2 * Room * SegMax)) \X {0}

\* A torn record is cut off in whatever segment it stands, and the rest is read on.
LogViewCuts(f, m) ==
  LET present == {n \in 1..SegMax : <<m[1], n>> \in Present(f)}
      k == Cardinality(present)
      cs == [n \in present |-> Content(f, SegName(m[1], n))]
      rs == SelectSeq(Joined(cs, k), LAMBDA r : r \in LogRecords)
      sane == {s \in Seqs : \E j \in 1..Len(rs) : Meaning[rs[j]][1] = s /\ IsItem[rs[j]]}
  IN  IF present # 1..k THEN Nothing("corrupt")
      ELSE [kind |-> "ok", gen |-> m[1], segs |-> k, last |-> IF k = 0 THEN 0 ELSE Good(cs[k]),
            st |-> [s \in Seqs |-> IF s \in sane THEN StateOf(rs, s) ELSE "-"],
            high |-> Max(m[3], Top({Meaning[rs[j]][1] : j \in 1..Len(rs)})),
            cut |-> k > 0 /\ EndsTorn(cs[k])]

\* After a failed fsync the instance goes on (L11).
FsyncSegmentGoesOn(out) ==
  \/ pc = "FsyncSegment" /\ out = "fail" /\ Outcome(out)
     /\ fs' \in FsSyncFails(fs, "seg")
     /\ me' = [me EXCEPT !.st[me.ev[1]] = me.ev[2], !.last = @ + 1, !.high = Max(@, me.ev[1])]
     /\ Goto("idle") /\ UNCHANGED <<flag, History>>
  \/ out = "ok" /\ SyncsSegment(out) /\ UNCHANGED flag

\* A recovery trusts what it reads, repairs the tail in place and goes on: the letter of L4.
ReadSegmentInPlace ==
  LET v == Found(fs)
  IN  /\ pc = "ReadSegment"
      /\ me' = NewNumber(Load(v, me))
      /\ LET n == SegName(v.gen, v.segs)
         IN  fs' = IF v.segs = 0 THEN fs
                   ELSE FsSync(FsTruncate(FsOpen(fs, "seg", n), "seg", 2 * v.last), "seg")
      /\ IF v.kind = "corrupt" THEN Goto("corrupt") /\ UNCHANGED History
         ELSE Goto("idle") /\ Settle(v.st, v.high)
      /\ UNCHANGED <<flag, left>>

\* A recovery cleans at once, and the manifest that it saw may be in the cache only.
ReadSegmentUnconfirmed ==
  LET v == Found(fs)
  IN  /\ pc = "ReadSegment" /\ v.kind = "ok"
      /\ me' = NewNumber(Load(v, me))
      /\ fs' = IF v.segs = 0 THEN fs ELSE FsOpen(fs, "seg", SegName(v.gen, v.segs))
      /\ Goto("clean") /\ UNCHANGED <<flag, left, History>>

\* ... or syncs the directory first, which does not repeat what a failed sync has dropped.
ReadSegmentSynced ==
  LET v == Found(fs)
      f == FsSyncDir(fs)
  IN  /\ pc = "ReadSegment" /\ v.kind = "ok"
      /\ me' = NewNumber(Load(v, me))
      /\ fs' = IF v.segs = 0 THEN f ELSE FsOpen(f, "seg", SegName(v.gen, v.segs))
      /\ Goto("clean") /\ UNCHANGED <<flag, left, History>>

\* A clean close says nothing of where the log ended: a log that was cut passes for whole (L16).
IsEndKnownAlways == TRUE

\* Only a clean close tells the manifest of new segments: after a kill they vanish unnoticed (L16).
IsFirstOfSegmentNever == FALSE

\* Staging begins beside what earlier ones left.
InactiveNever(f, g) == {}

\* L11: an open of a poisoned instance finds it poisoned, and rejects the call like any other.
ListQueueRejects ==
  /\ \/ pc = "ListQueue" /\ From("ListQueue", "new") /\ UNCHANGED left
     \/ pc = "poisoned" /\ Spend("opens") /\ UNCHANGED pc
  /\ UNCHANGED <<fs, flag, me, History>>
=============================================================================
