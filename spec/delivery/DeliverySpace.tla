---------------------------- MODULE DeliverySpace ----------------------------
(***************************************************************************)
(* This module shows that the delivery queue always has room to finish an  *)
(* item that it has accepted.  It only counts bytes, and leaves the files  *)
(* to Delivery.tla.  A log is described by the number of its segments and  *)
(* the bytes in the last one.  A record is never split between segments.   *)
(* The model DeliverySpace has the record sizes of the engine, so that a   *)
(* test can compare the two step by step.                                  *)
(*                                                                         *)
(* A control record is a claim, a retry, an ack or a quarantine.  The      *)
(* queue admits an item only if one more control record would fit after    *)
(* every item was quarantined with the longest reason and the log was      *)
(* compacted.                                                              *)
(*                                                                         *)
(* That rule is enough for all later calls.  A snapshot puts each item     *)
(* into the last segment if it fits, and else into a new one.  With this   *)
(* way of packing (next fit), smaller or fewer items never need more       *)
(* segments, so every later snapshot also leaves room for a control        *)
(* record.  And if a control record does not fit after the log, then a     *)
(* compaction makes the log smaller, because a log that has only items is  *)
(* already packed.                                                         *)
(***************************************************************************)
EXTENDS Integers, Sequences

CONSTANTS
  SegBytes, SegMax,   \* the most bytes in a segment, and the most segments in a generation
  ItemsMax,
  ItemBytes,          \* the bytes of an item's record, without its payload and reason
  ClaimBytes, RetryBytes,
  AckBytes,           \* the bytes of an ack, and of a quarantine without its reason
  SpareBytes,         \* extra bytes that admission counts for an item, to make compactions rarer
  ReasonMax,          \* the bytes of the longest reason
  Payloads, Reasons   \* the sizes that callers try

ASSUME /\ {SegBytes, SegMax, ItemsMax, ItemBytes, ClaimBytes, RetryBytes, AckBytes} \subseteq Nat
       /\ {SpareBytes, ReasonMax} \cup Payloads \subseteq Nat /\ Reasons \subseteq 0..ReasonMax

VARIABLES
  items,   \* the items in their order: [size, st, reason]
  log,     \* <<segments, bytes in the last one>> of the active generation
  bytes    \* the bytes of its records, without the gaps at the ends of segments

vars == <<items, log, bytes>>

Empty == <<0, 0>>
TooMany == <<SegMax + 1, 0>>

\* This appends a record of z bytes to the log l.  No record may be larger than a segment.
Place(l, z) ==
  IF z > SegBytes \/ l[1] > SegMax THEN TooMany
  ELSE IF l[1] > 0 /\ l[2] + z <= SegBytes THEN <<l[1], l[2] + z>>
  ELSE <<l[1] + 1, z>>
InLimit(l) == l[1] <= SegMax

RECURSIVE Pack(_, _)
Pack(l, zs) ==  \* With LET, TLC would evaluate the arguments at each use under ENABLED.
  CHOOSE packed \in {IF ys = << >> THEN k ELSE Pack(Place(k, Head(ys)), Tail(ys)) :
                       k \in {l}, ys \in {zs}} : TRUE
RECURSIVE Total(_)
Total(zs) == IF zs = << >> THEN 0 ELSE Head(zs) + Total(Tail(zs))

Bytes(i) == ItemBytes + i.size + i.reason
\* Spare bytes are counted only as far as a segment has room for them, so they exclude no payload.
WithSpare(z) == IF z <= SegBytes /\ z + SpareBytes > SegBytes THEN SegBytes ELSE z + SpareBytes
Worst(i) == IF i.st = "quarantined" THEN Bytes(i) ELSE WithSpare(ItemBytes + i.size + ReasonMax)
Sizes(is) == [k \in 1..Len(is) |-> Bytes(is[k])]
Worsts(is) == [k \in 1..Len(is) |-> Worst(is[k])]
QuarantineMax == AckBytes + ReasonMax
ControlMax == IF ClaimBytes > QuarantineMax THEN ClaimBytes ELSE QuarantineMax

\* Items are admitted only if they fit in their largest form, with room for one control record.
Admits(is) == InLimit(Pack(Empty, Append(Worsts(is), ControlMax)))

\* A record is appended to the log.  If it does not fit, the log is first compacted.
Direct(z) == InLimit(Place(log, z))
Compacts(z) == /\ Total(Sizes(items)) < bytes
               /\ InLimit(Pack(Empty, Append(Sizes(items), z)))
HasRoom(z) == Direct(z) \/ Compacts(z)
Log(z) ==
  /\ HasRoom(z)
  /\ log' = IF Direct(z) THEN Place(log, z) ELSE Pack(Empty, Append(Sizes(items), z))
  /\ bytes' = z + (IF Direct(z) THEN bytes ELSE Total(Sizes(items)))

Init == items = << >> /\ log = Empty /\ bytes = 0

Item(p) == [size |-> p, st |-> "pending", reason |-> 0]
Enqueue(p) ==
  /\ Len(items) < ItemsMax
  /\ Admits(Append(items, Item(p)))
  /\ items' = Append(items, Item(p))
  /\ Log(Bytes(Item(p)))

\* An item can be claimed again when its lease has run out, so it may need any number of records.
\* A claim passes over older items that a lease or a delay holds, but never over a new one.
MayClaim(k) == items[k].st # "quarantined" /\ \A older \in 1..(k - 1) : items[older].st # "pending"
Claim(k) == /\ k <= Len(items) /\ MayClaim(k)
            /\ items' = [items EXCEPT ![k].st = "claimed"] /\ Log(ClaimBytes)
Retry(k) == /\ k <= Len(items) /\ items[k].st = "claimed"
            /\ items' = [items EXCEPT ![k].st = "delayed"] /\ Log(RetryBytes)
Ack(k) == /\ k <= Len(items) /\ items[k].st = "claimed"
          /\ items' = SubSeq(items, 1, k - 1) \o SubSeq(items, k + 1, Len(items))
          /\ Log(AckBytes)
Quarantine(k, n) == /\ k <= Len(items) /\ items[k].st = "claimed"
                    /\ items' = [items EXCEPT ![k].st = "quarantined", ![k].reason = n]
                    /\ Log(AckBytes + n)

\* A queue that has only quarantined items has nothing left to do.
Finished == (\A k \in 1..Len(items) : items[k].st = "quarantined") /\ UNCHANGED vars

Next == \/ \E p \in Payloads : Enqueue(p)
        \/ \E k \in 1..ItemsMax : Claim(k) \/ Retry(k) \/ Ack(k)
        \/ \E k \in 1..ItemsMax, n \in Reasons : Quarantine(k, n)
        \/ Finished

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
TypeOK == /\ Len(items) <= ItemsMax /\ bytes \in Nat
          /\ log[1] \in 0..SegMax /\ log[2] \in 0..SegBytes

\* SELF-CHECK.  A log of one segment has no gaps, and a longer log fits into its segments.
Counted == IF log[1] <= 1 THEN bytes = log[2] ELSE bytes \in log[2]..(log[1] * SegBytes)

\* Every control record that an item may need has room, so the item can always be finished.
NeverStuck ==
  \A k \in 1..Len(items) :
    /\ items[k].st # "quarantined" => HasRoom(ClaimBytes)
    /\ items[k].st = "claimed" => HasRoom(RetryBytes) /\ HasRoom(QuarantineMax)

\* SELF-CHECK.  If the queue is opened again with the same limits, its items are admitted.
StaysAdmitted == Admits(items)

\* An empty queue refuses a payload only if no segment holds it with the longest reason.
TakesWhatFits ==
  SegMax > 1 /\ items = << >> =>
    \A p \in Payloads : Admits(Append(items, Item(p))) <=> ItemBytes + p + ReasonMax <= SegBytes

\* Neither the current generation nor the one that a compaction writes exceeds the limit.
DiskBound == InLimit(log) /\ InLimit(Pack(Empty, Sizes(items)))

-----------------------------------------------------------------------------
(***************************************************************************)
(* The remaining properties say what must happen.                          *)
(***************************************************************************)
\* An item that the rule admits is added, and a claimed item ends as its consumer says.
Progress ==
  /\ \A p \in Payloads : Len(items) < ItemsMax /\ Admits(Append(items, Item(p))) =>
                           ENABLED (Enqueue(p) /\ Len(items') = Len(items) + 1)
  /\ \A k \in 1..Len(items) :
       /\ MayClaim(k) => ENABLED (Claim(k) /\ items'[k].st = "claimed")
       /\ items[k].st = "claimed" =>
            /\ ENABLED (Retry(k) /\ items'[k].st = "delayed")
            /\ ENABLED (Ack(k) /\ Len(items') = Len(items) - 1)
            /\ \A n \in Reasons : ENABLED (Quarantine(k, n) /\ items'[k].st = "quarantined"
                                                             /\ items'[k].reason = n)

\* A quarantined item stays, with its reason.
QuarantineStays ==
  [][\A k \in 1..Len(items) : items[k].st = "quarantined" =>
       \E l \in 1..Len(items') : items'[l] = items[k]]_vars

\* SELF-CHECK.  The log is compacted only if a record does not fit after it.
CompactsLast ==
  [][log' = Place(log, bytes' - bytes) \/ ~Direct(bytes' - Total(Sizes(items)))]_vars

THEOREM Spec =>
          [](TypeOK /\ Counted /\ NeverStuck /\ StaysAdmitted /\ DiskBound /\ Progress
             /\ TakesWhatFits)
THEOREM Spec => QuarantineStays /\ CompactsLast
=============================================================================
